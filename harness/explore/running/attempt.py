"""Holds the result of one attempt at a trial, and decides whether the host machine may have caused a failure.

A failed trial is repeated. If the repetition does not fail, the trial's outcome depends on the first failure:

- A missed deadline while the machine stalled: the trial gets the outcome of the repetition.
- A missed deadline while other clusters ran, or a wrong answer during a stall: the trial gets the outcome of the
  repetition, and a gap in coverage is reported.
- Any other failure: the trial is FLAKY.

If the repetition itself misses a deadline during a stall, it is run again. After three such tries the trial is FLAKY.
"""

from __future__ import annotations

import contextlib
import re
import threading
import time
from collections.abc import Collection, Iterator
from dataclasses import dataclass

from crosswind.clusters.machine.addresses import Pair
from crosswind.harness.explore.faults.recovery import Call
from crosswind.harness.explore.running.runner import Runner
from crosswind.reports.exploration.result import Message, Point, Trial

# The machine has stalled if it kept a timer waiting for so long, as in hunts.
STALL_S = 1.0
_BEAT_S = 0.1
_OF_TIME = re.compile(r"^(NotInTime|Stuck)\b|time(d )?out|deadline", re.IGNORECASE)


@dataclass(slots=True)
class Attempt:
    """A trial, and the state of its `Runner` afterwards. The attempt may have run in another process.

    was_hit: whether an earlier fault had hit the cluster. is_crowded: whether other clusters ran at the same time
    stall_s: the longest stall of the machine during the attempt, or 0
    """

    trial: Trial
    was_hit: bool
    faulted: list[Message]
    next_run: list[Message]
    messages: list[Message]
    runs: int
    strangers: dict[Pair, None]
    stall_s: float
    is_crowded: bool = False

    @property
    def is_late(self) -> bool:
        """Return whether the trial failed because it missed a deadline, and not because of a wrong answer."""
        return bool(_OF_TIME.search(self.trial.error))

    @property
    def doubt(self) -> str:
        """Describe a problem of the host machine that could explain the failure, such as a stall, or return ""."""
        if self.stall_s:
            return f"while the machine stalled for {self.stall_s:.1f} s"
        return "beside other clusters" if self.is_crowded and self.is_late else ""


def attempt(runner: Runner, point: Point, expected: Collection[Call]) -> Attempt:
    """Run a trial. expected: the calls that must occur again afterwards"""
    was_hit = runner.was_hit
    with _stalls() as stalls:
        trial = runner.trial(point, run_again=True, expected=expected)
    runs = runner.faulted, runner.next_run, runner.messages
    return Attempt(trial, was_hit, *runs, runner.runs, runner.strangers, max(stalls, default=0.0))


@contextlib.contextmanager
def _stalls() -> Iterator[list[float]]:
    """Yield a list that, after the block, holds the length of each stall during the block."""
    stalls, ended = list[float](), threading.Event()

    def beat() -> None:
        has_ended, last_s = False, time.monotonic()
        while not has_ended:
            has_ended, now_s = ended.wait(_BEAT_S), time.monotonic()
            if now_s - last_s >= STALL_S:
                stalls.append(now_s - last_s)
            last_s = now_s

    (thread := threading.Thread(target=beat, name="stalls", daemon=True)).start()
    try:
        yield stalls
    finally:
        ended.set()
        thread.join()
