"""Removes nodes from a user's system, and adds them again with empty disks."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.user.base import MISTAKES
from crosswind.clusters.user.clients.client import describe
from crosswind.clusters.user.roles import Roles
from crosswind.system.description import Description, Hook

# Deletes all that a node has written, besides its output.
EMPTY = "find . -mindepth 1 -maxdepth 1 ! -name 'std*.log' -exec rm -rf {} + && sync ."


class Members(Roles):
    """A base for clusters, which calls the system's `members`, `remove`, `add` and `promote`."""

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], data_dir: Path) -> None:
        super().__init__(system, seed, nodes, data_dir)
        self._removed: set[str] = set()  # those that are no members now

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        has_members = Description.of(system).has_members
        return super().offers(system) | ({"members"} if has_members else frozenset())

    def _may_end(self, node: str) -> bool:
        return node in self._removed or super()._may_end(node)

    async def still_harmed(self) -> list[str]:
        removed = [f"{name} is no member of the cluster" for name in sorted(self._removed)]
        return [*await super().still_harmed(), *removed]

    async def remove_node(self, name: str) -> Facts:
        """A node that cannot leave while it runs, since others have only just come back, is killed first."""
        before, refused = await self._members(), ""
        self._removed.add(name)
        try:
            await self._ask_another(self.description.remove, name)
        except MISTAKES:
            raise
        except Exception as error:
            refused = describe(error)
            await self._ask("kill", names=[name])

        members: dict[str, list[str]] = {}

        async def is_out() -> bool:
            nonlocal members
            await self._ask_another(self.description.remove, name)
            members = {node: listed for node, listed in (await self._members()).items() if node != name}
            return all(name not in listed for listed in members.values())

        await self._until(is_out, lambda: f"{name} is still a member")
        gone = await self._ask("kill", names=[name])
        return {name: gone[name] | {"refused": refused, "before": before, "members": members}}

    async def add_node(self, name: str) -> Facts:
        """A new member may end by itself if it finds no other; then it is started again."""
        before = (await self.remove_node(name))[name]["members"]  # nothing happens if it has left already
        await self.logs.read([name], ended=True)
        await self._wipe(name)
        self._empty.add(name)
        self._places[name] = replace(self._places[name], joins=True)

        facts: Facts = {"before": before}

        async def is_in() -> bool:
            await self._ask_another(self.description.add, name)
            facts["pid"] = (await self._start_node(name))["pid"]
            await self._ask_another(self.description.promote, name)
            facts["members"] = await self._members()
            return name in facts["members"] and all(name in listed for listed in facts["members"].values())

        await self._until(is_in, lambda: f"{name} does not become a member{self._log(name)}")
        self._removed.remove(name)
        return {name: facts}

    async def _wipe(self, name: str) -> None:
        if (await self.run_on(name, ["sh", "-c", EMPTY], timeout_s=600)).returncode:
            raise ClusterError(f"the files of {name} cannot be deleted")

    async def _ask_another(self, method: Hook | None, name: str) -> None:
        """Call a method of the system that changes whether a node is a member, if it has that method."""
        if method is None:
            return
        other = self._draws.choice([node for node in self.nodes if node != name])
        async with asyncio.timeout(self.leader_deadline_s):
            await self._calls.call(method, self._places[name], self._direct[other])

    async def _members(self) -> dict[str, list[str]]:
        """Return the members that each node lists, of those that answer."""

        async def ask(name: str) -> list[str]:
            assert self.description.members is not None
            async with asyncio.timeout(self._ask_timeout_s):
                return sorted(await self._calls.call(self.description.members, self._direct[name]))

        answers = await asyncio.gather(*map(ask, self.nodes), return_exceptions=True)
        for answer in answers:
            if isinstance(answer, MISTAKES):
                raise answer
        return {
            name: answer for name, answer in zip(self.nodes, answers, strict=True) if isinstance(answer, list)
        }
