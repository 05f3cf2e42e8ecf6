"""The stores of an app.toml, which load their dumps when they start."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import cache
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO

from crosswind.applications.appfile.dump_files import UNREADABLE, BadDump, Script, database_of, opened
from crosswind.applications.appfile.file import StoreRole
from crosswind.clusters.errors import ClusterError
from crosswind.system.interface import Address, Node
from crosswind.system.servers import Minio, MongoDB, MySQL, Postgres, RabbitMQ, Redis, Smtp, Stub
from crosswind.system.servers.programs import find_program

# These are not the usual ports, because the developer's own servers often listen at those on all addresses.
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
    factories: dict[str, Callable[[], object]] = {
        "postgres": lambda: _Postgres(name, role),
        "mysql": lambda: _MySQL(name, role),
        "redis": lambda: Redis(port=_REDIS_PORT),
        "mongodb": lambda: MongoDB(port=_MONGODB_PORT),
        "rabbitmq": lambda: RabbitMQ(port=_RABBITMQ_PORT),
        "s3": Minio,
        "smtp": Smtp,
        "stub": lambda: Stub(files=here, port=_STUB_PORT, idempotency_key=role.idempotency_key),
    }
    return factories[role.store]()


class _Postgres(Postgres):
    def __init__(self, name: str, role: StoreRole) -> None:
        super().__init__(port=_POSTGRES_PORT, fsync="off")
        self._name = name
        self._role = role

    def prepare(self, nodes: Sequence[Node]) -> None:
        """Create the database, and load the dump."""
        address = next(node for node in nodes if node.role == self._name).listen["sql"]
        database = self._role.database or "postgres"
        with _loading(self._name) as (script, sql):
            dumped_database = self._read(self._role.dump, script, sql) if self._role.dump else ""
            # A dump that creates its own database is run from "postgres", and its database is renamed afterwards.
            first_database = "postgres" if dumped_database else database
            roles: dict[str, str] = {}
            # "postgres" exists already, so without a dump there is nothing to create for it.
            if self._role.dump or first_database != "postgres":
                roles = self._load(address, first_database, script, sql)

            if dumped_database and dumped_database != database:
                old = _quoted(dumped_database)
                new = _quoted(database)
                # Our database may be "postgres" itself, so this runs from "template1", and makes sure that "postgres"
                # exists afterwards. The error that it already exists is harmless.
                renaming = f"drop database if exists {new}; alter database {old} rename to {new};"
                self._check(self._psql(address, "template1", f"{renaming} create database postgres"), script)
            if self._role.user:  # the server asks for no password
                errors = self._psql(
                    address, database, f"create role {_quoted(self._role.user)} login superuser"
                )
                self._check(errors, script)
            if roles:
                names = ", ".join(f"{role} ({rights})" if rights else role for role, rights in roles.items())
                script.notes.add(f"the roles that it names were created: {names}")

    def _load(self, address: Address, database: str, script: Script, sql: IO[bytes]) -> dict[str, str]:
        """Create a database, and run the dump's SQL in it. Return {a role that was created for it: its rights}.

        If the errors name roles that are missing, start again with those roles.
        """
        # An owner may have been a superuser, on whose rights its functions and views rely.
        roles = dict.fromkeys(sorted(script.owners - {"postgres"}), "superuser")
        cleanup = ""
        while True:
            create_roles = "".join(
                f"create role {_quoted(role)} login {rights};" for role, rights in roles.items()
            )
            self._psql(address, "template1", f"{cleanup}{create_roles} create database {_quoted(database)};")
            errors = self._psql(address, database, sql)
            missing_roles = {
                name for error in errors for name in re.findall(r'^role "(.*)" does not exist', error)
            }
            if missing_roles <= roles.keys():
                self._check(errors, script)
                return roles
            # Add the missing roles, without special rights, and load the dump again into an emptied server.
            roles = dict.fromkeys(sorted(missing_roles), "") | roles
            cleanup = _DROP_DATABASES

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

    def _psql(self, address: Address, database: str, sql: str | IO[bytes]) -> list[str]:
        """Run SQL to its end, and return its errors, each with its statement. Harmless errors are left out."""
        command = [
            self._initdb.with_name("psql"),
            "-Xqb",  # read no psqlrc, be quiet, and print each statement that fails
            "-f-",
            f"-h{address.host}",
            f"-p{address.port}",
            "-Upostgres",
            "-d",
            database,
        ]
        output = _run(command, sql, "write it with pg_dump").stderr.decode(errors="replace")
        # Each error begins with a prefix such as "psql:<stdin>:12: ERROR:". What precedes the first one is no error.
        errors = re.split(r"(?m)^psql:\S+ (?:ERROR|error): +", output)[1:]
        return [error for error in errors if not _HARMLESS.match(error)]

    def _check(self, errors: Sequence[str], script: Script) -> None:
        """Raise BadDump for the first error, except that a failed CREATE DATABASE only adds a note."""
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
        address = next(node for node in nodes if node.role == self._name).listen["sql"]
        client = [
            find_program("mysql", "mariadb"),
            "--no-defaults",
            "--protocol=tcp",
            f"-h{address.host}",
            f"-P{address.port}",
        ]
        client += ["-uroot", "--password=", "--default-character-set=utf8mb4", self.database]
        remedy = "write it with mysqldump, and put a server of its kind and version on PATH"
        if user := self._role.user:
            # Escape quotes and backslashes for an SQL string.
            password = re.sub(r"['\\]", r"\\\g<0>", self._role.password)
            with _loading(self._name):
                login = f"create user `{user}` identified by '{password}'; grant all on *.* to `{user}`"
                _run(client, login, "choose another `user`")
        if not self._dump:
            return
        with _loading(self._name) as (script, sql), opened(self._dump) as file:
            collation_query = "select * from information_schema.collation_character_set_applicability"
            collations = set(_run(client, collation_query, remedy).stdout.split())
            dumped_database = database_of(self._dump)
            # A dump that creates its database also chooses the character set. So ours is dropped first, and is created
            # again at the end in case the dump has not done so.
            if dumped_database:
                sql.write(f"DROP DATABASE `{self.database}`;".encode())
            sql.writelines(script.mysql(file, collations, (dumped_database, self.database)))
            if dumped_database:
                sql.write(f"\n;CREATE DATABASE IF NOT EXISTS `{self.database}`;".encode())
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
    """Run a database's client, without the variables that could lead it to another server. Raises BadDump.

    source: the client's input, as a text or a file
    remedy: the advice at the end of the error message
    output: a file for the client's standard output, which is otherwise captured
    """
    if not shutil.which(str(command[0])):
        raise BadDump(f"there is no program {command[0]}; install the database's client")
    if not isinstance(source, str):
        source.flush()
        os.lseek(source.fileno(), 0, os.SEEK_SET)
    env = {name: value for name, value in os.environ.items() if not name.startswith("PG")}
    env["LC_ALL"] = "C"  # the errors are parsed, so they must be in English
    process = subprocess.run(
        list(map(str, command)),
        input=source.encode() if isinstance(source, str) else None,
        stdin=None if isinstance(source, str) else source,
        stdout=output or subprocess.PIPE,
        stderr=subprocess.PIPE,
        env=env,
        check=False,
    )
    if process.returncode:
        error_lines = process.stderr.decode(errors="replace").strip().splitlines()
        lines = error_lines or [f"exit code {process.returncode}"]
        reason = next((line for line in lines if line.startswith("ERROR")), lines[-1])
        raise BadDump(f"{reason:.300}; {remedy}")
    return process


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
