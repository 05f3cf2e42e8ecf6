"""Any system as local processes: what its class says (system/interface.py), behind links that can be cut."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from crosswind.clusters.disks.of_nodes import Disks
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import host
from crosswind.clusters.machine.environment import inherited_environment
from crosswind.clusters.machine.supervisor_client import last_lines
from crosswind.clusters.process.supervised import Supervised
from crosswind.clusters.user.base import MISTAKES, Described
from crosswind.clusters.user.client import describe
from crosswind.clusters.user.starting import Output, checked, command_of
from crosswind.system.interface import Address, Node
from crosswind.system.program import PlaceholderError

# One way, between every two nodes.
DELAY_S = 0.002
# Real networks keep a connection that was cut for minutes; systems give it up by their own timeouts.
STALL_LIMIT_S = 20.0
# Deletes all that a node has written, besides its output.
EMPTY = "find . -mindepth 1 -maxdepth 1 ! -name 'std*.log' -exec rm -rf {} + && sync ."
# The pause before a node that has ended is started again, if its role asks for that.
RESTART_S = 0.2
BIND_HINT = "; nodes share one machine, so each must bind node.listen[…], not 0.0.0.0 or localhost"


class SystemCluster(Described, Supervised):
    """Nodes of one system, each a tree of processes in a directory of its own.

    Verbs and facts are as nemesis/nemesis.py has them. Between nodes there are links; clients dial nodes
    directly.
    links: False: the nodes dial each other directly too, to measure what links cost
    disks: whether each node's files are on a disk that can lose power (disks/), for the faults that need it
    """

    name = "local"

    def __init__(
        self,
        system: Any,
        seed: int,
        nodes: Sequence[str],
        *,
        data_dir: Path,
        links: bool = True,
        disks: bool = False,
    ) -> None:
        super().__init__(system, seed, nodes)
        self._has_links = links
        self._seed, self._data_dir = seed, data_dir.absolute()
        self._places: dict[str, Node] = {}  # as `start` sees them
        self._empty = set(self.nodes)  # those whose directories have no files yet
        self._removed: set[str] = set()  # those that are no members now
        self._outputs = {name: Output(self._data_dir / name) for name in self.nodes}
        self._down: set[str] = set()  # those that a fault has ended
        self._was_ready: set[str] = set()
        self._restarts: list[Facts] = []
        self._restarting: dict[str, asyncio.Task[None]] = {}
        self._disks = Disks() if disks else None

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        has_members = all(hasattr(system, method) for method in ("members", "remove", "add"))
        return super().offers(system) | ({"members"} if has_members else frozenset())

    @staticmethod
    def check(system: Any) -> None:
        """Raises ClusterError if this machine cannot run one."""
        if not sys.platform.startswith("linux"):
            raise ClusterError(
                "testing your own system needs Linux, or a container or virtual machine with it"
            )

    # Starting and stopping.

    async def start(self) -> None:
        """Returns when every node is ready, one of them leads (if the system has leaders), and `prepare` has
        succeeded. Raises ClusterError, which shows the last lines of a node's log."""
        try:
            await self._open()
            for role, names in self._by_role(self.nodes).items():
                await self.start_nodes(names)
                if hasattr(self._parts.get(role), "prepare"):
                    failed = f"`prepare` of role {role} does not succeed"
                    await self._until(partial(self._prepare_role, role), partial(str, failed))
            await self._until_usable()
            if self._disks:
                await self._disks.sync()  # what was set up is old when the faults begin
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Ends every process and every link. Idempotent."""
        supervision, self._supervision = self._supervision, None
        for task in self._restarting.values():
            task.cancel()
        if supervision is not None:
            await self._end_user_code()
            await supervision.close()
        if self._disks:
            await self._disks.unmount()

    async def save_logs(self, into: Path) -> None:
        """Copies the nodes' output to into/<node>/stdout.log and stderr.log, and writes into/lag.jsonl and
        into/exits.jsonl."""
        for name in self.nodes:
            (into / name).mkdir(parents=True, exist_ok=True)
            for log in ("stdout.log", "stderr.log"):
                with contextlib.suppress(FileNotFoundError):
                    await asyncio.to_thread(shutil.copyfile, self._data_dir / name / log, into / name / log)
        host.save_records(self._data_dir, into, self.exits)

    async def _open(self) -> None:
        await self._supervise()
        harmless = getattr(self._system, "harmless", ())
        book = await self._ask(
            "open_doors",
            nodes=list(self.nodes),
            ports=dict(self.layout.ports),
            delay_s=DELAY_S,
            stall_limit_s=STALL_LIMIT_S,
            seed=self._seed,
            harmless=[harmless] if isinstance(harmless, str) else list(harmless),
        )
        for name in self.nodes:
            real, public = (
                {port: Address(text) for port, text in book[kind][name].items()}
                for kind in ("real", "public")
            )
            directory = self._data_dir / name / "disk" if self._disks else self._data_dir / name
            self._places[name] = Node(
                name, directory, real, public if self._has_links else real, role=self.roles[name]
            )
            self._direct[name] = replace(self._places[name], address=real)
        if self._disks:
            await self._disks.mount({name: node.directory for name, node in self._places.items()})
        await self._ask("measure", path=str(self._data_dir / host.LAG))

    def _as_peers(self) -> list[Node]:
        return list(self._places.values())

    async def traffic(self) -> Facts:
        return await super().traffic() | {"bypasses": await self.bypasses(), "restarts": self._restarts}

    async def statuses(self) -> dict[str, Facts]:
        """Add the sizes of the logs, by which a report finds the lines of a moment."""
        said = await super().statuses()
        return {
            name: of | {"logs": self._outputs[name].sizes()}
            for name, of in said.items()
            if name not in self._down
        }

    # Roles.

    def _by_role(self, nodes: Sequence[str]) -> dict[str, list[str]]:
        """Return {role: its nodes among these}, in the order in which roles start."""
        return {role: [name for name in nodes if self.roles[name] == role] for role in self.roles.values()}

    def _seen_by(self, role: str) -> list[Node]:
        """Return the nodes for a role's methods. A role that is a whole system by itself sees only its own."""
        is_whole = hasattr(self._parts.get(role), "Client")
        return [node for node in self._places.values() if node.role == role or not is_whole]

    async def _prepare_role(self, role: str) -> bool:
        await self._calls.call(self._parts[role].prepare, self._seen_by(role))
        return True

    async def _ready(self, node: Node) -> bool:
        text = self._of_role(node.name, "ready")
        if isinstance(text, str):
            return self._outputs[node.name].shows(text) and await self._runs(node.name)
        return await super()._ready(node)

    def _note_exit(self, facts: Facts) -> None:
        name = facts["node"]
        if self._of_role(name, "restart") is True and name in self._was_ready and not self._may_end(name):
            self._restarts.append(facts)
            self._restarting[name] = asyncio.create_task(self._restart(name))
        else:
            super()._note_exit(facts)

    async def _restart(self, name: str) -> None:
        await asyncio.sleep(RESTART_S)
        try:
            if name not in self._down:
                await self._start_node(name)
        except Exception as error:
            self._fail(ClusterError(f"{name} cannot be started again: {describe(error)}"))

    async def _take_down(self, nodes: Sequence[str]) -> None:
        """Keep the nodes from being restarted, after a restart that is under way."""
        if under_way := [self._restarting[name] for name in nodes if name in self._restarting]:
            await asyncio.wait(under_way)
        self._down.update(nodes)

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> Facts:
        await self._take_down(nodes)
        return await super().kill(nodes, lose_unsynced=lose_unsynced)

    def _may_end(self, node: str) -> bool:
        return node in self._removed or super()._may_end(node)

    async def still_harmed(self) -> list[str]:
        removed = [f"{name} is no member of the cluster" for name in sorted(self._removed)]
        return [*await Supervised.still_harmed(self), *removed]

    async def stop_nodes(self, nodes: Sequence[str]) -> Facts:
        await self._take_down(nodes)
        facts = await super().stop_nodes(nodes)
        for of in facts.values():
            if host.obeyed(of["exit_code"]):
                of["exit_code"] = 0
        return facts

    async def start_nodes(self, nodes: Sequence[str]) -> Facts:
        """Starts what is not running; returns once it is ready."""
        ended = len(self.exits)
        facts: Facts = {}
        for names in self._by_role(nodes).values():
            facts.update(zip(names, await asyncio.gather(*map(self._start_node, names)), strict=True))
            await asyncio.gather(*(self._until_ready(name, ended) for name in names))
        return facts

    # Members.

    async def remove_node(self, name: str) -> Facts:
        """A node that cannot leave while it runs, since others have only just come back, is killed first."""
        before, refused = await self._members(), ""
        self._removed.add(name)
        try:
            await self._ask_another("remove", name)
        except MISTAKES:
            raise
        except Exception as error:
            refused = describe(error)
            await self._ask("kill", names=[name])

        members: dict[str, list[str]] = {}

        async def is_out() -> bool:
            nonlocal members
            await self._ask_another("remove", name)
            members = {node: listed for node, listed in (await self._members()).items() if node != name}
            return all(name not in listed for listed in members.values())

        await self._until(is_out, lambda: f"{name} is still a member")
        gone = await self._ask("kill", names=[name])
        return {name: gone[name] | {"refused": refused, "before": before, "members": members}}

    async def add_node(self, name: str) -> Facts:
        """A new member may end by itself if it finds no other; then it is started again."""
        before = (await self.remove_node(name))[name]["members"]  # nothing happens if it has left already
        command = ["sh", "-c", EMPTY]
        if self._disks:
            command = await self._disks.command(name, command)
        emptying = await asyncio.create_subprocess_exec(*command, cwd=self._data_dir / name)
        if await emptying.wait():
            raise ClusterError(f"the files of {name} cannot be deleted")
        self._empty.add(name)
        self._places[name] = replace(self._places[name], joins=True)

        facts: Facts = {"before": before}

        async def is_in() -> bool:
            await self._ask_another("add", name)
            facts["pid"] = (await self._start_node(name))["pid"]
            if hasattr(self._system, "promote"):
                await self._ask_another("promote", name)
            facts["members"] = await self._members()
            return name in facts["members"] and all(name in listed for listed in facts["members"].values())

        await self._until(is_in, lambda: f"{name} does not become a member{self._log(name)}")
        self._removed.remove(name)
        return {name: facts}

    async def _ask_another(self, method: str, name: str) -> None:
        """Call a method of the system that changes whether a node is a member."""
        other = self._draws.choice([node for node in self.nodes if node != name])
        async with asyncio.timeout(self.leader_deadline_s):
            await self._calls.call(getattr(self._system, method), self._places[name], self._direct[other])

    async def _members(self) -> dict[str, list[str]]:
        """Return the members that each node lists, of those that answer."""

        async def ask(name: str) -> list[str]:
            async with asyncio.timeout(self._ask_timeout_s):
                return sorted(await self._calls.call(self._system.members, self._direct[name]))

        answers = await asyncio.gather(*map(ask, self.nodes), return_exceptions=True)
        for answer in answers:
            if isinstance(answer, MISTAKES):
                raise answer
        return {
            name: answer for name, answer in zip(self.nodes, answers, strict=True) if isinstance(answer, list)
        }

    async def _start_node(self, name: str) -> Facts:
        node = self._places[name] = replace(self._places[name], first_start=name in self._empty)
        node.directory.mkdir(parents=True, exist_ok=True)
        try:
            how = checked(
                await self._calls.call(self._of_role(name, "start"), node, self._seen_by(node.role)), name
            )
        except PlaceholderError as error:
            raise ClusterError(str(error)) from None
        if node.first_start:
            self._empty.discard(name)
            for file, content in how.files.items():
                (node.directory / file).write_text(str(content))
        command, written = command_of(how, first=node.first_start), self._outputs[name].sizes()
        self._down.discard(name)
        if self._disks:
            command = await self._disks.command(name, command)
        facts = await self._spawn(name, command, {key: str(value) for key, value in how.env.items()})
        if facts["pid"] != facts["was_pid"]:
            self.starts[name] = self.starts.get(name, 0) + 1
            self._outputs[name].begin(written)
            self._direct[name] = replace(self._direct[name], pid=facts["pid"])
        return facts

    async def _until_ready(self, name: str, ended: int) -> None:
        """ended: how many processes had ended unasked when the node was started."""

        async def ready() -> bool:
            self._expect_no_failure()
            for facts in self.exits[ended:]:
                if facts["node"] == name:
                    log = self._log(name)
                    hint = BIND_HINT if "already in use" in log.lower() else ""
                    raise ClusterError(f"{name} ended with code {facts['code']} while starting{hint}{log}")
            return bool(await self._calls.call(self._ready, self._direct[name]))

        text = self._of_role(name, "ready")
        wanted = f": its output lacks {text!r}" if isinstance(text, str) else ""
        await self._until(ready, lambda: f"{name} is not ready{wanted}{self._log(name)}")
        self._was_ready.add(name)

    async def _spawn(self, name: str, argv: Sequence[str], env: dict[str, str]) -> Facts:
        directory = str(self._data_dir / name)
        return await self._ask(
            "spawn", name=name, argv=argv, env={**inherited_environment(), **env}, directory=directory
        )

    def _log(self, name: str) -> str:
        return last_lines(self._data_dir / name / "stdout.log", self._data_dir / name / "stderr.log")
