"""Faults that only the simulator supports: crashes triggered by a message, disk faults and clock skew.

This module also reports the exact time at which a node wins an election.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from crosswind.clusters.machine.loop import VirtualLoop
from crosswind.clusters.orchestrator.simulation.knobs import MS
from crosswind.clusters.orchestrator.simulation.network import Network, Pair
from crosswind.clusters.orchestrator.simulation.node import SimNode
from crosswind.clusters.orchestrator.simulation.watching import Watching
from crosswind.system.orchestrator.raft.messages import Message, RequestVote, RequestVoteReply

if TYPE_CHECKING:
    from crosswind._records import (
        ClockReports,
        CutReports,
        DiskReports,
        FrameReports,
        ProcessReports,
        TriggeredKill,
        TriggerReport,
    )

SEEN_WITHIN_S = 2.0
POLL_S = 0.025


@dataclass(slots=True)
class Trigger:
    """A fault that crashes a node when it sends a certain kind of message.

    most:  the maximum number of crashes
    fired: the crashes so far
    """

    kind: str
    most: int
    down_ms: float
    lose_unsynced: bool
    fired: list[TriggeredKill] = field(default_factory=list)


class Harms:
    """The base class of SimCluster that implements the simulator-only faults.

    SimCluster provides the attributes and methods that are only declared here.
    """

    loop: VirtualLoop
    network: Network
    watching: Watching | None
    nodes: tuple[str, ...]
    _nodes: dict[str, SimNode]
    _stopped_on_purpose: set[str]

    def __init__(self) -> None:
        self._triggers: dict[int, Trigger] = {}
        self._killed_by_trigger: set[str] = set()
        # The nodes whose files have a flipped bit.
        self._flipped: set[str] = set()
        # {node: when its clock's skew began, on the loop's clock and on its own}
        self._skewed: dict[str, tuple[int, int]] = {}
        # (leader, term) of the last election that was won.
        self._elected: tuple[str, int] | None = None
        self._election_waiters: list[asyncio.Future[None]] = []

    def _end_period(self) -> None:
        raise NotImplementedError

    def _count_healthy(self) -> None:
        raise NotImplementedError

    def _start_node(self, name: str) -> None:
        raise NotImplementedError

    def _pid(self, name: str) -> int:
        raise NotImplementedError

    async def _wait_until(self, timeout_s: float, condition: Callable[[], bool]) -> None:
        """Wait until `condition()` returns True, but at most `timeout_s` seconds."""
        until_ns = self.loop.now_ns + int(timeout_s * 1e9)
        while not condition() and self.loop.now_ns < until_ns:
            await asyncio.sleep(POLL_S)

    # Elections.

    def leads(self, node: str, term: int) -> None:
        """Note that a node has won an election."""
        self._elected = node, term
        waiters = self._election_waiters
        self._election_waiters = []
        for waiter in waiters:
            if not waiter.done():
                waiter.set_result(None)

    async def elected(self, after_term: int, within_s: float) -> tuple[str, int] | None:
        """Return (leader, term) at the moment when a node wins a term after `after_term`; None after the timeout."""
        try:
            async with asyncio.timeout(within_s):
                while True:
                    if self._elected is not None:
                        leader, term = self._elected
                        if term > after_term and self._leads(leader):
                            return leader, term
                    next_election = self.loop.create_future()
                    self._election_waiters.append(next_election)
                    await next_election
        except TimeoutError:
            return None

    def _leads(self, node: str) -> bool:
        status = self._nodes[node].status()
        return status is not None and status["role"] == "leader"

    # Messages held by type.

    async def hold(self, links: Sequence[Pair], kinds: Sequence[str]) -> CutReports:
        """Hold back only the messages of these types (node.KINDS). The result has the same format as that of `cut`."""
        self._end_period()
        self.network.hold(links, kinds)
        self._count_healthy()
        return self.network.bytes(links)

    async def release(self, links: Sequence[Pair], kinds: Sequence[str]) -> CutReports:
        """Deliver the held messages. The result has the same format as that of `mend`."""
        traffic = self.network.bytes(links)
        self.network.release(links, kinds)
        self._end_period()
        return traffic

    # Crashes at a message.

    async def arm(
        self, number: int, kind: str, *, most: int, down_ms: float, lose_unsynced: bool
    ) -> TriggerReport:
        """Set a trigger that kills a node right after it sends a message of this kind (node.KINDS).

        Pre-vote messages do not fire the trigger. A killed node starts again after `down_ms`. The trigger fires at
        most `most` times, and never takes down a majority at once.
        """
        self._triggers[number] = Trigger(kind, most, down_ms, lose_unsynced)
        return {"fired": []}

    async def disarm(self, number: int) -> TriggerReport:
        """Remove a trigger once it has killed a node, or after 2 s. Then wait for the killed nodes to start."""
        trigger = self._triggers[number]
        await self._wait_until(SEEN_WITHIN_S, lambda: bool(trigger.fired))
        del self._triggers[number]
        if any(crash["node"] in self._killed_by_trigger for crash in trigger.fired):
            await asyncio.sleep(trigger.down_ms / 1e3 + POLL_S)
        return {"fired": [{**crash, "pid": self._pid(crash["node"])} for crash in trigger.fired]}

    def sends(self, node: SimNode, to: str, kind: str, message: Message) -> None:
        """Crash the node if its message, which has just left, matches a trigger."""
        if _can_fire_trigger(message):
            self._fire_triggers(node, kind)

    def saves(self, node: SimNode) -> None:
        """Crash a node that has just renamed its new snapshot file, if a trigger of the kind "save" is set."""
        self._fire_triggers(node, "save")

    def _fire_triggers(self, node: SimNode, kind: str) -> None:
        """Schedule a crash of the node for each trigger of this kind that may still fire."""
        for trigger in self._triggers.values():
            if kind != trigger.kind or len(trigger.fired) >= trigger.most:
                continue
            would_lose_majority = 2 * (len(self._killed_by_trigger) + 1) >= len(self.nodes)
            if node.name in self._killed_by_trigger or would_lose_majority:
                continue
            self._killed_by_trigger.add(node.name)
            crash: TriggeredKill = {
                "node": node.name,
                "at_ns": self.loop.now_ns,
                "was_pid": self._pid(node.name),
            }
            trigger.fired.append(crash)
            self.loop.at(self.loop.now_ns, self._kill_by_trigger, node, trigger, crash)

    def _kill_by_trigger(self, node: SimNode, trigger: Trigger, crash: TriggeredKill) -> None:
        """Kill a node, right after the step that sent the message."""
        self._end_period()
        crash["lost_bytes"] = node.crash(lose_unsynced=trigger.lose_unsynced)
        self._count_healthy()
        self.loop.at(self.loop.now_ns + int(trigger.down_ms * MS), self._restart, node.name)

    def _restart(self, name: str) -> None:
        """Restart a node that a trigger has killed, unless another fault has also killed it and will restart it."""
        self._killed_by_trigger.discard(name)
        if name not in self._stopped_on_purpose:
            self._start_node(name)

    # Disks.

    async def slow_disk(self, node: str, times: float) -> DiskReports:
        """Multiply the duration of the node's disk syncs by `times`."""
        self._end_period()
        disk = self._nodes[node].disk
        disk.slow = times
        disk.slow_syncs = 0
        self._count_healthy()
        return {node: {"slow_syncs": 0}}

    async def stall_syncs(self, node: str, after: int = 0) -> None:
        self._nodes[node].disk.stall_syncs(after)

    async def has_stalled_sync(self, node: str) -> bool:
        return self._nodes[node].disk.has_stalled_sync

    async def wrote_before_stall(self, node: str) -> bool:
        return True  # A simulated node syncs only after a write.

    async def resume_syncs(self, node: str) -> None:
        self._nodes[node].disk.resume_syncs()

    async def fail_sync(self, node: str) -> ProcessReports:
        """Make the next sync fail, which ends the node. Return when it has ended, or after 2 s."""
        self._end_period()
        pid = self._pid(node)
        self._stopped_on_purpose.add(node)
        self._nodes[node].disk.fails = True
        self._count_healthy()
        await self._wait_until(SEEN_WITHIN_S, lambda: not self._nodes[node].listens)
        return {node: {"pid": pid, "gone": not self._nodes[node].listens}}

    async def mend_disk(self, node: str) -> DiskReports:
        """End all disk faults of a node, and return the number of slow syncs as {node: {"slow_syncs": count}}."""
        disk = self._nodes[node].disk
        disk.slow = 1.0
        disk.fails = False
        self._end_period()
        return {node: {"slow_syncs": disk.slow_syncs}}

    async def flip_bit(self, node: str, pick: float) -> FrameReports:
        """Flip one bit in a synced record or in the snapshot of a node that is down.

        pick: a number from 0 up to 1 that chooses the line
        Return {node: {"frame": the number of the damaged line, or None if nothing was synced}}.
        """
        frame = self._nodes[node].disk.flip(pick)
        if frame is not None:
            self._flipped.add(node)
        return {node: {"frame": frame}}

    async def restore_disk(self, node: str, frame: int) -> FrameReports:
        """Restore the record that `flip_bit` has damaged."""
        self._nodes[node].disk.mend(frame)
        self._flipped.discard(node)
        return {node: {"frame": frame}}

    def recovered(self, name: str) -> None:
        """Report a violation if a node has started although a bit of its log or snapshot was flipped."""
        if self.watching is not None and name in self._flipped:
            message = "started although a bit of its log or snapshot was flipped"
            self.watching.object("corrupt-log", message, self.loop.now_ns, name)

    # Clocks.

    async def skew(self, node: str, share: float) -> ClockReports:
        """Multiply the rate of a node's monotonic clock by 1 + `share`. The clock never jumps backwards."""
        sim_node = self._nodes[node]
        sim_node.skew(share)
        self._skewed[node] = self.loop.now_ns, sim_node.local_ns()
        return {node: {"share": share}}

    async def unskew(self, node: str) -> ClockReports:
        """End a node's clock skew. Return how long the skew lasted, and how much time the clock gained."""
        sim_node = self._nodes[node]
        began_ns, began_local_ns = self._skewed.pop(node)
        true_ns = self.loop.now_ns - began_ns
        skewed_ns = sim_node.local_ns() - began_local_ns
        sim_node.skew(0.0)
        gained_ns = skewed_ns - true_ns * sim_node.usual_rate
        return {node: {"true_ms": round(true_ns / MS, 3), "gained_ms": round(gained_ns / MS, 3)}}


def _can_fire_trigger(message: Message) -> bool:
    """Return False for pre-vote messages and refused votes, and True for all other messages."""
    if isinstance(message, RequestVoteReply):
        return message.vote_granted and not message.pre_vote
    return not (isinstance(message, RequestVote) and message.pre_vote)
