"""Finds the timers that use the data of a race, but fire too rarely to have a step ready in each order.

A `Sleeper` is a role that has sent a request by itself, but had none ready when a call of `together` began. Its `facts`
describe that request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from crosswind.applications.explore.profile.steps import FUNCTIONS, Footprint
from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.scripted.schedule import PATIENCE_S, Sleeper, Trace

# The server, the label and the statement of a request.
_Kind = tuple[str, str, str]


@dataclass(frozen=True, slots=True)
class SlowTimers:
    """What the orders of one race have shown about slow timers.

    is_thorough:  whether to include the timers of services and polling workers, and reads without a known conflict
    run_count:    the number of orders that did not wait for a timer
    sleep_counts: in how many of those each actor had no step ready
    step_counts:  in how many of those each background request was a step
    requests:     the requests of slow timers
    met:          those of them that came in an order that waited
    chores:       the requests that polling workers send by themselves, and that conflict with a function
    """

    is_thorough: bool
    run_count: int = 0
    sleep_counts: Counter[str] = field(default_factory=Counter)
    step_counts: Counter[_Kind] = field(default_factory=Counter)
    requests: Mapping[_Kind, Sleeper] = field(default_factory=dict)
    met: frozenset[_Kind] = frozenset()
    chores: frozenset[_Kind] = frozenset()

    def after(self, trace: Trace, footprint: Footprint) -> SlowTimers:
        """Return what is known after one more order."""
        steps = _background_steps(trace)
        if _awaits_timer(trace):
            # An order that waited only shows which timers have come. It says nothing about how often they sleep.
            return replace(self, met=self.met | steps.intersection(self.requests))

        chores = self.chores
        if self.is_thorough:
            chores |= {_kind(chore) for chore in trace.chores if footprint.conflicts_with(chore)}
        counted = replace(
            self,
            run_count=self.run_count + 1,
            sleep_counts=self.sleep_counts + Counter({sleeper.actor for sleeper in trace.sleepers}),
            step_counts=self.step_counts + Counter(steps),
            chores=chores,
        )

        requests = dict(self.requests)
        for sleeper in counted.asleep_in(trace, footprint):
            requests.setdefault(_kind(sleeper.facts), sleeper)
        return replace(counted, requests=requests)

    def asleep_in(self, trace: Trace, footprint: Footprint) -> list[Sleeper]:
        """Return the slow timers that an order has missed because it did not wait. `after` must have counted it."""
        if _awaits_timer(trace):
            return []
        return [sleeper for sleeper in trace.sleepers if self._is_timer(sleeper, footprint)]

    def _is_timer(self, sleeper: Sleeper, footprint: Footprint) -> bool:
        """Tell whether a sleeper's request comes from a slow timer that can race with the functions."""
        request = sleeper.facts
        # A slow timer has no step ready in at least a quarter of the runs. A quick timer also misses a run now and
        # then, on a busy machine, but more rarely.
        if 4 * self.sleep_counts[sleeper.actor] < self.run_count:
            return False
        if not footprint.conflicts_with(request):
            # Views and joins can hide a conflict. So a thorough search also counts a worker's read on a server where a
            # function writes, unless the worker only waits for jobs with it.
            return (
                self.is_thorough
                and sleeper.is_worker
                and not request["awaits_work"]
                and footprint.may_be_read_by(request)
            )
        # `span_s` is the time over which the request has come. A long one shows that it is no single burst.
        recurs = request["span_s"] > PATIENCE_S
        if sleeper.is_worker:
            return recurs or not request["awaits_work"]
        # The role is a service. A request that it sends in every run is work that follows its answer, and not a timer.
        return self.is_thorough and recurs and self.step_counts[_kind(request)] < self.run_count

    def have_disturbed(self, trace: Trace) -> bool:
        """Tell whether a slow timer has fired by chance in an order that did not wait for it."""
        return not _awaits_timer(trace) and not self.met.isdisjoint(_background_steps(trace))

    def unmet(self, footprint: Footprint) -> list[Sleeper]:
        """Return the timers that conflict with a function, and whose role no waiting order has met."""
        met_actors = {self.requests[kind].actor for kind in self.met}
        return [
            sleeper
            for sleeper in self.requests.values()
            if sleeper.actor not in met_actors and footprint.conflicts_with(sleeper.facts)
        ]

    @property
    def unmet_chores(self) -> set[tuple[str, str]]:
        """Return the label and the statement of each chore that was a step of no order."""
        return {
            (label, statement) for _, label, statement in self.chores.difference(self.step_counts, self.met)
        }


def may_have_timer(warm_up: Trace, footprint: Footprint) -> bool:
    """Tell whether a role without a step has used the data at its start, which may be a timer's first round."""
    actors = {choice.actor for choice in warm_up.choices}
    return any(
        sleeper.actor not in actors and footprint.conflicts_with(sleeper.facts)
        for sleeper in warm_up.sleepers
    )


def _awaits_timer(trace: Trace) -> bool:
    return any(choice.awaits_timer for choice in trace.choices)


def _background_steps(trace: Trace) -> set[_Kind]:
    return {
        _kind(choice.request.facts)
        for choice in trace.choices
        if choice.request and choice.actor not in FUNCTIONS
    }


def _kind(request: RequestReport) -> _Kind:
    return request["target"], request["label"], request["statement"]
