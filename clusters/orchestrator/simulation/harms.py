"""Faults that only the simulator supports: crashes triggered by a message, disk faults and clock skew.

This module also reports the exact time at which a node wins an election.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.loop import VirtualLoop
from crosswind.clusters.orchestrator.simulation.knobs import MS
from crosswind.clusters.orchestrator.simulation.network import Network, Pair
from crosswind.clusters.orchestrator.simulation.node import SimNode
from crosswind.clusters.orchestrator.simulation.watching import Watching
from crosswind.system.orchestrator.raft.messages import Message, RequestVote, RequestVoteReply

SEEN_WITHIN_S = 2.0
POLL_S = 0.025


@dataclass(slots=True)
class Trigger:
    """A fault that crashes a node when it sends a certain kind of message.

    fired: {"node", "at_ns", "was_pid", "lost_bytes"} of each crash
    """

    kind: str
    most: int
    down_ms: float
    lose_unsynced: bool
    fired: list[Facts] = field(default_factory=list)


class Harms:
    """The base class of SimCluster that implements the simulator-only faults.

    SimCluster provides the attributes and methods that are only declared here.
    """

    loop: VirtualLoop
    network: Network
    watching: Watching | None
    nodes: tuple[str, ...]
    _nodes: dict[str, SimNode]
    _asked_to_end: set[str]

    def __init__(self) -> None:
        self._triggers: dict[int, Trigger] = {}
        self._struck: set[str] = set()
        self._flipped: set[str] = set()
        self._skewed: dict[str, tuple[int, int]] = {}
        self._elected: tuple[str, int] | None = None
        self._waiting: list[asyncio.Future[None]] = []

    def _changed(self) -> None:
        raise NotImplementedError

    def _harmed(self) -> None:
        raise NotImplementedError

    def _come_up(self, name: str) -> None:
        raise NotImplementedError

    def _pid(self, name: str) -> int:
        raise NotImplementedError

    async def _within(self, most_s: float, is_so: Callable[[], bool]) -> None:
        """Wait until `is_so()` returns True, but at most `most_s` seconds."""
        until_ns = self.loop.now_ns + int(most_s * 1e9)
        while not is_so() and self.loop.now_ns < until_ns:
            await asyncio.sleep(POLL_S)

    # Elections.

    def leads(self, node: str, term: int) -> None:
        """Note that a node has won an election."""
        self._elected = node, term
        waiting = self._waiting
        self._waiting = []
        for one in waiting:
            if not one.done():
                one.set_result(None)

    async def elected(self, after_term: int, within_s: float) -> tuple[str, int] | None:
        """Return (leader, term) at the moment when a node wins a term after `after_term`; None after the timeout."""
        try:
            async with asyncio.timeout(within_s):
                while True:
                    won = self._elected
                    if won and won[1] > after_term and self._leads(won[0]):
                        return won
                    self._waiting.append(self.loop.create_future())
                    await self._waiting[-1]
        except TimeoutError:
            return None

    def _leads(self, node: str) -> bool:
        status = self._nodes[node].status()
        return status is not None and status["role"] == "leader"

    # Messages held by type.

    async def hold(self, links: Sequence[Pair], kinds: Sequence[str]) -> Facts:
        """Hold back only the messages of these types (node.KINDS). The result has the same format as that of `cut`."""
        self._changed()
        self.network.hold(links, kinds)
        self._harmed()
        return self.network.bytes(links)

    async def release(self, links: Sequence[Pair], kinds: Sequence[str]) -> Facts:
        """Deliver the held messages. The result has the same format as that of `mend`."""
        facts = self.network.bytes(links)
        self.network.release(links, kinds)
        self._changed()
        return facts

    # Crashes at a message.

    async def arm(self, number: int, kind: str, *, most: int, down_ms: float, lose_unsynced: bool) -> Facts:
        """Set a trigger that kills a node right after it sends a message of this kind (node.KINDS).

        Pre-vote messages do not fire the trigger. A killed node starts again after `down_ms`. The trigger fires at
        most `most` times, and never takes down a majority at once.
        """
        self._triggers[number] = Trigger(kind, most, down_ms, lose_unsynced)
        return {"fired": []}

    async def disarm(self, number: int) -> Facts:
        """Remove a trigger once it has killed a node, or after 2 s. Then wait for the killed nodes to start.

        Facts: {"fired": [{"node", "at_ns", "was_pid", "pid" (now), "lost_bytes"}]}.
        """
        trigger = self._triggers[number]
        await self._within(SEEN_WITHIN_S, lambda: bool(trigger.fired))
        del self._triggers[number]
        if any(fact["node"] in self._struck for fact in trigger.fired):
            await asyncio.sleep(trigger.down_ms / 1e3 + POLL_S)
        return {"fired": [{**fact, "pid": self._pid(fact["node"])} for fact in trigger.fired]}

    def sends(self, node: SimNode, to: str, kind: str, message: Message) -> None:
        """Crash the node if its message, which has just left, matches a trigger."""
        if _in_earnest(message):
            self._pull(node, kind)

    def saves(self, node: SimNode) -> None:
        """Crash a node that has just renamed its new snapshot file, if a trigger of the kind "save" is set."""
        self._pull(node, "save")

    def _pull(self, node: SimNode, kind: str) -> None:
        for trigger in self._triggers.values():
            if kind != trigger.kind or len(trigger.fired) >= trigger.most:
                continue
            if node.name in self._struck or 2 * (len(self._struck) + 1) >= len(self.nodes):
                continue
            self._struck.add(node.name)
            fact = {"node": node.name, "at_ns": self.loop.now_ns, "was_pid": self._pid(node.name)}
            trigger.fired.append(fact)
            self.loop.at(self.loop.now_ns, self._strike, node, trigger, fact)

    def _strike(self, node: SimNode, trigger: Trigger, fact: Facts) -> None:
        """Kill a node, right after the step that sent the message."""
        self._changed()
        fact["lost_bytes"] = node.crash(lose_unsynced=trigger.lose_unsynced)
        self._harmed()
        self.loop.at(self.loop.now_ns + int(trigger.down_ms * MS), self._rise, node.name)

    def _rise(self, name: str) -> None:
        """Restart a node that a trigger has killed, unless another fault has also killed it and will restart it."""
        self._struck.discard(name)
        if name not in self._asked_to_end:
            self._come_up(name)

    # Disks.

    async def slow_disk(self, node: str, times: float) -> Facts:
        """Multiply the duration of the node's disk syncs by `times`."""
        self._changed()
        disk = self._nodes[node].disk
        disk.slow = times
        disk.slow_syncs = 0
        self._harmed()
        return {node: {"slow_syncs": 0}}

    async def fail_sync(self, node: str) -> Facts:
        """Make the next sync fail, which ends the node. Return when it has ended, or after 2 s."""
        self._changed()
        pid = self._pid(node)
        self._asked_to_end.add(node)
        self._nodes[node].disk.fails = True
        self._harmed()
        await self._within(SEEN_WITHIN_S, lambda: not self._nodes[node].listens)
        return {node: {"pid": pid, "gone": not self._nodes[node].listens}}

    async def mend_disk(self, node: str) -> Facts:
        """End all disk faults of a node, and return the number of slow syncs as {node: {"slow_syncs": count}}."""
        disk = self._nodes[node].disk
        disk.slow = 1.0
        disk.fails = False
        self._changed()
        return {node: {"slow_syncs": disk.slow_syncs}}

    async def flip_bit(self, node: str, pick: float) -> Facts:
        """Flip one bit in a synced record or in the snapshot of a node that is down.

        pick: a number from 0 up to 1 that chooses the line
        Return {node: {"frame": the number of the damaged line, or None if nothing was synced}}.
        """
        frame = self._nodes[node].disk.flip(pick)
        if frame is not None:
            self._flipped.add(node)
        return {node: {"frame": frame}}

    async def restore_disk(self, node: str, frame: int) -> Facts:
        """Restore the record that `flip_bit` has damaged."""
        self._nodes[node].disk.mend(frame)
        self._flipped.discard(node)
        return {node: {"frame": frame}}

    def recovered(self, name: str) -> None:
        """Report a violation if a node has started although a bit of its log or snapshot was flipped."""
        if self.watching is not None and name in self._flipped:
            said = "started although a bit of its log or snapshot was flipped"
            self.watching.object("corrupt-log", said, self.loop.now_ns, name)

    # Clocks.

    async def skew(self, node: str, share: float) -> Facts:
        """Multiply the rate of a node's monotonic clock by 1 + `share`. The clock never jumps backwards."""
        of = self._nodes[node]
        of.skew(share)
        self._skewed[node] = self.loop.now_ns, of.local_ns()
        return {node: {"share": share}}

    async def unskew(self, node: str) -> Facts:
        """End a node's clock skew. Return how long the skew lasted, and how much time the clock gained."""
        of = self._nodes[node]
        since_ns, local_ns = self._skewed.pop(node)
        true_ns = self.loop.now_ns - since_ns
        went_ns = of.local_ns() - local_ns
        of.skew(0.0)
        usual_ns = true_ns * of.usual_rate
        return {node: {"true_ms": round(true_ns / MS, 3), "gained_ms": round((went_ns - usual_ns) / MS, 3)}}


def _in_earnest(message: Message) -> bool:
    """Return False for pre-vote messages and refused votes, and True for all other messages."""
    if isinstance(message, RequestVoteReply):
        return message.vote_granted and not message.pre_vote
    return not (isinstance(message, RequestVote) and message.pre_vote)
