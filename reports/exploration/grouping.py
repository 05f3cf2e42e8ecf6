"""Groups the failures that are probably one bug: those with the same symptom at the same exchange."""

from __future__ import annotations

import re
from collections import defaultdict

from crosswind.reports.exploration.result import Exploration, Outcome, Trial

# What differs between two runs of one bug: keys, ids, addresses and times. Small numbers stay, since they tell
# work that was lost from work that was done twice.
_VARYING = re.compile(
    r"k\d{4}[0-9a-f]{8}|0x[0-9a-f]+|[0-9a-f]{8}[0-9a-f-]*|\d+(\.\d+)+(:\d+)?|\d{5,}|\d+ (ms|tries|attempts|times)\b"
)


def grouped_failures(result: Exploration) -> list[list[Trial]]:
    """Return the trials that failed, in groups. Those that were confirmed come first."""
    groups: dict[object, list[Trial]] = defaultdict(list)
    for trial in result.having(Outcome.FAIL, Outcome.FLAKY):
        last = trial.point.faults[-1] if trial.point else None
        exchange = last and (last.link, last.request, last.nth, last is trial.point)
        symptom = trial.outcome, _VARYING.sub("*", trial.error), trial.where, trial.broke_next_run
        groups[trial.order, exchange, symptom].append(trial)
    return [*groups.values()]
