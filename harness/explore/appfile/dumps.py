"""The stores of an app.toml, which load their dumps when they start."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.harness.explore.appfile.file import StoreRole
from crosswind.harness.explore.appfile.urls import UNSET
from crosswind.system.interface import Node
from crosswind.system.servers import MySQL, Postgres, Redis, Stub

# The developer's own servers often have the usual ports on all addresses.
_POSTGRES_PORT, _MYSQL_PORT, _REDIS_PORT, _STUB_PORT = 15432, 13306, 16379, 18099


def store(name: str, role: StoreRole, here: Path) -> object:
    """Return the server for one store of an app.toml."""
    if role.store == "postgres":
        return _Postgres(name, role)
    if role.store == "mysql":
        return _MySQL(name, role)
    return Redis(port=_REDIS_PORT) if role.store == "redis" else Stub(files=here, port=_STUB_PORT)


class _Postgres(Postgres):
    def __init__(self, name: str, role: StoreRole) -> None:
        super().__init__(port=_POSTGRES_PORT, fsync="off")
        self._name, self._role = name, role

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Create the database, and load the dump."""
        node = next(it for it in nodes if it.role == self._name)
        at, tools = node.listen["sql"], self._initdb.parent
        server = f"postgresql://postgres@{at}/{{}}?sslmode=disable".format
        database, dump = self._role.database or "postgres", self._role.dump
        if database != "postgres":
            _load(
                self._name, [tools / "psql", "-X", server("postgres"), "-c", f'CREATE DATABASE "{database}"']
            )
        if dump:
            with dump.open("rb") as file:
                is_archive = file.read(5) == b"PGDMP"
            restore = [tools / "pg_restore", "--no-owner", "--no-acl", "-d", server(database)]
            _load(self._name, restore if is_archive else [tools / "psql", "-Xq", server(database)], dump)


class _MySQL(MySQL):
    def __init__(self, name: str, role: StoreRole) -> None:
        super().__init__(port=_MYSQL_PORT, database=role.database or "test")
        self._name, self._dump = name, role.dump

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Load the dump."""
        if self._dump:
            at = next(it for it in nodes if it.role == self._name).listen["sql"]
            options = (
                "--no-defaults",
                "--protocol=tcp",
                f"-h{at.host}",
                f"-P{at.port}",
                "-uroot",
                "--password=",
            )
            _load(self._name, ["mysql", *options, self.database], self._dump)


def _load(name: str, command: Sequence[object], dump: Path | None = None) -> None:
    """Run a database's client on a dump. Raises ClusterError."""
    unpack = "gunzip -c" if dump and dump.suffix == ".gz" else "cat"
    script = f'set -o pipefail; {UNSET}; {unpack} <"$0" | LC_ALL=C "$@" >/dev/null'
    done = subprocess.run(
        ["bash", "-c", script, dump or "/dev/null", *map(str, command)],
        capture_output=True,
        text=True,
        errors="replace",
        check=False,
    )
    lines = done.stderr.strip().splitlines()
    # The dump's owners do not exist here, and the superuser needs no grants.
    errors = [
        it for it in lines if "ERROR" in it and not re.search(r'role ".*" (does not|already) exist', it)
    ]
    if errors or done.returncode:
        said = (errors or lines or [f"exit code {done.returncode}"])[0]
        raise ClusterError(
            f"roles.{name}.dump cannot be loaded: {said:.300}; write it with pg_dump or mysqldump"
        )
