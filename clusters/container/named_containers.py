"""Containers that run already, whoever started them. Faults harm those that were named, and no others."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
from collections.abc import Sequence

from crosswind.clusters.container.containers import Containers
from crosswind.clusters.container.engine import SERVICE_LABEL, Engine
from crosswind.clusters.container.sidecar import Side, image, run_command
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.netns.container_links import ContainerLinks
from crosswind.clusters.netns.cuts import Place
from crosswind.clusters.netns.delayer import PRIORITY

# What faults of links change in a container's network, and how that is undone.
LOOK = f"iptables-save -t mangle; ip6tables-save -t mangle; ip rule show priority {PRIORITY}"
HEAL = f"""
for restore in iptables-restore ip6tables-restore; do printf '*mangle\\nCOMMIT\\n' | $restore; done
ip rule delete priority {PRIORITY}"""

# What a user may have meant who names no container.
OF_NODES = "for a process say --process"
OF_LINKS = "processes can be parted only if Crosswind starts them: see `crosswind new`"


class NamedContainers:
    """Verbs and facts are as nemesis/nemesis.py has them.

    words: the containers: names, or services of a Compose project
    links: whether links between them are to be cut or delayed, which needs a side container
    nodes: the containers' names, in the same order, once it has started
    """

    nodes: tuple[str, ...] = ()

    def __init__(self, words: Sequence[str], *, links: bool) -> None:
        self._words, self._needs_links = words, links
        self._engine = Engine()
        self._found: dict[str, Facts] = {}  # as `docker inspect` shows them
        self._containers = Containers(self._engine, lambda node: str(self._found[node]["Id"]), _note, _note)
        self._links: ContainerLinks | None = None

    async def start(self) -> None:
        """Find the containers. Raises ClusterError if one of them does not run, or cannot be harmed alone."""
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
                raise ClusterError(f"{node} shares its network ({mode}), so a fault would harm others, too")
        places = {node: Place.of(facts) for node, facts in self._found.items()}
        heal = "\n".join(f"{place.enter} sh -c {shlex.quote(HEAL)}" for place in places.values())
        name = f"crosswind-fault-{os.getpid()}"
        side = Side(name, run_command(name, await asyncio.to_thread(image, self._engine), heal))
        self._links = ContainerLinks((side, side), seed=0)
        for node, place in places.items():
            said = await side.run(f"{place.enter} sh -c {shlex.quote(LOOK)}")
            if re.search(rf"^(-A|{PRIORITY}:)", said, re.MULTILINE):
                raise ClusterError(
                    f"{node} has rules of its own in the table mangle, or another fault: neither may be lost"
                )
        others = [
            address
            for facts in everything
            if _name(facts) not in places
            for address in Place.of(facts).addresses.values()
        ]
        await self._links.move(places, others)

    async def close(self) -> None:
        if self._links is not None:
            await self._links.close()
        self._engine.close()

    async def still_harmed(self) -> list[str]:
        harmed = await self._links.still_harmed() if self._links is not None else []
        return [*harmed, *await self._containers.still_frozen(self.nodes)]

    async def restarted(self) -> list[str]:
        """Return complaints about containers that have another network than at first."""
        now = await asyncio.gather(*(self._engine.condition(facts["Id"]) for facts in self._found.values()))
        return [
            f"{node} was started again meanwhile, which ended the fault"
            for (node, facts), condition in zip(self._found.items(), now, strict=True)
            if condition.pid != facts["State"]["Pid"]
        ]

    @property
    def links(self) -> ContainerLinks:
        assert self._links is not None
        return self._links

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
                    f"{node} was started with --rm: it would be removed, and could not be started again"
                )


def _find(word: str, everything: Sequence[Facts], hint: str) -> Facts:
    """Return the one running container that is meant."""
    found = [facts for facts in everything if word == _name(facts)]
    found = found or [
        facts for facts in everything if word == (facts["Config"]["Labels"] or {}).get(SERVICE_LABEL)
    ]
    if not found:
        names = ", ".join(sorted(_name(facts) for facts in everything if facts["State"]["Running"]))
        raise ClusterError(f"there is no container {word}; running: {names or 'none'}; {hint}")
    if len(found) > 1:
        raise ClusterError(f"{word} may be {' or '.join(sorted(map(_name, found)))}: name one of them")
    if found[0]["State"]["Status"] != "running":
        raise ClusterError(
            f"{_name(found[0])} is {found[0]['State']['Status']}; expected a running container"
        )
    return found[0]


def _name(facts: Facts) -> str:
    return str(facts["Name"]).removeprefix("/")


async def _note(*_: object) -> None:
    """Do nothing: only the containers themselves count here."""
