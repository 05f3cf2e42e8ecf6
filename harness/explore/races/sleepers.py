"""Finds the timers that use the functions' data, but fire too rarely to have a step ready in each order.

Such a timer gets orders of its own, which begin by waiting for it. The other orders do not wait.

A `Sleeper` is a role that has sent a request by itself, but had none ready when a call of `together` began. Its `facts`
describe that request.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.explore.races.timers import Timers
from crosswind.harness.explore.running.cluster import Cluster
from crosswind.harness.scripted.schedule import NAMES, PATIENCE_S, TIMER_S, Sleeper, Trace
from crosswind.reports.account import Effect

# The server, the label and the statement of a request.
_Kind = tuple[str, str, str]


class Sleepers:
    """Decides which timers to wait for.

    is_thorough: whether to count also the timers of services and of polling workers, and reads without a known conflict
    """

    def __init__(self, timers: Timers, *, is_thorough: bool) -> None:
        self._conflicts = timers.conflicts
        self._may_see = timers.may_see
        self._is_thorough = is_thorough
        # The requests that workers send by themselves, and that conflict with a function.
        self._chores: dict[_Kind, RequestReport] = {}
        self._run_count = 0  # of the orders that did not wait
        self._sleep_counts = Counter[str]()  # in how many of those runs each actor had no step ready
        self._step_counts = Counter[_Kind]()  # in how many of them each background request was a step
        self._timer_requests: dict[_Kind, Sleeper] = {}
        # The requests that came in an order that waited, and the actors that have such orders in a call of `together`.
        self._met_requests: set[_Kind] = set()
        self._awaited: set[tuple[str, int]] = set()

    @property
    def have_come(self) -> bool:
        return bool(self._met_requests)

    def may_have_timer(self, warm_up: Trace) -> bool:
        """Tell whether a role without a step has used the data at its start, which may be a timer's first round."""
        actors = {choice.actor for choice in warm_up.choices}
        return any(
            sleeper.actor not in actors and self._conflicts(sleeper.facts) for sleeper in warm_up.sleepers
        )

    def have_disturbed(self, trace: Trace) -> bool:
        """Tell whether a timer has fired by chance in an order that did not wait for it."""
        return not _awaits_timer(trace) and not self._met_requests.isdisjoint(_background_steps(trace))

    def to_await(self, trace: Trace) -> Iterator[Sleeper]:
        """Record a run, and yield the timers that get orders from now on."""
        if _awaits_timer(trace):
            # An order that waited only shows which timers have come. It says nothing about how often they sleep.
            self._met_requests |= _background_steps(trace) & self._timer_requests.keys()
            return
        self._run_count += 1
        if self._is_thorough:
            self._chores |= {_kind(chore): chore for chore in trace.chores if self._conflicts(chore)}
        self._sleep_counts.update({sleeper.actor for sleeper in trace.sleepers})
        self._step_counts.update(_background_steps(trace))

        for sleeper in filter(self._is_timer, trace.sleepers):
            self._timer_requests.setdefault(_kind(sleeper.facts), sleeper)
            # A timer whose last request is older than the longest wait is too slow to be awaited.
            if sleeper.facts["age_s"] < TIMER_S and (sleeper.actor, sleeper.call) not in self._awaited:
                self._awaited.add((sleeper.actor, sleeper.call))
                yield sleeper

    def _is_timer(self, sleeper: Sleeper) -> bool:
        """Tell whether a sleeper's request comes from a slow timer that can race with the functions."""
        request = sleeper.facts
        # A slow timer has no step ready in at least a quarter of the runs. A quick timer also misses a run now and
        # then, on a busy machine, but more rarely.
        if 4 * self._sleep_counts[sleeper.actor] < self._run_count:
            return False
        if not self._conflicts(request):
            # Views and joins can hide a conflict. So a thorough search also counts a worker's read on a server where a
            # function writes, unless the worker only waits for jobs with it.
            return (
                self._is_thorough
                and sleeper.is_worker
                and not request["awaits_work"]
                and self._may_see(request)
            )
        # `span_s` is the time over which the request has come. A long one shows that it is no single burst.
        recurs = bool(request["span_s"] > PATIENCE_S)
        if sleeper.is_worker:
            return recurs or not request["awaits_work"]
        # The role is a service. A request that it sends in every run is work that follows its answer, and not a timer.
        return self._is_thorough and recurs and self._step_counts[_kind(request)] < self._run_count

    def left_out(self) -> Iterator[tuple[str, Effect]]:
        """Yield (sentence, effect on coverage) for each timer that no order has met."""
        met_actors = {self._timer_requests[kind].actor for kind in self._met_requests}
        for sleeper in self._timer_requests.values():
            if sleeper.actor not in met_actors and self._conflicts(sleeper.facts):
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
        unmet_chores = self._chores.keys() - {*self._step_counts, *self._met_requests}
        unmet_requests = {(cluster.hide(label), statement) for _, label, statement in unmet_chores}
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


def _awaits_timer(trace: Trace) -> bool:
    return any(choice.awaits_timer for choice in trace.choices)


def _background_steps(trace: Trace) -> set[_Kind]:
    return {
        _kind(choice.request.facts)
        for choice in trace.choices
        if choice.request and choice.actor not in set(NAMES)
    }


def _kind(facts: RequestReport) -> _Kind:
    return facts["target"], facts["label"], facts["statement"]
