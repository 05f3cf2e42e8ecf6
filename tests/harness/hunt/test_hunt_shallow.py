"""A bug that needs no fault hides no other."""

import pytest

from crosswind.harness.hunt.space import plan_of
from crosswind.reports.hunt.journal import Failure, Outcome
from crosswind.reports.hunt.names import Name, harms
from crosswind.reports.hunt.screen import text
from tests.harness.hunt.test_hunt import any_machine, correct, hunted, mixes  # noqa: F401

pytestmark = pytest.mark.slow

NARROW = {"nemeses": ("kill", "pause"), "workloads": ("register",), "nodes": (3,), "time_s": 120}
STALE = Failure(Name("not-linearizable", ("none",), "register"), "stale-read", "", "an old value")
INVENTED = Failure(Name("never-written", ("none",), "register"), "never-written", "", "a new value")


def stale_store(*, loses_writes, known=False):
    """Return a model whose stale reads end each run before its first fault, unless they are allowed."""

    def model(attempt, schedule):
        if not attempt.mix.stale_reads:
            return Outcome(attempt, "excluded" if known else "no", failure=STALE)
        kills = [step for step in schedule if step["nemesis"] == "kill"]
        if loses_writes and kills:
            loss = Failure(Name("lost-write", ("kill",)), "lost-write", "", "gone", kills)
            return Outcome(attempt, "no", failure=loss, faults=1, effective=("kill",))
        return None

    return model


def names(summary):
    return [str(finding.name) for finding in summary.findings]


def test_a_hunt_that_goes_on_finds_the_loss_behind_a_stale_read():
    summary = hunted(stale_store(loses_writes=True), all=True, **NARROW)
    assert names(summary) == ["not-linearizable/none/register", "lost-write/kill"]
    assert all(mix.stale_reads for mix in mixes(summary)[1:])


@pytest.mark.parametrize(("loses_writes", "verdict"), [(False, "yes"), (True, "no")])
def test_a_known_stale_read_leaves_the_verdict_to_the_other_bugs(loses_writes, verdict):
    summary = hunted(stale_store(loses_writes=loses_writes, known=True), exclude=(str(STALE.name),), **NARROW)
    assert summary.conclusion[0] == verdict
    assert "allowed stale reads" in text(summary)
    assert "stale reads under faults: reads are stale even without a fault" in summary.gaps
    assert "--stale-reads" in plan_of(summary.options, mixes(summary)[1]).command


@pytest.mark.parametrize("known", ["not-linearizable/kill", "not-linearizable/none/append", "lost-write"])
def test_no_other_known_finding_allows_stale_reads(known):
    summary = hunted(correct, exclude=(known,), **NARROW)
    assert not any(mix.stale_reads for mix in mixes(summary))


def test_a_stale_read_that_needs_a_fault_does_not_allow_stale_reads():
    def model(attempt, schedule):
        name = Name("not-linearizable", harms(step["nemesis"] for step in schedule))
        return schedule and Outcome(attempt, "no", failure=Failure(name, "stale-read", "", "", schedule))

    assert not any(mix.stale_reads for mix in mixes(hunted(model, all=True, **NARROW)))


def test_a_fault_that_was_blamed_for_the_stale_read_gets_its_run_again():
    def model(attempt, schedule):
        if attempt.number == 1 or attempt.mix.stale_reads:
            return None
        if attempt.number > 2:
            return Outcome(attempt, "no", failure=STALE)
        name = Name("not-linearizable", ("partition",))
        failure = Failure(name, "stale-read", "", "", schedule, blamed=schedule[0]["number"])
        return Outcome(attempt, "no", failure=failure, faults=1, effective=("partition",))

    summary = hunted(model, all=True, workloads=("register",), time_s=120)
    blamed, _, again = mixes(summary)[1:4]
    assert (blamed.nemeses, blamed.stale_reads) == (("partition",), False)
    assert (again.nemeses, again.stale_reads) == (("partition",), True)


def test_after_another_shallow_bug_runs_go_on_to_their_end():
    summary = hunted(lambda attempt, _: Outcome(attempt, "no", failure=INVENTED), all=True, **NARROW)
    first, second, *_ = mixes(summary)
    assert plan_of(summary.options, first, fail_fast=True).fail_fast
    assert not plan_of(summary.options, second, fail_fast=True).fail_fast
    assert not second.stale_reads


def test_a_hunt_that_stops_says_how_to_go_on():
    screen = text(hunted(stale_store(loses_writes=True), **NARROW))
    assert "crosswind hunt --resume=. --all --time-limit=" in screen
    assert "`stale_reads = True`" in screen
