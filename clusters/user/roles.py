"""Starts the processes of a user's system, one role at a time. Restarts a process if its role requests restarts."""

from __future__ import annotations

import asyncio
import os
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, cast

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.logs.files import OUTPUT, Source, find, log_of
from crosswind.clusters.machine import host
from crosswind.clusters.machine.environment import inherited_environment
from crosswind.clusters.machine.supervisor_client import last_lines
from crosswind.clusters.process.supervised import Supervised
from crosswind.clusters.user.base import Described, accepts
from crosswind.clusters.user.clients.client import describe
from crosswind.clusters.user.starting import LOGS, Output, checked, command_of
from crosswind.system.description import Hook
from crosswind.system.interface import Node
from crosswind.system.program import PlaceholderError

# The pause before a node that has ended is started again, if its role asks for that.
RESTART_S = 0.2
# How long the news of an exit may take.
NEWS_S = 5.0
IN_DIRECTORY = 'mkdir -p "$1" && cd "$1" && exec <"$2" && shift 2 && exec "$@"'


class Roles(Described, Supervised):
    """A base class for clusters of local processes. A subclass fills `_places` before it starts the roles."""

    bind_hint = (
        "; nodes share one machine, so each must bind node.listen[…], not 0.0.0.0 or localhost,"
        ' and set SO_REUSEADDR; or say network = "hosts"'
    )

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], data_dir: Path) -> None:
        super().__init__(system, seed, nodes)
        self._data_dir = data_dir.absolute()
        self._places: dict[str, Node] = {}  # as `start` sees them
        self._empty = set(self.nodes)  # those whose directories have no files yet
        self._given: dict[str, list[str]] = {}  # {node: the files that its first start has asked for}
        self._outputs = {name: Output(self._data_dir / name) for name in self.nodes}
        self._earlier: dict[str, dict[str, int]] = {}  # {node: the sizes of its logs before its last start}
        self._down: set[str] = set()  # those that a fault has ended
        self._was_ready: set[str] = set()
        self._unready: set[str] = set()  # since they have ended by themselves
        self.external = self.description.external
        self.restarts: list[Facts] = []
        self._restarting: dict[str, asyncio.Task[None]] = {}

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        return super().offers(system) | {"throttle"}

    async def _start_roles(self) -> None:
        self.logs.start()
        for role, names in self._by_role(self.nodes).items():
            await (self._reach(role) if role in self.external else self.start_nodes(names))
            part = self.description.parts.get(role)
            if part and part.prepare:
                failed = f"`prepare` of role {role} does not succeed"
                await self._until(
                    partial(self._prepare_role, role, part.prepare),
                    partial(str, failed),
                    what=f"`prepare` of {role} to succeed",
                )

    async def _reach(self, name: str) -> None:
        node = self._direct[name]
        try:
            async with asyncio.timeout(self.options.catch_up_s):
                await accepts(node)
        except OSError as error:
            raise ClusterError(
                f"{name} does not answer at {node.host}:{node.port} ({describe(error)}); start that server first"
            ) from None

    def _expect_ours(self, nodes: Sequence[str]) -> None:
        for name in self.external.keys() & nodes:
            raise ClusterError(
                f"{name} is an external server, so faults can affect only its connections; target another role"
            )

    async def expect_supervisor(self) -> None:
        """Raise ClusterError, with the reason, if the supervisor does not answer."""
        await self._ask("running")

    async def hear_exits(self) -> None:
        """Wait until the supervisor has reported the exit of each node process that is currently exiting.

        An exiting process is recognised by its empty command line. The command line is cleared before sockets close.
        """
        # A trap resets its caller at once, while the node that it has killed may still look alive. The supervisor
        # has reported that hit by the time it answers a later request.
        await self._ask("running")
        deadline_s = time.monotonic() + NEWS_S
        for name in self.starts.keys() - self._down:
            while time.monotonic() < deadline_s:
                if _has_command_line(self._direct[name].pid) or not await self._runs(name):
                    break
                await asyncio.sleep(0.01)

    async def starting(self) -> list[str]:
        """Return the nodes that have ended by themselves, and are not ready again yet."""
        for name in self._unready - self._down:
            if (
                self._restarting[name].done()
                and not await self.unready(name)
                and self._restarting[name].done()
            ):
                self._unready.discard(name)
        return sorted(self._unready - self._down)

    async def pause(self, nodes: Sequence[str]) -> Facts:
        self._expect_ours(nodes)
        return await super().pause(nodes)

    async def slow_down(self, node: str, share: float) -> Facts:
        self._expect_ours([node])
        return await self._ask("slow_down", name=node, share=share)

    async def speed_up(self, node: str) -> Facts:
        return await self._ask("speed_up", name=node)

    def _as_peers(self) -> list[Node]:
        return list(self._places.values())

    async def statuses(self) -> dict[str, Facts]:
        """Return the nodes' statuses, with the current sizes of their logs.

        A report uses the sizes to find the log lines that were written at a given time.
        """
        said = await super().statuses()
        return {
            name: of | {"logs": self._outputs[name].sizes() | self.logs.sizes(name)}
            for name, of in said.items()
            if name not in self._down
        }

    async def _log_sources(self, name: str) -> Mapping[str, Source]:
        directory = self._data_dir / name
        wanted = self._log_settings[name].files
        sources = {log: Source(str(directory / log)) for log in OUTPUT}
        if not (wanted and self._disks):
            return sources | await asyncio.to_thread(find, directory, wanted)
        on_disk = await self._disks.files(name)
        return sources | {file: Source(*at) for file, at in on_disk.items() if log_of(file, wanted)}

    async def still_harmed(self) -> list[str]:
        return await Supervised.still_harmed(self)

    def _by_role(self, nodes: Sequence[str]) -> dict[str, list[str]]:
        """Group `nodes` by role, and return {role: nodes} in the order in which the roles start."""
        return {role: [name for name in nodes if self.roles[name] == role] for role in self.roles.values()}

    def _seen_by(self, role: str) -> list[Node]:
        """Return the nodes to pass to a role's methods: all nodes, or only the role's own if it has its own Client."""
        is_whole = role in self.description.parts and self.description.parts[role].Client is not None
        return [node for node in self._places.values() if node.role == role or not is_whole]

    async def _prepare_role(self, role: str, prepare: Hook) -> bool:
        await self._calls.call(prepare, self._seen_by(role))
        return True

    async def _ready(self, node: Node) -> bool:
        text = self._of_node[node.name].ready
        if isinstance(text, str):
            return self._outputs[node.name].shows(text) and await self._runs(node.name)
        return await super()._ready(node)

    def _note_exit(self, facts: Facts) -> None:
        name = facts["node"]
        if self._of_node[name].restart is True and name in self._was_ready and not self._may_end(name):
            self.restarts.append(facts)
            self._unready.add(name)
            self._restarting[name] = asyncio.create_task(self._restart(name))
        else:
            super()._note_exit(facts)

    def _last_line(self, node: str) -> str:
        """Return the crash message or last log line of a node's current start.

        Earlier starts are left out, since a crash there would be mistaken for the reason of this exit.
        """
        logs = host.output(self._data_dir / node)
        earlier = self._earlier.get(node, {})
        return host.last_line([text[earlier.get(log, 0) :] for log, text in zip(LOGS, logs, strict=True)])

    async def _restart(self, name: str) -> None:
        await asyncio.sleep(RESTART_S)
        try:
            if name not in self._down:
                await self._start_node(name)
        except Exception as error:
            self._fail(ClusterError(f"{name} cannot be started again: {describe(error)}"))

    async def _take_down(self, nodes: Sequence[str]) -> None:
        """Wait for any restart of these nodes that is in progress, and then prevent further automatic restarts."""
        self._expect_ours(nodes)
        if under_way := [self._restarting[name] for name in nodes if name in self._restarting]:
            await asyncio.wait(under_way)
        self._down.update(nodes)

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> Facts:
        await self._take_down(nodes)
        return await super().kill(nodes, lose_unsynced=lose_unsynced)

    async def stop_nodes(self, nodes: Sequence[str]) -> Facts:
        await self._take_down(nodes)
        facts = await super().stop_nodes(nodes)
        for of in facts.values():
            if host.obeyed(of["exit_code"]):
                of["exit_code"] = 0
        return facts

    async def start_nodes(self, nodes: Sequence[str]) -> Facts:
        """Start those of the nodes that are not running, and wait until they are ready."""
        ended = len(self.exits)
        facts: Facts = {}
        for names in self._by_role([name for name in nodes if name not in self.external]).values():
            facts.update(zip(names, await asyncio.gather(*map(self._start_node, names)), strict=True))
            await asyncio.gather(*(self._until_ready(name, ended) for name in names))
        return facts

    async def _start_node(self, name: str) -> Facts:
        await self.logs.read([name], ended=True)  # a start may overwrite them
        node = self._places[name] = replace(self._places[name], first_start=name in self._empty)
        node.directory.mkdir(parents=True, exist_ok=True)
        start = self._of_node[name].start
        assert start is not None
        try:
            how = checked(await self._calls.call(start, node, self._seen_by(node.role)), name)
        except PlaceholderError as error:
            raise ClusterError(str(error)) from None
        if node.first_start:
            self._empty.discard(name)
            self._given[name] = list(map(str, how.files))
            for file, content in how.files.items():
                (node.directory / file).write_text(str(content))
        command = command_of(how, first=node.first_start, is_root=self._is_root(name))
        env = {key: str(value) for key, value in how.env.items()}
        self.on_start({**how.files, "env": env, "command": command})
        written = self._earlier[name] = self._outputs[name].sizes()
        self._down.discard(name)
        facts = await self._spawn(name, command, env)
        if facts["pid"] != facts["was_pid"]:
            self.starts[name] = self.starts.get(name, 0) + 1
            self._outputs[name].begin(written)
            for book in (self._direct, self._places):
                book[name] = replace(book[name], pid=facts["pid"])
        return facts

    async def _until_ready(self, name: str, ended: int) -> None:
        """Wait until a node is ready. Raises ClusterError if it ends, or is not ready in time.

        ended: the number of unexpected exits before the node was started; those do not count
        """
        if await self._refuses(name):
            return

        async def ready() -> bool:
            self._expect_no_failure()
            if name in self.damaged_nodes() and not await self._runs(name):
                return True
            for facts in self.exits[ended:]:
                if facts["node"] == name:
                    await self.logs.read([name], ended=True)
                    log = self._log(name)
                    hint = self.bind_hint if "already in use" in log.lower() else ""
                    raise ClusterError(f"{name} ended with code {facts['code']} while starting{hint}{log}")
            return bool(await self._calls.call(self._ready, self._direct[name]))

        text = self._of_node[name].ready
        wanted = f": its output lacks {text!r}" if isinstance(text, str) else ""
        await self._until(
            ready, lambda: f"{name} is not ready{wanted}{self._log(name)}", what=f"{name} to be ready"
        )
        self._was_ready.add(name)

    async def _spawn(self, name: str, argv: Sequence[str], env: dict[str, str]) -> Facts:
        directory = str(self._data_dir / name)
        placed = await self._placed(name, argv)
        return await self._ask(
            "spawn", name=name, env={**inherited_environment(), **env}, directory=directory, **placed
        )

    async def run_on(
        self, name: str, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0
    ) -> subprocess.CompletedProcess[bytes]:
        if name in self.external:
            raise ClusterError(f"{name} is an external server, so no command can run there")
        directory = self._places[name].directory
        directory.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(prefix="command-", dir=self._data_dir) as made:
            files = Path(made)
            (files / "stdin").write_bytes(stdin)
            command = ["sh", "-c", IN_DIRECTORY, "sh", str(directory), str(files / "stdin"), *argv]
            code = await self._execute(name, command, files, timeout_s)
            stdout, stderr = host.output(files)
        if code is None:
            raise subprocess.TimeoutExpired(list(argv), timeout_s, stdout, stderr)
        return subprocess.CompletedProcess(list(argv), code, stdout, stderr)

    async def _execute(self, name: str, argv: Sequence[str], files: Path, timeout_s: float) -> int | None:
        """Run a command for a node, and return its exit code, or None after the timeout.

        files: the directory that has the command's input and gets its output
        """
        how = await self._placed(name, argv) | {"env": inherited_environment(), "directory": str(files)}
        return cast("int | None", await self._ask("run", timeout_s=timeout_s + 15, within_s=timeout_s, **how))

    def _is_root(self, name: str) -> bool:
        return os.geteuid() == 0

    async def _placed(self, name: str, command: Sequence[str]) -> Facts:
        """Return the `spawn` arguments that specify which command to run for a node, and where to run it."""
        return {"argv": await self._disks.command(name, command) if self._disks else command}

    def _log(self, name: str) -> str:
        return last_lines(*(self._data_dir / name / log for log in OUTPUT), *self.logs.copies(name))


def _has_command_line(pid: int | None) -> bool:
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False
