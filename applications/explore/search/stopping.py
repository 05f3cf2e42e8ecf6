"""Ends a search before it has tried everything: at its first failure, or at its time limit."""

from __future__ import annotations

import contextlib
import math
import signal
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Iterator

from crosswind.applications.results.result import AT_FAILURE, BLIND_SPOTS, Exploration
from crosswind.reports.account import NOT_REACHED

AT_CTRL_C = "the search was interrupted"
# The time for the last round, as a share of the time before it.
_SAMPLE_SHARE = 0.2
# The minimum time for the trials of an assumption that was refuted.
_REFUTED_S = 30.0
# A last round that takes less than this is run in full. A sample would save little time, and may miss a bug.
WHOLE_ROUND_S = 60.0
# With a larger share, a short time limit would go to the watches after a few trials, and leave the others untried.
_MAX_RESERVE_SHARE = 0.5
# How much of the time limit the search for lines of code may take from the trials. A line helps to mend a known
# defect, while more trials may find another.
_MAX_LINES_SHARE = 0.2
# How long that search may go on after the time limit. As much again is left to end the cluster and write the report.
_OVERTIME_SHARE = 0.05
_MIN_OVERTIME_S = 3.0


class Stopped(KeyboardInterrupt):
    """Raised when the search reaches a limit. Scenarios, faults and clusters are cleaned up as after Ctrl-C."""


class SampleBudget:
    """The time for the last round (assumed.py). Each kind of assumption gets one trial, however short that time is.

    taken: the number of trials of each kind
    refuted: {a kind: the trial that has shown it to be wrong}
    waiting: the number of trials of each kind that have not begun, in all sources
    until_s: when the search reaches its time limit
    """

    def __init__(self, until_s: float = math.inf) -> None:
        self.taken = Counter[str]()
        self.refuted = dict[str, str]()
        self.waiting = Counter[str]()
        self._started_s = time.monotonic()
        self._earlier_rounds_s = 0.0
        self._until_s = until_s
        # How long the trials of each kind took. A trial lasts until the next one is asked for.
        self._durations_s: dict[str, list[float]] = defaultdict(list)
        self._running: tuple[str, float] | None = None

    def begin_trial(self, kind: str) -> None:
        self.taken[kind] += 1
        self.waiting[kind] -= 1
        self._running = (kind, time.monotonic())

    def end_trial(self) -> None:
        """Record the duration of the trial that began last, unless that is already done."""
        if self._running:
            kind, started_s = self._running
            self._durations_s[kind].append(time.monotonic() - started_s)
            self._running = None

    def allows(self, kind: str) -> bool:
        """Tell whether another trial of this kind may begin. The round begins with the first call."""
        elapsed_s = time.monotonic() - self._started_s
        if not self._earlier_rounds_s:
            self._earlier_rounds_s = elapsed_s
        if kind in self.refuted:
            budget_s = max(self._earlier_rounds_s, _REFUTED_S)
        else:
            budget_s = _SAMPLE_SHARE * self._earlier_rounds_s
        return not self.taken[kind] or elapsed_s < self._earlier_rounds_s + budget_s or self._can_run_all()

    def _can_run_all(self) -> bool:
        """Tell whether the whole round may still end within WHOLE_ROUND_S, and before the time limit.

        The estimate is optimistic: it takes the quickest trial of each kind, so that one slow trial does not end a
        short round. It is made again before each trial.
        """
        remaining_s = 0.0
        slowest_s = 0.0
        for kind, durations_s in self._durations_s.items():
            # One duration is too little to estimate from, so such a kind counts as taking no time.
            if len(durations_s) > 1:
                remaining_s += self.waiting[kind] * min(durations_s)
            if self.waiting[kind]:
                slowest_s = max(slowest_s, *durations_s)

        now_s = time.monotonic()
        spent_s = now_s - self._started_s - self._earlier_rounds_s
        is_short = spent_s + remaining_s < WHOLE_ROUND_S
        # There must also be time for one more of the slowest trial, which the time limit would otherwise cut off.
        return is_short and now_s + max(remaining_s, slowest_s) < self._until_s


class Limits:
    """The conditions that stop a search early.

    Once there is a failure, the trials end earlier, so that the search for its lines of code fits into the limit.

    grace_s: how long after the time limit the work under way is interrupted
    began_s: when the time limit began. By default, it begins now
    """

    def __init__(
        self, fail_fast: bool, time_limit_s: float | None, grace_s: float = 0.0, began_s: float | None = None
    ) -> None:
        self.grace_s = grace_s
        self.fail_fast = fail_fast
        self._time_limit_s = time_limit_s
        self.began_s = began_s or time.monotonic()
        self._until_s = self.began_s + (time_limit_s or math.inf)
        self._kept_for_lines_s = 0.0
        self.last_round = SampleBudget(self._until_s)

    @property
    def left_s(self) -> float:
        """Return the time that is left for trials. It is infinite if there is no limit."""
        return self._until_s - self._kept_for_lines_s - time.monotonic()

    @property
    def min_left_s(self) -> float:
        """Return the time that is left for trials, however many more failures need their lines of code."""
        return self._until_s - _MAX_LINES_SHARE * (self._time_limit_s or 0.0) - time.monotonic()

    @property
    def left_for_lines_s(self) -> float:
        """Return the time that is left to search for lines of code, after the trials."""
        limit_s = self._time_limit_s or math.inf
        overtime_s = max(_OVERTIME_SHARE * limit_s, _MIN_OVERTIME_S)
        return self.began_s + limit_s + overtime_s - time.monotonic()

    @property
    def max_reserve_s(self) -> float:
        """Return how much of the time limit may be kept for work after the trials."""
        return _MAX_RESERVE_SHARE * (self._time_limit_s or math.inf)

    def check(self, result: Exploration) -> None:
        """Raise Stopped if no more work may begin."""
        if self.fail_fast and result.failures:
            raise Stopped(AT_FAILURE)
        if self._time_limit_s:
            self._kept_for_lines_s = min(_lines_s(result), _MAX_LINES_SHARE * self._time_limit_s)
        if self.left_s <= 0:
            raise self.time_is_up()

    def spent(self, result: Exploration) -> str | None:
        """Return a sentence on how much of the time limit went to starting, or None if there is no limit."""
        if not self._time_limit_s:
            return None
        parts = [f"starting took {result.seconds_of.get('starts', 0):.0f} s"]
        if "recording" in result.seconds_of:
            parts.append(f"recording {result.seconds_of['recording']:.0f} s")
        return f"of the time limit of {self._time_limit_s:g} s, {' and '.join(parts)}"

    def lift(self) -> None:
        """Interrupt nothing any more, since the search is over."""
        self._until_s = -math.inf

    @contextlib.contextmanager
    def resumed(self) -> Iterator[None]:
        """Apply the time limit again within the block, after it was lifted."""
        self._until_s = self.began_s + (self._time_limit_s or math.inf)
        try:
            yield
        finally:
            self.lift()

    def time_is_up(self) -> Stopped:
        """Lift the limit, and return the error that ends the search."""
        self.lift()
        return Stopped(f"time_limit_s={self._time_limit_s:g} was used up")

    @contextlib.contextmanager
    def interrupting(self) -> Iterator[None]:
        """Raise Stopped within the block at the time limit. Only the main thread can get the signal for that."""
        if self._time_limit_s is None or threading.current_thread() is not threading.main_thread():
            yield
            return
        is_running = True

        def interrupt(*_: object) -> None:
            # `lift` sets the limit to -inf once the search is over.
            if is_running and self._until_s > -math.inf:
                raise self.time_is_up()

        previous_handler = signal.signal(signal.SIGUSR1, interrupt)
        remaining_s = min(self._until_s + self.grace_s - time.monotonic(), threading.TIMEOUT_MAX)
        timer = threading.Timer(remaining_s, signal.pthread_kill, (threading.get_ident(), signal.SIGUSR1))
        try:
            timer.start()
            yield
        finally:
            is_running = False
            timer.cancel()
            timer.join()
            signal.signal(signal.SIGUSR1, previous_handler or signal.SIG_DFL)


def _lines_s(result: Exploration) -> float:
    """Estimate how long the search for lines of code takes: one restart, and two runs for each distinct failure."""
    failures = [trial for trial in result.failures if not trial.is_repeat]
    if not failures:
        return 0.0
    runs_s = [trial.seconds for trial in failures]
    # The highest finding comes first, on programs that have just started. It may need three runs, each twice as slow.
    first_finding_s = 6 * max(runs_s)
    return result.seconds_of.get("starts", 0.0) + first_finding_s + 2 * sum(runs_s)


def note_stop(result: Exploration, reason: str) -> None:
    """Record in the result why the search stopped, and which cases it did not try."""
    result.stopped = reason
    unreached_entries = [entry for entry in result.account if entry.reason == NOT_REACHED]
    for entry in unreached_entries:
        result.account.leave_out(entry.unit, entry.case, reason, entry.effect)
    # Trials reveal further cases, so the search is incomplete even if it has tried all that it knew of.
    result.account.leave_out(BLIND_SPOTS, "the cases that further trials would have revealed", reason)
