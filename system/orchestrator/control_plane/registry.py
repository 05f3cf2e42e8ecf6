"""The leader's registry of workers. Workers register through the Raft log, and send heartbeats to the leader."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import datetime, timedelta

from crosswind.system.orchestrator.control_plane.replica import Replica

# A worker is offline once it has missed this many heartbeats.
MISSED_HEARTBEATS = 3


@dataclass(frozen=True, slots=True)
class WorkerView:
    """A worker's status. `last_seen_s` is the age in seconds of its last known heartbeat, or None."""

    id: str
    address: str
    cloud: str
    online: bool
    last_seen_s: float | None

    def to_json(self, now: datetime) -> dict[str, str | None]:
        """Return the worker's JSON for /cluster-state. `last_seen` is computed from the wall-clock time `now`."""
        last_seen = None
        if self.last_seen_s is not None:
            last_seen = (now - timedelta(seconds=self.last_seen_s)).isoformat(timespec="milliseconds")
        status = "online" if self.online else "offline"
        return {
            "id": self.id,
            "address": self.address,
            "cloud": self.cloud,
            "status": status,
            "last_seen": last_seen,
        }


class Registry:
    """The time of each worker's last heartbeat in the current term.
    A new leader starts without any heartbeats. ReplicatedRegistry (silence.py) adds the data from earlier leaders.

    offline_after_s: a worker without a heartbeat for this long is offline
    """

    def __init__(
        self, replica: Replica, offline_after_s: float, now_s: Callable[[], float] = time.monotonic
    ) -> None:
        self._replica = replica
        self.offline_after_s = offline_after_s
        self._now_s = now_s
        self._term = 0
        self._heard_s: dict[str, float] = {}

    def hear(self, worker_id: str) -> None:
        """Record that a worker is alive now."""
        self._forget_earlier_terms()
        self._heard_s[worker_id] = self._now_s()

    def knows(self, worker_id: str) -> bool:
        """Return whether this node can take the worker's heartbeats. If not, the worker must register again."""
        return worker_id in self._replica.machine.workers

    def record_heartbeats(self) -> bytes | None:
        """Return the command that must commit before a heartbeat is acknowledged, or None if none is replicated."""
        return None

    def views(self) -> Iterator[WorkerView]:
        """Yield all registered workers, ordered by id."""
        self._forget_earlier_terms()
        now_s = self._now_s()
        for worker_id, worker in sorted(self._replica.machine.workers.items()):
            heard_s = self._heard_s.get(worker_id)
            age_s = None if heard_s is None else now_s - heard_s
            online = age_s is not None and age_s < self.offline_after_s
            yield WorkerView(worker_id, worker["address"], worker["cloud"], online, age_s)

    def _forget_earlier_terms(self) -> None:
        term = self._replica.status().term
        if term != self._term:
            self._term = term
            self._heard_s.clear()
