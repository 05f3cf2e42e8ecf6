"""Freezes, kills, stops and starts a cluster's containers. Each fault is verified by asking Docker for the state."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Protocol

from crosswind.clusters.container.engine import Condition, Engine
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import host

if TYPE_CHECKING:
    from crosswind._records import NodeExit, ProcessReport, ProcessReports

DATA = "/data"
STOPPED_WITHIN_S = 10
# How often to look for containers that have ended.
LOOK_S = 2.0


class NodeDisks(Protocol):
    """The nodes' disks (disks/of_nodes.py), used to check whether a disk fault or a host problem caused an exit."""

    def excuses(self, node: str) -> bool: ...

    def blame(self, node: str, logs: Sequence[bytes], code: int) -> str | None: ...


class Containers:
    """The containers of one cluster. A site is the cluster's name for one container, such as a node's name.

    container(site):          returns the Docker name of a site's container
    started(site, condition): called right after a container has started
    ending(site):             called when a container is about to exit, or has exited
    damaged():                returns the sites whose exit does not count as a crash

    disks:  the nodes' disks, if the cluster gives each node its own disk
    starts: {site: number of starts}
    exits:  a dict {"node", "time_ns", "code", "why"} for each container that exited unexpectedly
    """

    def __init__(
        self,
        engine: Engine,
        container: Callable[[str], str],
        started: Callable[[str, Condition], Awaitable[None]],
        ending: Callable[[str], Awaitable[None]],
        damaged: Callable[[], set[str]] = set,
    ) -> None:
        self._damaged = damaged
        self.disks: NodeDisks | None = None
        self.starts: dict[str, int] = {}
        self.exits: list[NodeExit] = []
        self._engine = engine
        self._container = container
        self._started = started
        self._ending = ending
        self._expected_pids: dict[str, int] = {}  # pids of containers that should run

    async def start(self, sites: Sequence[str]) -> ProcessReports:
        """Start the containers that are not running, and return {site: {"pid", "was_pid"}}.

        "was_pid" is the pid before this call, or 0 if the container was not running.
        """
        return await self._for_each_site(sites, self._start)

    async def pause(self, sites: Sequence[str]) -> ProcessReports:
        """Freeze containers, and return {site: {"pid", "state": "frozen"}}."""
        return await self._for_each_site(sites, self._pause)

    async def resume(self, sites: Sequence[str]) -> ProcessReports:
        """Unfreeze containers, and ignore those that are not frozen. Return facts like those of `pause`."""
        return await self._for_each_site(sites, self._resume)

    async def still_frozen(self, sites: Sequence[str]) -> list[str]:
        conditions = await asyncio.gather(*(self._engine.condition(self._container(site)) for site in sites))
        states = dict(zip(sites, conditions, strict=True))
        return [f"{site} is frozen" for site, condition in states.items() if condition.state == "frozen"]

    async def kill(self, sites: Sequence[str]) -> ProcessReports:
        """Kill containers with SIGKILL, and return {site: {"pid", "gone"}}."""
        return await self._for_each_site(sites, self._kill)

    async def stop(self, sites: Sequence[str]) -> ProcessReports:
        """Stop containers with SIGTERM, and return {site: {"pid", "gone", "exit_code"}}."""
        return await self._for_each_site(sites, self._stop)

    async def condition(self, site: str) -> Condition:
        return await self._engine.condition(self._container(site))

    async def files(self, site: str) -> dict[str, bytes]:
        """Return a node's files and output."""
        name = self._container(site)
        (stdout, stderr), files = await asyncio.gather(self._engine.logs(name), self._engine.read(name, DATA))
        return files | {"stdout.log": stdout, "stderr.log": stderr}

    async def note_exits(self) -> None:
        """Record the containers that ended unexpectedly.

        Raises ClusterError if any of them ended for a reason other than the system under test.
        """
        troubles = []
        for site, pid in list(self._expected_pids.items()):
            condition = await self._engine.condition(self._container(site))
            if self._expected_pids.get(site) != pid:  # A fault has ended it just now.
                continue
            if trouble := await self._note_exit(site, condition):
                troubles.append(f"{site} ended: {trouble}")
        if troubles:
            raise ClusterError("; ".join(troubles))

    async def note_crash(self, site: str) -> Condition:
        """Return a container's state. If the container has crashed since the last check, also record the crash.

        Call this before a fault that would hide the crash or make it look expected.
        """
        pid = self._expected_pids.get(site)
        condition = await self.condition(site)
        if pid is not None and self._expected_pids.get(site) == pid:
            await self._note_exit(site, condition)
        return condition

    async def _note_exit(self, site: str, condition: Condition) -> str | None:
        """Record a container's unexpected exit in `exits`, and return None.

        If the cause lies outside the system under test, such as a full disk of the host, record nothing, and return
        a description of that cause.
        """
        if condition.runs:
            return None
        # A node may exit after a fault has damaged its files or failed its disk. That is no crash.
        is_excused = site in self._damaged() or (self.disks and self.disks.excuses(site))
        await self._stop_expecting(site)
        if is_excused:
            return None

        code = condition.exit_code
        try:
            logs = await self._engine.logs(self._container(site))
        except ClusterError:
            return "another process removed its container"
        # Look for an outside cause: first in the disks, the output and the exit code, then in a signal from outside.
        outside_cause = self.disks.blame(site, logs, code) if self.disks else host.reason(logs, code)
        outside_cause = outside_cause or host.told_to_end(code)
        if not outside_cause:
            # Docker reports the time on the wall clock. Convert it to the monotonic clock.
            time_ns = condition.ended_ns - time.time_ns() + time.monotonic_ns()
            self.exits.append({"node": site, "time_ns": time_ns, "code": code, "why": host.last_line(logs)})
        return outside_cause

    async def failure(self) -> ClusterError:
        """Wait for a failure that the system under test did not cause, and return it as an error.

        Such a failure is an error of the Docker engine, or the exit of a container for an outside reason.
        """
        while True:
            await asyncio.sleep(LOOK_S)
            try:
                await self.note_exits()
            except ClusterError as error:
                return error

    async def _for_each_site(
        self, sites: Sequence[str], action: Callable[[str], Awaitable[ProcessReport]]
    ) -> ProcessReports:
        """Call `action` for all sites concurrently, and return {site: the result of its call}.

        The first error is raised only after all calls have finished. Otherwise a container could be removed while it
        starts, which may make the Docker engine fail.
        """
        results = await asyncio.gather(*map(action, sites), return_exceptions=True)
        for error in results:
            if isinstance(error, BaseException):
                raise error
        return {site: result for site, result in zip(sites, results, strict=True) if isinstance(result, dict)}

    async def _start(self, site: str) -> ProcessReport:
        before = await self.note_crash(site)
        if before.runs:
            await self._started(site, before)
            self._expected_pids[site] = before.pid
            return {"pid": before.pid, "was_pid": before.pid}
        after = await self._engine.start(self._container(site))
        await self._started(site, after)
        self._expected_pids[site] = after.pid
        self.starts[site] = self.starts.get(site, 0) + 1
        return {"pid": after.pid, "was_pid": 0}

    async def _pause(self, site: str) -> ProcessReport:
        condition = await self._engine.condition(self._container(site))
        if condition.state == "running":
            condition = await self._engine.pause(self._container(site))
        return {"pid": condition.pid, "state": condition.state}

    async def _resume(self, site: str) -> ProcessReport:
        condition = await self._engine.condition(self._container(site))
        if condition.state == "frozen":
            condition = await self._engine.resume(self._container(site))
        return {"pid": condition.pid, "state": condition.state}

    async def _kill(self, site: str) -> ProcessReport:
        before = await self._prepare_to_end(site)
        after = await self._engine.kill(self._container(site)) if before.runs else before
        return {"pid": before.pid, "gone": not after.runs}

    async def _stop(self, site: str) -> ProcessReport:
        before = await self._prepare_to_end(site)
        after = await self._engine.stop(self._container(site), STOPPED_WITHIN_S) if before.runs else before
        return {"pid": before.pid, "gone": not after.runs, "exit_code": after.exit_code}

    async def _prepare_to_end(self, site: str) -> Condition:
        condition = await self.note_crash(site)
        await self._stop_expecting(site)
        return condition

    async def _stop_expecting(self, site: str) -> None:
        self._expected_pids.pop(site, None)
        await self._ending(site)
