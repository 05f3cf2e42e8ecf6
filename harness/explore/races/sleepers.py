"""Finds the timers that use the functions' data, but fire too rarely to have a step ready in each order.

Such a timer gets orders of its own, which begin by waiting for it. The other orders do not wait.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator

from crosswind.clusters.facts import Facts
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
        self._chores: dict[_Kind, Facts] = {}
        self._runs = 0
        self._asleep = Counter[str]()
        self._stepped = Counter[_Kind]()
        self._wanted: dict[_Kind, Sleeper] = {}
        # The requests that came in an order that waited, and the actors that have such orders in a call of `together`.
        self._came: set[_Kind] = set()
        self._awaited: set[tuple[str, int]] = set()

    @property
    def have_come(self) -> bool:
        return bool(self._came)

    def may_have_timer(self, warm_up: Trace) -> bool:
        """Tell whether a role without a step has used the data at its start, which may be a timer's first round."""
        actors = {choice.actor for choice in warm_up.choices}
        return any(
            sleeper.actor not in actors and self._conflicts(sleeper.facts) for sleeper in warm_up.sleepers
        )

    def have_disturbed(self, trace: Trace) -> bool:
        """Tell whether a timer has fired by chance in an order that did not wait for it."""
        return not _awaits_timer(trace) and not self._came.isdisjoint(_own_steps(trace))

    def to_await(self, trace: Trace) -> Iterator[Sleeper]:
        """Record a run, and yield the timers that get orders from now on."""
        if _awaits_timer(trace):
            self._came |= _own_steps(trace) & self._wanted.keys()
            return
        self._runs += 1
        self._chores |= {_kind(it): it for it in trace.chores if self._is_thorough and self._conflicts(it)}
        self._asleep.update({sleeper.actor for sleeper in trace.sleepers})
        self._stepped.update(_own_steps(trace))
        for it in filter(self._is_timer, trace.sleepers):
            self._wanted.setdefault(_kind(it.facts), it)
            if it.facts["age_s"] < TIMER_S and (it.actor, it.call) not in self._awaited:
                self._awaited.add((it.actor, it.call))
                yield it

    def _is_timer(self, it: Sleeper) -> bool:
        # On a busy machine, a quick timer is late now and then.
        if 4 * self._asleep[it.actor] < self._runs:
            return False
        if not self._conflicts(it.facts):
            return (
                self._is_thorough and it.is_worker and not it.facts["awaits_work"] and self._may_see(it.facts)
            )
        recurs = bool(it.facts["span_s"] > PATIENCE_S)
        if it.is_worker:
            return recurs or not it.facts["awaits_work"]
        # What a service sends in every run is the work after its answer.
        return self._is_thorough and recurs and self._stepped[_kind(it.facts)] < self._runs

    def left_out(self) -> Iterator[tuple[str, Effect]]:
        """Yield (sentence, effect on coverage) for each timer that no order has met."""
        met = {self._wanted[it].actor for it in self._came}
        for it in (it for it in self._wanted.values() if it.actor not in met):
            sentence = (
                f"{it.actor} uses the same data by itself, but did not within {TIMER_S:g} s, so its orders were not"
                " tried; let its timer fire more often"
            )
            if self._conflicts(it.facts):
                yield sentence, Effect.INCOMPLETE if it.is_worker else Effect.NONE

    def between_polls(self, cluster: Cluster) -> Iterator[str]:
        """Yield a gap if a worker has a slow timer beside its quick poll.

        A request that no order had may also belong to its start or to a job, so it must come again in an idle cluster.
        """
        unmet = {(cluster.hide(it[1]), it[2]) for it in self._chores.keys() - {*self._stepped, *self._came}}
        if not (unmet and cluster.is_running):
            return
        cluster.traffic.read()
        until_s = time.monotonic() + TIMER_S
        while time.monotonic() < until_s:
            time.sleep(PATIENCE_S)
            if sent := next((it for it in cluster.traffic.read() if (it.label, it.statement) in unmet), None):
                yield f"{sent.source} sends {sent.label} between its polls, and no order had that; run it at every poll"
                return


def _awaits_timer(trace: Trace) -> bool:
    return any(choice.awaits_timer for choice in trace.choices)


def _own_steps(trace: Trace) -> set[_Kind]:
    return {
        _kind(choice.request.facts)
        for choice in trace.choices
        if choice.request and choice.actor not in set(NAMES)
    }


def _kind(facts: Facts) -> _Kind:
    return facts["target"], facts["label"], facts["statement"]
