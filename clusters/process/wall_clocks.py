"""Skews the wall clock (vdso.py) of every process of a node, including processes that start during the fault."""

from __future__ import annotations

import asyncio
import errno
import os
import signal
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.process_tree import SIGNAL_OBEYED_S, Tree, send, stopping
from crosswind.clusters.process.processes import Processes
from crosswind.clusters.process.vdso import Read, WallClock, image

if TYPE_CHECKING:
    from crosswind._records import ClockReports

# How often we look for new processes.
FOLLOW_S = 0.2
# A restarted node may finish its recovery within FOLLOW_S, and would do so with a correct clock. So we look every
# EAGER_S while the node is down, and for STARTS_S after its start.
EAGER_S = 0.005
STARTS_S = 0.5
REMEDIES = {
    errno.EIO: "start Linux with proc_mem.force_override=always",
    errno.EACCES: "run the node as the user who runs Crosswind, and set `sysctl kernel.yama.ptrace_scope=1`",
}


@dataclass
class Wrong:
    """The wall-clock fault of one node.

    read: {(pid, vDSO address): statistics on the clock reads}. The address changes when a process calls exec
    """

    jump_ns: int
    since_ns: int
    share: float
    read: dict[tuple[int, int], Read] = field(default_factory=dict)
    following: asyncio.Future[None] | None = None
    period_ns: int = 0

    def note(self, clock: WallClock) -> bool:
        """Record how a process has read its clock. Return False if the process is new and its clock is not set yet.

        A forked process inherits its parent's clock and counters. A newly executed program starts with a correct clock.
        """
        read = clock.read() if (clock.pid, clock.at) in self.read else None
        if read:
            self.read[clock.pid, clock.at] = read
        return read is not None


class WallClocks:
    """The wall clocks of a supervisor's children."""

    def __init__(self, processes: Processes) -> None:
        self._processes = processes
        self._faults: dict[str, Wrong] = {}

    async def skew(self, name: str, jump_ms: float, share: float, period_ms: float = 0) -> ClockReports:
        """Make a node's wall clock jump by `jump_ms`, and then run at 1 + `share` times its normal rate.

        period_ms: if not 0, the clock switches between wrong and correct at this interval

        An earlier clock fault of the node ends first. Return {name: {"pids": the processes whose clocks were changed}}.
        """
        await self.unskew(name)
        fault = Wrong(
            jump_ns=round(jump_ms * 1e6),
            since_ns=time.time_ns(),
            share=share,
            period_ns=round(period_ms * 1e6),
        )
        self._faults[name] = fault
        try:
            # Patch the clock of each process that the node has now.
            await self._spread(name, fault)
        except ClusterError:
            # Some of the processes may have the wrong clock already, so undo the fault before reporting the error.
            with suppress(ClusterError):
                await self.unskew(name)
            self._faults.pop(name, None)
            raise
        # Keep patching the processes that start later. `fault.read` has a key for each patched process.
        fault.following = asyncio.ensure_future(self._follow(name, fault))
        return {name: {"pids": [pid for pid, _ in fault.read]}}

    async def unskew(self, name: str) -> ClockReports:
        """Make a node's clock correct again. Return {name: {"reads", "true_ms", "gained_ms", "true_reads"}}.

        reads:      how often the node has read the clock
        true_ms:    the real time from the start of the fault to the last read
        gained_ms:  how far ahead the clock was at the last read
        true_reads: the number of reads at which a flickering clock was correct
        """
        fault = self._faults.get(name)
        if fault is None:
            return {}
        if fault.following:
            fault.following.cancel()
            await asyncio.wait([fault.following])

        has_mended = True  # It starts as True, so that the loop below runs at least once.

        async def mend(clock: WallClock) -> None:
            nonlocal has_mended
            # Undo the patch if the process has one. `fault.note` is true if we have patched it, and also saves its
            # counters for the result. `clock.read` finds a patch that the process has inherited from its parent.
            if fault.note(clock) or clock.read():
                has_mended = True
                await self._change(name, clock, clock.mend)

        # A child that was forked meanwhile has inherited the wrong clock, so repeat until a pass finds nothing.
        while has_mended:
            has_mended = False
            await self._for_each_clock(name, mend)
        del self._faults[name]

        last_read = max(fault.read.values(), key=lambda read: read.last_ns, default=Read(0, 0, 0))
        return {
            name: {
                "reads": sum(read.reads for read in fault.read.values()),
                "true_reads": sum(read.true_reads for read in fault.read.values()),
                "true_ms": max(0, last_read.last_ns - fault.since_ns) / 1e6,
                "gained_ms": last_read.ahead_ns / 1e6,
            }
        }

    def still_wrong(self) -> list[str]:
        return [f"{name} has a wrong clock" for name in self._faults]

    async def _follow(self, name: str, fault: Wrong) -> None:
        """Apply a node's clock fault to its new processes, until cancelled."""
        eager_until_s = 0.0
        while True:
            if not self._processes.pids(name):
                eager_until_s = time.monotonic() + STARTS_S
            await asyncio.sleep(EAGER_S if time.monotonic() < eager_until_s else FOLLOW_S)
            with suppress(ClusterError):  # the facts show which processes have read the wrong clock
                await self._spread(name, fault)

    async def _spread(self, name: str, fault: Wrong) -> None:
        """Apply a node's clock fault to those of its processes that do not have it yet."""

        async def skew(clock: WallClock) -> None:
            if not fault.note(clock):
                await self._change(
                    name,
                    clock,
                    lambda: clock.skew(fault.jump_ns, fault.since_ns, fault.share, fault.period_ns),
                )
                fault.read[clock.pid, clock.at] = Read(0, 0, 0)

        await self._for_each_clock(name, skew)

    async def _for_each_clock(self, name: str, act: Callable[[WallClock], Awaitable[None]]) -> None:
        """Call `act` with the clock of each process of a node. Raise the first ClusterError only after all calls."""
        errors = []
        for pid in self._processes.pids(name):
            try:
                with _accessing(name):
                    await act(WallClock(pid))
            except ClusterError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    async def _change(self, name: str, clock: WallClock, change: Callable[[], None]) -> None:
        """Stop a process, call `change` to patch its clock, and resume it unless another fault has paused the node.

        The process' ancestors are stopped too, because some parents stop permanently when they see a child stop.
        """
        ancestry = _ancestry(clock.pid, self._processes.pids(name))
        try:
            for wait_s in stopping(lambda: ancestry):
                await asyncio.sleep(wait_s)
            deadline_s = time.monotonic() + SIGNAL_OBEYED_S
            # Wait until the state is "free", which means that patching is safe. The state "running" means that the
            # process has not stopped yet, and "inside" that a thread has stopped within the bytes to patch.
            while True:
                state = clock.state()
                if state == "free":
                    break
                if time.monotonic() > deadline_s:
                    raise ClusterError(
                        f"process {clock.pid} of {name} could not be paused in time, so its clock was not changed"
                    )
                if state == "inside":  # let the thread run out of the bytes that will be patched
                    os.kill(clock.pid, signal.SIGCONT)
                await asyncio.sleep(0.001)
                os.kill(clock.pid, signal.SIGSTOP)
            change()
        finally:
            if not self._processes.is_paused(name):
                send([clock.pid, *ancestry], signal.SIGCONT)


def _ancestry(pid: int, tree: Tree) -> Tree:
    """Return a process, its parent, and so on, in this order."""
    ancestry = {}
    while pid in tree:
        ancestry[pid] = tree[pid]
        pid = tree[pid]
    return ancestry


@contextmanager
def _accessing(name: str) -> Iterator[None]:
    """Handle errors in a block that accesses a node's process.

    The exit of the process is ignored. Raises ClusterError if the kernel refuses the access.
    """
    try:
        yield
    except (ProcessLookupError, FileNotFoundError):
        return
    except OSError as error:
        remedy = REMEDIES.get(error.errno or 0, REMEDIES[errno.EACCES])
        raise ClusterError(f"the clock of {name} cannot be changed ({error.strerror}): {remedy}") from None


@cache
def check() -> None:
    """Raise ClusterError if this machine does not let us change the clocks of our child processes.

    It starts a shell, patches that shell's clock with an offset of zero, and reads the patch back.
    """
    image()  # This raises ClusterError if the platform or its vDSO is not supported.
    child = subprocess.Popen(
        ["sh", "-c", "echo; read -r line"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    try:
        assert child.stdout is not None
        child.stdout.readline()  # the program runs: before that, the kernel has not mapped everything
        with _accessing("a child process"):
            clock = WallClock(child.pid)
            clock.skew(0, 0, 0.0)
            if clock.read():
                return
        raise ClusterError(
            "wall clock faults need a kernel that lets a process change the memory of its child processes"
        )
    finally:
        child.kill()
        child.communicate()
