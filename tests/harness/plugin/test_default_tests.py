"""The default tests of a class with `raft`: their list, their workers, and what pytest makes of their runs."""

import shlex
import shutil
from pathlib import Path
from xml.etree import ElementTree

import pytest

from benchmarks.scenarios.bugs import BUGS, build
from crosswind.harness.planning.default_tests import default_tests
from crosswind.harness.plugin.options import plans
from crosswind.harness.plugin.unnamed_class import note_on_unnamed_class
from crosswind.harness.plugin.workers import worker_count
from crosswind.nemesis.raft.fault import EACH_SCENARIO
from crosswind.reports.page.index import write_index
from crosswind.reports.terminal.topics import rule_lines, topic_lines
from crosswind.reports.topics import FILE, Outcome, Violation, read_outcomes, write_outcomes
from tests.required import lacking

# Go's caches are here, and pytester sets another home.
HOME = str(Path.home())
CLASS = """
import crosswind

class Store(crosswind.System):
    raft = crosswind.Raft()
    ports = {"raft": 7000}
    failover_s = 1

    def start(self, node, nodes):
        return ["false"]

    class Client:
        def __init__(self, node, nodes): ...
        def read(self, key): ...
        def write(self, key, value): ...
        def append(self, key, element): ...
        def read_list(self, key): ...
"""
VOTES = Violation("One vote", True, ("stale-read",))
OUTCOMES = [
    Outcome("pause", "", "reads", "FAIL", violations=(Violation("Fresh reads"),), command="pytest 1"),
    Outcome("late-vote", "", "elections", "PASS", run="a-run"),
    Outcome("partition", "", "elections", "FAIL", violations=(VOTES,), command="pytest 2", duration_s=15),
    Outcome("older-log", "", "elections", "FAIL", violations=(VOTES,), command="pytest 3", duration_s=5),
    Outcome("late-snapshot", "", "snapshots", "skipped", "no <snapshot>"),
    Outcome("kill", "", "persistence", "not run"),
]


@pytest.fixture
def defaults(tmp_path):
    def of_class_with(line="", **options):
        file = tmp_path / f"store{len(list(tmp_path.iterdir()))}.py"
        file.write_text(f"{CLASS}\n    {line}\n")
        return default_tests(str(file), 7, **options)

    return of_class_with


def names(tests):
    return [test.name for test in tests]


@pytest.mark.slow
def test_the_basic_tests_come_first_and_each_scenario_has_a_test(defaults):
    listed = defaults()
    assert names(listed.tests)[:2] == ["no-fault", "append-partition"]
    assert listed.tests[1].plan.id == "append-partition-store0-s7"
    expected = {"power-off", "five-nodes", *(nemesis.targets[0] for nemesis in EACH_SCENARIO)}
    assert expected <= set(names(listed.tests + listed.left_out))


@pytest.mark.slow
def test_each_plain_fault_comes_before_the_scenarios_and_no_long_test_comes_last(defaults):
    tests = defaults().tests
    assert [test.plan.nemeses[0] for test in tests[1:5]] == ["partition", "pause", "kill", "latency"]
    assert tests[5].plan.nemeses[0].startswith("raft-")
    assert all(test.plan.nemeses[0].startswith("raft-") for test in tests[-10:])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "left_out", "kept"),
    [
        ("not_promised = 'kill'", {"append-kill", "power-off", "voter-restarts"}, "late-vote"),
        ("not_promised = 'power-off'", {"power-off", "voter-loses-power"}, "voter-restarts"),
        ("not_promised = 'nodes=5'", {"five-nodes"}, "append-partition"),
        ("not_promised = 'append'", {"append-kill"}, "late-vote"),
        ("not_promised = 'raft-late-vote'", {"late-vote"}, "late-ack"),
    ],
)
def test_what_is_not_promised_is_left_out(defaults, line, left_out, kept):
    listed = defaults(line)
    assert left_out <= {test.name for test in listed.left_out if "not_promised" in test.reason}
    assert kept in names(listed.tests)


@pytest.mark.slow
def test_the_printed_command_gives_the_same_plan(defaults, pytester):
    for test in defaults("failover_s = 5").tests:
        if test.name in ("no-fault", "five-nodes", "late-vote"):
            assert plans(pytester.parseconfig(*shlex.split(test.plan.command)[1:]), 0) == [test.plan]


@pytest.mark.slow
def test_workers_follow_the_timers_the_memory_and_the_selection(defaults):
    tests = defaults().tests
    assert 2 < worker_count(tests, 2, 16e9) < worker_count(defaults("failover_s = 5").tests, 2, 16e9)
    assert worker_count(tests, 64, 1.2e9) == 2
    assert worker_count(tests, 2, 16e9, "figure-eight") == 0


def test_the_screen_has_each_rule_once_and_rafts_first():
    assert topic_lines(OUTCOMES, 80) + rule_lines(OUTCOMES, 80) == [
        "elections    FAIL     partition, older-log",
        "             PASS     late-vote",
        "snapshots    skipped  late-snapshot: no <snapshot>",
        "reads        FAIL     pause",
        "1 of the 6 tests did not run.",
        "",
        "FAIL  One vote",
        "clients saw: stale-read",
        "shown by: older-log, partition",
        "pytest 3",
        "",
        "FAIL  Fresh reads",
        "shown by: pause",
        "pytest 1",
    ]


def test_the_results_of_an_earlier_release_still_open(tmp_path):
    (tmp_path / FILE).write_text(
        '[{"name": "old-match", "sentence": "", "topic": "reads", "ending": "skipped", "reason": "its reason"},'
        ' {"name": "pause", "sentence": "", "topic": "reads", "ending": "FAIL", "violations": [{"rule": "One vote"}]}]'
    )
    page = write_index(tmp_path).read_text()
    assert "its reason" in page
    assert "One vote" in page


def test_the_index_has_the_same_table_unless_its_file_is_damaged(tmp_path):
    write_outcomes(tmp_path, OUTCOMES)
    page = write_index(tmp_path).read_text()
    for text in ('href="a-run/report.html"', "no &lt;snapshot&gt;", "pytest 3"):
        assert text in page
    (tmp_path / FILE).write_text("[{")
    assert "by topic" not in write_index(tmp_path).read_text()


def test_only_a_file_with_a_system_gets_the_note(tmp_path):
    (tmp_path / "other.py").write_text("class Client: ...")
    (tmp_path / "broken.py").write_text("class (")
    assert note_on_unnamed_class(tmp_path) == []
    (tmp_path / "store.py").write_text(CLASS)
    assert "--system=store.py" in note_on_unnamed_class(tmp_path)[1]


@pytest.mark.slow
def test_pytest_says_if_it_tests_the_orchestrator_beside_a_class(pytester):
    pytester.makepyfile(store=CLASS)
    flags = ("--collect-only", "--workload=append", "--nemesis=partition")
    assert "own orchestrator" in pytester.runpytest_subprocess(*flags).stdout.str()
    pytester.makeini("[pytest]\ncrosswind_system = store.py")
    assert "own orchestrator" not in pytester.runpytest_subprocess(*flags).stdout.str()


@pytest.mark.slow
def test_a_class_that_excludes_every_test_is_refused(pytester):
    pytester.makepyfile(store=f"{CLASS}\n    not_promised = ('append', 'register')\n")
    done = pytester.runpytest_subprocess("-m", "nemesis", "--system=store.py")
    assert done.ret == pytest.ExitCode.USAGE_ERROR
    assert "no default test can run" in done.stderr.str()


@pytest.mark.slow
def test_a_cluster_that_does_not_start_is_reported_once(pytester):
    pytester.makepyfile(store=CLASS)
    done = pytester.runpytest_subprocess("-m", "nemesis", "--system=store.py", "-n2")
    assert done.parseoutcomes()["failed"] == 1
    done.stdout.fnmatch_lines(["elections    ERROR  *no-fault: *", "* tests did not run."])


@pytest.mark.slow
def test_a_bug_fails_by_its_rule_and_a_case_that_is_ruled_out_is_skipped(pytester):
    if not shutil.which("go"):
        lacking("go", "Go", "go is not on the PATH")
    bug = next(bug for bug in BUGS if bug.scenario == "shorter-log")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("HOME", HOME)
        system = build(pytester.path / "store", bug.edits)
    flags = ("-m", "nemesis", f"--system={system}")

    done = pytester.runpytest_subprocess(
        *flags, "-k", "shorter-log or winner-restarts", "--junitxml=junit.xml"
    )
    done.assert_outcomes(failed=1, skipped=1)
    done.stdout.fnmatch_lines(
        ["FAIL  A vote goes only *", "shown by: shorter-log", "*--nemesis=raft-shorter-log*"]
    )
    skipped = ElementTree.parse(pytester.path / "junit.xml").find(".//skipped")
    assert "its own term" in skipped.get("message")

    # A session that leaves the failed test out must not forget it.
    pytester.runpytest_subprocess(*flags, "-k", "idle-restart").assert_outcomes(skipped=1)
    assert "1/" in pytester.runpytest_subprocess(*flags, "--lf", "--collect-only", "-q").outlines[-1]
    pytester.runpytest_subprocess("--lf").assert_outcomes(failed=1)
    assert names(read_outcomes(pytester.path / "reports/runs")) == ["shorter-log"]
