"""The categories (units) of a hunt's coverage, such as workloads or faults, and the cases that a run covers in each."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from crosswind.nemesis.disk.crash_points.tally import merged
from crosswind.reports.hunt.journal import Outcome

WORKLOADS = "workloads"
FAULTS = "kinds of fault"
NODES = "node counts"
SHAPES = "shapes"
DELETES = "kinds of delete"
PAIRS = "ordered pairs"
KINDS_OF_RUN = "kinds of run"
COMBINATIONS = "combinations"
POINTS = "crash points"
FAILOVERS = "failovers"
RUNS = "runs"


def cases_drawn(outcome: Outcome) -> dict[str, Sequence[str]]:
    """Return the cases that a run was planned to try, grouped by coverage unit, such as workloads or faults."""
    mix = outcome.attempt.mix
    return {WORKLOADS: mix.workloads, FAULTS: mix.nemeses, NODES: [f"nodes={mix.nodes}"], SHAPES: mix.shapes}


def cases_tried(outcome: Outcome) -> dict[str, Sequence[str]]:
    """Return the cases that a run actually tried, grouped by coverage unit, such as workloads or faults."""
    drawn_cases = cases_drawn(outcome)
    is_judged = outcome.is_judged
    # Which workloads a run has tried depends on the last phase that it reached. The rehearsal tries their first
    # operations before the load. If it failed, only the workloads that caused this (`culprits`) count, if known.
    workloads_by_phase = {
        "start": (),
        "rehearsal": outcome.culprits or drawn_cases[WORKLOADS],
        "load": drawn_cases[WORKLOADS],
    }
    return {
        WORKLOADS: workloads_by_phase[outcome.reached] if is_judged else (),
        FAULTS: outcome.faults_tried,
        NODES: drawn_cases[NODES] if is_judged else (),
        SHAPES: drawn_cases[SHAPES] if is_judged and outcome.reached == "load" else (),
    }


def points_of(outcomes: Sequence[Outcome]) -> list[dict[str, Any]]:
    """Return the crash point counts of all runs, added up. Tries count only in runs that passed or failed."""
    return merged(
        row if outcome.is_judged else row | {"tried": {}} for outcome in outcomes for row in outcome.points
    )


def ruled_out(outcomes: Sequence[Outcome]) -> dict[str, str]:
    """Return {scenario: why the system's design makes it impossible}, unless another run has reached it."""
    return _why_skipped(outcomes, is_untested=False)


def not_tested(outcomes: Sequence[Outcome]) -> dict[str, str]:
    """Return {scenario: what the class or the machine lacks for it}, unless another run has reached it."""
    return _why_skipped(outcomes, is_untested=True)


def _why_skipped(outcomes: Sequence[Outcome], *, is_untested: bool) -> dict[str, str]:
    tried_faults = {fault for outcome in outcomes for fault in outcome.faults_tried}
    reasons = {
        outcome.attempt.mix.nemeses[0]: outcome.why
        for outcome in outcomes
        if outcome.ending == "skipped" and outcome.is_untested == is_untested
    }
    return {fault: reason for fault, reason in reasons.items() if fault not in tried_faults}
