"""Injects faults into containers that are already running. Only the named containers are affected."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence

from crosswind.clusters.container.addresses import addresses_of, end_of
from crosswind.clusters.container.containers import Containers
from crosswind.clusters.container.engine import SERVICE_LABEL, Engine
from crosswind.clusters.container.sidecar import image, run_command, start_shaper
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.netns.network import HasNetwork

# What a user may have meant who names no container.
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
        self._words = words
        self._needs_links = links
        self._engine = Engine()
        self._found: dict[str, Facts] = {}  # as `docker inspect` shows them
        self._containers = Containers(self._engine, lambda node: str(self._found[node]["Id"]), _note, _note)
        self._seed = seed

    async def start(self) -> None:
        """Find the containers. Raises ClusterError if one does not run, or if a fault on it would affect others too."""
        everything = await self._engine.containers()
        for word in self._words:
            facts = _find(word, everything, OF_LINKS if self._needs_links else OF_NODES)
            self._found[_name(facts)] = facts
        self.nodes = tuple(self._found)
        if len(self.nodes) < len(self._words):
            raise ClusterError(f"{', '.join(self._words)}: a container is named twice")
        if self._needs_links:
            await self._reach(everything)

    async def _reach(self, everything: Sequence[Facts]) -> None:
        for node, facts in self._found.items():
            mode = facts["HostConfig"]["NetworkMode"]
            if mode == "host" or mode.startswith("container:"):
                raise ClusterError(
                    f"{node} shares its network ({mode}), so a network fault would also affect programs"
                    " outside this container"
                )
        python = run_command(f"crosswind-fault-{os.getpid()}", await asyncio.to_thread(image, self._engine))
        self._network = await start_shaper(python, self._seed, lambda error: None)  # the heal reports its end
        await self._network.move(
            {node: end_of(facts) for node, facts in self._found.items()}, addresses_of(everything)
        )

    async def close(self) -> None:
        if self._network is not None:
            await self._network.close()
        self._engine.close()

    async def still_harmed(self) -> list[str]:
        harmed = await self._network.still_harmed() if self._network is not None else []
        return [*harmed, *await self._containers.still_frozen(self.nodes)]

    async def restarted(self) -> list[str]:
        """Return a message for each container that has restarted.

        A restart ends a network fault, because the container gets a new network namespace.
        """
        now = await asyncio.gather(*(self._engine.condition(facts["Id"]) for facts in self._found.values()))
        return [
            f"{node} was started again meanwhile, which ended the fault"
            for (node, facts), condition in zip(self._found.items(), now, strict=True)
            if condition.pid != facts["State"]["Pid"]
        ]

    @property
    def links(self) -> HasNetwork:
        return self

    async def pause(self, nodes: Sequence[str]) -> Facts:
        return await self._containers.pause(nodes)

    async def resume(self, nodes: Sequence[str]) -> Facts:
        return await self._containers.resume(nodes)

    async def kill(self, nodes: Sequence[str]) -> Facts:
        self._check_that_they_stay(nodes)
        return await self._containers.kill(nodes)

    async def stop_nodes(self, nodes: Sequence[str]) -> Facts:
        self._check_that_they_stay(nodes)
        return await self._containers.stop(nodes)

    async def start_nodes(self, nodes: Sequence[str]) -> Facts:
        return await self._containers.start(nodes)

    def _check_that_they_stay(self, nodes: Sequence[str]) -> None:
        for node in nodes:
            if self._found[node]["HostConfig"]["AutoRemove"]:
                raise ClusterError(
                    f"{node} was started with --rm: this fault would remove the container,"
                    " so it could not be started again; start it without --rm"
                )


def _find(word: str, everything: Sequence[Facts], hint: str) -> Facts:
    """Return the one running container that has this container name or service name. Raises ClusterError."""
    found = [facts for facts in everything if word == _name(facts)]
    found = found or [
        facts for facts in everything if word == (facts["Config"]["Labels"] or {}).get(SERVICE_LABEL)
    ]
    if not found:
        names = ", ".join(sorted(_name(facts) for facts in everything if facts["State"]["Running"]))
        raise ClusterError(f"there is no container {word}; running: {names or 'none'}; {hint}")
    if len(found) > 1:
        raise ClusterError(
            f"{word} is ambiguous: it may be {' or '.join(sorted(map(_name, found)))}; name one of them"
        )
    if found[0]["State"]["Status"] != "running":
        raise ClusterError(
            f"{_name(found[0])} is {found[0]['State']['Status']}; expected a running container"
        )
    return found[0]


def _name(facts: Facts) -> str:
    return str(facts["Name"]).removeprefix("/")


async def _note(*_: object) -> None:
    """Ignore the start or end of a container. This is the callback for `Containers`."""
