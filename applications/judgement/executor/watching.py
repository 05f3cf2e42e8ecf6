"""Reads the stores over time, while no action is sent."""

from __future__ import annotations

import time

from crosswind._log import waiting_for
from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.judgement.experiments import (
    IDLE_S,
    Idle,
    Moment,
    Observation,
    Polling,
    Wait,
    Watch,
)
from crosswind.applications.judgement.model.waits import POLL_S, is_over
from crosswind.applications.stores import Stores

_IDLE_LOOKS = 11


@timed("waits")
@waiting_for("the application to finish its work")
def wait(experiment: Wait, cluster: Cluster, stores: Stores) -> Observation:
    traffic = cluster.traffic
    pollers = traffic.background.pollers
    first_message = len(traffic.messages)
    replied_s = time.monotonic()
    cluster.app.settle()
    state = stores.read()
    began_s = time.monotonic()
    traffic.read()
    timeline = [Moment(began_s, state, len(traffic.messages))]
    tables = {fact.table for fact in experiment.work(state)} if experiment.after else set()
    before_poll = state

    while True:
        last = timeline[-1]
        if state != last.state or len(traffic.messages) > last.message_count:
            is_change = state != last.state and experiment.work(state) != experiment.work(last.state)
            timeline.append(Moment(time.monotonic(), state, len(traffic.messages), is_change))
        if not pollers.have_looked(tables, replied_s):
            before_poll = state
        polling = Polling(
            has_timers=traffic.background.has_timers,
            workers_are_asleep=pollers.are_asleep(time.monotonic()),
            is_due=experiment.awaits_polls and pollers.are_due(tables, replied_s, time.monotonic()),
            found_work=state != before_poll and experiment.work(state) != experiment.work(before_poll),
            polls=frozenset(pollers.of(tables, replied_s)),
        )
        seen = Observation(
            experiment,
            began_s,
            time.monotonic(),
            state=state,
            timeline=tuple(timeline),
            messages=tuple(traffic.messages),
            first_message=first_message,
            polling=polling,
        )
        if is_over(experiment, seen):
            return seen
        time.sleep(POLL_S)
        state = stores.read()
        traffic.read()


@timed("waits")
@waiting_for("the idle application to show its background work")
def idle(experiment: Idle, cluster: Cluster, stores: Stores) -> Observation:
    timeline = []
    for _ in range(_IDLE_LOOKS):
        time.sleep(IDLE_S / _IDLE_LOOKS)
        timeline.append(Moment(time.monotonic(), stores.read()))
    messages = tuple(cluster.traffic.read())
    cluster.traffic.background.note_idle(messages, IDLE_S)
    return Observation(experiment, state=timeline[-1].state, timeline=tuple(timeline), messages=messages)


@timed("waits")
def watch(experiment: Watch, cluster: Cluster, stores: Stores) -> Observation:
    cluster.traffic.read()
    first_message = len(cluster.traffic.messages)
    before = Moment(time.monotonic(), stores.read())
    while (left_s := before.at_s + experiment.seconds - time.monotonic()) > 0:
        time.sleep(min(left_s, 0.5))
        cluster.app.settle()
        cluster.traffic.read()  # the log of exchanges is finite
    after = Moment(time.monotonic(), stores.read())
    return Observation(
        experiment,
        state=after.state,
        timeline=(before, after),
        messages=tuple(cluster.traffic.messages),
        first_message=first_message,
    )
