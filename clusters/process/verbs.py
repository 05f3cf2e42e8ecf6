"""The handlers for process requests (machine/pipe.py), shared by the supervisor and the agents on other machines."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.ticker import time_this_loop
from crosswind.clusters.netns.hosts.boot import Host
from crosswind.clusters.process.child import Child
from crosswind.clusters.process.processes import Processes
from crosswind.clusters.process.programs import code_of
from crosswind.clusters.process.throttle import Throttles
from crosswind.clusters.process.wall_clocks import WallClocks

if TYPE_CHECKING:
    from crosswind._records import ClockReports, ProcessReports, ThrottleReports


class ProcessVerbs:
    """A base class in which each public coroutine handles one request. `name` is a node's name; `names` is a list."""

    _processes: Processes | None = None

    async def spawn(
        self, name: str, argv: list[str], env: dict[str, str], directory: str, **how: Any
    ) -> Facts:
        return await self.processes.restart(name, argv, env, Path(directory), **how)

    async def start_template(self, name: str, modules: list[str], env: dict[str, str]) -> None:
        self.processes.start_template(name, modules, env)

    async def run(
        self, argv: list[str], env: dict[str, str], directory: str, within_s: float, host: Facts | None = None
    ) -> int | None:
        """Run a command, and then kill any processes that it left running. Its output goes to the logs in `directory`.

        Return the command's exit code, or None if it timed out.
        """
        on_host = Host(**host) if host else None
        child = Child(argv, env, Path(directory), (), lambda code: None, host=on_host, daemons=False)
        try:
            await asyncio.wait([child.gone], timeout=within_s)
            return child.code
        finally:
            child.kill()

    async def measure(self, path: str) -> Facts:
        """Start to log the lag of this host, and of this process' event loop, to the file `path` (ticker.py)."""
        self._timing = asyncio.create_task(time_this_loop(Path(path), time.monotonic_ns()))
        command = [sys.executable, "-m", "crosswind.clusters.machine.ticker", path]
        return self.processes.spawn("ticker", command, os.environ, Path(path).parent / "ticker")

    async def pause(self, names: list[str]) -> ProcessReports:
        return await self.processes.pause(names)

    async def resume(self, names: list[str]) -> ProcessReports:
        return await self.processes.resume(names)

    async def kill(self, names: list[str]) -> ProcessReports:
        return await self.processes.kill(names)

    async def terminate(self, names: list[str]) -> Facts:
        return await self.processes.terminate(names)

    async def skew(self, name: str, jump_ms: float, share: float, period_ms: float = 0) -> ClockReports:
        return await self.clocks.skew(name, jump_ms, share, period_ms)

    async def unskew(self, name: str) -> ClockReports:
        return await self.clocks.unskew(name)

    async def slow_down(self, name: str, share: float) -> ThrottleReports:
        return await self.throttles.slow_down(name, share)

    async def speed_up(self, name: str) -> ThrottleReports:
        return await self.throttles.speed_up(name)

    async def programs(self, name: str) -> Facts:
        """Return {name: {checksum: path}} for the code that the node's processes run."""
        return {name: await code_of(self.processes.pids(name))}

    async def pids(self, name: str) -> Facts:
        """Return {name: [the node's processes]}."""
        return {name: list(self.processes.pids(name))}

    async def running(self) -> Facts:
        """Return {"names": [the nodes that have not ended]}."""
        return {"names": list(self.processes.groups().values())}

    async def still_harmed(self) -> Facts:
        """Return {"said": [a sentence for each fault that is still active]}."""
        return {
            "said": [
                *self.processes.still_stopped(),
                *self.clocks.still_wrong(),
                *self.throttles.still_slow(),
            ]
        }

    @property
    def processes(self) -> Processes:
        if self._processes is None:
            raise ClusterError("the supervisor was asked for processes before `open`")
        return self._processes

    @cached_property
    def throttles(self) -> Throttles:
        return Throttles(self.processes)

    @cached_property
    def clocks(self) -> WallClocks:
        return WallClocks(self.processes)
