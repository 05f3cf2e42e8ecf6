"""Disks on other machines. This module only forwards commands to them; disks/of_nodes.py implements the faults."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from crosswind.clusters.disks.control import ANSWERED_WITHIN_S
from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.disks.of_nodes import Disks
from crosswind.clusters.ssh.connection import Connection
from crosswind.clusters.ssh.fleet import Fleet


class _MachineDisk(Disk):
    """A disk on another machine. The agent there mounts the disk, and unmounts it when the agent exits."""

    def __init__(self, path: Path, machine: Connection) -> None:
        self.path = path
        self._machine = machine
        self._loop = asyncio.get_running_loop()

    def ask(self, do: str, **arguments: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(self.wait_for(do, **arguments), self._loop).result()

    async def wait_for(self, do: str, **arguments: Any) -> Any:
        within_s = ANSWERED_WITHIN_S + arguments.get("timeout_s", 0)
        return await self._machine.ask("disk", timeout_s=within_s, do=do, arguments=arguments)

    def exit_code(self) -> int | None:
        return self._machine.disk_code


class MachineDisks(Disks):
    def __init__(self, fleet: Fleet) -> None:
        super().__init__()
        self._fleet = fleet

    async def mount(self, directories: Mapping[str, Path]) -> None:
        await self._fleet.each(
            lambda node, connection: connection.ask("mount", timeout_s=60, directory=str(directories[node]))
        )
        self._disks = {node: _MachineDisk(path, self._fleet.of[node]) for node, path in directories.items()}

    async def unmount(self) -> None:
        self._disks.clear()
