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

# The maximum number of a file's bytes in one message. Heartbeats have to wait behind such a message.
CHUNK_BYTES = 2**18
DIALED_WITHIN_S = 5.0
NO_ROOT = "its user is not root, and has no sudo without a password"


class Agent(ProcessVerbs):
    """Handles requests from the harness. Each public coroutine implements one kind of request.

    tell:  sends a notification to the harness
    token: the cluster's random name, which is the same on all its machines
    path, connection: the values of PATH and SSH_CONNECTION in the SSH session
    no_host: the reason why the node cannot have its own namespaces, or "" if it can
    """

    def __init__(self, tell: pipe.Tell, token: str, path: str, connection: str, no_host: str) -> None:
        self._tell = tell
        self._token = token
        self._work = scratch.link_of(token)
        self._no_host = no_host
        # SSH_CONNECTION has the client's address and port, and then the server's address and port.
        ssh_fields = connection.split()
        if len(ssh_fields) != 4:
            ssh_fields = ["", "0", "", "0"]
        self._ssh_client_address, _, self._ssh_server_address, self._ssh_server_port = ssh_fields
        self._path = _with_servers(path)
        self._processes = Processes(self._note_exit, [])
        self._exits: list[Facts] = []
        # {a file that heartbeats copy to the harness: how much of it was sent}. LAG is the log of stalls.
        self._sent_bytes = {host.LAG: 0}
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
            "address": interfaces.usual(self._ssh_server_address),
            "ssh_from": self._ssh_client_address,
            "ssh_port": int(self._ssh_server_port),
        }

    async def beat(self, lease_s: float) -> Facts:
        """Renew the lease, and return new output and exits. An exit is reported only after all earlier output."""
        # If no further heartbeat comes within `lease_s`, this timer kills the agent with SIGALRM.
        signal.setitimer(signal.ITIMER_REAL, lease_s)
        now_ns = time.monotonic_ns()

        files = {}
        has_more = False
        for name, offset in self._sent_bytes.items():
            with contextlib.suppress(FileNotFoundError):
                if data := _read(self._work / name, offset):
                    self._sent_bytes[name] = offset + len(data)
                    files[name] = base64.b64encode(data).decode()
                    if len(data) == CHUNK_BYTES:
                        has_more = True

        exits = []
        if not has_more:
            exits = self._exits
            self._exits = []
        return {
            "now_ns": now_ns,
            "files": files,
            "has_more": has_more,
            "exits": exits,
            "addresses": interfaces.addresses(),
            "disk_code": self._disk.exit_code() if self._disk else None,
        }

    def _note_exit(self, exit_event: Facts) -> None:
        if exit_event["node"] != "ticker":
            trouble = host.trouble(
                self._work / exit_event["node"], exit_event["code"], was_filled=self._was_filled
            )
            self._exits.append(exit_event | {"trouble": trouble})
            self._tell({"exit": exit_event["node"]})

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

        def locate(name: str) -> str | None:
            if "/" in name and Path(name).exists():
                return name
            if program := shutil.which(Path(name).name, path=self._path):
                return program
            is_package = name.isidentifier() and find_spec(name) is not None
            return name if is_package else None

        locations = {name: locate(name) for name in names}
        return {name: location for name, location in locations.items() if location}

    # Addresses.

    async def listen(self, address: str, ports: list[int]) -> list[int]:
        """Listen on the node's ports, so that other machines can test them with `call`. Return the port numbers.

        For port 0, the result has the port that the kernel chose.
        """

        async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            """Note a test call's source address, and answer with the token to show that this agent listens."""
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
                raise ClusterError(
                    f"cannot listen at {address}:{port}: {_describe_error(error)}{remedy}"
                ) from None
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
                _, writer = await asyncio.open_connection(address, port)
                writer.close()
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
        wanted: the patterns of the log files' names
        copies: {file: the fingerprint of the harness' copy}. A fingerprint is [size, checksum] (see `mark`)
        """
        if self._disk:
            disk_files = await self._disk.wait_for("files")
            paths = {file: Path(host_path) for file, (host_path, _) in disk_files.items()}
        else:
            paths = {}
            for folder, _, names in os.walk(directory):
                for name in names:
                    path = Path(folder, name)
                    paths[str(path.relative_to(directory))] = path

        logs = {}
        for file, path in paths.items():
            if not (log_of(file, wanted) and path.is_file()):
                continue
            with contextlib.suppress(FileNotFoundError):
                fingerprint = copies.get(file, [0, None])
                copied_bytes, _ = fingerprint
                # If the file no longer begins like the copy, all of it must be sent again.
                offset = copied_bytes if mark(path, copied_bytes) == fingerprint else 0
                is_complete = offset > 0 and offset == path.stat().st_size
                logs[file] = [str(path), None if is_complete else offset]
        return logs

    async def remove(self, path: str) -> None:
        shutil.rmtree(path)

    # The node.

    async def spawn(
        self, name: str, argv: list[str], env: dict[str, str], directory: str, **how: Any
    ) -> Facts:
        """Start the node, in its own namespaces if the machine allows that, and follow its output from now on.

        how: further options, which are passed on to `ProcessVerbs.spawn`
        """
        for log in strays.LOGS:
            self._sent_bytes.setdefault(f"{name}/{log}", 0)
        argv_on_disk = await self._on_disk(argv)  # This also moves the received files onto the disk.
        # A host is the node's own set of namespaces. `_no_host` says why this machine does not allow one.
        if self._no_host:
            return await super().spawn(name, argv_on_disk, self._environment(env), directory, **how)

        # A host joins the disk's mount namespace by itself, so its command needs no wrapper.
        joins = [f"/proc/{self._disk.pid}/ns/mnt"] if self._disk else []
        working_directory = f"{directory}/disk" if self._disk else directory
        node_host = Host(name, joins, working_directory, tmp=f"{directory}.tmp")
        return await super().spawn(
            name, argv, self._environment(env), directory, **how, host=asdict(node_host)
        )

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
        if do == "harm" and arguments["how"] == "full":
            self._was_filled = True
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

        shaper = Shaper()
        self._shaper = shaper
        # Install a table in this machine's namespace and remove it again, to test that the kernel allows it.
        await shaper.move({"it": {"namespace": "/proc/self/ns/net", "addresses": []}}, [])
        await shaper.move({}, [])

    async def _on_disk(self, argv: list[str]) -> list[str]:
        """Move the received files onto the node's disk, and return `argv` wrapped so that it uses that disk."""
        if self._disk is None:
            return argv
        await self._disk.wait_for("take")
        return self._disk.command(argv)

    def _environment(self, added: dict[str, str]) -> dict[str, str]:
        """Return a node's environment: that of the login on this machine, plus what the system's class adds."""
        dropped_prefixes = ("PYTHONPATH", "SSH_", "SUDO_")
        env = {
            name: value
            for name, value in inherited_environment().items()
            if not name.startswith(dropped_prefixes)
        }
        return env | added | {"PATH": ":".join(filter(None, (added.get("PATH"), self._path)))}


async def call(token: str, caller: str, address: str, ports: list[int]) -> str:
    """Test that a listening agent can be reached on one of these ports. Return "" if so, or else the reason."""

    async def greet(port: int) -> bool:
        reader, writer = await asyncio.open_connection(address, port)
        with contextlib.closing(writer):
            writer.write(f"{token} {caller}\n".encode())
            return await reader.read(64) == f"{token}\n".encode()

    failures = []
    for port in ports:
        try:
            if await asyncio.wait_for(greet(port), DIALED_WITHIN_S):
                return ""
            failures.append(f"{address}:{port}: another server answers")
        except (OSError, asyncio.TimeoutError) as error:
            failures.append(f"{address}:{port}: {_describe_error(error)}")
    return failures[0] if failures else ""


def mark(path: Path, size: int) -> list[int]:
    """Return a fingerprint of a file's first `size` bytes: [size, checksum of the first and last 4 KiB of them]."""
    with path.open("rb") as file:
        ends = [os.pread(file.fileno(), min(size, 4096), offset) for offset in (0, max(0, size - 4096))]
    return [size, zlib.crc32(b"".join(ends))]


def _describe_error(error: Exception) -> str:
    return os.strerror(error.errno) if isinstance(error, OSError) and error.errno else "no answer"


def _append(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("ab") as file:
        file.write(data)


def _read(path: Path, offset: int) -> bytes:
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(CHUNK_BYTES)


def _with_servers(path: str) -> str:
    """Return a PATH that also has the folders in which Linux distributions install servers.

    RabbitMQ's own folder comes first, because its programs on the usual PATH are only wrappers.
    """
    postgres = [*Path("/usr").glob("lib/postgresql/*/bin"), *Path("/usr").glob("pgsql-*/bin")]
    folders = ["/usr/lib/rabbitmq/bin", *path.split(":"), "/usr/local/sbin", "/usr/sbin", "/sbin"]
    folders += [str(folder) for folder in sorted(postgres, reverse=True)]
    return ":".join(filter(os.path.isdir, dict.fromkeys(folders)))


def _enter_mount_namespace() -> None:
    if os.geteuid() != 0:  # root would lose its other rights in a user namespace
        namespaces.become_admin()
    namespaces.unshare(namespaces.MOUNTS)


def _fails(step: Callable[[], object]) -> bool:
    """Run `step` in a child process, and return whether it raises or returns a true value.

    The child is needed because a process cannot leave the namespaces that the step enters.
    """
    if child := os.fork():
        _, status = os.waitpid(child, 0)
        return status != 0
    code = 1
    try:
        if not step():
            code = 0
    finally:
        os._exit(code)


def _prepare_host(work: Path) -> str:
    """Return why the node cannot have its own namespaces. If it can, enter a new mount namespace and return ""."""

    def try_host() -> bool:
        _enter_mount_namespace()
        Host("probe", [], str(work), str(work / "probe.tmp")).enter()
        return _fails(Host.finish)

    if _fails(try_host):
        return "it has no capability SYS_ADMIN" if os.geteuid() == 0 else f"{NO_ROOT}, nor user namespaces"
    _enter_mount_namespace()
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
