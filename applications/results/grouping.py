"""Groups the failures that are probably one bug: those with the same symptom at the same exchange."""

from __future__ import annotations

import re
from collections import defaultdict

from crosswind.applications.results.result import Exploration, Trial

# What differs between two runs of one bug: keys, ids, addresses and times. Small numbers stay, since they tell
# work that was lost from work that was done twice.
_VARYING = re.compile(
    r"k\d{4}[0-9a-f]{8}|0x[0-9a-f]+|[0-9a-f]{8}[0-9a-f-]*|\d+(\.\d+)+(:\d+)?|\d{5,}|\d+ (ms|tries|attempts|times)\b"
)
# The part of this that is certainly no amount and no count.
_INCIDENTAL = re.compile(
    r"k\d{4}[0-9a-f]{8}|0x[0-9a-f]+|(?=\d*[a-f-])[0-9a-f]{8}[0-9a-f-]*|\d+(\.\d+){3}(:\d+)?|\d+ ms\b"
)


def grouped_failures(result: Exploration) -> list[list[Trial]]:
    """Return the trials that failed, in groups. Those that were confirmed come first."""
    groups: dict[object, list[Trial]] = defaultdict(list)
    for trial in result.failed:
        exchange = None
        if trial.point:
            last_fault = trial.point.faults[-1]
            is_single_fault = last_fault is trial.point
            exchange = last_fault.link, last_fault.request, last_fault.nth, is_single_fault
        symptom = trial.outcome, _symptom(trial)
        groups[trial.order, exchange, symptom].append(trial)
    return list(groups.values())


def has_other_error(trial: Trial, first: Trial) -> bool:
    """Tell whether a trial's error says something else than that of the first in its group, such as another amount."""
    return _INCIDENTAL.sub("*", trial.error) != _INCIDENTAL.sub("*", first.error)


def symptoms_of(trial: Trial) -> set[object]:
    """Return the names of a trial's finding, or else its error with the line that raised it."""
    if trial.finding:
        return set(trial.finding.names)
    return {_symptom(trial)} if trial.hit else set()


def _symptom(trial: Trial) -> object:
    return _VARYING.sub("*", trial.error), trial.where, trial.broke_next_run
