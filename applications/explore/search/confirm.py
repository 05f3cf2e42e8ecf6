"""Confirms a failure by repeating its trial, and decides whether the host machine may have caused it.

If the repetition does not fail, the trial's outcome depends on the first failure:

- A missed deadline while the machine stalled: the trial gets the outcome of the repetition.
- A missed deadline while other clusters ran, or a wrong answer during a stall: the trial gets the outcome of the
  repetition, and a gap in coverage is reported.
- Any other failure: the trial is FLAKY.

If the repetition itself misses a deadline during a stall, it is run again. After three such tries the trial is FLAKY.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from crosswind.applications.explore.running.attempt import Attempt
from crosswind.applications.explore.running.runner import FailsWithoutFault
from crosswind.applications.results.result import BLIND_SPOTS, Exploration, Outcome, Trial

MAX_REPETITIONS = 3
_NO_CULPRIT = "this regular exchange stopped on a cluster, but after no fault alone"


def confirm(first: Attempt, repeat: Callable[[], Attempt], fresh: str, result: Exploration) -> Attempt:
    """Repeat a failed trial, and return the attempt to report. Raises FailsWithoutFault.

    fresh: where the repetition runs, such as "on a fresh cluster"
    """
    # Repeat until an attempt is conclusive. It is not if it missed a deadline during a stall of the machine, or if it
    # passed but deviated from the plan, since it has then tested something else.
    for _ in range(MAX_REPETITIONS):
        repetition = repeat()
        has_tested_plan = repetition.trial.outcome is Outcome.FAIL or not repetition.has_deviated
        if has_tested_plan and not is_inconclusive(repetition):
            break
    return conclude(first, repetition, fresh, result)


def is_inconclusive(repetition: Attempt) -> bool:
    """Tell whether a repetition has missed a deadline while the machine stalled."""
    return bool(repetition.stall_s) and repetition.is_late


def is_same_failure(first: Trial, repetition: Trial) -> bool:
    """Tell whether a repetition has failed too. A difference that may be harmless cannot confirm a certain finding."""
    is_weaker = first.finding and repetition.finding and repetition.finding.guess and not first.finding.guess
    return repetition.outcome is Outcome.FAIL and not is_weaker


def conclude(first: Attempt, repetition: Attempt, fresh: str, result: Exploration) -> Attempt:
    """Return the attempt to report for a failure and its last repetition. Raises FailsWithoutFault."""
    trial = first.trial
    if is_inconclusive(repetition):
        trial.outcome = Outcome.FLAKY
        trial.notes.append(
            f"not confirmed, since each repetition missed a deadline {repetition.host_problem}"
        )
        return first

    if is_same_failure(trial, repetition.trial):
        # If the repetition failed although its fault did not hit, and it had no order, the fault is not the cause.
        if trial.point and not (repetition.trial.hit or trial.order):
            raise FailsWithoutFault(replace(repetition.trial, point=None))
        _note_first_failure(trial, repetition.trial)
        return repetition

    # The failure did not come back.
    if first.host_problem:
        note = f"failed once {first.host_problem}, but not when it was repeated: {trial.error}"
        repetition.trial.notes.append(note)
        # A missed deadline during a stall is explained. Otherwise the machine is only a suspect, which leaves a gap.
        if not (first.stall_s and first.is_late):
            result.account.leave_out(BLIND_SPOTS, trial.name, note)
        return repetition
    # A regular exchange had stopped, but this fault alone does not stop it. That is a gap, and no flaky trial.
    for source, target, label in trial.vanished:
        result.note_gap(source, target, f"{source} -> {target}: {label}: {_NO_CULPRIT}")
    if trial.vanished:
        return repetition
    trial.outcome = Outcome.FLAKY
    trial.notes.append(f"did not come back {fresh}: {repetition.trial.outcome}")
    if first.was_hit:
        trial.notes.append("earlier faults may have left damage that adds up or shows late")
    return first


def _note_first_failure(first: Trial, repetition: Trial) -> None:
    """Note what only the first attempt has shown, because the report has the repetition in its place."""
    if first.finding and repetition.finding:
        repeated_entries = {part.entry for part in repetition.finding.parts}
        for part in first.finding.parts:
            if part.entry not in repeated_entries and not part.guess:
                repetition.excused.append(
                    f"in one attempt at {first.name}, but not in its repetition, {part.sentence}"
                )
    elif first.where != repetition.where:
        repetition.notes.append(f"the first attempt failed in another way: {first.error}")
