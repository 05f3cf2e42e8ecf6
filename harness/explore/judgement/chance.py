"""Tells a finding from chance, by repeating its trial and its control in turn."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from dataclasses import replace

from crosswind.harness.explore.judgement.bench import IDLE_S
from crosswind.harness.explore.judgement.learning import Expected
from crosswind.harness.explore.running.attempt import Attempt
from crosswind.reports.exploration.finding import Part
from crosswind.reports.exploration.result import Outcome

# A difference that shows one time in five comes back three times in 35 with a probability of 98%.
_RARE_HITS, _MOST_REPEATS, _MOST_S = 3, 35, 90.0
# The controls must be so many that chance would have shown in seven of them. It then hides once in a thousand times.
_DUE_HITS, _LEAST_CONTROLS, _MOST_CONTROLS = 7, 40, 100
_QUICK_S, _SLOW_S = 0.25, 3.0


def beside_controls(
    first: Attempt, confirm: Callable[[Attempt], Attempt], expected: Expected, confirmed: Collection[str]
) -> Attempt | None:
    """Return the attempt to report, or None if the controls have changed what is expected.

    confirm: repeats a failed trial once. confirmed: the names of earlier findings
    """
    new = [it for it in _parts(first) if f"{it.name} {it.entry}" not in confirmed] or _parts(first)
    wanted = [it for it in new if not it.guess] or new
    suspected = [
        it for it in expected.suspected if any(part.kind.startswith(f"{it.table}:") for part in wanted)
    ]
    needed, version, earlier = _hits_in_a_row(first, wanted), expected.version, expected.trials
    hits, repeats, until_s = list[Attempt](), 0, time.monotonic() + _MOST_S
    while repeats < _MOST_REPEATS and time.monotonic() < until_s:
        again, repeats = confirm(replace(first, trial=replace(first.trial, notes=[]))), repeats + 1
        if {it.kind for it in wanted} & {it.kind for it in _parts(again)}:
            hits.append(again)
            expected.note_broken()
        elif not hits and repeats == 2:
            expected.take_for_chance(suspected)
        if expected.version != version:
            return None
        if not hits and repeats >= 2 and _may_stand_in(again, wanted):
            return again
        if len(hits) >= (needed if len(hits) == repeats else _RARE_HITS):
            break
        # Controls last as long as the trial until a timer has had its chance.
        linger_s = expected.exposure_s(again.trial.seconds) if repeats * first.trial.seconds < IDLE_S else 0.0
        # Two controls in a row break the step with what happens in every second run.
        if any(expected.learn_again(linger_s) for _ in range(2 if repeats == 2 else 1)):
            return None
    else:
        first.trial.outcome = Outcome.FLAKY
        first.trial.notes.append(f"came back in {len(hits)} of {repeats} repetitions")
        return first
    # Chance may have added a difference to some of them.
    best = min(reversed(hits), key=lambda it: len(_parts(it)))
    # One repetition of a race may take several runs.
    runs = expected.trials - earlier
    if len(hits) < repeats or runs > 1.5 * repeats:
        controls = min(max(_LEAST_CONTROLS, _DUE_HITS * runs // len(hits)), _MOST_CONTROLS)
        if any(expected.learn_again() for _ in range(controls - repeats)):
            return None
        best.trial.notes.append(
            f"came back in {len(hits)} of {runs} runs, and in none of {controls} controls"
        )
    return best


def _parts(made: Attempt) -> list[Part]:
    return made.trial.finding.parts if made.trial.finding and made.trial.outcome is Outcome.FAIL else []


def _hits_in_a_row(first: Attempt, parts: Collection[Part]) -> int:
    """Return how often a difference must come back at once. Chance adds work more often than it changes work."""
    seconds = first.trial.seconds
    if all(it.kind.endswith(":extra") for it in parts):
        return 4 if seconds < _SLOW_S else 3
    return 4 if seconds < _QUICK_S else 2


def _may_stand_in(again: Attempt, wanted: Collection[Part]) -> bool:
    """Tell whether more repetitions are needless: a stall explains the failure, or it is harmless by its structure."""
    is_slight = all(it.guess and not it.guess.is_by_name for it in wanted)
    return again.trial.outcome is Outcome.OK or (is_slight and again.trial.outcome is Outcome.FLAKY)
