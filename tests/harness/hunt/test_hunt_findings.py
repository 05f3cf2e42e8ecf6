"""A hunt reports every violation that its runs showed, and shrinking replaces none of them."""

import json
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from crosswind.checkers.history import History
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.verdict import Anomaly, Validity, Verdict
from crosswind.harness.cli import main
from crosswind.harness.hunt import runner
from crosswind.harness.hunt.hunt import Hunt
from crosswind.reports.ci import as_annotations, as_json, as_junit, step_summary
from crosswind.reports.hunt.for_ci import for_ci
from crosswind.reports.hunt.journal import FILE, Attempt, Failure, Mix, Options, Outcome
from crosswind.reports.hunt.names import Name, harms
from crosswind.reports.hunt.screen import ROWS, line, text
from crosswind.reports.stored.record import Run
from tests.checkers.build import ops, read, write
from tests.harness.hunt.test_hunt import STORE, any_machine, hunted  # noqa: F401
from tests.reports.test_own_terms import S, call, fault, history

pytestmark = pytest.mark.slow

SHARED = Mix("register+lock+queue", ("partition",), 3)
NARROW = {"nemeses": ("partition",), "workloads": ("register",), "nodes": (3,), "without": ("pairs",)}


def failed(checker, workload, *kinds, at_s=5):
    """Return a verdict with an anomaly of each kind, one second apart."""
    anomalies = [
        Anomaly(kind, f"{workload or checker} showed {kind}", time_ns=(at_s + index) * S)
        for index, kind in enumerate(kinds)
    ]
    return Verdict(checker, Validity.NO, "", tuple(anomalies), workload=workload)


SPLIT = failed("linearizability", "register", "stale-read")
TWO_HOLDERS = failed("lock", "lock", "two-holders", at_s=6)
LOST = failed("queue", "queue", "lost-element", at_s=7)
CRASH = failed("exits", "", "unexpected-exit", at_s=8)
STUCK = failed("recovery", "", "no-recovery", at_s=9)


def judged(*verdicts, attempt=None, known=()):
    """Return the outcome of a run with these verdicts, which had a partition after 3 s."""
    attempt = attempt or Attempt(1, SHARED)
    operations = history(call(1, "write", ["k", 1], ["k", 1]), fault(3, "partition", "one"))
    operations.facts["phases"]["load"] = 0
    operations.facts["workloads"] = {workload: {} for workload in SHARED.workloads}
    run = Run(Path(), {"plan": {"workload": attempt.mix.workload}, "schedule": []}, operations, verdicts)
    job = SimpleNamespace(attempt=attempt, options=Options(STORE, 1, exclude=known))
    return runner._outcome(job, run, "", None)


@pytest.fixture
def resume(monkeypatch, capsys):
    """Return a function that saves outcomes as a journal, and reports them as a resumed hunt without further runs."""
    monkeypatch.setattr(Hunt, "next_task", lambda hunt: None)

    def report(outcomes, *flags):
        entries = [Options(STORE, 1), *outcomes]
        Path(FILE).write_bytes(b"".join(msgspec.json.encode(entry) + b"\n" for entry in entries))
        code = main(["hunt", "--resume=.", "--format=json", *flags])
        output = capsys.readouterr()
        findings = json.loads(output.out)["findings"]
        return SimpleNamespace(
            code=code,
            terminal=" ".join(output.err.split()),
            page=Path("report.html").read_text(),
            ci=output.out,
            new=[finding["name"] for finding in findings if finding["status"] == "new"],
            known=[finding["name"] for finding in findings if finding["status"] == "known"],
        )

    return report


def test_each_failed_checker_of_a_run_is_a_finding(resume):
    outcome = judged(SPLIT, TWO_HOLDERS, LOST, CRASH, STUCK)
    report = resume([outcome])
    symptoms = ["not-linearizable", "two-holders", "lost-write", "unexpected-exit", "no-recovery"]
    assert report.new == [f"{symptom}/partition" for symptom in symptoms]
    assert "5 findings in 1 run" in report.terminal
    for name in report.new:
        assert name in report.terminal
        assert name in report.page
        assert name in line(outcome)


def test_two_workloads_with_one_name_are_both_shown(resume):
    report = resume([judged(LOST, failed("set", "lock", "lost-element", at_s=8))])
    assert report.new == ["lost-write/partition"]
    for output in (report.terminal, report.page, report.ci):
        assert "queue showed lost-element" in output
        assert "lock showed lost-element" in output


def test_a_further_symptom_of_one_checker_is_named_with_the_first(resume):
    report = resume([judged(failed("queue", "queue", "lost-element", "unexpected-element"))])
    assert report.new == ["lost-write/partition"]
    assert "also showed as unexpected-element" in report.terminal


@pytest.mark.parametrize("when", ["run", "resumed"])
@pytest.mark.parametrize(
    ("verdicts", "known", "new"),
    [
        ([SPLIT, TWO_HOLDERS], "not-linearizable/partition", "two-holders/partition"),
        ([SPLIT, TWO_HOLDERS], "two-holders/partition", "not-linearizable/partition"),
        ([LOST, CRASH], "lost-write/partition", "unexpected-exit/partition"),
        ([CRASH, STUCK], "unexpected-exit/partition", "no-recovery/partition"),
        (
            [failed("queue", "queue", "lost-element", "unexpected-element")],
            "lost-write/partition",
            "unexpected-element/partition",
        ),
        (
            [failed("lock", "lock", *["two-holders"] * 4, at_s=1)],
            "two-holders/none/lock",
            "two-holders/partition",
        ),
    ],
)
def test_a_known_failure_excuses_no_other(resume, verdicts, known, new, when):
    outcome = judged(*verdicts, known=(known,) if when == "run" else ())
    report = resume([outcome], f"--known={known}")
    assert (report.code, report.new, report.known) == (1, [new], [known])


def test_a_run_is_excluded_only_while_all_its_failures_are_known(resume):
    outcome = judged(SPLIT, TWO_HOLDERS, known=("not-linearizable", "two-holders"))
    names = ["not-linearizable/partition", "two-holders/partition"]
    report = resume([outcome], "--known=not-linearizable,two-holders")
    assert (report.code, report.new, report.known) == (3, [], names)
    assert resume([outcome]).new == names


@pytest.mark.parametrize("purpose", ["repeat", "shrink"])
def test_a_further_failure_of_a_later_run_is_a_finding(resume, purpose):
    again = judged(SPLIT, LOST, attempt=Attempt(2, SHARED, purpose, of=1))
    assert resume([judged(SPLIT), again]).new == ["not-linearizable/partition", "lost-write/partition"]


def test_a_finding_that_shows_in_the_repeat_of_another_has_come_back(resume):
    again = judged(LOST, attempt=Attempt(2, SHARED, "repeat", of=1))
    terminal = resume([judged(SPLIT, LOST), again]).terminal
    assert "came back while another finding" in terminal


@pytest.mark.parametrize(("answered", "is_unreadable"), [(12, True), (16, False)])
def test_unanswered_final_reads_are_seen_in_any_workload(answered, is_unreadable):
    facts = {"final_reads": {"wanted": 16, "answered": answered}}
    for run_facts in (facts, {"workloads": {"set": {}, "register": facts}}):
        run = SimpleNamespace(history=SimpleNamespace(facts=run_facts))
        assert runner._has_unreadable_data(run) == is_unreadable


def test_the_same_symptom_in_another_workload_is_no_repeat(resume):
    again = judged(failed("set", "lock", "lost-element"), attempt=Attempt(2, SHARED, "repeat", of=1))
    assert "came back in 0 of 1 repeat" in resume([judged(LOST), again]).terminal


def test_a_failure_that_a_stall_may_explain_is_shown_but_is_no_finding(resume, monkeypatch):
    monkeypatch.setattr(runner, "may_be_stall", lambda _, failure: failure.kind == "no-recovery")
    outcome = judged(SPLIT, STUCK)
    report = resume([outcome])
    assert report.new == ["not-linearizable/partition"]
    for output in (report.terminal, report.page, report.ci):
        assert "run 1 also showed no-recovery/partition" in output
    assert resume([outcome], "--known=not-linearizable").code == 2


def failure(symptom, schedule, headline="", **fields):
    faults = harms(step["nemesis"] for step in schedule)
    name = Name(symptom, faults) if faults else Name(symptom, ("none",), "register")
    return Failure(name, symptom, "", headline, schedule, **fields)


def test_each_finding_of_a_run_is_repeated_and_shrunk_on_its_own():
    def model(attempt, schedule):
        if not schedule:
            return None
        first = failure("not-linearizable", schedule, checker="linearizability")
        further = [failure("no-recovery", schedule, checker="recovery")] if attempt.of is None else []
        return Outcome(attempt, "no", failure=first, further=tuple(further))

    summary = hunted(model, **NARROW)
    repeats = {finding.name.symptom: finding.cases[0].repeats for finding in summary.findings}
    assert repeats == {"not-linearizable": [True] * 3, "no-recovery": [False] * 3}


def test_a_failure_without_faults_does_not_replace_the_one_that_was_shrunk():
    def model(attempt, schedule):
        if schedule:
            return Outcome(attempt, "no", failure=failure("not-linearizable", schedule, "split brain"))
        if attempt.purpose == "shrink":
            return Outcome(attempt, "no", failure=failure("not-linearizable", [], "wrong partition table"))
        return None

    summary = hunted(model, **NARROW)
    names = [str(finding.name) for finding in summary.findings]
    assert names == ["not-linearizable/partition", "not-linearizable/none/register"]
    assert "split brain" in text(summary)
    assert "wrong partition table" in text(summary)


def test_the_original_is_shown_beside_the_smallest_run():
    def model(attempt, schedule):
        if not schedule:
            return None
        number = attempt.number
        if attempt.purpose == "search":
            schedule = schedule + [step | {"number": 9, "at_s": step["at_s"] + 9} for step in schedule[:2]]
        found = failure("lost-write", schedule, f"headline-{attempt.purpose}")
        return Outcome(
            attempt, "no", failure=found, directory=f"run-{number}", command=f"again-{attempt.purpose}"
        )

    summary = hunted(model, **NARROW)
    result = for_ci(summary)
    outputs = [text(summary), Path("report.html").read_text(), as_json(result), as_junit(result).decode()]
    outputs += [step_summary(result), "".join(as_annotations(result, Path()))]
    for output in outputs:
        for expected in ("headline-search", "again-search", "headline-shrink", "again-shrink"):
            assert expected in output


@pytest.mark.parametrize(
    ("ending", "label"), [("cut", "cut short"), ("unknown", "unknown"), ("vacuous", "vacuous")]
)
def test_the_totals_count_the_faults_of_runs_without_a_verdict(resume, ending, label):
    passed = Outcome(Attempt(1, Mix("set", ("none",), 3)), "yes", operations=10)
    mix = Mix("set", ("partition",), 3)
    unjudged = Outcome(Attempt(2, mix), ending, operations=5, faults=3, effective=("partition",))
    report = resume([passed, unjudged])
    assert report.code in (2, 3)
    assert "3 faults took effect and 15 operations succeeded" in report.terminal
    assert '<dd>3</dd><dd class="detail">took effect' in report.page
    for output in (report.terminal, report.page):
        assert f"3 faults in 1 run that neither passed nor failed ({label})" in output
    assert "no effect" not in report.terminal


def test_a_finding_names_the_nodes_that_answered(resume):
    operations = ops(
        write(1, "k", 1, 0, 1, node="node-1"),
        write(2, "k", 2, 2, 3, node="node-1"),
        read(3, "k", 1, 4, 5, node="node-3"),
    )
    stale = History(operations, facts={"phases": {"load": 0}})
    mix = Mix("register", ("none",), 3)
    run = Run(Path(), {"plan": {"workload": mix.workload}, "schedule": []}, stale, [linearizability(stale)])
    job = SimpleNamespace(attempt=Attempt(1, mix), options=Options(STORE, 1))
    report = resume([runner._outcome(job, run, "", None)])
    for output in (report.terminal, report.page, report.ci):
        assert "node-1 answered #0 and #2; node-3 answered #4" in output


@pytest.mark.parametrize("finding_count", [0, 1, 4, 30])
def test_the_end_is_one_screen_that_names_each_finding(finding_count):
    failures = [
        Failure(Name(f"symptom-{number}", ("kill",)), "", "", "long " * 50, checker=str(number))
        for number in range(finding_count)
    ]

    def model(attempt, schedule):
        if failures and schedule:
            return Outcome(attempt, "no", failure=failures[0], further=tuple(failures[1:]))
        return None

    screen = text(hunted(model, time_s=30))
    assert len(screen.splitlines()) <= ROWS
    assert all(str(failure.name) in screen for failure in failures)
    assert "not tested:" in screen


@pytest.mark.parametrize(
    ("plain", "at_point", "finding_count"),
    [("kill", "power-off", 1), ("power-off", "kill", 2), ("kill", "disk", 2)],
)
def test_a_crash_point_is_not_blamed_for_what_a_weaker_fault_does_at_any_moment(
    resume, plain, at_point, finding_count
):
    names = [Name("lost-write", (at_point,), "after-write-log"), Name("lost-write", (plain,))]
    outcomes = [
        Outcome(Attempt(number, SHARED), "no", failure=Failure(name, "", "", ""))
        for number, name in enumerate(names, 1)
    ]
    report = resume(outcomes)
    assert len(report.new) == finding_count
    assert str(names[0]) in report.terminal
