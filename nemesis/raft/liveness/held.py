"""The faults that a test of liveness holds, and the record of when each combination of them held."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Sequence
from typing import Literal

from crosswind._raft_replication import Replication
from crosswind.nemesis.evidence import name, not_held
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Facts, Link
from crosswind.nemesis.raft.outages import Outages
from crosswind.nemesis.raft.ports import CanTestLiveness
from crosswind.nemesis.raft.scenario import NotReached
from crosswind.nemesis.raft.traffic import Fate, Match, Traffic
from crosswind.nemesis.targets import links_touching

Absence = Literal["down", "paused", "cut off"]
_POLL_S = 0.02
_BEGINNINGS = {"down": "the kill", "paused": "the pause", "cut off": "the isolation"}


class HeldFaults:
    """The faults of one test.

    absent: {node: how it was taken out}
    spans:  the times in which nothing changed, as checkers/raft/liveness/periods.py reads them
    """

    def __init__(self, cluster: CanTestLiveness, step_number: int, replication: Replication) -> None:
        self.absent: dict[str, Absence] = {}
        self.spans: list[Facts] = []
        self.outages = Outages(cluster, step_number)
        self._cluster = cluster
        self._in_force = in_force(cluster)
        self._replication = replication
        self._cut: Sequence[Link] = ()
        self._traffic: Traffic | None = None
        self._started_ns: dict[str, int] = {}
        self._open_span: Facts | None = None
        self._begin_span("the start of the test")

    async def take_out(self, nodes: Sequence[str], how: Absence) -> None:
        """Kill or pause nodes, or cut their links silently. Only one group can be cut off at a time."""
        with self._change(f"{_BEGINNINGS[how]} of {', '.join(nodes)}"):
            self.absent |= dict.fromkeys(nodes, how)
            if how == "cut off":
                await self._sever(links_touching(nodes, self._cluster.raft_links.voters))
                return
            for node in nodes:
                await (self.outages.crash(node, "kill") if how == "down" else self.outages.pause(node))

    async def bring_back(self, nodes: Sequence[str]) -> None:
        with self._change(f"the return of {', '.join(nodes)}"):
            absences = {node: self.absent.pop(node) for node in nodes}
            if "cut off" in absences.values():
                await self._mend_with_proof()
            for node in nodes:
                await self.outages.resume(node)
            if down := [node for node in nodes if absences[node] == "down"]:
                await self._start(down)

    async def cut_link(self, node: str, other: str) -> None:
        with self._change(f"the cut between {node} and {other}"):
            await self._sever([(node, other), (other, node)])

    async def deafen(self, node: str) -> None:
        """Hold back all messages to a node. A cut of packets would not do, since TCP then stalls in both directions."""
        with self._change(f"the cut of all messages to {node}"):
            links = self._cluster.raft_links
            self._cut = [(peer, node) for peer in links.voters if peer != node]
            self._traffic = Traffic(links.voters, lambda: None)
            self._traffic.add_rule(Match(to=node), Fate.HOLD)
            await links.intercept(self._traffic.add)

    async def mend(self) -> None:
        """Undo `cut_link` or `deafen`."""
        with self._change("the end of a partial partition"):
            await self._mend_with_proof()

    async def restore(self) -> None:
        """End all faults, even if that fails for some."""
        self._end_span()
        try:
            if self._cut:
                await self._mend()
        finally:
            await self.outages.restore()

    async def _start(self, nodes: Sequence[str]) -> None:
        """Start nodes, and wait until they are ready or take part in Raft. Their start is no part of the time limit."""
        self._started_ns |= dict.fromkeys(nodes, self._in_force.now_ns())
        await self.outages.start(nodes, 0.0)
        if 2 * len(self.absent) >= len(self._cluster.raft_links.voters):
            return  # Some nodes are ready only once they have a leader.

        def has_sent(node: str) -> bool:
            return node in self.absent or self._replication.last_sent_ns[node] > self._started_ns[node]

        while self.outages.is_starting and not all(map(has_sent, self._started_ns)):
            await asyncio.sleep(_POLL_S)

    async def _sever(self, links: Sequence[Link]) -> None:
        assert not self._cut, "an earlier cut has not been mended"
        self._cut = links
        self._in_force.sever(links)
        await self._cluster.cut(links, "packets")

    async def _mend(self) -> list[str]:
        """End the cut, and return why it may have had no effect."""
        links = self._cut
        self._cut = ()
        if traffic := self._traffic:
            self._traffic = None
            await self._cluster.raft_links.stop_intercepting()
            return [] if traffic.kept_count else ["no message was held back"]
        reports = await self._cluster.mend(links)
        self._in_force.mend(links)
        return not_held(reports, links, may_be_quiet=links)

    async def _mend_with_proof(self) -> None:
        if complaints := await self._mend():
            raise NotReached(f"a cut holds traffic back ({'; '.join(complaints)})")

    @contextlib.contextmanager
    def _change(self, what: str) -> Iterator[None]:
        """Leave the time of a change out of the record. If the change fails, nothing later is recorded either."""
        self._end_span()
        yield
        self._begin_span(what)

    def _begin_span(self, since: str) -> None:
        self._open_span = {
            "from_ns": self._in_force.now_ns(),
            "since": since,
            "silent": {node: how for node, how in self.absent.items() if how != "cut off"},
            "cut": list(map(name, self._cut)),
        }

    def _end_span(self) -> None:
        if self._open_span:
            self.spans.append(self._open_span | {"until_ns": self._in_force.now_ns()})
        self._open_span = None
