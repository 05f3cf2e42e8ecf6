"""Gives each node of a cluster its own disk, and injects disk faults."""

from __future__ import annotations

import asyncio
import os
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from crosswind._polling import until
from crosswind.clusters.disks.disk import Disk, check
from crosswind.clusters.disks.node import TEMPORARY
from crosswind.clusters.disks.tree import Torn
from crosswind.clusters.errors import ClusterError, node_ended
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.host import KILLED, SIGKILL, disk_trouble, reason

if TYPE_CHECKING:
    from crosswind._records import (
        DamageReport,
        DiskReports,
        KeptDamageReport,
        ProcessReports,
        RoleStatus,
        RotReport,
        RotReports,
    )

# How long a node that starts from files with a flipped bit may take to answer, or to refuse them.
STARTED_WITHIN_S = 15.0
# How long a node with damaged files must keep running. It may notice the damage only when it hears from the others.
STAYS_S = 0.5
POLL_S = 0.1
# How long `hold_sync` waits for a sync.
SYNC_WITHIN_S = 1.0
# How long nodes go on running beside a blocked disk. Others reach the same sync, and a broken node answers too early.
HOLD_S = 0.25
# How often to check that the disks' processes are still running.
LOOK_S = 1.0


class Disks:
    """The disks of a cluster's nodes, with an asyncio interface. nemesis/nemesis.py defines what the faults return.

    private:    whether the files are visible only to processes started with `command`
    damaged:    the nodes whose files are permanently damaged
    filled:     the nodes whose disk a fault has ever made full
    pass_syncs: whether the disks receive the sync() and syncfs() calls of processes started with `command`
    look:       an optional callback that checks whether a node has exited, for clusters that must poll for exits.
                It is called before a change that affects whether the disk explains an exit (see `excuses`)
    """

    def __init__(self, *, private: bool = True) -> None:
        self._private = private
        self._disks: dict[str, Disk] = {}
        self._failing: set[str] = set()
        # These are kept apart, since a node can have both faults, and each ends at its own time.
        self._flipped: set[str] = set()
        self.damaged: set[str] = set()
        self.filled: set[str] = set()
        self.pass_syncs = False
        self.look: Callable[[str], Awaitable[object]] | None = None

    async def mount(self, directories: Mapping[str, Path]) -> None:
        """Create each node's directory, and mount a disk on it. Raises ClusterError if that is not possible."""
        for directory in directories.values():
            directory.mkdir(parents=True)
        mounting = [asyncio.to_thread(Disk, path, private=self._private) for path in directories.values()]
        results = await asyncio.gather(*mounting, return_exceptions=True)
        for name, disk in zip(directories, results, strict=True):
            if isinstance(disk, Disk):
                self._disks[name] = disk
        for error in results:
            if isinstance(error, BaseException):
                raise error

    def of(self, node: str) -> Disk:
        return self._disks[node]

    def pid(self, node: str) -> int:
        """Return the process that serves the node's disk."""
        return self._disks[node].pid

    async def command(self, node: str, command: Sequence[str]) -> list[str]:
        """Return the command that starts a node on its disk.

        Other processes may have written files to the node's directory. The mount would hide these files, so this
        method first moves them onto the disk.
        """
        await asyncio.to_thread(self._disks[node].take)
        return self._disks[node].command(command, pass_syncs=self.pass_syncs)

    async def namespace(self, node: str) -> str:
        """Return the mount namespace that a node must join to see its disk.

        Like `command`, this first moves files that the mount hides onto the disk.
        """
        await asyncio.to_thread(self._disks[node].take)
        return f"/proc/{self.pid(node)}/ns/mnt"

    async def temporary_folder(self, node: str) -> Path:
        """Return a folder for temporary files on a node's disk.

        A rename from the machine's temporary folder onto the disk would fail with EXDEV. Without the simulated disk,
        both are on one file system, so that error would be Crosswind's own.
        """
        await self._on_each_disk([node], lambda disk: disk.ask("make_temporary_folder"))
        return self._disks[node].path / os.fsdecode(TEMPORARY)

    async def copy(self, node: str, files: Sequence[str], into: Path) -> None:
        """Copy files from a node's disk into a directory, and skip those that do not exist."""
        if node not in self._disks:  # the cluster has not started
            return
        command = self._disks[node].command(["cp", "--", *files, str(into)])
        await asyncio.to_thread(subprocess.run, command, capture_output=True, check=False)

    async def files(self, node: str) -> dict[str, tuple[str, int]]:
        """Return {path: (host path, host inode)} for a node's files. Reading the host path bypasses the node's disk."""
        return dict((await self._on_each_disk([node], lambda disk: disk.ask("files")))[0])

    async def sync(self) -> None:
        await self._on_each_disk(self._disks, Disk.sync)

    async def off(self, nodes: Sequence[str]) -> None:
        await self._on_each_disk(nodes, Disk.off)

    async def on(self, nodes: Sequence[str], torn: Torn) -> Facts:
        losses = await self._on_each_disk(nodes, lambda disk: disk.on(torn))
        return {
            node: {"lost_bytes": lost.bytes, "lost_files": lost.files, "lost_entries": lost.entries}
            for node, lost in zip(nodes, losses, strict=True)
        }

    async def harm(self, node: str, how: str, delay_s: float = 0.0) -> Facts:
        if how != "slow":
            await self._set_failing(node, failing=True)
        if how == "full":
            self.filled.add(node)
        await self._on_each_disk([node], lambda disk: disk.harm(how, delay_s))
        return {node: {"harm": how}}

    async def heal(self, node: str) -> Facts:
        (affected,) = await self._on_each_disk([node], Disk.heal)
        if node not in self._failing:
            return {node: {"slow_syncs": affected, "refused": 0}}
        await self._set_failing(node, failing=False)
        return {node: {"slow_syncs": 0, "refused": affected}}

    async def _set_failing(self, node: str, *, failing: bool) -> None:
        if self.look:
            await self.look(node)
        if failing:
            self._failing.add(node)
        else:
            self._failing.discard(node)

    async def points(self, node: str) -> dict[str, int]:
        """Return how often the node has reached each crash point."""
        return dict((await self._on_each_disk([node], Disk.points))[0])

    async def record(self, node: str) -> list[str]:
        """Return a node's disk calls since the last `record`, up to the one that has blocked its disk (Disk.record)."""
        return list((await self._on_each_disk([node], Disk.record))[0])

    async def arm(
        self, node: str, points: Collection[str] | None = None, *, but: Collection[str] = (), nth: int = 1
    ) -> None:
        """Make a node's disk block at a crash point (Disk.arm). The node does not have to be running."""
        await self._on_each_disk([node], lambda disk: disk.arm(points, but=but, nth=nth))

    async def disarm(self, nodes: Sequence[str]) -> dict[str, str]:
        """Undo `arm`. Return {node: point} for the disks that have reached their crash point; these stay blocked."""
        points = await self._on_each_disk(nodes, Disk.disarm)
        return {node: point for node, point in zip(nodes, points, strict=True) if point}

    async def reached(self, node: str, timeout_s: float) -> str | None:
        """Wait until a node's disk blocks at a crash point, and return the point (Disk.reached)."""
        point: str | None = await self._disks[node].wait_for("reached", timeout_s=timeout_s)
        return point

    async def release(self, node: str, *, fail: bool = False) -> Facts:
        """Disarm a node's disk, and let its blocked calls continue (Disk.release).

        To crash the node at the crash point, kill it before this call.
        fail: whether the call at the crash point fails. If so, the node is allowed to exit until `heal` is called
        """
        if fail and await self.disarm([node]):
            await self._set_failing(node, failing=True)
        return dict((await self._on_each_disk([node], lambda disk: disk.release(fail=fail)))[0])

    async def flip(self, node: str, pick: float) -> DamageReport:
        """Flip a bit in the files of a node that is down (Disk.flip)."""
        self._flipped.add(node)
        (flipped,) = await self._on_each_disk([node], lambda disk: disk.flip(pick))
        return cast("DamageReport", flipped)

    async def damage(self, node: str, how: str, seed: int) -> DamageReport:
        """Damage a file of a node that is down (damage.py). After that, an exit of the node is expected."""
        (details,) = await self._on_each_disk([node], lambda disk: disk.ask("damage", how=how, seed=seed))
        if details:
            self.damaged.add(node)
        return cast("DamageReport", details)

    async def was_read(self, node: str) -> bool:
        return any(await self._on_each_disk([node], lambda disk: disk.ask("was_read")))

    async def restore(self, node: str) -> RotReport:
        """Undo the flipped bit of a node that is down (Disk.restore)."""
        self._flipped.discard(node)
        (restored,) = await self._on_each_disk([node], Disk.restore)
        return cast("RotReport", restored)

    def excuses(self, node: str) -> bool:
        """Return whether the state of a node's disk would explain an exit of the node.

        It would if the disk is failing, is full, has damaged data, or is gone.
        """
        is_gone = node in self._disks and self._disks[node].exit_code() is not None
        return is_gone or node in self._failing | self._flipped | self.damaged

    def blame(self, node: str, logs: Sequence[bytes], code: int) -> str | None:
        """Return the host problem that caused a node's exit, or None. Uses the node's logs and exit code."""
        if not self.filled:
            return reason(logs, code)
        # A "disk full" error in the logs may come from our fault or from a host that is really full, so look at the
        # host's disk. This holds for every node, because the node with the full disk may send its error to the others.
        disk = self._disks.get(node) or self._disks[min(self.filled)]
        return disk_trouble(disk.path.parent) or reason(logs, code, was_filled=True)

    def expect_all(self) -> None:
        """Raise ClusterError if the process that serves any of the disks has exited."""
        for node, disk in self._disks.items():
            code = disk.exit_code()
            if code is not None:
                cause = KILLED if code in SIGKILL else f"its process ended with exit code {code}"
                raise node_ended(node, f"the disk of {node} ended: {cause}")

    async def failure(self) -> ClusterError:
        """Wait until the process that serves one of the disks exits, and return an error that says why."""
        while True:
            try:
                self.expect_all()
            except ClusterError as error:
                return error
            await asyncio.sleep(LOOK_S)

    async def still_harmed(self) -> list[str]:
        states = await self._on_each_disk(self._disks, Disk.state)
        return [
            f"the disk of {node} is {state}" for node, state in zip(self._disks, states, strict=True) if state
        ]

    async def unmount(self) -> None:
        await self._on_each_disk(self._disks, Disk.unmount)
        self._disks.clear()

    async def _on_each_disk(
        self, nodes: Sequence[str] | Mapping[str, Disk], action: Callable[[Disk], Any]
    ) -> list[Any]:
        """Call `action` with the disk of each node, in parallel threads, and return the results in order."""
        if missing := [node for node in nodes if node not in self._disks]:
            raise ClusterError(f"{', '.join(missing)} has no disk")
        return await asyncio.gather(*(asyncio.to_thread(action, self._disks[node]) for node in nodes))


class HasDisks(ABC):
    """A base class for clusters with disk faults. nemesis/nemesis.py describes the methods and their results."""

    in_containers = False

    starts: dict[str, int]
    _disks: Disks | None

    @classmethod
    def check_disks(cls) -> None:
        """Raise ClusterError, with the remedy, if nodes cannot have disks here."""
        if cls.in_containers and os.geteuid() != 0:
            raise ClusterError("only root can give containers a disk that loses power; run this with sudo")
        check()

    @abstractmethod
    async def pause(self, nodes: Sequence[str]) -> ProcessReports: ...

    @abstractmethod
    async def statuses(self) -> Mapping[str, RoleStatus]: ...

    @abstractmethod
    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports: ...

    @abstractmethod
    async def _runs(self, node: str) -> bool: ...

    @abstractmethod
    async def _start_node(self, name: str) -> Facts:
        """Start a node, and do not wait for it."""

    async def _before_power_off(self, nodes: Sequence[str]) -> None:  # noqa: B027
        """Save the data that must survive the power failure. The nodes are paused, or blocked at a crash point."""

    async def cut_power(self, nodes: Sequence[str], torn: Torn) -> ProcessReports:
        """Simulate a power failure of these nodes, and return what each has lost."""
        # A disk that is blocked at a crash point makes nothing durable, and the threads that it holds cannot pause.
        blocked_nodes = await self.disks.disarm(nodes)
        other_nodes = [node for node in nodes if node not in blocked_nodes]
        # Pause the nodes first, so that none of them answers a request after another has lost its power.
        if other_nodes:
            await self.pause(other_nodes)
        await self._before_power_off(nodes)
        await self.disks.off(other_nodes)
        try:
            killed = await self.kill(nodes, lose_unsynced=False)
        except ClusterError:
            # The heal starts the nodes again, and they would be blamed for the errors of a disk that is still off.
            await self.disks.on(nodes, torn)
            raise
        lost = await self.disks.on(nodes, torn)
        return {name: killed[name] | lost[name] for name in nodes}

    async def hold_sync(self, nodes: Sequence[str], turn: int) -> dict[str, str]:
        syncs = await self._sync_points(nodes)
        if not syncs:
            return {}
        # Some files are synced only rarely. If the chosen one is not, any other will do.
        return await self._hold_at(nodes, [syncs[turn % len(syncs)]]) or await self._hold_at(nodes, syncs)

    async def stall_syncs(self, node: str, after: int = 0) -> None:
        points = await self.disks.points(node)
        if syncs := [point for point in points if point.startswith(("before sync ", "before syncfs "))]:
            await self.disks.record(node)
            await self.disks.arm(node, syncs, nth=after + 1)

    async def has_stalled_sync(self, node: str) -> bool:
        return await self.disks.reached(node, 0.0) is not None

    async def wrote_before_stall(self, node: str) -> bool:
        calls = [call.split(" ", 1) for call in await self.disks.record(node)]
        if any(operation not in ("sync", "syncfs") for operation, _ in calls):
            return True
        # No call shows a write through mmap. So a file that has never had a write call may have changed too.
        points = await self.disks.points(node)
        return any(operation == "sync" and f"before write {file}" not in points for operation, file in calls)

    async def resume_syncs(self, node: str) -> None:
        await self.disks.release(node)

    async def _sync_points(self, nodes: Sequence[str]) -> list[str]:
        """Return the crash points just before the syncs that these nodes have made so far."""
        seen_points = {point for node in nodes for point in await self.disks.points(node)}
        return sorted(point for point in seen_points if point.startswith("before sync "))

    async def _hold_at(self, nodes: Sequence[str], points: Sequence[str]) -> dict[str, str]:
        async def any_is_blocked() -> bool:
            return any(await asyncio.gather(*(self.disks.reached(node, 0.0) for node in nodes)))

        for node in nodes:
            await self.disks.arm(node, points)
        is_blocked: bool = await until(
            any_is_blocked, SYNC_WITHIN_S, POLL_S / 2, what="a node to sync a file"
        )
        if is_blocked:
            await asyncio.sleep(HOLD_S)
        return await self.disks.disarm(nodes)

    async def slow_disk(self, node: str, times: float) -> DiskReports:
        return await self.disks.harm(node, "slow", times / 1e3)

    async def harm_disk(self, node: str, how: str) -> DiskReports:
        return await self.disks.harm(node, "fail" if how == "errors" else how)

    async def mend_disk(self, node: str) -> DiskReports:
        return await self.disks.heal(node)

    async def rot(self, node: str, pick: float) -> RotReports:
        """Kill a node, flip a bit in its files, and start it again."""
        killed = await self.kill([node], lose_unsynced=False)
        flipped = await self.disks.flip(node, pick)
        await self._start_node(node)
        return {node: cast("RotReport", {**killed[node], **flipped})}

    async def unrot(self, node: str) -> RotReports:
        """Kill a node after `rot`, and flip the bit back."""
        running = await self._answers(node) or await self._runs(node)
        if not running:
            self.starts[node] -= 1  # it has refused to start
        killed = await self.kill([node], lose_unsynced=False)
        restored = await self.disks.restore(node)
        return {node: {**killed[node], **restored, "ended": not running}}

    def damaged_nodes(self) -> set[str]:
        return set(self._disks.damaged if self._disks else ())

    async def damage(self, node: str, how: str, seed: int) -> DamageReport:
        return await self.disks.damage(node, how, seed)

    async def begin_nodes(self, nodes: Sequence[str]) -> None:
        await asyncio.gather(*map(self._start_node, nodes))

    async def keep_damage(self, node: str) -> KeptDamageReport:
        """Check whether a node runs with its damaged file. If it does not, undo the damage and start it again."""
        accepted = await self._answers(node, STAYS_S)
        runs = accepted
        was_read = await self.disks.was_read(node)
        if not accepted:
            await self.kill([node], lose_unsynced=False)
            await self.disks.restore(node)
            await self._start_node(node)
            runs = await self._answers(node, STAYS_S)
        return {"was_read": was_read, "refused": not accepted, "runs": runs}

    async def _refuses(self, node: str) -> bool:
        """Wait for a node that was just started. Return whether it has damaged files and fails to come up."""
        return node in self.damaged_nodes() and not await self._answers(node)

    async def _answers(self, node: str, for_s: float = 0.0) -> bool:
        """Wait until a started node answers or exits. Return True if it answers and still runs `for_s` later."""
        deadline_s = time.monotonic() + STARTED_WITHIN_S
        while await self._runs(node) and time.monotonic() < deadline_s:
            if node in await self.statuses():
                await asyncio.sleep(for_s)
                return await self._runs(node)
            await asyncio.sleep(POLL_S)
        return False

    async def harmed_disks(self) -> list[str]:
        return await self._disks.still_harmed() if self._disks else []

    @property
    def disks(self) -> Disks:
        if self._disks is None:
            raise ClusterError("disk faults need a cluster with disks=True")
        return self._disks
