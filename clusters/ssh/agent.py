"""Runs one node on a machine, and manages the node's disk and its side of the network links.

The agent's lease is a kernel timer that each heartbeat restarts. If the timer expires, it kills this process, even if
the process hangs. Then the kernel removes the network rules, the reaper kills the node, the disk unmounts itself, and
guard.py removes the files.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import errno
import os
import platform
import shutil
import signal
import sys
import tarfile
import time
import zlib
from collections.abc import Callable
from dataclasses import asdict
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from crosswind.clusters.disks.disk import Disk
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.logs.files import log_of
from crosswind.clusters.machine import host, namespaces, pipe, scratch, strays
from crosswind.clusters.machine.environment import inherited_environment
from crosswind.clusters.netns.hosts.boot import Host
from crosswind.clusters.process import wall_clocks
from crosswind.clusters.process.processes import Processes
from crosswind.clusters.process.verbs import ProcessVerbs
from crosswind.clusters.ssh import interfaces

# Of files, in one message. Beats wait behind it.
CHUNK_BYTES = 2**18
DIALED_WITHIN_S = 5.0
NO_ROOT = "its user is not root, and has no sudo without a password"


class Agent(ProcessVerbs):
    """Handles requests from the harness. Each public coroutine implements one kind of request.

    path, connection: the values of PATH and SSH_CONNECTION in the SSH session
    no_host: the reason why the node cannot have its own namespaces, or "" if it can
    """

    def __init__(self, tell: pipe.Tell, token: str, path: str, connection: str, no_host: str) -> None:
        self._tell = tell
        self._token = token
        self._work = scratch.link_of(token)
        self._no_host = no_host
        self._ssh = connection.split() if len(connection.split()) == 4 else ["", "0", "", "0"]
        self._path = _with_servers(path)
        self._processes = Processes(self._note_exit, [])
        self._exits: list[Facts] = []
        self._followed = {host.LAG: 0}  # {a file: how much of it was sent}
        self._disk: Disk | None = None
        self._was_filled = False
        self._shaper: object = None
        self._greeters: list[asyncio.Server] = []
        self._callers: dict[str, str] = {}

    async def hello(self) -> Facts:
        return {
            "python": sys.executable,
            "version": platform.python_version(),
            "is_root": os.geteuid() == 0,
            "address": interfaces.usual(self._ssh[2]),
            "ssh_from": self._ssh[0],
            "ssh_port": int(self._ssh[3]),
        }

    async def beat(self, lease_s: float) -> Facts:
        """Renew the lease, and return new output and exits. An exit is reported only after all earlier output."""
        signal.setitimer(signal.ITIMER_REAL, lease_s)
        now_ns = time.monotonic_ns()
        files = {}
        has_more = False
        for name, at in self._followed.items():
            with contextlib.suppress(FileNotFoundError):
                if data := _read(self._work / name, at):
                    self._followed[name], files[name] = at + len(data), base64.b64encode(data).decode()
                    has_more |= len(data) == CHUNK_BYTES
        exits, self._exits = ([], self._exits) if has_more else (self._exits, [])
        return {
            "now_ns": now_ns,
            "files": files,
            "has_more": has_more,
            "exits": exits,
            "addresses": interfaces.addresses(),
            "disk_code": self._disk and self._disk.exit_code(),
        }

    def _note_exit(self, facts: Facts) -> None:
        if facts["node"] != "ticker":
            trouble = host.trouble(self._work / facts["node"], facts["code"], was_filled=self._was_filled)
            self._exits.append(facts | {"trouble": trouble})
            self._tell({"exit": facts["node"]})

    # What the machine has.

    async def lacks(self, ability: str) -> str:
        """Test an ability: "links", "disks", "clocks" or "hosts". Return why it does not work, or ""."""
        try:
            if ability == "links":
                await self._open_shaper()
            elif ability == "disks":
                probe = self._work / "disk.probe"
                probe.mkdir()
                await asyncio.to_thread(lambda: Disk(probe, private=True).unmount())
            elif ability == "clocks":
                wall_clocks.check()
        except (ClusterError, OSError) as error:
            return str(error)
        return self._no_host if ability == "hosts" else ""

    async def find(self, names: list[str]) -> dict[str, str]:
        """Return {name: location} for each of the given programs, files and Python packages that this machine has.

        A program may be in a different folder here than on the harness' machine.
        """

        def look(name: str) -> str | None:
            if "/" in name and Path(name).exists():
                return name
            program = shutil.which(Path(name).name, path=self._path)
            return program or (name if name.isidentifier() and find_spec(name) else None)

        return {name: found for name in names if (found := look(name))}

    # Addresses.

    async def listen(self, address: str, ports: list[int]) -> list[int]:
        """Listen on the node's ports, so that other machines can test them with `call`. Return the port numbers.

        For port 0, the result has the port that the kernel chose.
        """

        async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.closing(writer), contextlib.suppress(OSError, ValueError):
                token, caller = (await reader.readline()).decode().split()
                if token == self._token:
                    self._callers[caller] = writer.get_extra_info("peername")[0]
                    writer.write(f"{token}\n".encode())
                    await reader.read()  # the caller closes first, so that the port is free at once

        for port in dict.fromkeys(ports):
            try:
                self._greeters.append(await asyncio.start_server(greet, address, port))
            except OSError as error:
                remedy = "; stop the server that runs there" if error.errno == errno.EADDRINUSE else ""
                raise ClusterError(f"cannot listen at {address}:{port}: {_why(error)}{remedy}") from None
        return [greeter.sockets[0].getsockname()[1] for greeter in self._greeters]

    async def call(self, caller: str, address: str, ports: list[int]) -> str:
        return await call(self._token, caller, address, ports)

    async def callers(self) -> dict[str, str]:
        """Close the listeners of `listen`, and return {caller: the source address of its connection}."""
        while self._greeters:
            self._greeters.pop().close()
        return self._callers

    async def name_nodes(self, addresses: dict[str, str]) -> None:
        """Make these host names resolvable for child processes, without changing the machine's own /etc/hosts."""
        if not self._no_host:
            lines = "".join(f"{address} {name}\n" for name, address in addresses.items())
            (self._work / "hosts.names").write_bytes(lines.encode() + Path("/etc/hosts").read_bytes())
            namespaces.bind(self._work / "hosts.names", "/etc/hosts")

    async def accepts(self, address: str, ports: list[int]) -> bool:
        """Return whether these ports of this machine accept connections."""
        try:
            for port in ports:
                (await asyncio.open_connection(address, port))[1].close()
        except OSError:
            return False
        return True

    # Files.

    async def put(self, path: str, data: str) -> None:
        """Append to a file."""
        _append(Path(path), base64.b64decode(data))

    async def get(self, path: str, at: int) -> str:
        return base64.b64encode(_read(Path(path), at)).decode()

    async def unpack(self, path: str) -> None:
        """Unpack an archive from the harness into the cluster's directory, and delete the archive."""
        with tarfile.open(path) as files:
            files.extraction_filter = lambda member, _: member
            await asyncio.to_thread(files.extractall, self._work)
        Path(path).unlink()

    async def log_files(self, directory: str, wanted: list[str], copies: Facts) -> Facts:
        """Return {file: [path, offset]} for the node's log files. The harness passes these values to `get`.

        The offset is where the missing data starts, or None if the harness' copy is complete.
        copies: {file: the fingerprint of the harness' copy, computed by `mark`}
        """
        if self._disk:
            paths = {file: Path(at) for file, (at, _) in (await self._disk.wait_for("files")).items()}
        else:
            walked = (Path(top, file) for top, _, files in os.walk(directory) for file in files)
            paths = {str(path.relative_to(directory)): path for path in walked}
        found = {}
        for file, path in paths.items():
            if log_of(file, wanted) and path.is_file():
                with contextlib.suppress(FileNotFoundError):
                    copied = copies.get(file, [0, None])
                    at = copied[0] if mark(path, copied[0]) == copied else 0
                    found[file] = [str(path), None if at and at == path.stat().st_size else at]
        return found

    async def remove(self, path: str) -> None:
        shutil.rmtree(path)

    # The node.

    async def spawn(
        self, name: str, argv: list[str], env: dict[str, str], directory: str, **how: Any
    ) -> Facts:
        for log in strays.LOGS:
            self._followed.setdefault(f"{name}/{log}", 0)
        if self._no_host:
            return await super().spawn(
                name, await self._on_disk(argv), self._environment(env), directory, **how
            )
        await self._on_disk(argv)
        joins = [f"/proc/{self._disk.pid}/ns/mnt"] if self._disk else []
        place = Host(name, joins, f"{directory}/disk" if self._disk else directory, tmp=f"{directory}.tmp")
        return await super().spawn(name, argv, self._environment(env), directory, **how, host=asdict(place))

    async def run(
        self, argv: list[str], env: dict[str, str], directory: str, within_s: float, host: Facts | None = None
    ) -> int | None:
        return await super().run(await self._on_disk(argv), self._environment(env), directory, within_s, host)

    async def mount(self, directory: str) -> None:
        Path(directory).mkdir(parents=True)
        self._disk = await asyncio.to_thread(Disk, directory, private=True)

    async def disk(self, do: str, arguments: Facts) -> Any:
        """Pass a command on to the disk (disks/daemon.py)."""
        assert self._disk is not None
        self._was_filled |= do == "harm" and arguments["how"] == "full"
        return await self._disk.wait_for(do, **arguments)

    async def links(self, do: str, arguments: Facts) -> Any:
        """Pass a request on to the shaper (shaper/verbs.py)."""
        return await getattr(self._shaper, do)(**arguments)

    def close(self) -> None:
        self.processes.end_all()
        if self._disk:
            self._disk.unmount()

    async def _open_shaper(self) -> None:
        if os.geteuid() != 0:
            raise ClusterError(NO_ROOT)
        from crosswind.clusters.netns.shaper.verbs import Shaper

        self._shaper = shaper = Shaper()
        await shaper.move({"it": {"namespace": "/proc/self/ns/net", "addresses": []}}, [])
        await shaper.move({}, [])

    async def _on_disk(self, argv: list[str]) -> list[str]:
        """Move the received files onto the node's disk, and return `argv` wrapped so that it uses that disk."""
        if self._disk is None:
            return argv
        await self._disk.wait_for("take")
        return self._disk.command(argv)

    def _environment(self, given: dict[str, str]) -> dict[str, str]:
        """Return a node's environment: that of the login on this machine, plus what the system's class adds."""
        ours = ("PYTHONPATH", "SSH_", "SUDO_")
        env = {name: value for name, value in inherited_environment().items() if not name.startswith(ours)}
        return env | given | {"PATH": ":".join(filter(None, (given.get("PATH"), self._path)))}


async def call(token: str, caller: str, address: str, ports: list[int]) -> str:
    """Test that a listening agent can be reached on one of these ports. Return "" if so, or else the reason."""

    async def greet(port: int) -> bool:
        reader, writer = await asyncio.open_connection(address, port)
        with contextlib.closing(writer):
            writer.write(f"{token} {caller}\n".encode())
            return await reader.read(64) == f"{token}\n".encode()

    why = ""
    for port in ports:
        try:
            if await asyncio.wait_for(greet(port), DIALED_WITHIN_S):
                return ""
            why = why or f"{address}:{port}: another server answers"
        except (OSError, asyncio.TimeoutError) as error:
            why = why or f"{address}:{port}: {_why(error)}"
    return why


def mark(path: Path, size: int) -> list[int]:
    """Return a fingerprint of a file's first `size` bytes: [size, checksum of the first and last 4 KiB of them]."""
    with path.open("rb") as file:
        ends = [os.pread(file.fileno(), min(size, 4096), at) for at in (0, max(0, size - 4096))]
    return [size, zlib.crc32(b"".join(ends))]


def _why(error: Exception) -> str:
    return os.strerror(error.errno) if isinstance(error, OSError) and error.errno else "no answer"


def _append(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("ab") as file:
        file.write(data)


def _read(path: Path, at: int) -> bytes:
    with path.open("rb") as file:
        file.seek(at)
        return file.read(CHUNK_BYTES)


def _with_servers(path: str) -> str:
    """Return a PATH that also has the folders in which Linux distributions install servers.

    RabbitMQ's own folder comes first, because its programs on the usual PATH are only wrappers.
    """
    postgres = [*Path("/usr").glob("lib/postgresql/*/bin"), *Path("/usr").glob("pgsql-*/bin")]
    folders = ["/usr/lib/rabbitmq/bin", *path.split(":"), "/usr/local/sbin", "/usr/sbin", "/sbin"]
    return ":".join(
        filter(os.path.isdir, dict.fromkeys([*folders, *map(str, sorted(postgres, reverse=True))]))
    )


def _own_mounts() -> None:
    if os.geteuid() != 0:  # root would lose its other rights in a user namespace
        namespaces.become_admin()
    namespaces.unshare(namespaces.MOUNTS)


def _fails(step: Callable[[], object]) -> bool:
    """Run `step` in a child process, and return whether it raises or returns a true value.

    The child is needed because a process cannot leave the namespaces that the step enters.
    """
    if child := os.fork():
        return os.waitpid(child, 0)[1] != 0
    code = 1
    try:
        code = int(bool(step()))
    finally:
        os._exit(code)


def _prepare_host(work: Path) -> str:
    """Return why the node cannot have its own namespaces. If it can, enter a new mount namespace and return ""."""

    def try_host() -> bool:
        _own_mounts()
        Host("probe", [], str(work), str(work / "probe.tmp")).enter()
        return _fails(Host.finish)

    if _fails(try_host):
        return "it has no capability SYS_ADMIN" if os.geteuid() == 0 else f"{NO_ROOT}, nor user namespaces"
    _own_mounts()
    return ""


def _crash(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """End at once: a shaper that went on after an error could cut links unnoticed."""
    os.write(2, f"its agent has failed: {context.get('exception') or context['message']!r}\n".encode())
    os._exit(1)


async def _serve(token: str, path: str, connection: str, no_host: str) -> None:
    asyncio.get_running_loop().set_exception_handler(_crash)
    requests, tell = await pipe.standard_streams()
    with contextlib.closing(Agent(tell, token, path, connection, no_host)) as agent:
        await pipe.serve(requests, agent, tell)
    os._exit(0)  # threads may wait for the disk


def main(token: str, path: str, connection: str) -> None:
    signal.alarm(60)  # until the first beat
    try:
        host.check_limits()
    except ClusterError as error:
        sys.exit(str(error))
    asyncio.run(_serve(token, path, connection, _prepare_host(scratch.link_of(token))))


if __name__ == "__main__":
    main(*sys.argv[1:])
