"""Injects faults into containers that are already running. Only the named containers are affected."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from typing import TYPE_CHECKING

from crosswind.clusters.container.addresses import addresses_of, end_of
from crosswind.clusters.container.containers import Containers
from crosswind.clusters.container.engine import SERVICE_LABEL, Engine
from crosswind.clusters.container.sidecar import image, run_command, start_shaper
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.netns.network import HasNetwork

if TYPE_CHECKING:
    from crosswind._records import ProcessReports

# The hints for a user whose name matches no container, for faults of nodes and for faults of links.
OF_NODES = "for a process say --process"
OF_LINKS = "processes can be parted only if Crosswind starts them: see `crosswind new`"


class NamedContainers(HasNetwork):
    """Running containers that the user has named as fault targets. nemesis/nemesis.py defines the fault methods.

    words: the names of containers, or of services of a Compose project
    links: whether network faults will be injected between the containers. This needs a side container
    seed:  the random seed that decides which packets a fault affects
    nodes: the containers' names, in the order of `words`; set by `start`
    """

    nodes: tuple[str, ...] = ()

    def __init__(self, words: Sequence[str], *, links: bool, seed: int = 0) -> None:
        self._names = words
        self._needs_links = links
        self._engine = Engine()
        self._inspections: dict[str, Facts] = {}  # as `docker inspect` shows them
        self._containers = Containers(
            self._engine, lambda node: str(self._inspections[node]["Id"]), _ignore, _ignore
        )
        self._seed = seed

    async def start(self) -> None:
        """Find the containers. Raises ClusterError if one does not run, or if a fault on it would affect others too."""
        all_containers = await self._engine.containers()
        for name in self._names:
            container = _find(name, all_containers, OF_LINKS if self._needs_links else OF_NODES)
            self._inspections[_name(container)] = container
        self.nodes = tuple(self._inspections)
        if len(self.nodes) < len(self._names):
            raise ClusterError(f"{', '.join(self._names)}: a container is named twice")
        if self._needs_links:
            await self._start_shaper(all_containers)

    async def _start_shaper(self, all_containers: Sequence[Facts]) -> None:
        for node, container in self._inspections.items():
            mode = container["HostConfig"]["NetworkMode"]
            if mode == "host" or mode.startswith("container:"):
                raise ClusterError(
                    f"{node} shares its network ({mode}), so a network fault would also affect programs"
                    " outside this container"
                )
        python = run_command(f"crosswind-fault-{os.getpid()}", await asyncio.to_thread(image, self._engine))
        self._network = await start_shaper(python, self._seed, lambda error: None)  # the heal reports its end
        await self._network.move(
            {node: end_of(container) for node, container in self._inspections.items()},
            addresses_of(all_containers),
        )

    async def close(self) -> None:
        if self._network is not None:
            await self._network.close()
        self._engine.close()

    async def still_harmed(self) -> list[str]:
        link_faults = await self._network.still_harmed() if self._network is not None else []
        return [*link_faults, *await self._containers.still_frozen(self.nodes)]

    async def restarted(self) -> list[str]:
        """Return a message for each container that has restarted.

        A restart ends a network fault, because the container gets a new network namespace.
        """
        conditions = await asyncio.gather(
            *(self._engine.condition(container["Id"]) for container in self._inspections.values())
        )
        return [
            f"{node} was started again meanwhile, which ended the fault"
            for (node, container), condition in zip(self._inspections.items(), conditions, strict=True)
            if condition.pid != container["State"]["Pid"]
        ]

    @property
    def links(self) -> HasNetwork:
        return self

    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._containers.pause(nodes)

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._containers.resume(nodes)

    async def kill(self, nodes: Sequence[str]) -> ProcessReports:
        self._check_that_they_stay(nodes)
        return await self._containers.kill(nodes)

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        self._check_that_they_stay(nodes)
        return await self._containers.stop(nodes)

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._containers.start(nodes)

    def _check_that_they_stay(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            if self._inspections[node]["HostConfig"]["AutoRemove"]:
                raise ClusterError(
                    f"{node} was started with --rm: this fault would remove the container,"
                    " so it could not be started again; start it without --rm"
                )


def _find(name: str, all_containers: Sequence[Facts], hint: str) -> Facts:
    """Return the one running container that has this container name or service name. Raises ClusterError."""
    matches = [container for container in all_containers if name == _name(container)]
    if not matches:
        matches = [
            container
            for container in all_containers
            if name == (container["Config"]["Labels"] or {}).get(SERVICE_LABEL)
        ]
    if not matches:
        running = ", ".join(
            sorted(_name(container) for container in all_containers if container["State"]["Running"])
        )
        raise ClusterError(f"there is no container {name}; running: {running or 'none'}; {hint}")
    if len(matches) > 1:
        raise ClusterError(
            f"{name} is ambiguous: it may be {' or '.join(sorted(map(_name, matches)))}; name one of them"
        )
    (match,) = matches
    if match["State"]["Status"] != "running":
        raise ClusterError(f"{_name(match)} is {match['State']['Status']}; expected a running container")
    return match


def _name(container: Facts) -> str:
    return str(container["Name"]).removeprefix("/")


async def _ignore(*_: object) -> None:
    """Ignore the start or end of a container. This is the callback for `Containers`."""
