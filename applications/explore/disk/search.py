"""Tracks which crash states of one power failure are still untried, and records them in the coverage account."""

from __future__ import annotations

import os
from collections import deque

from crosswind.applications.explore.disk.subject import Crash
from crosswind.applications.results.result import STATES, TRIAL_VARIABLE, Outcome, Point
from crosswind.clusters.disks import control
from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.disks.states import State
from crosswind.reports.account import Account, Effect

_VARIES = "the program's unsynced changes differ from run to run"


class CrashStates:
    """The crash states of one power failure, during the search through them.

    left: the states that are still untried. They are listed during the first run in which the fault is triggered
    """

    def __init__(self, point: Point, most: int, seed: int) -> None:
        # With `displace`, newer kinds of crash state may take the place of states that earlier releases tried. That is
        # turned off when the user replays one trial, which must still reach the state that failed.
        self._displace = not os.environ.get(TRIAL_VARIABLE)
        self.left: deque[State] = deque()
        self._point = point
        self._max_states = most
        self._seed = f"{seed}/{point}"
        self._unsynced: list[str] | None = None
        self._listed_count = 0
        self._duplicate_count = 0  # the states that have the same files as another
        self._unlisted_count = 0  # the states beyond the limit
        self._tried_count = 0

    def begin(self, disk: Disk, crash: Crash) -> None:
        """List the states, unless an earlier run has done so."""
        if self._unsynced is None:
            states, self._duplicate_count, self._unlisted_count = control.ask(
                disk.path, "crash_states", most=self._max_states, seed=self._seed, displace=self._displace
            )
            self.left += (State(*state) for state in states)
            self._unsynced = crash.unsynced
            self._listed_count = len(states)

    def fits(self, crash: Crash) -> bool:
        """Return whether the listed crash states apply to `crash`.

        They apply if its fault was triggered, and its unsynced writes are the same as when the states were listed.
        """
        return crash.hit and crash.unsynced == self._unsynced

    def advance(self, crash: Crash) -> None:
        """Note that the first of the remaining states has been tried."""
        self.left.popleft()
        if self.fits(crash):
            self._tried_count += 1

    def enter(self, account: Account, outcome: Outcome) -> None:
        """Record in the coverage account how many crash states were tried, and why the others were not.

        outcome: the trial's outcome. After a confirmed failure, the untried states are no gap in the coverage
        """
        point = self._point
        size = self._listed_count + self._unlisted_count
        if not size:
            return
        if outcome in (Outcome.FAIL, Outcome.FLAKY):
            tried = self._tried_count + 1  # `advance` has not counted the state that failed
            effect = Effect.NONE if outcome is Outcome.FAIL else Effect.INCOMPLETE
            account.tried(STATES, point, tried)
            if size > tried:
                account.leave_out(
                    STATES, f"{point}, the rest", "another state has failed", effect, size - tried
                )
        else:
            reasons = []
            if self._unlisted_count:
                reasons.append(f"crash_states={self._max_states} limits them, and the seed drew these")
            if self._tried_count < self._listed_count:
                reasons.append(_VARIES)
            account.sampled(STATES, point, self._tried_count, size, ", and ".join(reasons))
        if self._duplicate_count:
            account.leave_out(
                STATES,
                f"{point}, equal states",
                "another has the same files",
                Effect.NONE,
                self._duplicate_count,
            )
