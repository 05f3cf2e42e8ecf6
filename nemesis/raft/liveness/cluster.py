"""The writes and the waits from which the tests of liveness are written."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Sequence
from typing import Any, TypeVar

from crosswind.nemesis.raft.cluster import VOTERS
from crosswind.nemesis.raft.liveness.held import Absence, HeldFaults
from crosswind.nemesis.raft.ports import Outcome, RaftLinks, ScenarioClients, TimeLimit
from crosswind.nemesis.raft.scenario import NotReached

T = TypeVar("T")

# The first write after a fault may succeed before the leader has met the absent node, so a few must follow.
_WRITES_IN_A_ROW = 4
_RETRY_S = 0.1
_TRIES_PER_LIMIT = 5
_POLL_S = 0.03
# So many clients fill a log. At a round trip of 50 ms they write about 300 entries a second.
_WRITERS = 32
# They write for at most this share of the limit, so that a follower as fast as the others can catch up in time.
_WRITING_SHARE = 2 / 3
# A system that writes fewer entries than this in that time cannot be made to lag.
_MIN_MANY = 40


class Stalled(Exception):
    """Raised if the cluster has made no progress within its time limit. The message says what the test waited for."""


class LiveCluster:
    """A Raft cluster, as a test of liveness steers it. The run's load rests, so the logs grow only by these writes.

    nodes:     the voters, in an order that the seed has drawn
    timeout_s: the time for several elections
    shown:     what the test has brought about, for its evidence
    shortfall: where it has done less than it should, or ""
    """

    def __init__(
        self,
        nodes: Sequence[str],
        faults: HeldFaults,
        links: RaftLinks,
        clients: ScenarioClients,
        limit: TimeLimit,
        timeout_s: float,
    ) -> None:
        self.nodes = nodes
        self.faults = faults
        self.replication = links.follow()
        self.limit = limit
        self.timeout_s = timeout_s
        self.shown: list[str] = []
        self.shortfall = ""
        self.now_s = asyncio.get_running_loop().time
        self._links = links
        self._clients = clients
        self._tasks: list[asyncio.Task[Any]] = []
        self._has_ended = False

    @property
    def leader(self) -> str:
        """Return the node that leads now, or has led last."""
        return self.replication.leader

    @property
    def followers(self) -> list[str]:
        return [node for node in self.nodes if node != self.leader]

    def minority(self, first: str | None = None, *, but: Collection[str] = ()) -> list[str]:
        """Return as many nodes as may fail, so that all others are needed. After `first`, it prefers followers."""
        order = dict.fromkeys([first or self.followers[0], *self.followers, self.leader])
        return [node for node in order if node not in but][: (len(self.nodes) - 1) // 2]

    # Faults, each with the progress that must follow.

    async def go_on_without(self, nodes: Sequence[str], how: Absence) -> None:
        """Take nodes out, and wait until the others commit."""
        await self.faults.take_out(nodes, how)
        await self.commit()

    async def swap(self, nodes: Sequence[str]) -> None:
        """Kill these nodes, bring the absent ones back in their place, and wait until the new majority commits."""
        returning = list(self.faults.absent)
        await self.faults.take_out(nodes, "down")
        await self.faults.bring_back(returning)
        await self.commit()

    async def reunite(self) -> None:
        """Bring all nodes back, and wait until they have caught up. No write helps them."""
        await self.faults.bring_back(list(self.faults.absent))
        await self.catch_up()

    async def make_lead(self, node: str) -> None:
        """Leave a majority in which only this node can win, because the others lack its latest entries."""
        behind = self.minority(but=[node])
        await self.go_on_without(behind, "down")
        await self.swap(self.minority(but=[node, *behind]))

    # Writes and waits. Those without a time of their own raise Stalled when the limit has passed.

    async def commit(self, count: int = _WRITES_IN_A_ROW) -> None:
        """Wait until so many writes have succeeded, one after the other."""
        for _ in range(count):
            if not await self.write_before(self.limit.start()):
                raise Stalled("a write")
        await self._links.catch_up()

    async def write_before(self, is_over: Callable[[], bool]) -> bool:
        """Try to write at every present node until one write succeeds, or until `is_over`. Return whether one did."""
        succeeded = asyncio.get_running_loop().create_future()

        async def try_once(node: str) -> None:
            if await self._clients.retry_write(node) and not succeeded.done():
                succeeded.set_result(None)

        async def keep_trying(node: str) -> None:
            if node != self.leader:
                await asyncio.wait([succeeded], timeout=_RETRY_S)
            while not succeeded.done():
                # A write that was forwarded to an absent leader may hang for the client's whole timeout.
                tasks.append(self._start(try_once(node)))
                await asyncio.wait(tasks[-1:], timeout=self.limit.seconds / _TRIES_PER_LIMIT)
                await asyncio.wait([succeeded], timeout=_RETRY_S)

        tasks = [self._start(keep_trying(node)) for node in self._entry_points()]
        try:
            while not (succeeded.done() or is_over()):
                await asyncio.wait([succeeded], timeout=_RETRY_S)
                _raise_errors(tasks)
            return succeeded.done()
        finally:
            succeeded.cancel()

    async def write_many(self, count: int) -> int:
        """Commit about so many writes, or as many as the time allows. Return their number."""
        is_over = self.limit.start(_WRITING_SHARE)
        written = 0

        def goes_on() -> bool:
            nonlocal written
            written += 1
            return written < count and not is_over()

        while written < count and not is_over():
            await asyncio.gather(*self.start_writers(_WRITERS, goes_on))
            await self.commit(1)
        step = f"{_MIN_MANY} writes succeed within {_WRITING_SHARE * self.limit.seconds:.0f} s"
        self.require(step, written >= min(count, _MIN_MANY))
        if written < count:
            self.shortfall = f"had time for only {written:,} of its {count:,} writes"
        return written

    def start_writers(
        self, count: int, goes_on: Callable[[], bool], pause_s: float = 0.0, *, at: str | None = None
    ) -> list[asyncio.Task[Outcome]]:
        """Start clients, by default at the leader. Each writes while it succeeds and `goes_on` is true."""
        entry_points = self._entry_points()
        wanted = at or self.leader
        node = wanted if wanted in entry_points else entry_points[0]
        return [
            self._start(self._clients.keep_writing(node, lambda: goes_on() and not self._has_ended, pause_s))
            for _ in range(count)
        ]

    async def catch_up(self) -> None:
        """Wait until every node has the present commit index."""
        index = self.replication.commit_index
        is_over = self.limit.start()
        while behind := self.replication.behind(self.nodes, index):
            if is_over():
                raise Stalled(f"{behind[0]} to catch up")
            await asyncio.sleep(_POLL_S)

    def require(self, step: str, has_happened: object) -> None:
        """End the test unless its situation has come about."""
        if not has_happened:
            raise NotReached(step)

    # The beginning and the end, for player.py.

    async def begin(self) -> None:
        self.require("at least three nodes vote", len(self.nodes) >= VOTERS)
        self.require(
            "all nodes have started again after earlier faults",
            not any(map(self.faults.outages.is_down, self.nodes)),
        )
        await self._clients.take_over(())
        await self._clients.prepare_retries(self._entry_points())
        await self.commit()
        self.require("the messages show a leader", self.leader in self.nodes)
        await self.catch_up()

    async def end(self) -> None:
        """Release all nodes and clients. Raises an error of a client."""
        self._has_ended = True
        try:
            await self.faults.restore()
            if self._tasks:
                await asyncio.wait(self._tasks, timeout=self.timeout_s)
        finally:
            self._clients.hand_back()
            for task in self._tasks:
                task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        _raise_errors(self._tasks)

    def _entry_points(self) -> list[str]:
        nodes = [node for node in self._clients.entry_points(self.nodes) if node not in self.faults.absent]
        self.require("clients can use one of the remaining nodes", nodes)
        return nodes

    def _start(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        self._tasks.append(asyncio.create_task(work))
        return self._tasks[-1]


def _raise_errors(tasks: Sequence[asyncio.Task[Any]]) -> None:
    for task in tasks:
        if task.done() and not task.cancelled():
            task.result()
