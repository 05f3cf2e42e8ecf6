"""Confines all that an app.toml starts. It says what each program may reach, and reports what it has tried."""

from __future__ import annotations

import contextlib
import errno
import json
import os
import re
import socket
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path

from crosswind.clusters.confinement.client import Sandbox
from crosswind.clusters.confinement.connections import Policy, indexes
from crosswind.clusters.confinement.folders import real
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import process_tree, scratch
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.consent import Consent
from crosswind.harness.errors import PlanError
from crosswind.harness.explore.appfile.file import AppFile
from crosswind.harness.explore.appfile.outputs import keep_outputs
from crosswind.harness.explore.appfile.write_advice import advice, read_only_paths
from crosswind.harness.explore.judgement.side_effects import SideEffects
from crosswind.harness.explore.state.file_places import InView
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.account import Effect
from crosswind.reports.words import visible
from crosswind.system.interface import Address

PREPARE = "`prepare`"
RECORDED = "the recorded command"
SETUP = "`setup` of "
_START = "the start of "
# {a kind of store: its usual port, and the usual names of its socket}
_USUAL = {
    "postgres": (5432, (".s.PGSQL.5432",)),
    "mysql": (3306, ("mysqld.sock", "mysql.sock", "mariadb.sock")),
    "mongodb": (27017, ("mongodb-27017.sock",)),
    "rabbitmq": (5672, ()),
    "smtp": (1025, ()),
    "redis": (6379, ("redis.sock", "redis-server.sock", "valkey.sock", "valkey-server.sock")),
}
_SOCKET_FOLDERS = ("/tmp", "/run/postgresql", "/run/mysqld", "/var/lib/mysql", "/run/redis", "/run/valkey")
_ENGINES = ("/var/run/docker.sock", "~/.docker/desktop/docker.sock", f"/run/user/{os.getuid()}/docker.sock")
_INDEX_FILES = (".npmrc", "~/.npmrc", "~/.config/pip/pip.conf", "~/.pip/pip.conf", "/etc/pip.conf")


class Confinement:
    """The confinement of one exploration. Each cluster gets a sandbox, and the jobs share one log.

    links:       the links that `allow_gaps` names
    is_recorded: whether a command runs in the current folder
    """

    def __init__(self, file: AppFile, links: list[Pair], *, is_recorded: bool) -> None:
        self._file = file
        self._links = links
        self._here = real(file.here)
        texts = " ".join([*file.scripts().values(), *dict(file.settings()).values()])
        beside = re.findall(r"(?<![\w.])\.\.(?:/\.\.)*(?:/[\w.-]+)?(?![\w.])", texts)
        self._projects = [self._here, *(it for name in beside if (it := real(self._here / name)).is_dir())]
        self._around = [it for it in self._here.parents if os.path.lexists(it / ".git")][:1]
        if is_recorded:
            self._around.append(Path.cwd())
        self._may_write = [self._writable(it) for it in file.may_write]
        self._strangers = list(process_tree.descendants(os.getpid()))
        self._scratch = scratch.temporary()
        self._log = Path(self._scratch.name, "log")
        self._read = dict[str, None]()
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
        if self._pid != os.getpid():  # a forked job must leave its parent's alone
            self._pid = os.getpid()
            self._sandbox = None
        if not self._sandbox or self._cluster != cluster:
            self._end_sandbox()
            others = [*self._around, real("~")]
            self._sandbox = Sandbox(
                self._projects,
                others,
                self._may_write,
                self._log,
                self._strangers,
                sockets=self._sockets(),
                write_log=self._write_log,
            )
            self._cluster = cluster
            self._warn(self._sandbox.unprotected(), connects="seccomp" in self._sandbox.lacks)
        return self._sandbox

    def _sockets(self) -> list[Path]:
        """Return the Unix sockets that some program may call. Their servers may be in containers."""
        servers = [*self._file.may_reach, *(server for _, server in self._links), *_ENGINES]
        return [self._path(it) for it in servers if "/" in it]

    def _warn(self, phrases: list[str], *, connects: bool) -> None:
        """Say what is unprotected. Raises PlanError if programs could then reach a server that looks like a store."""
        for address in self._stores_at_risk() if connects else ():
            raise PlanError(
                f"a server listens at {address}, and on this machine {phrases[0]}; stop that server, or accept"
                f" that trials may write to it with --may-reach={address}"
            )
        with contextlib.suppress(FileExistsError):
            self._log.with_name("warned").touch(exist_ok=False)
            for phrase in phrases:
                print(f"Not confined: {phrase}", flush=True)
            for sentence in self._sandbox.limits() if self._sandbox else ():
                print(sentence, flush=True)

    def _stores_at_risk(self) -> Iterator[str]:
        allowed = [*self._file.may_reach, *(server for _, server in self._links)]
        # Mail to the developer's own catcher harms nothing.
        for port, names in (it for kind, it in _USUAL.items() if kind != "smtp"):
            if port not in self._file.kept_ports and not Consent().covers(allowed, "127.0.0.1", port):
                if _is_taken(port):
                    yield f"localhost:{port}"
                paths = (f"{folder}/{name}" for folder in _SOCKET_FOLDERS for name in names)
                yield from (it for it in paths if os.path.lexists(it) and it not in allowed)

    def policy(self, program: str, addresses: Mapping[str, Address]) -> Policy:
        """Return what a program may reach. addresses: where the roles' usual addresses lead"""
        file = self._file
        role = program.removeprefix(SETUP)
        leads = dict[object, Address]()
        # A service may have a helper on its own port, and knows the recorder by `front`.
        kept = set(file.kept_ports)
        if role in file.services:
            kept |= {file.services[role].port or 0, *file.entries.values()}
        for name in (*file.services, *file.entries):
            if name in addresses and (port := file.services[name].port):
                leads[port] = addresses[name]
        for name, store in reversed(file.stores.items()):
            if name in addresses and store.store in _USUAL:
                (port, names) = _USUAL[store.store]
                address = addresses[name]
                # A client that is given only a host takes its port from PGPORT or MYSQL_TCP_PORT.
                leads |= dict.fromkeys((port, *names, address.port, f".s.PGSQL.{address.port}"), address)
        caller = role if role in file.roles else CLIENT
        allowed = self.may_reach(caller)
        if file.compose:
            allowed += [*_ENGINES, *os.environ.get("DOCKER_HOST", "").split("://")[1:]]
        if role != program:
            allowed += self._indexes()
        return Policy(
            program,
            {str(usual): str(address) for usual, address in leads.items() if usual not in kept},
            [str(self._path(it)) if "/" in it and not it.startswith("@") else it for it in allowed],
            downloads=role != program,
            is_recorded=program == RECORDED,
            has_view=role not in file.stores,
            # Without services, the commands are the application, and their files are its work.
            notes_writes=bool(file.services) and caller == CLIENT and program != PREPARE,
        )

    def may_reach(self, role: str) -> list[str]:
        return [*self._file.may_reach, *(server for caller, server in self._links if caller == role)]

    def _indexes(self) -> Iterator[str]:
        for name in _INDEX_FILES:
            with contextlib.suppress(OSError):
                lines = self._path(name).read_text("utf-8", "replace").splitlines()
                yield from indexes([f"pip_{it}" for it in lines if not it.startswith(("#", ";"))])

    def files(self, app: App) -> InView:
        return InView(self.sandbox(app.directory), self._here)

    def end_recording(self) -> None:
        """Give the user the new files of the recorded command."""
        if sandbox := self._sandbox:
            changes = sandbox.view.changes()
            written = sandbox.written()
            own = {
                change for change in changes if change in written or not written.isdisjoint(change.parents)
            }
            places = [*self._projects, *self._around]
            if dropped := keep_outputs(sandbox.view, {it: changes[it] for it in own}, places):
                names = ", ".join(map(self._name, dropped[:3])) + (", …" if dropped[3:] else "")
                print(f"{RECORDED} has changed only a private copy of {names}; see `may_write`", flush=True)

    def note_refusal(self, role: str, address: str, *, is_starting: bool) -> None:
        line = json.dumps(
            {"program": _START + role if is_starting else role, "address": address, "is_allowed": False}
        )
        if line not in self._read:
            with self._log.open("a") as log:
                log.write(f"{line}\n")

    def watch(self) -> SideEffects:
        """Return what is new since the last call."""
        lines = dict.fromkeys(it for it in self._log.read_text().split("\n")[:-1] if it not in self._read)
        self._read |= lines
        calls = [(it["program"], it["address"], it["is_allowed"]) for it in map(json.loads, lines)]
        return SideEffects(
            [self._refusal(program, address) for program, address, is_allowed in calls if not is_allowed],
            [
                (role, address)
                for role, address, is_allowed in calls
                if is_allowed and role in self._file.roles
            ],
        )

    def _name(self, path: Path) -> str:
        name = path.relative_to(self._here) if path.is_relative_to(self._here) else path
        return visible(bytes(name).decode(errors="replace"))

    def _refusal(self, program: str, address: str) -> tuple[str, Effect]:
        address = visible(os.fsencode(address).decode(errors="replace"))
        stand_in = (
            "a service, or name its host in `stubs`"
            if self._file.compose
            else 'a role, such as a store or a "stub"'
        )
        sentence = (
            f"{program} was refused a connection to {address}, which is no role and may hold your data; give it"
            f' the address of {stand_in}, or let it write there with may_reach = ["{address}"]'
            if address
            else f"{program} was refused a connection, since it hides its memory and so the address; run it as"
            " the same user as Crosswind, without setuid and file capabilities"
        )
        # These have succeeded all the same, or else there is no verdict.
        return sentence, Effect.INCOMPLETE if program.startswith((PREPARE, SETUP, _START)) else Effect.UNKNOWN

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
        refused = [json.loads(line) for line in self._write_log.read_text().split("\n")[:-1]]
        if refused:
            program = refused[0][0]
            paths = [Path(path) for _, path in refused]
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
        """Remove the view. Print the refusals that no result has, since they may be why a start has failed."""
        with self._scratch:
            self._end_sandbox()
            for sentence, _ in self.watch().refusals:
                print(sentence, flush=True)


def _is_taken(port: int) -> bool:
    """Tell whether a server has this port of localhost, without calling it."""
    # Only Linux lets an address collide with a listener on all addresses.
    for host in ("127.0.0.1", "::1", *(() if sys.platform == "linux" else ("0.0.0.0", "::"))):
        try:
            socket.create_server(
                (host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET
            ).close()
        except OSError as error:
            if error.errno == errno.EADDRINUSE:
                return True
    return False
