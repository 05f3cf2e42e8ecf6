"""The stores of an app.toml, which load their dumps when they start."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO

from crosswind.clusters.errors import ClusterError
from crosswind.harness.explore.appfile.dump_files import UNREADABLE, BadDump, Script, database_of, opened
from crosswind.harness.explore.appfile.file import StoreRole
from crosswind.system.interface import Address, Node
from crosswind.system.servers import Minio, MongoDB, MySQL, Postgres, RabbitMQ, Redis, Smtp, Stub
from crosswind.system.servers.programs import find_program

# The developer's own servers often have the usual ports on all addresses.
_POSTGRES_PORT = 15432
_MYSQL_PORT = 13306
_REDIS_PORT = 16379
_MONGODB_PORT = 17017
_STUB_PORT = 18099
_RABBITMQ_PORT = 15673
# These errors, each followed by its statement, lose nothing: they come from --clean, or from a newer pg_dump.
_HARMLESS = re.compile(
    r'(?:role ".*"|database ".*"|schema "public") already exists|.*parameter "transaction_timeout"'
    r"|function pg_catalog.pg_restore_\w+_stats|invalid command \\(?:un)?restrict"
    r"|cannot drop the currently open|current user cannot be dropped"
    r"|.* does not exist\n(?s:.*)STATEMENT: +(?:DROP |ALTER TABLE .* DROP )"
)
_DROP_DATABASES = r"""select format('drop database %I', datname) from pg_database where not datistemplate \gexec
    create database postgres;"""


def store(name: str, role: StoreRole, here: Path) -> object:
    """Return the server for one store of an app.toml."""
    if role.store == "postgres":
        return _Postgres(name, role)
    if role.store == "mysql":
        return _MySQL(name, role)
    if role.store == "redis":
        return Redis(port=_REDIS_PORT)
    if role.store in ("mongodb", "rabbitmq"):
        return MongoDB(port=_MONGODB_PORT) if role.store == "mongodb" else RabbitMQ(port=_RABBITMQ_PORT)
    if role.store in ("s3", "smtp"):
        return Minio() if role.store == "s3" else Smtp()
    return Stub(files=here, port=_STUB_PORT, idempotency_key=role.idempotency_key)


class _Postgres(Postgres):
    def __init__(self, name: str, role: StoreRole) -> None:
        super().__init__(port=_POSTGRES_PORT, fsync="off")
        self._name = name
        self._role = role

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Create the database, and load the dump."""
        at = next(node for node in nodes if node.role == self._name).listen["sql"]
        database = self._role.database or "postgres"
        with _loading(self._name) as (script, sql):
            own = self._read(self._role.dump, script, sql) if self._role.dump else ""
            first = "postgres" if own else database
            # An owner may have been a superuser, on whose rights its functions and views rely.
            roles = dict.fromkeys(sorted(script.owners - {"postgres"}), "superuser")
            before = ""
            while self._role.dump or first != "postgres":
                before += "".join(f"create role {_quoted(it)} login {kind};" for it, kind in roles.items())
                self._psql(at, "template1", f"{before} create database {_quoted(first)};")
                errors = self._psql(at, first, sql)
                missing = {name for it in errors for name in re.findall(r'^role "(.*)" does not exist', it)}
                if missing <= roles.keys():
                    self._check(errors, script)
                    break
                roles = dict.fromkeys(sorted(missing), "") | roles
                before = _DROP_DATABASES
            if own and own != database:
                old = _quoted(own)
                new = _quoted(database)
                renaming = f"drop database if exists {new}; alter database {old} rename to {new};"
                self._check(self._psql(at, "template1", f"{renaming} create database postgres"), script)
            if self._role.user:  # the server asks for no password
                self._check(
                    self._psql(at, database, f"create role {_quoted(self._role.user)} login superuser"),
                    script,
                )
            if roles:
                names = ", ".join(f"{it} ({kind})" if kind else it for it, kind in roles.items())
                script.notes.add(f"the roles that it names were created: {names}")

    def _read(self, dump: Path, script: Script, sql: IO[bytes]) -> str:
        """Write a dump's SQL into a file, and return the database that it creates for itself, if any."""
        with opened(dump) as file, TemporaryFile() as archive, TemporaryFile() as text:
            is_archive = file.read(7).startswith((b"PGDMP", b"toc.dat"))
            file.seek(0)
            if is_archive:
                shutil.copyfileobj(file, archive)
                remedy = "if it is whole, write it as plain SQL, which an older PostgreSQL reads too"
                _run([self._initdb.with_name("pg_restore"), "--no-tablespaces", "-f-"], archive, remedy, text)
                text.seek(0)
            sql.writelines(script.postgres(text if is_archive else file))
        return database_of(dump)

    def _psql(self, at: Address, database: str, sql: str | IO[bytes]) -> list[str]:
        """Run SQL to its end, and return its errors, each with its statement."""
        command = [
            self._initdb.with_name("psql"),
            "-Xqb",
            "-f-",
            f"-h{at.host}",
            f"-p{at.port}",
            "-Upostgres",
            "-d",
            database,
        ]
        output = _run(command, sql, "write it with pg_dump").stderr.decode(errors="replace")
        errors = re.split(r"(?m)^psql:\S+ (?:ERROR|error): +", output)[1:]
        return [it for it in errors if not _HARMLESS.match(it)]

    def _check(self, errors: Sequence[str], script: Script) -> None:
        for error in errors:
            reason = error.splitlines()[0]
            if not re.search(r"STATEMENT: +CREATE DATABASE", error):
                raise BadDump(
                    f"{reason:.300}; use pg_dump, and put a PostgreSQL with its version and extensions on PATH"
                )
            script.notes.add(f"its database has this server's default locale and options ({reason})")


class _MySQL(MySQL):
    def __init__(self, name: str, role: StoreRole) -> None:
        super().__init__(port=_MYSQL_PORT, database=role.database or "test")
        self._name = name
        self._role = role
        self._dump = role.dump

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Create the user, and load the dump."""
        if not (self._dump or self._role.user):
            return
        at = next(node for node in nodes if node.role == self._name).listen["sql"]
        client = [
            find_program("mysql", "mariadb"),
            "--no-defaults",
            "--protocol=tcp",
            f"-h{at.host}",
            f"-P{at.port}",
        ]
        client += ["-uroot", "--password=", "--default-character-set=utf8mb4", self.database]
        remedy = "write it with mysqldump, and put a server of its kind and version on PATH"
        if user := self._role.user:
            password = re.sub(r"['\\]", r"\\\g<0>", self._role.password)
            with _loading(self._name):
                login = f"create user `{user}` identified by '{password}'; grant all on *.* to `{user}`"
                _run(client, login, "choose another `user`")
        if not self._dump:
            return
        with _loading(self._name) as (script, sql), opened(self._dump) as file:
            listing = "select * from information_schema.collation_character_set_applicability"
            collations = set(_run(client, listing, remedy).stdout.split())
            own = database_of(self._dump)
            if own:  # so that the dump's own statement chooses the character set
                sql.write(f"DROP DATABASE `{self.database}`;".encode())
            sql.writelines(script.mysql(file, collations, (own, self.database)))
            sql.write(f"\n;CREATE DATABASE IF NOT EXISTS `{self.database}`;".encode() if own else b"")
            _run(client, sql, remedy)


@contextmanager
def _loading(name: str) -> Iterator[tuple[Script, IO[bytes]]]:
    """Yield a script and a file for its SQL, and then print its notes. Raises ClusterError."""
    script = Script()
    try:
        with TemporaryFile() as sql:
            yield script, sql
    except BadDump as error:
        raise ClusterError(f"roles.{name}.dump cannot be loaded: {error}") from None
    except UNREADABLE as error:
        raise ClusterError(f"roles.{name}.dump cannot be read: {error}; write it again") from None
    for note in sorted(script.notes):
        _print_once(f"roles.{name}.dump: {note}")


@cache
def _print_once(line: str) -> None:
    print(line, file=sys.stderr, flush=True)


def _run(
    command: Sequence[object], source: str | IO[bytes], remedy: str, output: IO[bytes] | None = None
) -> subprocess.CompletedProcess[bytes]:
    """Run a database's client, without the variables that could lead it to another server. Raises BadDump."""
    if not shutil.which(str(command[0])):
        raise BadDump(f"there is no program {command[0]}; install the database's client")
    if not isinstance(source, str):
        source.flush()
        os.lseek(source.fileno(), 0, os.SEEK_SET)
    done = subprocess.run(
        list(map(str, command)),
        input=source.encode() if isinstance(source, str) else None,
        stdin=None if isinstance(source, str) else source,
        stdout=output or subprocess.PIPE,
        stderr=subprocess.PIPE,
        env={name: it for name, it in os.environ.items() if not name.startswith("PG")} | {"LC_ALL": "C"},
        check=False,
    )
    if done.returncode:
        lines = done.stderr.decode(errors="replace").strip().splitlines() or [f"exit code {done.returncode}"]
        raise BadDump(f"{next((it for it in lines if it.startswith('ERROR')), lines[-1]):.300}; {remedy}")
    return done


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
