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
        at = node.listen["sql"]
        settings = {
            "listen_addresses": at.host,
            "port": at.port,
            "hba_file": "hba.conf",
            "unix_socket_directories": "",
            "shared_buffers": "16MB",
            "dynamic_shared_memory_type": "mmap",  # a killed server would leave files in /dev/shm
        } | self.settings
        options = [f"--{name}={value}" for name, value in settings.items()]
        server = self._initdb.with_name("postgres")
        setup = [
            self._initdb,
            "--no-sync",
            f"--locale={_LOCALE}",
            "-EUTF8",
            "-Atrust",
            "-U",
            self.user,
            "data",
        ]
        return Start(
            [*UNLOCK_POSTGRES, server, "-D", "data", *options],
            files={"hba.conf": "host all,replication all all trust\n"},
            # A subclass may read or change the setup.
            setup=copying(setup, server, setup) if type(self).start is Postgres.start else setup,
            root=False,
        )

    def ready(self, node: Node) -> bool:
        """Return whether the server lets a user log in. An open port is not enough: it is open during recovery too."""
        login = f"user\0{self.user}\0database\0postgres\0\0".encode()
        with socket.create_connection((node.host, node.port), ANSWER_S) as server:
            server.sendall(struct.pack("!IHH", 8 + len(login), 3, 0) + login + b"X\0\0\0\4")
            admits = server.recv(4096).startswith(b"R")
        if admits:
            _free_at_exit(node.directory / "data" / "postmaster.pid")
        return admits


def _free_at_exit(pid_file: Path) -> None:
    """Mark the server's System V shared memory segment for removal when its last process exits.

    Otherwise a killed server would leave the segment behind.
    """
    with contextlib.suppress(OSError, IndexError, ValueError):
        key, segment = map(int, pid_file.read_text().splitlines()[6].split())
        libc = ctypes.CDLL(None)
        if libc.shmget(ctypes.c_int(key), ctypes.c_size_t(0), 0) == segment:
            libc.shmctl(segment, _IPC_RMID, None)


def _initdb() -> Path:
    """Return the initdb on PATH, or else the newest one in the directories where Debian and Red Hat install it."""
    if found := shutil.which("initdb"):
        return Path(found).resolve()
    kept = [path for at in ("lib/postgresql/*", "pgsql-*") for path in Path("/usr").glob(f"{at}/bin/initdb")]
    return max(kept, key=lambda path: list(map(int, re.findall(r"\d+", str(path)))), default=Path("initdb"))
