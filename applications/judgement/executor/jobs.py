"""Notes a job while it waits in its broker, and later puts it there again.

A broker does that by itself when a worker dies before its acknowledgement, but often only after many minutes.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from dataclasses import replace

from crosswind.applications.judgement.experiments import Enqueue, Job, Observation, Requeue, Send
from crosswind.applications.stores import Change, Snapshot, Stores
from crosswind.harness.scripted import App

_POLL_S = 0.05
# How long a job may take to reach its queue after the reply.
_ARRIVAL_S = 1.5
# A worker counts as ready when its process runs, and may then need this long to load.
_START_S = 30.0


def enqueue(
    experiment: Enqueue, app: App, stores: Stores, send: Callable[[Send], Observation]
) -> Observation:
    with app.killed(*experiment.consumers):
        before = stores.snapshot()
        sent = send(Send(experiment.action))
        keys = _changed_queues(stores, before, _ARRIVAL_S)
        queued = stores.snapshot()
    # A list that no worker touches is the application's data.
    taken = _changed_queues(stores, queued, _START_S, keys) if keys else keys
    return replace(sent, experiment=experiment, job=Job(queued, taken) if taken else None)


def requeue(experiment: Requeue, app: App, stores: Stores) -> Observation:
    job = experiment.job
    with app.killed(*experiment.consumers):
        if job:
            stores.restore(job.queued, only=lambda change: (change.table, change.key) in job.keys)
        queued = stores.snapshot()
    return Observation(
        experiment, has_effect=bool(job and _changed_queues(stores, queued, _START_S, job.keys))
    )


def _changed_queues(
    stores: Stores, since: Snapshot, within_s: float, among: Collection[tuple[str, str]] = ()
) -> frozenset[tuple[str, str]]:
    """Wait until a queue has changed, and return the table and the key of each that has."""
    until_s = time.monotonic() + within_s
    while True:
        keys = frozenset((change.table, change.key) for change in stores.read(since) if _is_queue(change))
        if among:
            keys = keys.intersection(among)
        if keys or time.monotonic() > until_s:
            return keys
        time.sleep(_POLL_S)


def _is_queue(change: Change) -> bool:
    columns = change.new or change.old or {}
    is_sequence = any(kind in columns for kind in ("list", "stream", "zset"))
    return change.store == "rabbitmq" or (change.store == "redis" and is_sequence)
