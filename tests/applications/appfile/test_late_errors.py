"""The exit code of `crosswind explore` when an error ends the search."""

import shlex

import pytest

from crosswind.harness.cli import main
from tests.applications.appfile.test_command import edit, run

FINDING = "acknowledged:pay:provider:calls:doubled"
# Runs the command, and raises an error in the middle of the search, as soon as a failure is confirmed.
FAILING_SEARCH = """
import sys
from crosswind.clusters.errors import ClusterError
from crosswind.harness.cli import main
from crosswind.applications.explore.search.loop import TrialSearch

step = TrialSearch._step

def step_or_fail(search, before):
    if search._confirmed_symptoms:
        raise {error}("db is gone")
    return step(search, before)

TrialSearch._step = step_or_fail
sys.exit(main())
"""


def explore_until_error(folder, error, port, flags):
    assert main(["new", str(folder / "app.toml")]) == 0
    edit(folder, "18000", str(port))  # Other tests use the usual port at the same time.
    program = shlex.quote(FAILING_SEARCH.format(error=error))
    return run(f"python -c {program} explore app.toml pay --faults=lose-reply {flags}", folder)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "port", "message"),
    [
        ("ClusterError", 18141, "crosswind: db is gone"),
        pytest.param("KeyError", 18142, "crosswind: internal error: KeyError", marks=pytest.mark.long),
    ],
)
def test_a_finding_before_an_error_keeps_exit_code_1(error, port, message, tmp_path):
    code, output = explore_until_error(tmp_path, error, port, "--junit-xml=junit.xml")

    assert code == 1, output
    assert "FAIL  1 finding" in output
    assert message in output
    assert "<failure" in (tmp_path / "junit.xml").read_text()


@pytest.mark.slow
def test_a_known_finding_does_not_hide_an_error(tmp_path):
    code, output = explore_until_error(tmp_path, "ClusterError", 18143, f"--known={FINDING}")

    assert code == 64, output
    assert "crosswind: db is gone" in output
