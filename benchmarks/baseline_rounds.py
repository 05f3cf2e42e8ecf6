"""Measures the commits and failovers of several clusters that run side by side.

All clusters go through the steps of a round together. Only the restarts need much CPU, and nothing is measured during
them.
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

# Each kill gives a remaining cloud about an even chance to lead. A cloud that never leads gets no samples.
MAX_ROUNDS_FOR_ALL_LEADERS = 16
# The clusters take turns, so that no two commits or kills need the CPU at the same moment.
TURN_S = 0.015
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

    async def kill_leaders(self) -> None:
        """Run one round: commit once in each cluster, kill each leader, and bring the killed nodes back."""
        await self._find_leaders()
        turns = range(len(self._clusters))
        with self._counting_cpu():
            await _together(self._commit_in_turn(turn, alone=False) for turn in turns)
            await _together(self._fail_over(turn) for turn in turns)
        await _together(map(_bring_back, self._clusters, self._leaders))

    async def measure_commits(self, count: int) -> None:
        """Measure `count` commits in each cluster. With unequal distances, do that with a leader in each cloud.

        All clusters must have the same distances, and no other clusters may run. The orchestrator cannot hand its
        leadership over, so leaders are killed until each cloud has led.
        """
        wanted_leaders = 1 if self._clusters[0].distances.are_equal else len(CLOUDS)
        measured_leaders: list[set[str]] = [set() for _ in self._clusters]
        for _ in range(MAX_ROUNDS_FOR_ALL_LEADERS):
            await self._find_leaders()
            # A cluster's turn is its index. Only the clusters whose leader has not been measured yet take part.
            turns = [
                turn for turn, leader in enumerate(self._leaders) if leader not in measured_leaders[turn]
            ]
            for turn in turns:
                measured_leaders[turn].add(self._leaders[turn])
            for _ in range(count):
                await _together(self._commit_in_turn(turn, alone=True) for turn in turns)
            if all(len(leaders) >= wanted_leaders for leaders in measured_leaders):
                return
            await _together(self._fail_over(turn) for turn in range(len(self._clusters)))
            await _together(map(_bring_back, self._clusters, self._leaders))

    async def _find_leaders(self) -> None:
        async def find(turn: int, cluster: Cluster) -> None:
            self._leaders[turn] = await _agreed_leader(cluster)
            # The first call on a connection is slower, and a restarted node may have to catch up. It is not measured.
            with suppress(NotCommittedError):
                await cluster.commit(self._leaders[turn])
            await cluster.elections()  # Discard the elections so far.

        self._leaders = [""] * len(self._clusters)
        await _together(find(turn, cluster) for turn, cluster in enumerate(self._clusters))

    async def _commit_in_turn(self, turn: int, *, alone: bool) -> None:
        # Even the first cluster pauses, so that its nodes have finished with the write before.
        await asyncio.sleep(TURN_S * (1 + turn))
        await self._commit(self._clusters[turn], self._leaders[turn], alone=alone)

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
        await cluster.elections()  # Discard the elections so far.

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

        # If the leadership changed by itself before the kill, the sample does not measure a failover.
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
    """Return whether another node was elected. etcd then forwards a write to that node, which spoils the sample."""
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
