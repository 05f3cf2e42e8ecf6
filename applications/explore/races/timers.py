"""Turns what the traffic profile says about the timers of a race into orders to run, and gaps to report.

New orders are derived by switching actors at a step of an earlier run. If a timer caused that step, the new order
cannot be reproduced. The timer's step also hides the orders that would otherwise have been derived at that position.
So a run that a timer has disturbed is repeated.

A slow timer gets orders of its own, which begin by waiting for it. The other orders do not wait.
"""

from __future__ import annotations

import time
from collections.abc import Iterator

from crosswind.applications.explore.profile.slow_timers import SlowTimers
from crosswind.applications.explore.profile.steps import Steps
from crosswind.applications.explore.running.cluster import Cluster
from crosswind.harness.scripted.schedule import PATIENCE_S, TIMER_S, Sleeper, Trace
from crosswind.reports.account import Effect

_IRREGULAR = "did not come again, as from a timer or a first run, so its orders were not tried"


class Timers:
    """Keeps the traffic profile of one race up to date. is_thorough: as in `SlowTimers`"""

    def __init__(self, *, is_thorough: bool = False) -> None:
        self.steps = Steps()
        self.slow = SlowTimers(is_thorough)
        # The actors that have orders that wait for them, each with the number of the call of `together`.
        self._awaited: set[tuple[str, int]] = set()

    def has_disturbed(self, order: str, trace: Trace) -> bool:
        """Record a run, and return whether a background timer may have disturbed it."""
        self.steps = self.steps.after(order, trace)
        return self.steps.is_disturbed

    def to_await(self, trace: Trace) -> Iterator[Sleeper]:
        """Record the last run of an order, and yield the timers that get orders from now on."""
        self.slow = self.slow.after(trace, self.steps.footprint)
        for sleeper in self.slow.asleep_in(trace, self.steps.footprint):
            # A timer whose last request is older than the longest wait is too slow to be awaited.
            if sleeper.facts["age_s"] < TIMER_S and (sleeper.actor, sleeper.call) not in self._awaited:
                self._awaited.add((sleeper.actor, sleeper.call))
                yield sleeper

    def left_out(self) -> Iterator[tuple[str, Effect]]:
        """Yield (sentence, effect on coverage) for each background step that did not occur again.

        The step is a gap in coverage only if it conflicts with a step of one of the scenario's functions.
        """
        for step in self.steps.irregular:
            effect = Effect.INCOMPLETE if self.steps.footprint.conflicts_with(step.report) else Effect.NONE
            yield f"{step.label} of {step.actor} {_IRREGULAR}", effect

    def too_slow(self) -> Iterator[tuple[str, Effect]]:
        """Yield (sentence, effect on coverage) for each slow timer that no order has met."""
        for sleeper in self.slow.unmet(self.steps.footprint):
            sentence = (
                f"{sleeper.actor} uses the same data by itself, but did not within {TIMER_S:g} s, so its orders"
                " were not tried; let its timer fire more often"
            )
            yield sentence, Effect.INCOMPLETE if sleeper.is_worker else Effect.NONE

    def between_polls(self, cluster: Cluster) -> Iterator[str]:
        """Yield a gap if a worker has a slow timer beside its quick poll.

        The sign is a worker's request that conflicts with a function, but that was a step of no order. It may also
        belong to the worker's start or to a job, so it counts only if it comes again while the cluster is idle.
        """
        unmet_requests = {(cluster.hide(label), statement) for label, statement in self.slow.unmet_chores}
        if not (unmet_requests and cluster.is_running):
            return
        cluster.traffic.read()  # this discards the messages so far
        until_s = time.monotonic() + TIMER_S
        while time.monotonic() < until_s:
            time.sleep(PATIENCE_S)
            for message in cluster.traffic.read():
                if (message.label, message.statement) in unmet_requests:
                    yield (
                        f"{message.source} sends {message.label} between its polls, and no order had that;"
                        " run it at every poll"
                    )
                    return
