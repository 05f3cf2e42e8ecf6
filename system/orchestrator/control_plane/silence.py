"""Replicates how long each worker has been silent, which is the time since its last heartbeat.

As a result, a change of leader neither makes a live worker look offline nor hides a worker that is offline.

The leader measures each worker's silence, and reports it through the log. The next leader continues from the last
report. A worker cannot send a heartbeat while no node leads. So time without a leader must never make a worker count
as offline. Such time can raise a worker's silence to at most `offline_after_s` minus one heartbeat interval.

A leader acknowledges a heartbeat only after a report of it has committed. An isolated leader can commit none, so the
worker's call fails, and the worker looks for the next leader. With an early acknowledgement, the worker would wait for
a whole interval, while the next leader counts its silence from an older heartbeat.

With the default settings, the leader writes a report in three cases:
- when a heartbeat or a registration has reset a worker's silence
- every 2.5 s while a worker's silence grows
- four times a second while a worker's heartbeat is overdue, or this leader has not heard from the worker yet

A leader that has just restarted does not know how long it was down, and does not count that time.

A silence stops at the limit, so it cannot say when a worker was last seen. For that, a report also has the time on the
wall clock of each heartbeat that this leader has received. That time is only shown, and never decides anything.
"""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable, Iterator
from dataclasses import replace

from crosswind.system.orchestrator.control_plane.registry import MISSED_HEARTBEATS, Registry, WorkerView
from crosswind.system.orchestrator.control_plane.replica import Replica

# A report is due when a silence has changed by this share of a heartbeat interval. The share is smaller while
# the leader waits for a worker, so that even leaders that fail quickly add to its silence.
STEP = 0.5
SMALL_STEP = 0.05


class ReplicatedRegistry(Registry):
    """A worker registry that replicates the time since each worker's last heartbeat, so a new leader knows it too.

    The registry installs itself as the replica's `reporter`.
    """

    def __init__(
        self,
        replica: Replica,
        offline_after_s: float,
        now_s: Callable[[], float] = time.monotonic,
        wall_s: Callable[[], float] | None = None,
    ) -> None:
        """Start to count each worker's silence, which is the time since its last heartbeat.

        The leader proposes these times as reports to the log, so that its successor can go on counting from them.

        wall_s: returns the Unix time. It is None in the simulator, which has no wall clock
        """
        super().__init__(replica, offline_after_s, now_s)
        self._wall_s = wall_s
        self._interval_s = offline_after_s / MISSED_HEARTBEATS
        # If more time than this lies between two updates of the silences, the leader is taken to have been paused.
        self._stalled_s = replica.node.config.election_max_ns / 1e9
        # The term in which this node measures silences as the leader, and each worker's silence at time _counted_at_s.
        self._tenure: int | None = None
        self._silent_s: dict[str, float] = {}
        self._counted_at_s = now_s()
        self._next_report_s = self._counted_at_s
        # The last report that this node has applied, and the time at which it did so.
        self._applied = replica.machine.silent_ms
        self._applied_at_s = now_s()
        # The silences in the last report that this node has proposed.
        self._proposed_s: dict[str, float] = {}
        replica.reporter = self

    def views(self) -> Iterator[WorkerView]:
        """Yield all registered workers, ordered by id. The result is reliable only if the replica `is_current`."""
        self._update_silences()
        for view in super().views():
            last_seen_s = view.last_seen_s
            if last_seen_s is None:
                last_seen_s = self._age_of_reported_heartbeat_s(view.id)
            online = self._silent_s[view.id] < self.offline_after_s
            yield replace(view, online=online, last_seen_s=last_seen_s)

    def _age_of_reported_heartbeat_s(self, worker: str) -> float | None:
        seen_ms = self._replica.machine.seen_ms.get(worker)
        if seen_ms is None or self._wall_s is None:
            return None
        return self._wall_s() - seen_ms / 1000

    def knows(self, worker_id: str) -> bool:
        # A report covers all workers, so a new leader can write none until it has applied those of earlier leaders.
        return self._replica.is_current and super().knows(worker_id)

    def record_heartbeats(self) -> bytes | None:
        """Return a report with all heartbeats so far, whether one is due or not. The caller must propose it."""
        self._update_silences()
        return self._write_report()

    def report(self) -> bytes | None:
        """Return a command that records the time since each worker's last heartbeat, or None if no report is due."""
        if not self._replica.machine.workers or self._now_s() < self._next_report_s:
            return None
        # Update the silences several times within the smallest step that is reported, and also several times within
        # `_stalled_s`, so that the time between two updates is not mistaken for a pause of this leader.
        update_interval_s = min(SMALL_STEP * self._interval_s, self._stalled_s) / 4
        self._next_report_s = self._now_s() + update_interval_s
        self._update_silences()
        if not any(map(self._is_due, self._silent_s)):
            return None
        return self._write_report()

    def _write_report(self) -> bytes:
        self._proposed_s = self._silent_s
        silent_ms = {name: math.ceil(silent_s * 1000) for name, silent_s in self._silent_s.items()}
        command: dict[str, object] = {"op": "worker_silence", "silent_ms": silent_ms}
        if self._wall_s is not None:
            # The heartbeats were timed with the monotonic clock. Adding this offset converts them to Unix time.
            offset_s = self._wall_s() - self._now_s()
            command["seen_ms"] = {
                name: round((heard_at_s + offset_s) * 1000) for name, heard_at_s in self._heard_s.items()
            }
        return json.dumps(command, separators=(",", ":")).encode()

    def _is_due(self, worker: str) -> bool:
        """Return whether a worker's silence has changed enough since the last report to need a new one."""
        silent_s = self._silent_s[worker]
        proposed_s = self._proposed_s.get(worker)
        if proposed_s is None or silent_s < proposed_s:
            return True
        has_gone_offline = silent_s == self.offline_after_s and proposed_s < silent_s
        if has_gone_offline:
            return True
        is_overdue = worker not in self._heard_s or silent_s > self._interval_s
        step = SMALL_STEP if is_overdue else STEP
        return silent_s - proposed_s >= step * self._interval_s

    def note_applied(self) -> None:
        """Note the time at which a new report was applied."""
        if self._replica.machine.silent_ms is not self._applied:
            self._applied = self._replica.machine.silent_ms
            self._applied_at_s = self._now_s()

    def _update_silences(self) -> None:
        """Update the time since each worker's last heartbeat."""
        self._forget_earlier_terms()
        now_s = self._now_s()

        # The tenure is the term in which this node is an up-to-date leader, or None if it is not such a leader.
        # A leader builds on its own measurements for as long as its tenure lasts. A new leader, and a node that does
        # not lead, start from the last report in the log instead.
        tenure = self._replica.node.current_term if self._replica.is_current else None
        starts_from_report = tenure is None or tenure != self._tenure
        if starts_from_report:
            self._tenure = tenure
            self._counted_at_s = self._applied_at_s
            self._proposed_s = {}
            self._silent_s = {name: silent_ms / 1000 for name, silent_ms in self._applied.items()}

        # Time in which no leader could receive heartbeats must not make a worker count as offline. So after such a
        # time, the silence stays one heartbeat interval below the limit, which gives the worker a chance to report.
        elapsed_s = now_s - self._counted_at_s
        was_listening = not starts_from_report and elapsed_s <= self._stalled_s
        max_silent_s = self.offline_after_s
        if not was_listening:
            max_silent_s -= self._interval_s

        new_silent_s = {}
        for name in self._replica.machine.workers:
            old_silent_s = self._silent_s.get(name, 0.0)
            heard_at_s = self._heard_s.get(name)
            if heard_at_s is not None and (starts_from_report or heard_at_s >= self._counted_at_s):
                # `old_silent_s` does not reflect this heartbeat yet, so measure from the heartbeat.
                new_silent_s[name] = min(now_s - heard_at_s, max_silent_s)
            else:
                # Without a new heartbeat the silence grows up to the limit, and it never shrinks.
                new_silent_s[name] = max(old_silent_s, min(old_silent_s + elapsed_s, max_silent_s))
        self._silent_s = new_silent_s
        self._counted_at_s = now_s
