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
from typing import TYPE_CHECKING, Any, cast

from crosswind._stored_texts import NOT_READY
from crosswind.clusters.errors import ClusterError, node_ended
from crosswind.clusters.facts import Facts
from crosswind.clusters.logs.files import OUTPUT, Source, find, log_of
from crosswind.clusters.machine import host
from crosswind.clusters.machine.environment import inherited_environment
from crosswind.clusters.machine.supervisor_client import last_lines
from crosswind.clusters.process.supervised import Supervised
from crosswind.clusters.proxies.stacks.python import with_hook
from crosswind.clusters.user.base import Described, accepts
from crosswind.clusters.user.clients.client import describe
from crosswind.clusters.user.layout import Instances
from crosswind.clusters.user.starting import LOGS, Output, checked, command_of
from crosswind.system.description import Hook
from crosswind.system.interface import Node
from crosswind.system.program import PlaceholderError

if TYPE_CHECKING:
    from crosswind._records import ProcessReports, RoleStatus, ThrottleReports

# The pause before a node that has ended is started again, if its role asks for that.
RESTART_S = 0.2
# How long the supervisor may take to report an exit.
NEWS_S = 5.0
# A shell script that runs a command in the directory $1, with the file $2 as its input.
IN_DIRECTORY = 'mkdir -p "$1" && cd "$1" && exec <"$2" && shift 2 && exec "$@"'


class Roles(Described, Supervised):
    """A base class for clusters of local processes. A subclass fills `_peer_nodes` before it starts the roles."""

    bind_hint = (
        "; nodes share one machine, so each must bind node.listen[…], not 0.0.0.0 or localhost,"
        ' and set SO_REUSEADDR; or say network = "hosts"'
    )

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], data_dir: Path) -> None:
        super().__init__(system, seed, nodes)
        self._data_dir = data_dir.absolute()
        # The nodes as they see each other, and as the system's `start` gets them.
        self._peer_nodes: dict[str, Node] = {}
        self._without_files = set(self.nodes)  # the nodes whose directories have no files yet
        self._initial_files: dict[str, list[str]] = {}  # {node: the files that its first start has asked for}
        self._outputs = {name: Output(self._data_dir / name) for name in self.nodes}
        # {node: the sizes of its logs before its last start}
        self._earlier_log_sizes: dict[str, dict[str, int]] = {}
        self._down: set[str] = set()  # the nodes that a fault has ended
        self._was_ready: set[str] = set()
        # The nodes that have ended by themselves, and were not seen ready since.
        self._unready: set[str] = set()
        self.external = self.description.external
        self.restarts: list[Facts] = []
        self._restarting: dict[str, asyncio.Task[None]] = {}

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        return super().offers(system) | {"throttle"}

    async def _start_roles(self) -> None:
        """Start the roles in order. A role's `prepare` must succeed before the next role starts."""
        self.logs.start()
        for role, names in self._by_role(self.nodes).items():
            part = self.description.parts.get(role)
            if role in self.external:  # This is a server that is already running.
                await self._expect_reachable(role)
            elif part and isinstance(part.source, Instances):
                for name in names:  # The first may have to make the schema.
                    await self.start_nodes([name])
            else:
                await self.start_nodes(names)
            if part and part.prepare:
                await self._wait_until(
                    partial(self._prepare_role, role, part.prepare),
                    partial("`prepare` of role {} does not succeed".format, role),
                    what=f"`prepare` of {role} to succeed",
                )

    async def _expect_reachable(self, name: str) -> None:
        node = self._direct_nodes[name]
        try:
            async with asyncio.timeout(self.options.catch_up_s):
                await accepts(node)
        except OSError as error:
            raise ClusterError(
                f"{name} does not answer at {node.host}:{node.port} ({describe(error)}); start that server first"
            ) from None

    def _refuse_external(self, nodes: Sequence[str]) -> None:
        if external_nodes := self.external.keys() & nodes:
            name = next(iter(external_nodes))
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
        # When a trap kills a node, the caller's connection is reset at once, but the node may still look alive. The
        # supervisor reports the trap's hit before it answers any later request, so we first wait for one answer.
        await self._ask("running")
        deadline_s = time.monotonic() + NEWS_S
        for name in self.starts.keys() - self._down:
            while time.monotonic() < deadline_s:
                if _has_command_line(self._direct_nodes[name].pid) or not await self._runs(name):
                    break
                await asyncio.sleep(0.01)

    async def starting(self) -> list[str]:
        """Return the nodes that have ended by themselves, and are not ready again yet."""
        for name in self._unready - self._down:
            if not self._restarting[name].done():
                continue
            is_ready = not await self.unready(name)
            # The node may have ended again while it was asked, so look at its restart once more.
            if is_ready and self._restarting[name].done():
                self._unready.discard(name)
        return sorted(self._unready - self._down)

    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        self._refuse_external(nodes)
        return await super().pause(nodes)

    async def slow_down(self, node: str, share: float) -> ThrottleReports:
        self._refuse_external([node])
        return await self._ask("slow_down", name=node, share=share)

    async def speed_up(self, node: str) -> ThrottleReports:
        return await self._ask("speed_up", name=node)

    def _as_peers(self) -> list[Node]:
        return list(self._peer_nodes.values())

    async def statuses(self) -> dict[str, RoleStatus]:
        """Return the nodes' statuses, with the current sizes of their logs.

        A report uses the sizes to find the log lines that were written at a given time.
        """
        statuses = await super().statuses()
        return {
            name: status | {"logs": self._outputs[name].sizes() | self.logs.sizes(name)}
            for name, status in statuses.items()
            if name not in self._down
        }

    async def _log_sources(self, name: str) -> Mapping[str, Source]:
        directory = self._data_dir / name
        patterns = self._log_settings[name].files
        sources = {log: Source(str(directory / log)) for log in OUTPUT}
        if not (patterns and self._disks):
            return sources | await asyncio.to_thread(find, directory, patterns)
        on_disk = await self._disks.files(name)
        return sources | {
            file: Source(*host_file) for file, host_file in on_disk.items() if log_of(file, patterns)
        }

    async def still_harmed(self) -> list[str]:
        return await Supervised.still_harmed(self)

    def _by_role(self, nodes: Sequence[str]) -> dict[str, list[str]]:
        """Group `nodes` by role, and return {role: nodes} in the order in which the roles start."""
        return {role: [name for name in nodes if self.roles[name] == role] for role in self.roles.values()}

    def _nodes_seen_by(self, role: str) -> list[Node]:
        """Return the nodes to pass to a role's methods: all nodes, or only the role's own if it has its own Client."""
        has_own_client = role in self.description.parts and self.description.parts[role].Client is not None
        return [node for node in self._peer_nodes.values() if node.role == role or not has_own_client]

    async def _prepare_role(self, role: str, prepare: Hook) -> bool:
        await self._calls.call(prepare, self._nodes_seen_by(role))
        return True

    async def _ready(self, node: Node) -> bool:
        text = self._descriptions[node.name].ready
        if isinstance(text, str):
            return self._outputs[node.name].shows(text) and await self._runs(node.name)
        return await super()._ready(node)

    def _note_exit(self, exit_event: Facts) -> None:
        name = exit_event["node"]
        if self._descriptions[name].restart is True and name in self._was_ready and not self._may_end(name):
            self.restarts.append(exit_event)
            self._unready.add(name)
            self._restarting[name] = asyncio.create_task(self._restart(name))
        else:
            super()._note_exit(exit_event)

    def _last_line(self, node: str) -> str:
        """Return the crash message or last log line of a node's current start.

        Earlier starts are left out, since a crash there would be mistaken for the reason of this exit.
        """
        logs = host.output(self._data_dir / node)
        earlier_sizes = self._earlier_log_sizes.get(node, {})
        return host.last_line(
            [text[earlier_sizes.get(log, 0) :] for log, text in zip(LOGS, logs, strict=True)]
        )

    async def _restart(self, name: str) -> None:
        await asyncio.sleep(RESTART_S)
        try:
            if name not in self._down:
                await self._start_node(name)
        except Exception as error:
            self._fail(ClusterError(f"{name} cannot be started again: {describe(error)}"))

    async def _take_down(self, nodes: Sequence[str]) -> None:
        """Wait for any restart of these nodes that is in progress, and then prevent further automatic restarts."""
        self._refuse_external(nodes)
        if under_way := [self._restarting[name] for name in nodes if name in self._restarting]:
            await asyncio.wait(under_way)
        self._down.update(nodes)

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports:
        await self._take_down(nodes)
        return await super().kill(nodes, lose_unsynced=lose_unsynced)

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        await self._take_down(nodes)
        results = await super().stop_nodes(nodes)
        for result in results.values():
            if host.obeyed(result["exit_code"]):
                result["exit_code"] = 0
        return results

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        """Start those of the nodes that are not running, and wait until they are ready."""
        earlier_exits = len(self.exits)
        results: Facts = {}
        for names in self._by_role([name for name in nodes if name not in self.external]).values():
            results.update(zip(names, await asyncio.gather(*map(self._start_node, names)), strict=True))
            await asyncio.gather(*(self._until_ready(name, earlier_exits) for name in names))
        return results

    async def _start_node(self, name: str) -> Facts:
        """Start a node unless it is running, and return {"pid", "was_pid"}. Do not wait until it is ready."""
        await self.logs.read([name], ended=True)  # A start may overwrite the logs.

        # Ask the system's class how to start the node.
        node = replace(self._peer_nodes[name], first_start=name in self._without_files)
        self._peer_nodes[name] = node
        node.directory.mkdir(parents=True, exist_ok=True)
        start_method = self._descriptions[name].start
        assert start_method is not None
        try:
            start = checked(await self._calls.call(start_method, node, self._nodes_seen_by(node.role)), name)
        except PlaceholderError as error:
            raise ClusterError(str(error)) from None

        # At the first start, write the files that the class has asked for, such as configuration files.
        if node.first_start:
            self._without_files.discard(name)
            self._initial_files[name] = list(map(str, start.files))
            for file, content in start.files.items():
                (node.directory / file).parent.mkdir(parents=True, exist_ok=True)
                (node.directory / file).write_text(str(content))
        command = command_of(start, first=node.first_start, is_root=self._is_root(name))
        env = {key: str(value) for key, value in start.env.items()}
        # Tell the harness the settings, because they may hold secrets that it must mask.
        self.on_start({**start.files, "env": env, "command": command})

        # If the node is running already, the supervisor starts nothing, and "pid" equals "was_pid" in its result.
        log_sizes = self._outputs[name].sizes()
        self._earlier_log_sizes[name] = log_sizes
        self._down.discard(name)
        started_ns = time.monotonic_ns()
        result = await self._spawn(name, command, env)
        is_new_process = result["pid"] != result["was_pid"]
        if is_new_process:
            self.starts[name] = self.starts.get(name, 0) + 1
            if self.raft_recorder:
                self.raft_recorder.transcript.note_start(name, started_ns)
            self._outputs[name].begin(log_sizes)
            for nodes in (self._direct_nodes, self._peer_nodes):
                nodes[name] = replace(nodes[name], pid=result["pid"])
        return result

    async def _until_ready(self, name: str, earlier_exits: int) -> None:
        """Wait until a node is ready. Raises ClusterError if it ends, or is not ready in time.

        earlier_exits: the number of unexpected exits before the node was started; those do not count
        """
        if await self._refuses(name):  # A node with damaged files is allowed not to come up.
            return

        async def ready() -> bool:
            self._expect_no_failure()
            if name in self.damaged_nodes() and not await self._runs(name):
                return True  # A damaged node may also end later, and then there is nothing to wait for.
            for exit_event in self.exits[earlier_exits:]:
                if exit_event["node"] == name:
                    await self.logs.read([name], ended=True)
                    log = self._log_tail(name)
                    is_service = isinstance(
                        self._descriptions[name].source, Instances
                    )  # It has its own advice.
                    hint = self.bind_hint if "already in use" in log.lower() and not is_service else ""
                    raise node_ended(
                        name, f"{name} ended with code {exit_event['code']} while starting{hint}{log}"
                    )
            return bool(await self._calls.call(self._ready, self._direct_nodes[name]))

        ready_text = self._descriptions[name].ready
        missing_text = f": its output lacks {ready_text!r}" if isinstance(ready_text, str) else ""
        await self._wait_until(
            ready,
            lambda: f"{name} {NOT_READY}{missing_text}{self._log_tail(name)}",
            what=f"{name} to be ready",
        )
        self._was_ready.add(name)

    async def _spawn(self, name: str, argv: Sequence[str], env: dict[str, str]) -> Facts:
        directory = str(self._data_dir / name)
        arguments = await self._spawn_arguments(name, argv)
        env = {**inherited_environment(), **env}
        if self._raft:
            env = with_hook(env)
        return await self._ask("spawn", name=name, env=env, directory=directory, **arguments)

    async def run_on(
        self, name: str, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0
    ) -> subprocess.CompletedProcess[bytes]:
        """Run a command in a node's directory. Its input and output pass through files in a temporary directory."""
        if name in self.external:
            raise ClusterError(f"{name} is an external server, so no command can run there")
        directory = self._peer_nodes[name].directory
        directory.mkdir(parents=True, exist_ok=True)
        with TemporaryDirectory(prefix="command-", dir=self._data_dir) as temporary_path:
            files = Path(temporary_path)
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
        arguments = await self._spawn_arguments(name, argv) | {
            "env": inherited_environment(),
            "directory": str(files),
        }
        return cast(
            "int | None", await self._ask("run", timeout_s=timeout_s + 15, within_s=timeout_s, **arguments)
        )

    def _is_root(self, name: str) -> bool:
        return os.geteuid() == 0

    async def _spawn_arguments(self, name: str, command: Sequence[str]) -> Facts:
        """Return the `spawn` arguments that specify which command to run for a node, and where to run it."""
        return {"argv": await self._disks.command(name, command) if self._disks else command}

    def _log_tail(self, name: str) -> str:
        return last_lines(*(self._data_dir / name / log for log in OUTPUT), *self.logs.copies(name))


def _has_command_line(pid: int | None) -> bool:
    try:
        return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
    except OSError:
        return False
