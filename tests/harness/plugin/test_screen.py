"""What pytest makes of repeats and skips. The runs are stored transcripts, and no cluster starts."""

from dataclasses import replace

import pytest

import crosswind.harness.plugin.session  # noqa: F401  (pytester would unload numpy, which loads only once)
from crosswind.checkers.history import Op
from crosswind.checkers.verdict import Validity, Verdict, worst
from crosswind.clusters.errors import ClusterError
from crosswind.harness.plugin import default_item
from crosswind.harness.run import Result
from crosswind.reports.stored.record import RUNS, RunDirectory
from crosswind.reports.topics import read_outcomes
from tests.checkers.raft.transcripts import Story
from tests.harness.plugin.test_default_tests import CLASS
from tests.reports.test_raft_findings import TWO_RULES, stored

pytestmark = pytest.mark.slow

FINE = Verdict("coverage", Validity.YES, "fine")
NO_LUCK = Verdict("coverage", Validity.VACUOUS, "no fault took effect")
STALL = Verdict("recovery", Validity.UNKNOWN, "27 snapshots in a loop", evidence={"host_too_slow": True})


def scenario_with(**evidence):
    story = Story()
    value = {"step": 0, "nodes": [], "took_effect": False, "evidence": evidence, "action": "inject"}
    for kind in ("invoke", "info"):
        story.ops.append(Op(len(story.ops), story.now_ns, "nemesis", kind, "raft-late-vote", value))
    return story, NO_LUCK


@pytest.fixture
def session(pytester, monkeypatch):
    """Return a function that runs a default test whose runs end, one after another, as its arguments say."""
    pytester.makepyfile(store=CLASS)

    def run(*endings, test="late-vote", flags=()):
        remaining = list(endings)

        def run_once(plan, runs, show, earlier_runs):
            ending = remaining.pop(0)
            if isinstance(ending, Exception):
                raise ending
            story, verdict = ending if isinstance(ending, tuple) else (Story(), ending)
            path = runs / f"run-{len(endings) - len(remaining)}"
            path.mkdir(parents=True, exist_ok=True)
            verdicts = stored(story, path).verdicts
            if verdict:
                verdicts = (*(it for it in verdicts if it.checker == "single-leader"), verdict)
                RunDirectory(path).write_results(verdicts)
            counts = {"ok": 0, "fail": 0, "info": 0}
            result = Result(plan, path, worst(verdicts), verdicts, counts, 0, 0.0)
            return replace(result, earlier_runs=tuple(earlier_runs))

        monkeypatch.setattr(default_item, "run_once", run_once)
        done = pytester.runpytest_inprocess("-m", "nemesis", "--system=store.py", "-k", test, *flags)
        assert remaining == []
        return done

    return run


def index_of(pytester):
    return (pytester.path / RUNS / "index.html").read_text()


def test_a_pass_after_a_stall_is_marked_and_each_earlier_run_is_shown(session, pytester):
    done = session(STALL, NO_LUCK, FINE)
    done.stdout.fnmatch_lines(
        [
            "elections    PASS[*]    late-vote",
            "  - late-vote, run 1, was UNKNOWN: 27 snapshots in a loop",
            "    reports/runs/run-1/report.html",
            "  - late-vote, run 2, was VACUOUS: no fault took effect",
            "    reports/runs/run-2/report.html",
        ]
    )
    for text in ("PASS*", "27 snapshots in a loop", 'href="run-1/report.html"', 'href="run-2/report.html"'):
        assert text in index_of(pytester)


def test_a_pass_after_a_vacuous_run_is_a_plain_pass(session):
    session(NO_LUCK, FINE).stdout.fnmatch_lines(["elections    PASS     late-vote", "*run 1, was VACUOUS*"])


@pytest.mark.parametrize("endings", [(STALL, STALL), (STALL, NO_LUCK, STALL), (STALL, *[NO_LUCK] * 4)])
def test_repeats_end(session, endings):
    session(*endings).assert_outcomes(failed=1)


def test_an_error_in_a_repeat_does_not_erase_the_first_run(session):
    done = session(STALL, ClusterError("it did not start"))
    done.stdout.fnmatch_lines(["*ERROR *late-vote: it did not start", "*run 1, was UNKNOWN: 27 snapshots*"])


@pytest.mark.parametrize(("key", "ending"), [("ruled_out", "cannot happen"), ("not_tested", "not tested")])
def test_a_skip_says_its_kind_and_alone_is_not_green(session, pytester, key, ending):
    done = session(scenario_with(**{key: "its reason"}), flags=["-rs"])
    assert done.ret == pytest.ExitCode.NO_TESTS_COLLECTED
    done.stdout.fnmatch_lines(
        [
            f"SKIPPED * {ending}: its reason",
            f"elections    {ending}  late-vote*",
            "Every selected test was skipped*",
        ]
    )
    assert ("Not tested:\n  - late-vote: its reason" in done.stdout.str()) == (key == "not_tested")
    stored_endings = {outcome.name: outcome.ending for outcome in read_outcomes(pytester.path / RUNS)}
    assert stored_endings["late-vote"] == ending


def test_a_pass_beside_a_skip_is_green_and_names_what_is_lacking(session, pytester):
    done = session(FINE, test="late-vote or idle-restart")
    assert done.ret == pytest.ExitCode.OK
    for text in ("not supported without the method `state`", "Raft(…, operation=…)", "def state(self, node)"):
        assert done.stdout.str().count(text) == 1
        assert text in index_of(pytester)
    done.stdout.no_fnmatch_line("warning:*")


@pytest.mark.parametrize(
    ("test", "flags", "is_shown"),
    [("late-vote", [], False), ("late-vote", ["-v"], True), ("no-fault", [], True)],
)
def test_the_mapping_belongs_to_v_and_to_the_test_without_a_fault(session, test, flags, is_shown):
    assert ("were read as" in session(FINE, test=test, flags=flags).stdout.str()) == is_shown


def test_the_findings_come_last_and_once(session):
    done = session((Story(TWO_RULES), None))
    *_, before, findings = done.stdout.str().split(" broken rules =")
    assert "your Raft, by topic" in before
    assert "usual causes" not in before
    assert "network: " in before  # The table of runs has not lost the test that pytest does not print.
    assert "FAIL  A node votes for at most one" in findings
    assert "FAIL  A node keeps the entries" in findings
