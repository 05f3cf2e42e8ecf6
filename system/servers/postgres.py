"""PostgreSQL as a role."""

from __future__ import annotations

import contextlib
import ctypes
import re
import shutil
import socket
import struct
import sys
from collections.abc import Sequence
from pathlib import Path

from crosswind.system.interface import Node, Start
from crosswind.system.servers.programs import ANSWER_S
from crosswind.system.servers.templates import copying

_IPC_RMID = 0
# Without a UTF-8 locale, lower() and ILIKE know only ASCII. These are installed everywhere.
_LOCALE = "en_US.UTF-8" if sys.platform == "darwin" else "C.UTF-8"
# PostgreSQL does not start with a lock file that a crash has left empty. Remove that first, as an operator would.
UNLOCK_POSTGRES = (
    "sh",
    "-c",
    'grep -qs "^[0-9]" data/postmaster.pid || rm -f data/postmaster.pid; exec "$@"',
    "sh",
)


class Postgres:
    """A role that starts a PostgreSQL server without a password.

    Other roles reach it by the placeholder of its name, here at postgresql://postgres@{db}/postgres.

        class Shop(crosswind.System):
            roles = {"db": crosswind.Postgres(max_connections=20)}

    user: the name of its superuser. settings: of postgresql.conf, such as max_connections=20
    """

    ports = {"sql": 5432}

    def __init__(self, *, port: int = 5432, user: str = "postgres", **settings: object) -> None:
        self.ports = {"sql": port}
        self.user = user
        self.settings = settings
        self._initdb = _initdb()
        self.requires = {str(self._initdb): "apt install postgresql"}

    def start(self, node: Node, nodes: Sequence[Node]) -> Start:
        """Return how to start PostgreSQL, and how to create its data directory before the first start."""
        listen = node.listen["sql"]
        settings = {
            "listen_addresses": listen.host,
            "port": listen.port,
            "hba_file": "hba.conf",
            "unix_socket_directories": "",
            "shared_buffers": "16MB",
            "dynamic_shared_memory_type": "mmap",  # a killed server would leave files in /dev/shm
        } | self.settings
        options = [f"--{name}={value}" for name, value in settings.items()]
        server = self._initdb.with_name("postgres")

        setup: Sequence[object] = [
            self._initdb,
            "--no-sync",
            f"--locale={_LOCALE}",
            "-EUTF8",
            "-Atrust",
            "-U",
            self.user,
            "data",
        ]
        # Copy a cached data directory instead of running initdb each time. The arguments of initdb select the copy.
        # A subclass that overrides this method gets the plain command, since it may read or change that command.
        if type(self).start is Postgres.start:
            initdb_command = setup
            setup = copying(initdb_command, server, settings=initdb_command)
        return Start(
            [*UNLOCK_POSTGRES, server, "-D", "data", *options],
            files={"hba.conf": "host all,replication all all trust\n"},
            setup=setup,
            root=False,
        )

    def ready(self, node: Node) -> bool:
        """Return whether the server lets a user log in. An open port is not enough: it is open during recovery too."""
        parameters = f"user\0{self.user}\0database\0postgres\0\0".encode()
        # A startup message has its length, the protocol's version 3.0, and the parameters.
        startup = struct.pack("!IHH", 8 + len(parameters), 3, 0) + parameters
        terminate = b"X\0\0\0\4"
        with socket.create_connection((node.host, node.port), ANSWER_S) as server:
            server.sendall(startup + terminate)
            accepts_login = server.recv(4096).startswith(b"R")  # an authentication message, and not an error
        if accepts_login:
            _free_at_exit(node.directory / "data" / "postmaster.pid")
        return accepts_login


def _free_at_exit(pid_file: Path) -> None:
    """Mark the server's System V shared memory segment for removal when its last process exits.

    Otherwise a killed server would leave the segment behind.
    """
    with contextlib.suppress(OSError, IndexError, ValueError):
        # The seventh line of the file has the segment's key and id.
        key, segment = map(int, pid_file.read_text().splitlines()[6].split())
        libc = ctypes.CDLL(None)
        if libc.shmget(ctypes.c_int(key), ctypes.c_size_t(0), 0) == segment:
            libc.shmctl(segment, _IPC_RMID, None)


def _initdb() -> Path:
    """Return the initdb on PATH, or else the newest one in the directories where Debian and Red Hat install it."""
    if on_path := shutil.which("initdb"):
        return Path(on_path).resolve()

    def version(path: Path) -> list[int]:
        return [int(number) for number in re.findall(r"\d+", str(path))]

    usr = Path("/usr")
    installed = [*usr.glob("lib/postgresql/*/bin/initdb"), *usr.glob("pgsql-*/bin/initdb")]
    return max(installed, key=version, default=Path("initdb"))
