"""Prevents problems of the test machine from being reported as bugs in the system.

A stall of the machine can make a correct system miss a deadline, and another cluster can keep it from starting.
Such a run counts as unknown, and is repeated while no other cluster runs. A wrong answer always remains a failure.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from itertools import pairwise

from msgspec import structs

from crosswind.checkers.classics.counter_bounds import NAME as COUNTER_BOUNDS
from crosswind.checkers.history import History
from crosswind.checkers.host import lag_within
from crosswind.checkers.runs.stale_reads import LINEARIZABLE_WRITES, LOST
from crosswind.checkers.words import NS_PER_S
from crosswind.harness.hunt.follow_up import SHORTEST_RUN_S, faults_of, mix_for
from crosswind.harness.hunt.space import CALM, plan_of
from crosswind.nemesis.schedule import in_order, to_json
from crosswind.reports.hunt.journal import MANY_KEYS, QUIET_TIME, Attempt, Failure, Options, Outcome

# The machine has stalled if it kept a timer or a disk sync waiting so long at once, or for this share of the time.
STALL_S = 1.0
STALLED_SHARE = 0.3
# {an anomaly that depends on a deadline: the first phase in which a stall can cause it}. An element of a set that seems
# lost or revived may only be late.
_DEADLINE_ANOMALIES = {
    "no-recovery": "heal",
    "node-stuck": "heal",
    "lost-element": "recovered",
    "revived-element": "recovered",
    "stalled-watch": "start",
}
STALLED = "the machine stalled"
CROWDED = "it started beside other clusters"
READ_EARLY = "the hunt had no time to wait for `settled`, so this may only be late; raise --time-limit"
_LATE_ELEMENTS = ("lost-element", "revived-element")


def stall_s(history: History, since: str = "start") -> float:
    """Return how many seconds the machine delayed the run, from phase `since` on. Return 0 if there was no stall."""
    phases = history.facts.get("phases", {})
    if since not in phases:
        return 0.0
    start_ns = phases[since]
    end_ns = max(phases.values())
    waited_ns = lag_within(history.lag, start_ns, end_ns)
    longest_ns = max((lag_ns for at_ns, lag_ns in history.lag if at_ns > start_ns), default=0)
    stalled_at_once = longest_ns >= STALL_S * NS_PER_S
    stalled_in_total = waited_ns >= STALL_S * NS_PER_S and waited_ns > STALLED_SHARE * (end_ns - start_ns)
    return round(waited_ns / NS_PER_S, 1) if stalled_at_once or stalled_in_total else 0.0


def may_be_stall(history: History, failure: Failure) -> bool:
    """Return whether a stall of the machine can explain a failure."""
    facts = history.facts
    if _is_loss_by_stale_read(failure):
        return stall_s(history, "final") > 0
    if failure.kind in _LATE_ELEMENTS:
        # If the run stopped early, the wrong element showed before the final reads. No deadline explains it.
        if "stopped_early" in facts:
            return False
        # A system that has settled gets its full time again in the final reads, whatever delayed it before.
        if "final" in facts.get("phases", {}) and not facts.get("unsettled"):
            return stall_s(history, "final") > 0
    return failure.kind in _DEADLINE_ANOMALIES and stall_s(history, _DEADLINE_ANOMALIES[failure.kind]) > 0


def may_be_late(history: History, failure: Failure) -> bool:
    """Return whether a failure might have vanished, if the run had had the time to wait until the system settled."""
    needs_final_reads = failure.showed_at_end or failure.kind in _LATE_ELEMENTS
    return needs_final_reads and history.facts.get("read_early", False)


def is_about_data(failure: Failure) -> bool:
    """Return whether a failure shows lost or revived data, and not only a system that answers too late."""
    return failure.kind in _LATE_ELEMENTS or _is_loss_by_stale_read(failure)


def _is_loss_by_stale_read(failure: Failure) -> bool:
    """Return whether reads may be stale, and a final read was still too old at its deadline."""
    is_loss = failure.kind in (LOST, "revived-key")
    return is_loss and failure.checker in (LINEARIZABLE_WRITES, COUNTER_BOUNDS)


def have_coexisted(outcomes: Sequence[Outcome]) -> bool:
    """Return whether two clusters have served their clients at the same time. Then they share no port or file."""
    loads = []
    for outcome in outcomes:
        if outcome.times and outcome.beside:
            began_s = outcome.at_s - outcome.took_s + outcome.times.start_s
            loads.append((began_s, began_s + outcome.times.load_s))
    return any(later_began_s < ended_s for (_, ended_s), (later_began_s, _) in pairwise(sorted(loads)))


def set_aside(outcome: Outcome, cause: str) -> None:
    """Change a run's outcome to "unknown". cause: the problem of the machine that may have caused the failure"""
    description = outcome.failure.headline if outcome.failure else outcome.why
    outcome.doubted = True
    outcome.suspect = outcome.failure
    outcome.failure = None
    outcome.suspects += outcome.further
    outcome.further = ()
    outcome.ending = "unknown"
    outcome.broke = False
    outcome.why = f"{cause}: {description}"


def confirm_suspects(outcome: Outcome, found_symptoms: Collection[str]) -> None:
    """Count a run's suspects as failures if the run was alone, or if the hunt has already found their symptoms."""
    confirmed = tuple(
        failure
        for failure in outcome.suspects
        if outcome.attempt.rechecks or failure.name.symptom in found_symptoms
    )
    outcome.further += confirmed
    outcome.suspects = tuple(failure for failure in outcome.suspects if failure not in confirmed)


def recheck(options: Options, doubted: Outcome, number: int) -> Attempt:
    """Return an attempt that repeats the run `doubted`, which may have failed because of the machine."""
    original = doubted.attempt
    if plan_of(options, original.mix).ends_with_proof:
        return Attempt(number, original.mix, rechecks=original.number)
    if doubted.reached == "start" and original.schedule is None and original.mix.nemeses != CALM:
        # Only the start is in doubt. A short load makes sure that the hunt has time for this run.
        mix = structs.replace(
            original.mix.without(MANY_KEYS, QUIET_TIME),
            time_limit_s=SHORTEST_RUN_S,
            back_to_back=True,
            not_given=(),
        )
        return Attempt(number, mix, rechecks=original.number)
    if doubted.suspect is None or not doubted.suspect.schedule:
        return Attempt(
            number, original.mix, schedule=original.schedule, rechecks=original.number, times=original.times
        )
    faults = faults_of(plan_of(options, original.mix), doubted.suspect)
    steps = in_order([step for fault in faults for step in fault])
    return Attempt(
        number, mix_for(options, original.mix, steps), schedule=to_json(steps), rechecks=original.number
    )
