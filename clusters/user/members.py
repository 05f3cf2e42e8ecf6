"""Removes nodes from a user's system and adds them back with empty disks. It can also just wipe a node's disk."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from crosswind._polling import until
from crosswind.clusters.disks.of_nodes import STAYS_S
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.logs.files import log_of
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.user.base import MISTAKES
from crosswind.clusters.user.clients.client import describe
from crosswind.clusters.user.roles import Roles
from crosswind.system.description import Description, Hook

# Deletes all that a node has written, besides its output. It runs in the directory that the cluster has made for the
# node, and follows no link out of it.
EMPTY = "find . -mindepth 1 -maxdepth 1 ! -name 'std*.log' -exec rm -rf {} + && sync ."
# The files that may hold data. A lock is empty.
FILES = "find . -type f -size +0 ! -path './std*.log' ! -name '*.pid'"
POLL_S = 0.1


class Members(Roles):
    """A base class for clusters. It calls the system's methods `members`, `remove`, `add` and `promote`."""

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], data_dir: Path) -> None:
        super().__init__(system, seed, nodes, data_dir)
        self._removed: set[str] = set()  # those that are no members now
        self._wiped: set[str] = set()  # members that have lost their files
        self._listing: set[str] = set()  # those that have listed the members before a change

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        has_members = Description.of(system).has_members
        return super().offers(system) | {"wipe"} | ({"members"} if has_members else frozenset())

    def _may_end(self, node: str) -> bool:
        return node in self._removed or node in self._wiped or super()._may_end(node)

    async def still_harmed(self) -> list[str]:
        removed = [f"{name} is no member of the cluster" for name in sorted(self._removed)]
        return [*await super().still_harmed(), *removed]

    def damaged_nodes(self) -> set[str]:
        return super().damaged_nodes() | self._wiped

    async def wipe(self, name: str) -> Facts:
        listed = await self.run_on(name, ["sh", "-c", FILES])
        found = {it.removeprefix("./") for it in listed.stdout.decode(errors="replace").splitlines()}
        files = [
            it for it in found - set(self._given[name]) if not log_of(it, self._log_settings[name].files)
        ]
        self._wiped.add(name)
        await self._start_over(name, joins=False)
        return {"files": len(files)}

    async def start_wiped(self, name: str) -> Facts:
        await self._start_node(name)
        if await self._answers(name, STAYS_S):
            return {"runs": True, "said": ""}
        said = self._last_line(name) if not await self._runs(name) else ""
        await self.kill([name], lose_unsynced=False)
        return {"runs": False, "said": said or "it does not answer"}

    async def ask_to_remove(self, name: str, asked: Sequence[str]) -> str:
        self._removed.add(name)
        said = await self.statuses()
        refused = ""
        leaders = [node for node in asked if said.get(node, {}).get("role") == "leader"]
        others = [node for node in asked if node != name]
        # In some systems any member takes the request, and in others only the leader, even for its own removal.
        for other in dict.fromkeys(
            [*(it for it in leaders if it != name), self._draws.choice(others), *leaders]
        ):
            try:
                await self._call(self.description.remove, name, other)
            except MISTAKES:
                raise
            except Exception as error:
                refused = refused or describe(error)
            else:
                return ""
        return refused

    async def remove_node(self, name: str, disturbed: Callable[[], bool] = bool) -> Facts:
        """Remove a node from the membership, wait for the other nodes to agree, and kill it.

        The system may refuse to remove a running node, because other nodes have only just recovered. In that case the
        node is killed first.
        """
        before = await self._members()
        self._listing |= before.keys()
        if refused := await self.ask_to_remove(name, self.nodes):
            await self._ask("kill", names=[name])
        agreement = _Agreement(self.options.catch_up_s, disturbed)

        async def is_out() -> bool:
            if not agreement.has_begun:
                await self._ask_another(self.description.remove, name)
            lists = {it: listed for it, listed in (await self._members()).items() if it not in self._removed}
            lacking = [name not in listed for listed in lists.values()]
            return agreement.is_over(lists, has_begun=any(lacking), is_complete=all(lacking))

        await self._until(is_out, lambda: f"{name} is still a member", what=f"{name} to leave the cluster")
        gone = await self._ask("kill", names=[name])
        return {name: gone[name] | {"refused": refused, "before": before} | agreement.facts(name, "removed")}

    async def add_node(self, name: str, disturbed: Callable[[], bool] = bool) -> Facts:
        """Add a removed node again, with an empty disk, and wait for all nodes to agree.

        A new member may exit if it cannot find another member. It is then started again.
        """
        removed = (await self.remove_node(name, disturbed))[name]  # nothing happens if it has left already
        await self._start_over(name, joins=True)
        facts: Facts = {"before": removed["members"]}
        agreement = _Agreement(self.options.catch_up_s, disturbed)

        async def is_in() -> bool:
            if not agreement.has_begun:
                await self._ask_another(self.description.add, name)
            facts["pid"] = (await self._start_node(name))["pid"]
            agreement.note_accepted()
            if not agreement.has_begun:
                await self._ask_another(self.description.promote, name)
            lists = {
                it: listed
                for it, listed in (await self._members()).items()
                if it not in self._removed - {name}
            }
            wanted = set(self.nodes) - self._removed | {name}
            is_complete = all(wanted <= set(listed) for listed in lists.values())
            return agreement.is_over(lists, has_begun=name in lists.get(name, ()), is_complete=is_complete)

        try:
            await self._until(
                is_in,
                lambda: f"{name} does not become a member{self._log(name)}",
                what=f"{name} to become a member",
            )
        except ClusterError:
            lists = {
                it: listed
                for it, listed in (await self._members()).items()
                if it not in self._removed - {name}
            }
            if not agreement.has_left_behind(name, lists):
                raise
        self._removed.remove(name)
        self._wiped.discard(name)
        facts |= agreement.facts(name, "added")
        facts["disagreements"][:0] = removed["disagreements"]
        return {name: facts}

    async def last_members(self) -> Facts:
        """Wait until all nodes list the same members, and return their final lists.

        This last check is needed because a node may forget a change long after agreeing to it, such as at a restart.
        """
        if not self._listing or self._removed:
            return {}
        asked = sorted(self._listing - self.damaged_nodes())
        within_s = self.options.catch_up_s

        def agree(lists: Mapping[str, list[str]]) -> bool:
            return all(it in lists and lists[it] == lists[asked[0]] for it in asked)

        said = await until(self._members, within_s, POLL_S, agree, what="the nodes to agree on their members")
        lists = {it: said.get(it) for it in asked}
        return {"members": lists, "for_s": within_s, "time_ns": HostClock().now_ns()}

    async def _start_over(self, name: str, *, joins: bool) -> None:
        """Delete the files of a node that is down, so that its next start is a first one."""
        await self.logs.read([name], ended=True)
        await self._wipe(name)
        self._empty.add(name)
        self._places[name] = replace(self._places[name], joins=joins)

    async def _wipe(self, name: str) -> None:
        if (await self.run_on(name, ["sh", "-c", EMPTY], timeout_s=600)).returncode:
            raise ClusterError(f"the files of {name} cannot be deleted")

    async def _ask_another(self, method: Hook | None, name: str) -> None:
        others = [node for node in self.nodes if node != name]
        staying = [node for node in others if node not in self._removed]
        await self._call(method, name, self._draws.choice(staying or others))

    async def _call(self, method: Hook | None, name: str, other: str) -> None:
        """Call a method of the system that changes whether a node is a member, if it has that method."""
        if method is not None:
            async with asyncio.timeout(self.leader_deadline_s):
                await self._calls.call(method, self._places[name], self._direct[other])

    async def _members(self) -> dict[str, list[str]]:
        """Return {node: the members that it lists} for each node that answers."""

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


class _Agreement:
    """Tracks the wait until all nodes list the same members.

    Time counts towards the timeout only while no other fault is active.
    """

    def __init__(self, within_s: float, disturbed: Callable[[], bool]) -> None:
        self._within_s = within_s
        self._disturbed = disturbed
        self._since_s = time.monotonic()
        self._lists: Mapping[str, list[str]] = {}
        self._accepted_s: float | None = None  # since when the request has stood, without another fault
        self.has_begun = False

    def note_accepted(self) -> None:
        """Record that the system has accepted a new member, and that the member is running."""
        if self._accepted_s is None or self._disturbed():
            self._accepted_s = time.monotonic()

    def has_left_behind(self, node: str, lists: Mapping[str, list[str]]) -> bool:
        """Return whether a node still disagrees about the membership, although it was accepted long enough ago.

        lists: the final member list of each node. The result is False if `node` did not answer
        """
        self._lists = lists
        is_late = self._accepted_s is not None and time.monotonic() - self._accepted_s > self._within_s
        return is_late and not self._disturbed() and node in lists and self._differ()

    def is_over(self, lists: Mapping[str, list[str]], *, has_begun: bool, is_complete: bool) -> bool:
        """Record the nodes' latest member lists, and return whether they agree or the time is up.

        has_begun:   whether at least one list shows the membership change
        is_complete: whether all lists show the membership change
        """
        if self._disturbed() or not (has_begun and self.has_begun):
            self._since_s = time.monotonic()
        self._lists = lists
        self.has_begun = has_begun
        is_agreed = has_begun and is_complete and not self._differ()
        return is_agreed or time.monotonic() - self._since_s > self._within_s

    def facts(self, node: str, change: str) -> Facts:
        found = {"node": node, "change": change, "for_s": self._within_s, "time_ns": HostClock().now_ns()}
        members = {"members": dict(self._lists)}
        return members | {"disagreements": [found | members] if self._differ() else []}

    def _differ(self) -> bool:
        return len({tuple(listed) for listed in self._lists.values()}) > 1
