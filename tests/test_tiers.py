"""Each test belongs to a tier that CI runs, and a quick test cannot start a cluster."""

import re

import pytest

from tests import tiers

ROOT = tiers.TESTS.parent


def test_each_file_of_tests_is_in_an_area():
    assert [path for path in tiers.TESTS.rglob("test_*.py") if tiers.area_of(path) is None] == []


def test_each_area_is_a_job_of_a_pull_request():
    workflow = (ROOT / ".github/workflows/ci.yml").read_text()
    jobs = re.search(r"tier: \[(.*)\]", workflow)[1].split(", ")
    assert set(jobs) == set(tiers.TIERS) - {"quick", "long"}


@pytest.mark.parametrize("tier", sorted(set(tiers.TIERS) - {"quick", "long"}))
def test_the_script_runs_the_tier(tier):
    scripts = "".join(path.read_text() for path in (ROOT / ".ci").iterdir())
    assert f"--tier={tier}" in scripts


def test_a_plain_pytest_leaves_out_exactly_the_slow_marks(pytestconfig):
    options = " ".join(pytestconfig.getini("addopts"))
    assert set(re.findall(r"not (\w+)", options)) == set(tiers.SLOW_MARKS)


@pytest.fixture
def project(pytester):
    pytester.makeconftest((tiers.TESTS / "tiers.py").read_text())
    return pytester


@pytest.mark.slow
@pytest.mark.parametrize(("mark", "outcome"), [("", "failed"), ("@pytest.mark.slow", "passed")])
def test_a_cluster_needs_a_mark(project, mark, outcome):
    project.makepyfile(f"""
        import contextlib, crosswind, pytest

        class Sleeper:
            roles = {{"sleeper": crosswind.Program("sleep 60")}}

        {mark}
        def test_it():
            with contextlib.suppress(Exception), crosswind.start(Sleeper):
                pass
    """)
    result = project.runpytest_subprocess()
    result.assert_outcomes(**{outcome: 1})
    assert ("needs @pytest.mark.slow" in result.stdout.str()) == (outcome == "failed")


@pytest.mark.slow
def test_a_slow_test_outside_the_areas_is_refused(project):
    project.makepyfile(**{"new/test_it": "import pytest\n@pytest.mark.slow\ndef test_it(): pass"})
    result = project.runpytest_subprocess()
    assert "no tier would run new/test_it.py::test_it" in result.stderr.str()
