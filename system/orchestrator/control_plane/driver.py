"""The asyncio adapter around the replica. It collects inputs, flushes once per batch, and runs the replica's timer."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from crosswind.system.orchestrator.control_plane.replica import Outcome, Query, ReadOutcome, Replica
from crosswind.system.orchestrator.control_plane.state_machine import Applied
from crosswind.system.orchestrator.raft.log import EntryKind
from crosswind.system.orchestrator.raft.messages import Message
from crosswind.system.orchestrator.raft.node import RaftNode
from crosswind.system.orchestrator.raft.records import Snapshot

log = logging.getLogger(__name__)

# How long a command or read waits for others, to share a batch, a sync and a round of messages with them.
LINGER_S = 0.002
# A node counts as idle after this time without a request. Its next request is then unlikely to be joined by others,
# so waiting would only add latency (benchmarks/baseline.py). With a shorter time, a busy node would sync more often.
IDLE_AFTER_NS = 10_000_000


class Driver:
    """Drives a replica on one event loop. Only the methods *_threadsafe may be called from another thread.

    die:       ends the process. It is called with any exception from the replica, whose state may then be wrong
    on_commit: called with the seconds from the append of a command on this node to its commit
    on_flush:  called after each flush, with the Raft node and the time of the flush
    now_ns:    the replica's clock
    idle_linger_s: how long a request waits for others if the node was idle before it
    """

    def __init__(
        self,
        die: Callable[[BaseException], None],
        on_commit: Callable[[float], None],
        on_flush: Callable[[RaftNode, int], None],
        now_ns: Callable[[], int] = time.monotonic_ns,
        idle_linger_s: float = LINGER_S,
    ) -> None:
        """Create a driver without a replica; `attach` gives it one. The class describes the arguments."""
        self._die = die
        self._on_commit = on_commit
        self._on_flush = on_flush
        self._now_ns = now_ns
        self._flush_handle: asyncio.Handle | None = None
        # Commands and reads that wait briefly to be batched with others. Each is a function that gets the time.
        self._lingering: list[Callable[[int], None]] = []
        self._idle_linger_s = idle_linger_s
        self._idle_from_ns = 0
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ns = 0
        self._stopped = False

    def attach(self, replica: Replica) -> None:
        """Set the replica. Call this once, before anything else."""
        self.replica = replica

    def start(self) -> None:
        """Start on the running event loop. Call this before any input."""
        self._loop = asyncio.get_running_loop()
        self._flush_soon()

    def stop(self) -> None:
        """Ignore all further inputs."""
        self._stopped = True
        for handle in (self._flush_handle, self._timer):
            if handle:
                handle.cancel()

    def on_message(self, src: str, message: Message) -> None:
        def hand_over(now_ns: int) -> None:
            refusal = self.replica.on_message(now_ns, src, message)
            if refusal is not None:
                log.warning("ignored an invalid message: %s", refusal)

        self.take_in(hand_over)

    def on_durable_threadsafe(self, mark: int) -> None:
        def on_durable() -> None:
            self.take_in(lambda now_ns: self.replica.on_durable(now_ns, mark))

        self._loop.call_soon_threadsafe(on_durable)

    def on_snapshot_threadsafe(self, snapshot: Snapshot) -> None:
        self._loop.call_soon_threadsafe(self.take_in, lambda _: self.replica.on_snapshot(snapshot))

    async def submit(self, kind: EntryKind, command: bytes) -> Outcome:
        """Propose a command and return its outcome. The command may take effect even if the caller is cancelled."""
        answer: asyncio.Future[Outcome] = self._loop.create_future()

        def append(now_ns: int) -> None:
            def done(outcome: Outcome) -> None:
                if isinstance(outcome, Applied):
                    self._on_commit((self._now_ns() - now_ns) / 1e9)
                _settle(answer, outcome)

            self.replica.submit(now_ns, kind, command, done)

        self._linger(append)
        return await answer

    async def read(self, query: Query) -> ReadOutcome:
        """Do a linearizable read by calling `query(state_machine, applied_index)`, and return the outcome."""
        answer: asyncio.Future[ReadOutcome] = self._loop.create_future()
        self._linger(lambda now_ns: self.replica.read(now_ns, query, partial(_settle, answer)))
        return await answer

    def _linger(self, hand_over: Callable[[int], None]) -> None:
        """Delay a request by up to LINGER_S, so that later requests can join the same batch.

        The request waits here, since inside the replica the next acknowledgement would flush it before others join.
        """
        now_ns = self._now_ns()
        if not self._lingering:
            was_idle = now_ns >= self._idle_from_ns
            self._loop.call_later(self._idle_linger_s if was_idle else LINGER_S, self._end_linger)
        self._idle_from_ns = now_ns + IDLE_AFTER_NS
        self._lingering.append(hand_over)

    def _end_linger(self) -> None:
        batch = self._lingering
        self._lingering = []

        def hand_over(now_ns: int) -> None:
            for hand_over_request in batch:
                hand_over_request(now_ns)

        self.take_in(hand_over)

    def take_in(self, hand_over: Callable[[int], None]) -> None:
        """Pass an input to the replica by calling `hand_over(now_ns)`, then schedule a flush."""
        if self._stopped:
            return
        try:
            hand_over(self._now_ns())
        except Exception as error:
            self._die(error)
            raise
        self._flush_soon()

    def _flush_soon(self) -> None:
        if self._flush_handle is None:
            self._flush_handle = self._loop.call_soon(self._flush)

    def _flush(self) -> None:
        self._flush_handle = None
        now_ns = self._now_ns()
        try:
            self.replica.flush(now_ns)
        except Exception as error:
            self._die(error)
            raise
        self._on_flush(self.replica.node, now_ns)
        self._arm_timer()

    def _arm_timer(self) -> None:
        """Set the single timer, so that it fires no later than the replica's next deadline.

        If the deadline has moved to a later time, the timer is left as it is. It then fires early, and is set again.
        """
        due_ns = self.replica.next_deadline_ns
        if self._timer:
            if self._timer_ns <= due_ns:
                return
            self._timer.cancel()
        self._timer_ns = due_ns
        delay_s = (due_ns - self._now_ns()) / 1e9
        self._timer = self._loop.call_later(max(delay_s, 0.0), self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        if self._now_ns() < self.replica.next_deadline_ns:
            self._arm_timer()
        else:
            self.take_in(self.replica.on_time)


def _settle(answer: asyncio.Future[Any], outcome: Any) -> None:
    if not answer.done():  # the caller may have been cancelled
        answer.set_result(outcome)
