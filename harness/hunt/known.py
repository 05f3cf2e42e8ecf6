"""Decides which failures of a run fail the hunt, and which of them --known covers."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.harness.hunt.stalls import READ_EARLY, STALLED, set_aside
from crosswind.reports.hunt.journal import Failure, Outcome
from crosswind.reports.hunt.names import is_excluded


def record_failures(
    outcome: Outcome, certain: Sequence[Failure], suspects: Sequence[Failure], patterns: Sequence[str]
) -> None:
    """Store a run's failures in its outcome, and set its ending to "no", or to "excluded" if all of them are known.

    certain:  the failures that no stall of the machine can explain
    suspects: the failures that a stall may have caused. If only these are new, the outcome is `doubted`
    patterns: the patterns of --known. A failure that matches one is known, and any other is new
    """
    known_failures = [
        failure
        for failure in (*certain, *suspects)
        if is_excluded(failure.name, outcome.workload_of(failure), patterns)
    ]
    new_failures = [failure for failure in certain if failure not in known_failures]
    new_suspects = [failure for failure in suspects if failure not in known_failures]

    outcome.ending = "no" if new_failures or new_suspects else "excluded"
    outcome.doubted = bool(new_suspects) and not new_failures
    # The run's main failure is the first of the most serious group. The remaining failures of the three groups go into
    # `further`, `known` and `suspects`.
    most_serious_group = new_failures or new_suspects or known_failures
    outcome.failure = most_serious_group[0]
    outcome.further = tuple(new_failures[1:])
    outcome.known = tuple(failure for failure in known_failures if failure is not outcome.failure)
    outcome.suspects = tuple(failure for failure in new_suspects if failure is not outcome.failure)


def apply_known(outcome: Outcome, patterns: Sequence[str]) -> None:
    """Judge a saved outcome again, because a resumed hunt may have other patterns."""
    if not outcome.failures:
        return
    suspects = [outcome.suspect] if outcome.suspect else []
    suspects += outcome.suspects
    outcome.suspect = None
    record_failures(outcome, outcome.failures, suspects, patterns)
    if outcome.doubted:
        set_aside(outcome, READ_EARLY if outcome.read_early else STALLED)
