"""One attempt at a trial: its plan, the protocol of the runners that carry it out, and its result."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Any, Protocol

from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.explore.running.evidence import has_timed_out
from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.results.result import Message, Outcome, Point, Trial
from crosswind.harness.scripted.schedule import Trace

# The machine has stalled if it kept a timer waiting for so long, as in hunts.
STALL_S = 1.0
_BEAT_S = 0.1


@dataclass(frozen=True, slots=True, eq=False)
class Plan:
    """A trial to make: a fault, the first steps of an order, or both.

    runner:  the number of the runner that makes it
    is_for_jobs: whether a job may make the first attempt
    repeats: an earlier attempt at this trial. The repetition must not depend on what earlier faults have left
    is_brief: whether to discard the messages of an order that passes
    assumption: in the last round, why the trial is taken to repeat another
    is_first_fault: whether each run of the trial needs programs that have met no fault
    """

    point: Point | None
    order: str = ""
    runner: int = 0
    is_for_jobs: bool = False
    repeats: Trial | None = None
    is_brief: bool = True
    assumption: str = ""
    is_first_fault: bool = False

    @property
    def name(self) -> str:
        return Trial(self.point, order=self.order).name or "the first order"


@dataclass(slots=True)
class Attempt:
    """A trial, and what its runner has seen. The attempt may have run in another process.

    faulted, next_run, messages: the messages of the run with the fault, of the next run, and of the whole trial
    runs:    how often the runner has run its scenario
    trace: the steps of an order
    was_hit: whether an earlier fault had hit the cluster
    is_crowded: whether other clusters ran at the same time
    has_deviated: whether the run took another course than planned, so that a pass says nothing about the plan
    seconds: its share of the search's time
    stall_s: the longest stall of the machine during the attempt, or 0
    assumption: why the runner has skipped or shortened the trial, which then comes again in the last round
    leftovers: if the trial is to be watched for late work, the kinds of changes that runs without faults lack
    unusual_reply: how such a trial's action answered, if runs without faults answer otherwise
    was_watched: whether the trial was judged only after a watch for late work
    may_be_disturbed: whether late work of another trial, or of a repeated fault, may have landed in this one
    """

    trial: Trial
    faulted: list[Message] = field(default_factory=list)
    next_run: list[Message] = field(default_factory=list)
    messages: list[Message] = field(default_factory=list)
    runs: int = 0
    trace: Trace = field(default_factory=Trace)
    was_hit: bool = False
    is_crowded: bool = False
    has_deviated: bool = False
    seconds: float = 0.0
    stall_s: float = 0.0
    assumption: str = ""
    leftovers: frozenset[str] | None = None
    may_be_disturbed: bool = False
    unusual_reply: str | None = None
    was_watched: bool = False

    @property
    def needs_another(self) -> bool:
        """Tell whether the trial failed, or hit nothing and an earlier fault or a parallel cluster may be why."""
        point = self.trial.point
        if point and self.trial.outcome is Outcome.NOT_HIT:
            return (point.regular or point.later) and (self.was_hit or self.is_crowded)
        return self.trial.outcome is Outcome.FAIL

    @property
    def is_late(self) -> bool:
        """Return whether the trial failed because it missed a deadline, and not because of a wrong answer."""
        return has_timed_out(self.trial)

    @property
    def host_problem(self) -> str:
        """Describe a problem of the host machine that could explain the failure, such as a stall, or return ""."""
        if self.stall_s:
            return f"while the machine stalled for {self.stall_s:.1f} s"
        return "beside other clusters" if self.is_crowded and self.is_late else ""


class TrialRunner(Protocol):
    """Makes trials: with assertions and fresh clusters, or with the stores as the judge and resets.

    number: its place among the runners of a search
    knowledge: what its copy in a job must know before a trial
    """

    cluster: Cluster
    number: int
    knowledge: Any

    @property
    def fresh(self) -> str:
        """Return where a repetition runs, such as "on a fresh cluster"."""

    def run(self, plan: Plan) -> Attempt: ...

    def close(self) -> None: ...


def attempt(runner: TrialRunner, plan: Plan) -> Attempt:
    """Make one attempt at a trial."""
    was_hit = runner.cluster.was_hit and not plan.is_first_fault
    result = watched(lambda: runner.run(plan))
    result.was_hit = was_hit
    return result


@timed("trials")
def watched(run: Callable[[], Attempt]) -> Attempt:
    """Make an attempt, and measure its time and the stalls of the machine."""
    started_s = time.monotonic()
    with stalls() as stalls_s:
        result = run()
    result.seconds = time.monotonic() - started_s
    result.stall_s = max(stalls_s, default=0.0)
    return result


@contextlib.contextmanager
def stalls() -> Iterator[list[float]]:
    """Yield a list that, after the block, holds the length of each stall during the block."""
    stalls_s = list[float]()
    ended = threading.Event()

    def beat() -> None:
        """Wake up every _BEAT_S. A much longer pause between two beats means that the machine has stalled."""
        has_ended = False
        last_s = time.monotonic()
        while not has_ended:
            has_ended = ended.wait(_BEAT_S)
            now_s = time.monotonic()
            if now_s - last_s >= STALL_S:
                stalls_s.append(now_s - last_s)
            last_s = now_s

    thread = threading.Thread(target=beat, name="stalls", daemon=True)
    thread.start()
    try:
        yield stalls_s
    finally:
        ended.set()
        thread.join()
