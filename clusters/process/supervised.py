"""The operations shared by all clusters whose nodes are child processes of a supervisor."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from crosswind.clusters.disks.of_nodes import LOOK_S, HasDisks
from crosswind.clusters.errors import ClusterError, node_ended
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import host
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.process_tree import descendants
from crosswind.clusters.machine.supervisor_client import Supervision
from crosswind.clusters.proxies.links import CutKind

if TYPE_CHECKING:
    from crosswind._records import ClockReports, CutReports, DelayReports, NodeExit, ProcessReports
    from crosswind._threads import ThreadDump
    from crosswind.clusters.wire.recorder import RaftRecorder


class Supervised(HasDisks):
    """A base class for clusters that use a supervisor. nemesis/nemesis.py describes the methods and their results."""

    capabilities = frozenset(
        {"cut", "hold", "pause", "kill", "delay", "clock", "clock-jump", "power", "disk", "disk-files"}
    )

    exits: list[NodeExit]
    _data_dir: Path
    _supervision: Supervision | None = None
    _raft_links: RaftRecorder | None = None
    _has_started = False
    _failure: asyncio.Future[ClusterError]

    async def failure(self) -> ClusterError:
        """Wait until the cluster fails for a reason outside the system and its faults; return the reason."""
        self._has_started = True
        while not self._failure.done():
            try:
                await self._ask("running")  # a supervisor that stands still cannot tell
                if self._disks:
                    self._disks.expect_all()
            except ClusterError as error:
                self._fail(error)
            await asyncio.wait([self._failure], timeout=LOOK_S)
        return self._failure.result()

    async def _supervise(self) -> None:
        """Start the supervisor. Raises ClusterError if the cluster was started already."""
        if self._supervision is not None:
            raise ClusterError("the cluster has already been started")
        self._data_dir.mkdir(parents=True, exist_ok=True)
        self._failure = asyncio.get_running_loop().create_future()
        self._supervision = await Supervision.start(
            self._data_dir / "supervisor.log", self._note_exit, on_end=self._fail
        )

    async def _record(self, recorder: RaftRecorder) -> None:
        """Begin to record Raft's messages. The links must be open, and no node may have started."""
        await self._ask("capture", nodes=recorder.nodes)
        assert self._supervision is not None
        recorder.start(
            partial(self._ask, "take_capture", timeout_s=60.0),
            end_wait=partial(self._supervision.notify, "end_capture_wait"),
        )
        self._raft_links = recorder

    @property
    def raft_links(self) -> RaftRecorder:
        if self._raft_links is None:
            raise ClusterError("a scenario needs a cluster that records Raft's messages")
        return self._raft_links

    def _note_exit(self, facts: Facts) -> None:
        """Record an unexpected exit of a node, or fail the cluster if this host caused the exit."""
        node = facts["node"]
        if self._may_end(node):
            return
        host_problem = self._blame(facts)
        if host_problem is None and self._has_started:
            host_problem = host.told_to_end(facts["code"])
        if host_problem is None:
            # The exit has arrived as JSON from the supervisor.
            self.exits.append(cast("NodeExit", facts | {"why": self._last_line(node)}))
        else:
            self._fail(node_ended(node, f"{node} ended: {host_problem}"))

    def _last_line(self, node: str) -> str:
        return host.last_line(host.output(self._data_dir / node))

    def _blame(self, facts: Facts) -> str | None:
        """Describe the machine problem that caused a node to exit. Return None if there is no such problem."""
        was_filled = bool(self._disks and self._disks.filled)
        return host.trouble(self._data_dir / facts["node"], facts["code"], was_filled=was_filled)

    def _may_end(self, node: str) -> bool:
        """Return whether a disk fault may cause the node to exit on its own."""
        return self._disks is not None and self._disks.excuses(node)

    def _fail(self, error: ClusterError) -> None:
        if not self._failure.done():
            self._failure.set_result(error)

    def _expect_no_failure(self) -> None:
        """Raise ClusterError if the cluster has failed."""
        if self._failure.done():
            raise self._failure.result()

    async def _ask(self, verb: str, *, timeout_s: float = 15.0, **arguments: Any) -> Facts:
        if self._supervision is None:
            raise ClusterError(f"`{verb}` needs a running cluster")
        facts: Facts = await self._supervision.ask(verb, timeout_s=timeout_s, **arguments)
        return facts

    async def _runs(self, node: str) -> bool:
        return node in (await self._ask("running"))["names"]

    async def threads(self, node: str) -> ThreadDump | None:
        """Return the stacks of a node on this machine, or None if it does not run."""
        from crosswind.clusters.proxies.stacks.dump import dump_threads

        if not await self._runs(node):
            return None
        pids = await self._ask("pids", name=node)
        # The pids of a node on another machine would name unrelated processes here.
        our_pids = descendants(os.getpid())
        return await asyncio.to_thread(dump_threads, [pid for pid in pids[node] if pid in our_pids])

    async def still_harmed(self) -> list[str]:
        return list((await self._ask("still_harmed"))["said"]) + await self.harmed_disks()

    async def bypasses(self) -> list[str]:
        """Return a message with a remedy for each observed way in which traffic bypasses the links."""
        return list((await self._ask("bypasses"))["said"])

    async def cut(self, links: Sequence[Pair], kind: CutKind) -> CutReports:
        return await self._ask("cut", links=list(links), kind=kind)

    async def mend(self, links: Sequence[Pair]) -> CutReports:
        return await self._ask("mend", links=list(links))

    async def hold(self, links: Sequence[Pair], kinds: Sequence[str]) -> CutReports:
        return await self.cut(links, "messages")

    async def release(self, links: Sequence[Pair], kinds: Sequence[str]) -> CutReports:
        return await self.mend(links)

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> DelayReports:
        before = await self._ask("round_trips", links=list(links))
        await self._ask("delay", links=list(links), extra_s=extra_ms / 1e3, jitter_s=jitter_ms / 1e3)
        after = await self._ask("round_trips", links=list(links))
        facts = await self._ask("delayed", links=list(links))
        for (source, destination), rtt_before_ms, rtt_ms in zip(
            links, before["ms"], after["ms"], strict=True
        ):
            facts[f"{source}->{destination}"] |= {"rtt_before_ms": rtt_before_ms, "rtt_ms": rtt_ms}
        return facts

    async def undelay(self, links: Sequence[Pair]) -> DelayReports:
        return await self.delay(links, 0.0, 0.0)

    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._ask("pause", names=list(nodes))

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._ask("resume", names=list(nodes))

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports:
        """Send SIGKILL. The kernel keeps what the nodes have written, so only `cut_power` loses unsynced data."""
        return await self._ask("kill", names=list(nodes))

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._ask("terminate", timeout_s=20.0, names=list(nodes))

    async def skew(self, node: str, share: float) -> ClockReports:
        return await self._ask("skew", name=node, jump_ms=0, share=share)

    async def jump(self, node: str, jump_ms: float) -> ClockReports:
        return await self._ask("skew", name=node, jump_ms=jump_ms, share=0)

    async def strobe(self, node: str, jump_ms: float, period_ms: float) -> ClockReports:
        return await self._ask("skew", name=node, jump_ms=jump_ms, share=0, period_ms=period_ms)

    async def unskew(self, node: str) -> ClockReports:
        return await self._ask("unskew", name=node)
