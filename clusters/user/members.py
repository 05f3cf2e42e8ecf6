"""Removes nodes from a user's system and adds them back with empty disks. It can also just wipe a node's disk."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind._polling import until
from crosswind.clusters.disks.of_nodes import STAYS_S
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.logs.files import log_of
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.user.base import MISTAKES
from crosswind.clusters.user.clients.client import describe
from crosswind.clusters.user.roles import Roles
from crosswind.system.description import Description, Hook

if TYPE_CHECKING:
    from crosswind._records import (
        Disagreement,
        LastMembers,
        MemberReport,
        MemberReports,
        WipedStartReport,
        WipeReport,
    )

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
        self._removed: set[str] = set()  # the nodes that are not members now
        self._wiped: set[str] = set()  # the members that have lost their files
        self._listed_before_change: set[str] = set()  # the nodes that answered `members` before a change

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

    async def wipe(self, name: str) -> WipeReport:
        """Delete the files of a node that is down. Return how many held data, apart from settings and logs."""
        listing = await self.run_on(name, ["sh", "-c", FILES])
        paths = {line.removeprefix("./") for line in listing.stdout.decode(errors="replace").splitlines()}
        log_patterns = self._log_settings[name].files
        files = [path for path in paths - set(self._initial_files[name]) if not log_of(path, log_patterns)]
        self._wiped.add(name)
        await self._start_over(name, joins=False)
        return {"files": len(files)}

    async def start_wiped(self, name: str) -> WipedStartReport:
        await self._start_node(name)
        if await self._answers(name, STAYS_S):
            return {"runs": True, "said": ""}
        last_line = self._last_line(name) if not await self._runs(name) else ""
        await self.kill([name], lose_unsynced=False)
        return {"runs": False, "said": last_line or "it does not answer"}

    async def ask_to_remove(self, name: str, asked: Sequence[str]) -> str:
        """Ask some nodes in `asked` to remove the node `name`. Return "" if one accepts, or the first refusal."""
        self._removed.add(name)
        statuses = await self.statuses()
        leaders = [node for node in asked if node in statuses and statuses[node]["role"] == "leader"]
        other_leaders = [node for node in leaders if node != name]
        random_other = self._random.choice([node for node in asked if node != name])

        # In some systems any member takes the request, and in others only the leader, even for its own removal.
        # So try the other leaders, then any other node, and last the node itself if it leads.
        first_refusal = ""
        for recipient in dict.fromkeys([*other_leaders, random_other, *leaders]):
            try:
                await self._call(self.description.remove, name, recipient)
            except MISTAKES:
                raise
            except Exception as error:
                first_refusal = first_refusal or describe(error)
            else:
                return ""
        return first_refusal

    async def remove_node(self, name: str, disturbed: Callable[[], bool] = bool) -> MemberReports:
        """Remove a node from the membership, wait for the other nodes to agree, and kill it.

        The system may refuse to remove a running node, for example because other nodes have only just recovered. Then
        the node is killed first, and the removal is requested again.
        disturbed: returns whether another fault is active. The default, `bool`, returns False
        Return {name: details of the kill, the refusal if any, and the member lists before and after}.
        """
        lists_before = await self._member_lists()
        self._listed_before_change |= lists_before.keys()
        refusal = await self.ask_to_remove(name, self.nodes)
        if refusal:
            await self._ask("kill", names=[name])
        agreement = _Agreement(self.options.catch_up_s, disturbed)

        async def has_left() -> bool:
            if not agreement.has_begun:  # No list shows the removal yet, so ask for it again.
                await self._ask_another(self.description.remove, name)
            lists = await self._lists_of_members()
            lacks_node = [name not in members for members in lists.values()]
            return agreement.is_over(lists, has_begun=any(lacks_node), is_complete=all(lacks_node))

        await self._wait_until(
            has_left, lambda: f"{name} is still a member", what=f"{name} to leave the cluster"
        )
        killed = await self._ask("kill", names=[name])
        report: MemberReport = killed[name]
        return {
            name: {**report, "refused": refusal, "before": lists_before, **agreement.result(name, "removed")}
        }

    async def add_node(self, name: str, disturbed: Callable[[], bool] = bool) -> MemberReports:
        """Add a removed node again, with an empty disk, and wait for all nodes to agree.

        A new member may exit if it cannot find another member. It is then started again.
        disturbed: returns whether another fault is active. The default, `bool`, returns False
        Return {name: its pid, the member lists before and after, and the disagreements that remained}.
        """
        removal = (await self.remove_node(name, disturbed))[name]  # nothing happens if it has left already
        await self._start_over(name, joins=True)
        result: MemberReport = {"before": removal["members"]}
        agreement = _Agreement(self.options.catch_up_s, disturbed)

        async def has_joined() -> bool:
            """Take the steps of a join once more, and return whether the wait for the nodes' agreement is over."""
            # The steps are `add`, the node's start, and `promote`. `add` and `promote` are repeated until the new node
            # lists itself as a member, which sets `agreement.has_begun`.
            if not agreement.has_begun:
                await self._ask_another(self.description.add, name)
            result["pid"] = (await self._start_node(name))["pid"]
            agreement.note_accepted()
            if not agreement.has_begun:
                await self._ask_another(self.description.promote, name)
            lists = await self._lists_of_members(joining=name)
            expected_members = (set(self.nodes) - self._removed) | {name}
            is_complete = all(expected_members <= set(members) for members in lists.values())
            return agreement.is_over(lists, has_begun=name in lists.get(name, ()), is_complete=is_complete)

        try:
            await self._wait_until(
                has_joined,
                lambda: f"{name} does not become a member{self._log_tail(name)}",
                what=f"{name} to become a member",
            )
        except ClusterError:
            # The wait has failed. If the system accepted the node long ago and the lists still differ, that is a
            # finding about the system, and goes into the result. Otherwise it is an error.
            if not agreement.has_left_behind(name, await self._lists_of_members(joining=name)):
                raise

        self._removed.remove(name)
        self._wiped.discard(name)
        result |= agreement.result(name, "added")
        result["disagreements"] = removal["disagreements"] + result["disagreements"]
        return {name: result}

    async def last_members(self) -> LastMembers:
        """Wait until all nodes list the same members, and return their final lists.

        This last check is needed because a node may forget a change long after agreeing to it, such as at a restart.
        """
        # There is nothing to check if the members never changed, or if a node is still removed.
        if not self._listed_before_change or self._removed:
            return {}
        nodes = sorted(self._listed_before_change - self.damaged_nodes())
        within_s = self.options.catch_up_s

        def agree(lists: Mapping[str, list[str]]) -> bool:
            return all(node in lists and lists[node] == lists[nodes[0]] for node in nodes)

        answers = await until(
            self._member_lists, within_s, POLL_S, agree, what="the nodes to agree on their members"
        )
        lists = {node: answers.get(node) for node in nodes}
        return {"members": lists, "for_s": within_s, "time_ns": HostClock().now_ns()}

    async def _start_over(self, name: str, *, joins: bool) -> None:
        """Delete the files of a node that is down, so that its next start is a first one."""
        await self.logs.read([name], ended=True)
        await self._wipe(name)
        self._without_files.add(name)
        self._peer_nodes[name] = replace(self._peer_nodes[name], joins=joins)

    async def _wipe(self, name: str) -> None:
        if (await self.run_on(name, ["sh", "-c", EMPTY], timeout_s=600)).returncode:
            raise ClusterError(f"the files of {name} cannot be deleted")

    async def _ask_another(self, method: Hook | None, name: str) -> None:
        """Call a method that changes the membership of `name`, on another node that is chosen at random."""
        others = [node for node in self.nodes if node != name]
        staying = [node for node in others if node not in self._removed]
        await self._call(method, name, self._random.choice(staying or others))

    async def _call(self, method: Hook | None, name: str, other: str) -> None:
        """Call a method of the system that changes whether a node is a member, if it has that method."""
        if method is not None:
            async with asyncio.timeout(self.leader_deadline_s):
                await self._calls.call(method, self._peer_nodes[name], self._direct_nodes[other])

    async def _lists_of_members(self, *, joining: str | None = None) -> dict[str, list[str]]:
        """Return the member lists, without those of removed nodes. The node `joining` does not count as removed."""
        lists = await self._member_lists()
        return {
            node: members for node, members in lists.items() if node == joining or node not in self._removed
        }

    async def _member_lists(self) -> dict[str, list[str]]:
        """Return {node: the members that it lists} for each node that answers."""

        async def ask(name: str) -> list[str]:
            assert self.description.members is not None
            async with asyncio.timeout(self._ask_timeout_s):
                return sorted(await self._calls.call(self.description.members, self._direct_nodes[name]))

        answers = await asyncio.gather(*map(ask, self.nodes), return_exceptions=True)
        for answer in answers:
            if isinstance(answer, MISTAKES):
                # This is a bug in the user's method. Other errors mean no answer.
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
        return is_late and not self._disturbed() and node in lists and self._lists_differ()

    def is_over(self, lists: Mapping[str, list[str]], *, has_begun: bool, is_complete: bool) -> bool:
        """Record the nodes' latest member lists, and return whether they agree or the time is up.

        has_begun:   whether at least one list shows the membership change
        is_complete: whether all lists show the membership change
        """
        # The timeout starts when the lists first show the change. It starts again if they no longer show it, and for
        # as long as another fault is active.
        still_shows_change = self.has_begun and has_begun
        if self._disturbed() or not still_shows_change:
            self._since_s = time.monotonic()
        self._lists = lists
        self.has_begun = has_begun
        is_agreed = has_begun and is_complete and not self._lists_differ()
        return is_agreed or time.monotonic() - self._since_s > self._within_s

    def result(self, node: str, change: str) -> MemberReport:
        """Return the last member lists, and a record of the disagreement if they differ."""
        members = dict(self._lists)
        disagreement: Disagreement = {
            "node": node,
            "change": change,
            "for_s": self._within_s,
            "time_ns": HostClock().now_ns(),
            "members": members,
        }
        return {"members": members, "disagreements": [disagreement] if self._lists_differ() else []}

    def _lists_differ(self) -> bool:
        return len({tuple(members) for members in self._lists.values()}) > 1
