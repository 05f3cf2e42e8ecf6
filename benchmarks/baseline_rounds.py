"""Measures several clusters side by side, in rounds.

A round has three phases, and all clusters are in the same phase: commits, a kill of each leader, and the restarts.
Only the restarts need much CPU, and nothing is measured during them.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from benchmarks.baseline_clusters import TIMEOUT_S, Cluster, Elected, NotCommittedError
from benchmarks.baseline_samples import Commit, Failover, Samples
from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.distances import CLOUDS

COMMITS_A_ROUND = 3
# The clusters take turns, so that no two commits or kills need the CPU at the same moment.
TURN_S = 0.025
# The leader is killed so long after it was sent a last write. By then it has passed the write on.
LAST_WRITE_S = 0.015
POLL_S = 0.01


class Rounds:
    """Takes the samples of clusters that run. Give the slowest first, so that a round ends soonest."""

    def __init__(self, clusters: Sequence[Cluster], samples: Samples) -> None:
        self._clusters = clusters
        self._samples = samples
        self._leaders: list[str] = []

    async def start(self) -> None:
        for cluster in self._clusters:
            await cluster.start()
        await _together(cluster.connect(cloud) for cluster in self._clusters for cloud in CLOUDS)

    async def run_one(self) -> None:
        await self._find_leaders()
        with self._counting_cpu():
            await _together(self._commit_in_turn(turn) for turn in range(len(self._clusters)))
            await _together(self._fail_over(turn) for turn in range(len(self._clusters)))
        await _together(map(_bring_back, self._clusters, self._leaders))

    async def commit_alone(self, clusters: Sequence[Cluster], count: int) -> None:
        """Measure commits of some clusters, as a control. The caller has stopped the others."""
        leaders = [await _agreed_leader(cluster) for cluster in clusters]
        for _ in range(count):
            for cluster, leader in zip(clusters, leaders, strict=True):
                # A process that has just worked answers sooner than one that has slept, so keep a round's pace.
                await asyncio.sleep(TURN_S * len(self._clusters) / len(clusters))
                await self._commit(cluster, leader, alone=True)

    async def _find_leaders(self) -> None:
        async def find(turn: int, cluster: Cluster) -> None:
            self._leaders[turn] = await _agreed_leader(cluster)
            # The first call on a connection is slower, and a restarted node may have to catch up. It is not measured.
            with suppress(NotCommittedError):
                await cluster.commit(self._leaders[turn])
            await cluster.elections()

        self._leaders = [""] * len(self._clusters)
        await _together(find(turn, cluster) for turn, cluster in enumerate(self._clusters))

    async def _commit_in_turn(self, turn: int) -> None:
        started_s = time.monotonic()
        for number in range(COMMITS_A_ROUND):
            due_s = started_s + TURN_S * (turn + number * len(self._clusters))
            await asyncio.sleep(due_s - time.monotonic())
            await self._commit(self._clusters[turn], self._leaders[turn], alone=False)

    async def _commit(self, cluster: Cluster, leader: str, *, alone: bool) -> None:
        sent_s = time.monotonic()
        try:
            await cluster.commit(leader)
        except NotCommittedError:
            self._samples.left_out[cluster.system] += 1
            return
        latency_ms = 1e3 * (time.monotonic() - sent_s)
        if await _has_lost_its_leader(cluster, leader):
            self._samples.left_out[cluster.system] += 1
            return
        self._samples.commits.append(Commit(cluster.system, cluster.distances, leader, latency_ms, alone))

    async def _fail_over(self, turn: int) -> None:
        """Kill the leader in the middle of a write, and measure the time until its successor leads and commits.

        Because of that write, the followers' election timers start at the same time in both systems, although their
        heartbeats differ.
        """
        cluster = self._clusters[turn]
        await asyncio.sleep(TURN_S * turn)
        leader = self._leaders[turn] = await _agreed_leader(cluster)
        await cluster.elections()

        last_write = asyncio.create_task(cluster.commit(leader))
        await asyncio.sleep(LAST_WRITE_S)
        killed_s = time.monotonic()
        kill = asyncio.create_task(cluster.kill(leader))
        try:
            successor = await asyncio.wait_for(_first_leader_to_commit(cluster), TIMEOUT_S)
        except TimeoutError:
            raise ClusterError(
                f"{_name(cluster)} committed nothing for {TIMEOUT_S:g} s after its leader was killed"
            ) from None
        finally:
            committed_s = time.monotonic()
            await kill
            with suppress(NotCommittedError):
                await last_write

        if successor.at_s < killed_s or successor.cloud == leader:
            self._samples.left_out[cluster.system] += 1
            return
        self._samples.failovers.append(
            Failover(
                cluster.system,
                cluster.distances,
                leader,
                successor.cloud,
                new_leader_ms=1e3 * (successor.at_s - killed_s),
                first_commit_ms=1e3 * (committed_s - killed_s),
            )
        )

    @contextmanager
    def _counting_cpu(self) -> Iterator[None]:
        busy_before, idle_before = _cpu_ticks()
        yield
        busy_after, idle_after = _cpu_ticks()
        self._samples.busy_ticks += busy_after - busy_before
        self._samples.idle_ticks += idle_after - idle_before


async def _has_lost_its_leader(cluster: Cluster, leader: str) -> bool:
    """Return whether a node no longer leads. etcd then passes a write on, so that it measures another distance."""
    return any(elected.cloud != leader for elected in await cluster.elections())


async def _first_leader_to_commit(cluster: Cluster) -> Elected:
    """Wait until a newly elected node has acknowledged a write, and return its election."""
    newest: Elected | None = None
    while True:
        newest = max(await cluster.elections(), key=lambda elected: elected.at_s, default=newest)
        if newest is not None:
            with suppress(NotCommittedError):
                await cluster.commit(newest.cloud)
                return newest
        await asyncio.sleep(POLL_S)


async def _agreed_leader(cluster: Cluster) -> str:
    """Wait until all nodes name the same leader, and return it."""

    async def agreed() -> str | None:
        leaders = set(await asyncio.gather(*map(cluster.leader_seen_by, CLOUDS)))
        return leaders.pop() if len(leaders) == 1 else None

    leader = await until(agreed, TIMEOUT_S, 0.05, what="all nodes to name one leader")
    if leader is None:
        raise ClusterError(f"the nodes of {_name(cluster)} did not agree on a leader within {TIMEOUT_S:g} s")
    return leader


async def _bring_back(cluster: Cluster, cloud: str) -> None:
    await cluster.restart(cloud)
    await cluster.connect(cloud)


async def _together(steps: Iterable[Awaitable[None]]) -> None:
    """Run the steps at the same time. Raise the first error only after all have ended, so that none outlives a stop."""
    for outcome in await asyncio.gather(*steps, return_exceptions=True):
        if outcome is not None:
            raise outcome


def _name(cluster: Cluster) -> str:
    return f"{cluster.system} at {cluster.distances} ms"


def _cpu_ticks() -> tuple[int, int]:
    """Return how long all CPUs together have been busy, and how long idle."""
    _, *fields = Path("/proc/stat").read_text(encoding="ascii").partition("\n")[0].split()
    user, nice, system, idle, io_wait, interrupts, soft_interrupts, stolen = map(int, fields[:8])
    return user + nice + system + interrupts + soft_interrupts + stolen, idle + io_wait
