"""The requests that may have started a timer which does more work later.

These have answered success despite a fault. One that has failed after a fault at a provider is kept among them.
"""

from __future__ import annotations

import math
import os
import time
from dataclasses import dataclass

from crosswind.harness.errors import PlanError
from crosswind.harness.explore.judgement.comparison import Comparison
from crosswind.harness.explore.state import Change, State

LATE_WATCH_VARIABLE = "CROSSWIND_LATE_WATCH_S"
# Covers a retry after 15 s with a margin. A search pays this time for each watch, and a late finding about four times.
_LATE_WATCH_S = 20.0


def late_watch_s(given: float | None) -> float:
    """Return how long to watch for late work: the given time, the variable's, or the default. Raises PlanError."""
    name = "late_watch_s"
    value: object = given
    if given is None:
        name = LATE_WATCH_VARIABLE
        text = os.environ.get(name) or str(_LATE_WATCH_S)
        try:
            value = float(text)
        except ValueError:
            value = text
    if isinstance(value, bool) or not isinstance(value, (int, float)) or not 0 <= value < math.inf:
        raise PlanError(f"{name}={value!r:.40}: expected a number of seconds, or 0 for no watch")
    return value


@dataclass(frozen=True, slots=True)
class Success:
    """One such request. trial: its case and its fault. until_s: when its timers are taken to have fired"""

    trial: str
    state: State
    comparison: Comparison
    until_s: float

    def is_repeated_safely_by(self, change: Change) -> bool:
        """Tell whether a change is a call that counts once with one of this request's, as with an idempotency key."""
        if change.store != "stub" or self.comparison.match(self.state, (*self.state, change)).differences:
            return False
        return any(it.table == change.table and it.key == change.key for it in self.state)


class RecentSuccesses:
    """The successes whose timers may still fire, since the programs were not restarted after them.

    may_disturb_controls: whether a run without faults has ever differed from the others while there were some
    """

    def __init__(self) -> None:
        self._successes: list[Success] = []
        self.may_disturb_controls = False

    def add(self, success: Success) -> None:
        self._successes = [*self.current(), success]

    def clear(self) -> None:
        self._successes = []

    def current(self) -> list[Success]:
        return [it for it in self._successes if it.until_s > time.monotonic()]
