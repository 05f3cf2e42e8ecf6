"""One follower during one step: it falls behind, catches up, and is then needed by the majority."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Sequence
from typing import Protocol

from crosswind._polling import until
from crosswind._raft_messages import InstallSnapshot
from crosswind.nemesis.disk.catching_up.survey import Moment
from crosswind.nemesis.evidence import not_gone
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanCrashAtPoints, CanReset, Step
from crosswind.nemesis.raft.ports import Parcel, RaftLinks
from crosswind.nemesis.replicas import replicas_of
from crosswind.nemesis.targets import drawn, find_leader, links_of

POLL_S = 0.05
MIN_VOTERS = 3
# The first message of a snapshot is lost, and the third. If it comes in pieces, the second transfer breaks halfway.
_BROKEN_MESSAGES = (1, 3)
_NEXT_PIECE_S = 0.2


class CanCatchUp(CanCrashAtPoints, CanReset, Protocol):
    """A cluster with the capability "catch-up". `raft_links` also needs the capability "raft"."""

    @property
    def raft_links(self) -> RaftLinks: ...

    async def snapshots_to(self, node: str) -> int:
        """Return how many messages with a snapshot have reached a node; 0 if messages are not read."""

    async def arm_call(self, node: str, point: str, nth: int) -> None:
        """Make the node stop when it reaches this crash point for the nth time from now."""


class NodeFailed(Exception):
    """Raised if a node does not end, or does not come up again. No further fault may follow."""


class Follower:
    """The steps that the `catch-up` faults are made of. peers: the other voters"""

    def __init__(self, cluster: CanCatchUp, step_number: int, node: str, peers: Sequence[str]) -> None:
        self.node = node
        self.peers = peers
        self._cluster = cluster
        self._step_number = step_number
        self._in_force = in_force(cluster)
        self._replicas = replicas_of(cluster)
        self._down: list[str] = []
        self._starting: list[str] = []

    async def calls(self, node: str) -> Counter[str]:
        """Return how often a node has reached each crash point in this run."""
        return Counter((await self._cluster.points_seen())[node])

    async def end(self, nodes: Sequence[str], *, cut_power: bool = False, torn: bool = False) -> None:
        """Kill nodes, or cut their power. torn: whether the first sectors of their unsynced writes may survive"""
        self._down += nodes
        self._starting = [node for node in self._starting if node not in nodes]
        self._in_force.silence(nodes, "down")
        if cut_power:
            reports = await self._cluster.cut_power(nodes, self._step_number if torn else None)
        else:
            reports = await self._cluster.kill(nodes, lose_unsynced=False)
        if complaints := not_gone(reports, nodes):
            raise NodeFailed(complaints[0])
        self._in_force.begin_span(self._step_number, self._down, "dead")

    async def launch(self, nodes: Sequence[str]) -> None:
        """Start nodes, and do not wait for them."""
        self._in_force.end_span(self._step_number)
        self._down = [node for node in self._down if node not in nodes]
        self._starting += nodes
        await self._cluster.launch(nodes)

    async def restore(self) -> None:
        """Start all nodes that this step has ended, and wait until they are ready. Raises NodeFailed."""
        await self._cluster.leave_points([self.node])
        await self.launch(self._down)
        nodes = self._starting
        self._starting = []
        refusals = await self._cluster.refusals(nodes)
        self._in_force.hear([node for node in nodes if node not in refusals], "down")
        if refusals:
            raise NodeFailed("; ".join(refusals.values()))

    async def start_until(self, moment: Moment, within_s: float) -> bool:
        """Start the node, and return whether its disk holds it at this moment."""
        await self._cluster.arm_call(self.node, moment.point, moment.nth)
        await self.launch([self.node])
        return bool(await self._cluster.at_points([self.node], within_s))

    async def reset_connections(self) -> int:
        reports = await self._cluster.reset(links_of(self.node, self.peers))
        return sum(report.get("reset_connections", 0) for report in reports.values())

    async def start_with_broken_transfer(self, within_s: float) -> bool:
        """Start the node, and reset the connection that carries its snapshot. Return whether one was sent."""
        sent_count = 0

        def on_parcel(parcel: Parcel) -> None:
            nonlocal sent_count
            has_snapshot = any(
                isinstance(message.body, InstallSnapshot) and message.receiver == self.node
                for message in parcel.messages
            )
            if has_snapshot:
                sent_count += 1
            if has_snapshot and sent_count in _BROKEN_MESSAGES:
                parcel.reset_connection()
            else:
                parcel.release()

        links = self._cluster.raft_links
        try:
            await links.intercept(on_parcel)
            await self.launch([self.node])
            await until(lambda: sent_count > 1, within_s, POLL_S, what="a snapshot to be sent again")
            await until(lambda: sent_count > 2, _NEXT_PIECE_S, POLL_S, what="a snapshot's next piece")
        finally:
            await links.stop_intercepting()
        return sent_count > 0

    async def join_bare_majority(self) -> bool:
        """End all nodes that a majority with this one can spare. Return whether a write then succeeds in time."""
        clients = self._in_force.clients
        assert clients is not None
        leader = await find_leader(self._cluster, self.peers)
        followers = [peer for peer in self.peers if peer != leader]
        await self.end(followers[: len(self.peers) // 2])

        async def write() -> bool:
            for node in [*self.peers, self.node]:
                if node not in self._down and await clients.write(node):
                    return True
            return False

        return await until(write, self._replicas.catch_up_s, POLL_S, what=f"a write that needs {self.node}")

    async def serve_read(self) -> bool:
        """Read at the node, after `join_bare_majority`. Return whether it has answered.

        If it refuses as a follower, the spared nodes replace the others. It then has the longest log, and must lead.
        """
        clients = self._in_force.clients
        assert clients is not None
        has_read = asyncio.Event()
        if await clients.read(self.node, has_read.set):
            return True
        spared = list(self._down)
        others = [peer for peer in self.peers if peer not in spared]
        if not has_read.is_set() or len(spared) < len(others):
            return False
        await self.end(others)
        await self.launch(spared)
        return await until(
            lambda: clients.read(self.node), self._replicas.catch_up_s, POLL_S, what=f"a read at {self.node}"
        )


async def choose_follower(cluster: CanCatchUp, step: Step) -> Follower | None:
    """Draw a follower, or return None unless a leader and all its voters run."""
    leader = await find_leader(cluster)
    if leader is None:
        return None
    voters = cluster.raft_links.voters if "raft" in cluster.capabilities else cluster.replicas(leader)
    if len(voters) < MIN_VOTERS or in_force(cluster).silenced.keys() & set(voters):
        return None
    (node,) = drawn([voter for voter in voters if voter != leader], step.options["pick"], 1)
    return Follower(cluster, step.number, node, [voter for voter in voters if voter != node])
