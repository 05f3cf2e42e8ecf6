"""Confines every program that an app.toml starts: decides what each may reach, and reports what each has tried.

A confined program writes to a *view*, a private copy of the user's folders, and so leaves the real files unchanged.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import re
import socket
import sys
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from crosswind.applications.appfile.file import AppFile
from crosswind.applications.appfile.outputs import keep_outputs
from crosswind.applications.appfile.write_advice import advice, read_only_paths
from crosswind.applications.judgement.search.side_effects import SideEffects
from crosswind.applications.sandbox.confinement.client import Sandbox
from crosswind.applications.sandbox.confinement.connections import NAME_SERVER, Policy, indexes
from crosswind.applications.sandbox.confinement.folders import real
from crosswind.applications.stores.file_places import InView
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import process_tree, scratch
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.consent import Consent
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.account import Effect
from crosswind.reports.words import visible
from crosswind.system.interface import Address

TASK = "tasks."
PREPARE = "`prepare`"
RECORDED = "the recorded command"
SETUP = "`setup` of "
_START = "the start of "
# {a kind of store: its usual port, and the usual names of its socket}
_USUAL_ADDRESSES = {
    "postgres": (5432, (".s.PGSQL.5432",)),
    "mysql": (3306, ("mysqld.sock", "mysql.sock", "mariadb.sock")),
    "mongodb": (27017, ("mongodb-27017.sock",)),
    "rabbitmq": (5672, ()),
    "smtp": (1025, ()),
    "redis": (6379, ("redis.sock", "redis-server.sock", "valkey.sock", "valkey-server.sock")),
}
_SOCKET_FOLDERS = ("/tmp", "/run/postgresql", "/run/mysqld", "/var/lib/mysql", "/run/redis", "/run/valkey")
_DOCKER_SOCKETS = (
    "/var/run/docker.sock",
    "~/.docker/desktop/docker.sock",
    f"/run/user/{os.getuid()}/docker.sock",
)
_INDEX_FILES = (".npmrc", "~/.npmrc", "~/.config/pip/pip.conf", "~/.pip/pip.conf", "/etc/pip.conf")


class Confinement:
    """The confinement of one exploration. Each cluster gets a sandbox, and the jobs share one log.

    links:       the links that `allow_gaps` names
    is_recorded: whether a command runs in the current folder
    hidden_servers: for an isolated copy of the application, the servers that listen outside
    """

    def __init__(
        self,
        file: AppFile,
        links: list[Pair],
        *,
        is_recorded: bool,
        hidden_servers: Sequence[str] | None = None,
    ) -> None:
        self._hidden_servers = hidden_servers
        # Whether the recorded command has made changes that only its private view has.
        self.has_private_changes = False
        self._file = file
        self._links = links
        self._here = real(file.here)

        # The projects are the file's folder, and the folders beside it that its commands name, such as "../api".
        texts = " ".join([*file.scripts().values(), *dict(file.settings()).values()])
        self._projects = [self._here]
        # The pattern matches one or more "..", and at most one folder name after them.
        for relative_path in re.findall(r"(?<![\w.])\.\.(?:/\.\.)*(?:/[\w.-]+)?(?![\w.])", texts):
            folder = real(self._here / relative_path)
            if folder.is_dir():
                self._projects.append(folder)
        # The sandbox also covers the nearest enclosing Git repository, and the folder of a recorded command.
        repositories = [folder for folder in self._here.parents if os.path.lexists(folder / ".git")]
        self._outer_folders = repositories[:1]
        if is_recorded:
            self._outer_folders.append(Path.cwd())

        self._may_write = [self._writable(text) for text in file.may_write]
        self._earlier_pids = list(process_tree.descendants(os.getpid()))
        self._scratch = scratch.temporary()
        self._log = Path(self._scratch.name, "log")
        self._seen_log_lines = dict[str, None]()
        self._log.touch()
        self._write_log = self._log.with_name("writes")
        self._write_log.touch()
        self._sandbox: Sandbox | None = None
        self._cluster: Path | None = None
        self._pid = os.getpid()
        if sys.platform != "linux":
            self._warn(
                ["commands can reach any server, and change your files (this needs Linux)"], connects=True
            )

    @property
    def folders(self) -> list[Path]:
        """Return the folders of the project, and those around it that programs may use."""
        return [*self._projects, *self._outer_folders]

    def _path(self, text: str) -> Path:
        return real(text if text.startswith("~") else self._here / text)

    def _writable(self, text: str) -> Path:
        """Return a path of `may_write`. Only one that exists can be exempted, so a missing one is made."""
        path = self._path(text)
        try:
            if not path.exists():
                is_file = path.suffix and not text.endswith("/")
                (path.parent if is_file else path).mkdir(parents=True, exist_ok=True)
                path.touch()
        except OSError as error:
            raise PlanError(
                f"{self._file.path}: may_write: {path}: {error.strerror}; create it first"
            ) from None
        return path

    def sandbox(self, cluster: Path) -> Sandbox:
        """Return the sandbox of the cluster with this directory. Raises PlanError or ClusterError."""
        # A forked job inherits its parent's sandbox, and must not close it. So it forgets it, and makes its own.
        if self._pid != os.getpid():
            self._pid = os.getpid()
            self._sandbox = None
        if not self._sandbox or self._cluster != cluster:
            self._end_sandbox()
            other_folders = [*self._outer_folders, real("~")]
            self._sandbox = Sandbox(
                self._projects,
                other_folders,
                self._may_write,
                self._log,
                self._earlier_pids,
                sockets=self._sockets(),
                write_log=self._write_log,
            )
            self._cluster = cluster
            # Connections are confined by seccomp, so they are unprotected if this machine lacks it.
            self._warn(self._sandbox.unprotected(), connects="seccomp" in self._sandbox.lacks)
        return self._sandbox

    def _sockets(self) -> list[Path]:
        """Return the Unix sockets that some program may call. Their servers may be in containers."""
        servers = [*self._file.may_reach, *(server for _, server in self._links), *_DOCKER_SOCKETS]
        return [self._path(server) for server in servers if "/" in server]

    def _warn(self, phrases: list[str], *, connects: bool) -> None:
        """Print what this machine cannot confine. Only the first job prints it.

        phrases:  one phrase for each missing protection. If `connects` is set, the first is about connections
        connects: whether connections are unconfined. Then raise PlanError if a server listens at the usual address of
                  a store, because trials could write to it
        """
        address = next(self._stores_at_risk(), None) if connects else None
        if address:
            raise PlanError(
                f"a server listens at {address}, and on this machine {phrases[0]}; stop that server, or accept"
                f" that trials may write to it with --may-reach={address}"
            )
        # Only the first job can create this file. For the others, FileExistsError skips the printing.
        with contextlib.suppress(FileExistsError):
            self._log.with_name("warned").touch(exist_ok=False)
            for phrase in phrases:
                print(f"Not confined: {phrase}", flush=True)
            if self._sandbox:
                for sentence in self._sandbox.limits():
                    print(sentence, flush=True)

    def _stores_at_risk(self) -> Iterator[str]:
        """Yield the usual addresses of stores at which a server listens, unless the user has allowed them."""
        allowed = [*self._file.may_reach, *(server for _, server in self._links)]
        for kind, (port, socket_names) in _USUAL_ADDRESSES.items():
            if kind == "smtp":  # mail to the developer's own catcher harms nothing
                continue
            if port in self._file.kept_ports or Consent().covers(allowed, "127.0.0.1", port):
                continue
            if _is_taken(port):
                yield f"localhost:{port}"
            paths = (f"{folder}/{name}" for folder in _SOCKET_FOLDERS for name in socket_names)
            yield from (path for path in paths if os.path.lexists(path) and path not in allowed)

    def policy(self, program: str, addresses: Mapping[str, Address]) -> Policy:
        """Return what a program may reach.

        program:   the name of a role, SETUP followed by such a name, or the name of a command, such as PREPARE
        addresses: where the roles' usual addresses lead
        """
        file = self._file
        role = program.removeprefix(SETUP)
        is_setup = role != program
        caller = role if role in file.roles else CLIENT
        redirects = self._redirects(role, addresses)

        allowed = self.may_reach(caller)
        if file.compose:
            # DOCKER_HOST is a URL such as unix:///run/docker.sock. The part after its scheme is the server.
            allowed += [*_DOCKER_SOCKETS, *os.environ.get("DOCKER_HOST", "").split("://")[1:]]
        if is_setup:
            allowed += self._indexes()
        # The path of a socket is made absolute. A name that starts with @ is an abstract socket, and has no path.
        allowed = [
            str(self._path(server)) if "/" in server and not server.startswith("@") else server
            for server in allowed
        ]
        return Policy(
            program,
            redirects,
            allowed,
            downloads=is_setup,
            is_recorded=program == RECORDED,
            hidden_servers=self._hidden_servers,
            has_view=role not in file.stores,
            # Without services, the commands are the application, and their files are its work.
            notes_writes=bool(file.services)
            and caller == CLIENT
            and program != PREPARE
            and not program.startswith(TASK),
        )

    def _redirects(self, role: str, addresses: Mapping[str, Address]) -> dict[str, str]:
        """Return {a usual port or socket name: the address of the role to which a program's connections go}."""
        file = self._file
        redirects = dict[object, Address]()
        ports = {
            key: port
            for name, service in file.services.items()
            for key, port in service.endpoints(name).items()
        }
        # If two services have the same port, a recorded one wins.
        for key in (*ports, *file.entries):
            if key in addresses and key in ports:
                redirects[ports[key]] = addresses[key]
        # In reverse order, the first store of each kind wins.
        for name, store in reversed(file.stores.items()):
            if name in addresses and store.store in _USUAL_ADDRESSES:
                port, socket_names = _USUAL_ADDRESSES[store.store]
                address = addresses[name]
                # A client that is given only a host takes its port from PGPORT or MYSQL_TCP_PORT.
                redirects |= dict.fromkeys((port, address.port), address)
                # A store that was killed calls its old socket file, to learn whether another server uses it. If a
                # proxy answered that call, the store would refuse to start. So only other programs are redirected.
                if role not in file.stores:
                    redirects |= dict.fromkeys((*socket_names, f".s.PGSQL.{address.port}"), address)

        # The ports that a Compose file publishes are never redirected. For a service, two more are not: its own port,
        # on which it may run a helper process, and the recorder's port, which it knows from the key `front`.
        kept_ports = set(file.kept_ports)
        if role in file.services:
            kept_ports |= {*file.services[role].endpoints(role).values(), *file.entries.values()}
        return {str(usual): str(address) for usual, address in redirects.items() if usual not in kept_ports}

    def may_reach(self, role: str) -> list[str]:
        return [*self._file.may_reach, *(server for caller, server in self._links if caller == role)]

    def _indexes(self) -> Iterator[str]:
        """Yield the package indexes that the user's settings of npm and pip name."""
        for name in _INDEX_FILES:
            with contextlib.suppress(OSError):
                lines = self._path(name).read_text("utf-8", "replace").splitlines()
                yield from indexes([f"pip_{line}" for line in lines if not line.startswith(("#", ";"))])

    def files(self, app: App) -> InView:
        return InView(self.sandbox(app.directory), self._here)

    def end_recording(self) -> None:
        """Copy the new files that the recorded command has written from the private view to the user's folders."""
        sandbox = self._sandbox
        if not sandbox:
            return
        # `changes` is {a file that has changed in the private view: whether it is new}. Services change files too, so
        # keep only those that the command has written itself, or that lie in a folder that it has written.
        changes = sandbox.view.changes()
        written_paths = sandbox.written()
        outputs = {
            path: is_new
            for path, is_new in changes.items()
            if path in written_paths or not written_paths.isdisjoint(path.parents)
        }
        dropped_files = keep_outputs(sandbox.view, outputs, [*self._projects, *self._outer_folders])
        if dropped_files:
            self.has_private_changes = True
            names = ", ".join(map(self._name, dropped_files[:3]))
            if len(dropped_files) > 3:
                names += ", …"
            print(f"{RECORDED} has changed only a private copy of {names}; see `may_write`", flush=True)

    def note_refusal(self, role: str, address: str, *, is_starting: bool) -> None:
        line = json.dumps(
            {"program": _START + role if is_starting else role, "address": address, "is_allowed": False}
        )
        if line not in self._seen_log_lines:
            with self._log.open("a") as log:
                log.write(f"{line}\n")

    def watch(self) -> SideEffects:
        """Return the connections that were refused or allowed since the last call."""
        complete_lines = self._log.read_text().split("\n")[:-1]
        new_lines = dict.fromkeys(line for line in complete_lines if line not in self._seen_log_lines)
        self._seen_log_lines |= new_lines
        refusals = []
        allowed_calls = []
        for call in map(json.loads, new_lines):
            if not call["is_allowed"]:
                refusals.append(self._refusal(call["program"], call["address"]))
            elif call["program"] in self._file.roles:
                allowed_calls.append((call["program"], call["address"]))
        return SideEffects(refusals, allowed_calls)

    def _name(self, path: Path) -> str:
        name = path.relative_to(self._here) if path.is_relative_to(self._here) else path
        return visible(bytes(name).decode(errors="replace"))

    def _refusal(self, program: str, address: str) -> tuple[str, Effect]:
        """Return the sentence about a refused connection, and its effect on the verdict. address: "" if unknown"""
        if address == NAME_SERVER:
            sentence = (
                f"{program} looked up a host name on a copy that has no network, so its call to that host was not"
                " seen; use --jobs 1 to see it"
            )
            return sentence, Effect.INCOMPLETE
        address = visible(os.fsencode(address).decode(errors="replace"))
        if self._file.compose:
            stand_in = "a service, or name its host in `stubs`"
        else:
            stand_in = 'a role, such as a store or a "stub"'
        if address:
            sentence = (
                f"{program} was refused a connection to {address}, which is no role and may hold your data; give it"
                f' the address of {stand_in}, or let it write there with may_reach = ["{address}"]'
            )
        else:
            sentence = (
                f"{program} was refused a connection, since it hides its memory and so the address; run it as"
                " the same user as Crosswind, without setuid and file capabilities"
            )
        # A preparation, a setup or a start has succeeded despite the refusal, or else there would be no verdict.
        has_succeeded = program.startswith((PREPARE, SETUP, _START))
        return sentence, Effect.INCOMPLETE if has_succeeded else Effect.UNKNOWN

    @contextlib.contextmanager
    def advising(self) -> Iterator[None]:
        """Name the writes that confinement has prevented: in the error that ends the block, or else after it."""
        try:
            yield
        except (ClusterError, PlanError) as error:
            if sentence := self._write_advice(str(error)):
                error.args = (f"{error}\n{sentence}",)
            raise
        if sentence := self._write_advice(""):
            print(sentence, flush=True)

    def _write_advice(self, output: str) -> str | None:
        """Return advice on the writes that the warden has noted, or else on those that a program's output names."""
        refused_writes = [json.loads(line) for line in self._write_log.read_text().split("\n")[:-1]]
        if refused_writes:
            program, _ = refused_writes[0]
            paths = [Path(path) for _, path in refused_writes]
        else:
            program = "a program"
            paths = [] if self._file.compose else read_only_paths(output)
        return advice(program, paths, self._file.may_write) if paths else None

    def _end_sandbox(self) -> None:
        sandbox = self._sandbox
        self._sandbox = None
        if sandbox:
            sandbox.close()

    def close(self) -> None:
        """End the sandbox, and print the refusals that are in no result yet, since they may explain a failed start."""
        with self._scratch:
            self._end_sandbox()
            for sentence, _ in self.watch().refusals:
                print(sentence, flush=True)


def _is_taken(port: int) -> bool:
    """Tell whether a server has this port of localhost, without calling it."""
    hosts = ["127.0.0.1", "::1"]
    # Only Linux lets an address collide with a listener on all addresses.
    if sys.platform != "linux":
        hosts += ["0.0.0.0", "::"]
    for host in hosts:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            socket.create_server((host, port), family=family).close()
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                return True
    return False
