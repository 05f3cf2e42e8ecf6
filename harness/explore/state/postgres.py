"""Tracks changes to the data in a PostgreSQL database.

Triggers append each added or removed row to a log, within the application's transaction. The log has no index and
no sequence, so writers never block each other on it, and `lastval()` is not affected. The log is stored in
information_schema, which applications skip when they list their tables. Tables without our triggers are read in full.
These are tables that were created later, and unlogged tables, which a crash empties without firing a trigger.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import dataclass
from typing import Any, TypeVar

from crosswind.harness.explore.state.postgres_wire import Connection, Refused
from crosswind.harness.explore.state.tracker import (
    PATIENCE_S,
    Change,
    Delta,
    Remarks,
    Row,
    Store,
    StoreError,
    add,
    by_table,
    minus,
    paired,
)

_LOG = "information_schema.crosswind_log"
# With these, a row has the same text in each session, and that text is exact.
_SPELLING = {
    "TimeZone": "UTC",
    "DateStyle": "ISO",
    "IntervalStyle": "postgres",
    "extra_float_digits": "3",
    "bytea_output": "hex",
    "search_path": "public",
}
_SESSION = _SPELLING | {
    "application_name": "crosswind",
    "client_encoding": "UTF8",
    "standard_conforming_strings": "on",
    "default_transaction_isolation": "read committed",
    "synchronous_commit": "local",
    "statement_timeout": "0",
    "deadlock_timeout": "100ms",  # autovacuum then gives way to us, and we to the application
    "lock_timeout": "200ms",
    "session_replication_role": "replica",  # turns off the application's triggers and foreign keys
}
_INSTALL = f"""
    drop function if exists {_LOG} cascade; drop table if exists {_LOG};
    create table {_LOG} (name text, spelled text, copies int);
    create function {_LOG}() returns trigger language plpgsql security definer
    {" ".join(f"set {name} from current" for name in _SPELLING)} as $$ begin
        if tg_op in ('UPDATE', 'DELETE') then insert into {_LOG} values (tg_argv[0], old::text, -1); end if;
        if tg_op in ('UPDATE', 'INSERT') then insert into {_LOG} values (tg_argv[0], new::text, 1); end if;
        if tg_op = 'TRUNCATE' then execute format(
            'insert into {_LOG} select %L, row(t.*)::text, -1 from only %s t', tg_argv[0], tg_relid::regclass);
        end if;
        return null;
    end $$;"""
_TRIGGERS = f"""
    create trigger crosswind after insert or update or delete on {{0}} for each row execute procedure {_LOG}({{1}});
    create trigger crosswind_truncate before truncate on {{0}} execute procedure {_LOG}({{1}});
    alter table {{0}} enable always trigger crosswind, enable always trigger crosswind_truncate;"""
_TABLES = """
    select format('%I.%I', nspname, relname), relkind, relpersistence,
        (select json_agg(json_build_array(attname, atttypid::regtype, attgenerated = '') order by attnum)
            from pg_attribute where attrelid = c.oid and attnum > 0 and not attisdropped),
        (select json_agg(attname order by attnum) from pg_index join pg_attribute on attrelid = indrelid
            where indrelid = c.oid and indisprimary and attnum = any(indkey)),
        (select count(*) from pg_trigger where tgrelid = c.oid and tgname ~ '^crosswind' and tgenabled = 'A')
    from pg_class c join pg_namespace n on n.oid = relnamespace
    where relkind in ('r', 'm', 'f') and nspname !~ '^pg_' and nspname <> 'information_schema'"""
_DATABASES = "select datname from pg_database where datallowconn and not datistemplate order by 1"
_END_BLOCKERS = """
    select pg_terminate_backend(pid) from pg_stat_activity
    where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()
        and xact_start < now() - interval '1 s'
        and pid in (select pid from pg_locks where locktype = 'relation' and mode <> 'AccessShareLock')"""
_T = TypeVar("_T")
_LOCKED = ("55P03", "40P01")
_FIELD = re.compile(r'[(,](?:"((?:[^"\\]|""|\\.)*+)"|([^,)]*))', re.DOTALL)


@dataclass(frozen=True)
class _Table:
    columns: list[tuple[str, str, bool]]  # the name, the type, and whether it is stored, not generated
    key: list[str]
    is_logged: bool

    def row(self, spelled: str) -> Row:
        row = {}
        for (name, kind, _), found in zip(self.columns, _FIELD.finditer(spelled), strict=False):
            text = re.sub(r'(?s)["\\](.)', r"\1", found[1]) if found[1] is not None else found[2] or None
            row[name] = text == "t" if kind == "boolean" and text else text
        return row


def databases(store: Store, prefix: str, remarks: Remarks) -> list[Database]:
    """Return a tracker for each database. If several databases have tables, table names include the database name."""
    try:
        with closing(Connection(store, store.database or "postgres", _SESSION)) as connection:
            names = [name for (name,) in connection.query(_DATABASES)]
    except Refused as error:
        raise StoreError(f"{error}; a reset needs the name and the password of a superuser") from None
    found = [Database(store, name, names, remarks) for name in names]
    for it in found:
        it.prefix = prefix + (
            f"{it.name}." if any(other.tables for other in found if other is not it) else ""
        )
    return found


class Database:
    def __init__(self, store: Store, name: str, known: list[str], remarks: Remarks) -> None:
        self._store, self.name, self._known, self._remarks, self.prefix = store, name, known, remarks, ""
        self._connection: Connection | None = None
        self.tables: dict[str, _Table] = {}
        self._altered: set[str] = set()
        self._offset: Delta = {}  # what must be added to the log and the whole tables to get the delta
        self._patiently(self._install)
        self._offset = minus({}, self.delta())

    def _install(self) -> None:
        logged = [name for name, kind, kept, *_ in self._sql(_TABLES) if (kind, kept) == ("r", "p")]
        self._sql(_INSTALL + "".join(_TRIGGERS.format(name, _text(name)) for name in logged))
        self.tables = self._catalog()

    def delta(self) -> Delta:
        return self._patiently(self._read, may_end=False)

    def _read(self) -> Delta:
        now = self._catalog()
        for name, table in (self.tables | now).items():
            if self.tables.setdefault(name, table) != now.get(name):
                self._altered.add(name)
                self._remarks.altered(self._label(name))
        parts = [f"select name, spelled, sum(copies) from {_LOG} group by 1, 2 having sum(copies) <> 0"] + [
            f"select {_text(name)}, row(t.*)::text, count(*) from only {name} t group by 2"
            for name, table in now.items()
            if not table.is_logged
        ]
        rows = (((name, row), int(count)) for name, row, count in self._sql(" union all ".join(parts)))
        return {it: n for it, n in add(dict(self._offset), rows).items() if it[0] not in self._altered}

    def _catalog(self) -> dict[str, _Table]:
        tables, store = {}, self._store.name
        for name, kind, _, columns, key, triggers in self._sql(_TABLES):
            if kind == "r":
                tables[name] = _Table(json.loads(columns or "[]"), json.loads(key or "[]"), triggers == "2")
            else:
                what = "materialized view" if kind == "m" else "foreign table"
                self._remarks.gap(f"{store}: the {what} `{self._label(name)}` is neither read nor reset")
        for (name,) in self._sql(f"{_DATABASES}; select null from pg_largeobject_metadata limit 1"):
            if name not in self._known:
                what = f"the new database {name} is" if name else "large objects are"
                self._remarks.gap(f"{store}: {what} neither read nor reset")
        return tables

    def restore(self, wanted: Delta) -> None:
        self._patiently(lambda: self._restore(wanted))

    def _restore(self, wanted: Delta) -> None:
        # The lock waits for transactions that have written, which would otherwise commit after the reset.
        self._sql(f"begin; lock table {_LOG}")
        needed = minus(wanted, self._read())
        if self._altered:
            raise StoreError(self._remarks.altered(self._label(min(self._altered))))
        for name, rows in by_table(needed).items():
            self._sql(self._statements(name, rows))
        if needed and (left := minus(wanted, self._read())):
            raise StoreError(
                f"the reset could not restore the rows of `{self._label(min(left)[0])}`;"
                " check whether the table has an ALWAYS trigger"
            )
        logged = self._sql(f"select name, spelled, sum(copies) from {_LOG} group by 1, 2")
        self._sql(f"truncate {_LOG}; commit" if logged else "commit")
        add(self._offset, (((name, row), int(count)) for name, row, count in logged))

    def _statements(self, name: str, rows: dict[str, int]) -> str:
        table, statements = self.tables[name], ""
        if lost := ",".join(
            f"({_text(row)}, {_text(row)}::{name}, {-n})" for row, n in rows.items() if n < 0
        ):
            by_key = "".join(f" and t.{it} = (v.r).{it}" for it in map(_name, table.key))
            statements += f"""delete from only {name} where ctid = any(array(select place from (
                select t.ctid place, v.n, row_number() over (partition by v.spelled) i
                from (values {lost}) v(spelled, r, n) join only {name} t on row(t.*)::text = v.spelled{by_key}
                ) found where i <= n));"""
        if gained := ",".join(f"({_text(row)}::{name}, {n})" for row, n in rows.items() if n > 0):
            columns = [_name(column) for column, _, is_stored in table.columns if is_stored]
            statements += f"""insert into {name} ({",".join(columns)}) overriding system value
                select {",".join(f"(r).{it}" for it in columns)}
                from (values {gained}) v(r, n), generate_series(1, n)"""
        return statements

    def changes(self, delta: Delta) -> Iterator[Change]:
        for name, rows in by_table(delta).items():
            table = self.tables[name]
            spelled = ((table.row(row), count) for row, count in rows.items())
            yield from paired(self._label(name), table.key, spelled, "postgres")

    def _label(self, name: str) -> str:
        return self.prefix + name.removeprefix("public.").replace('"', "")

    def _patiently(self, work: Callable[[], _T], *, may_end: bool = True) -> _T:
        """Call `work`, and retry it after a lock error or a lost connection.

        may_end: whether to end the transactions that hold the locks if the wait gets long
        """
        began = time.monotonic()
        while True:
            was_connected = self._connection is not None
            try:
                return work()
            except (OSError, StoreError) as error:
                self.close()
                waited_s = time.monotonic() - began
                is_locked = isinstance(error, Refused) and error.code in _LOCKED
                if waited_s > 5 * PATIENCE_S or not (
                    is_locked or (was_connected and isinstance(error, OSError))
                ):
                    raise
                if is_locked and may_end and waited_s > PATIENCE_S and self._sql(_END_BLOCKERS):
                    self._remarks.ended(self._store)

    def _sql(self, statements: str) -> list[list[Any]]:
        if not self._connection:
            self._connection = Connection(self._store, self.name, _SESSION | {"jit": "off"})
        return self._connection.query(statements)

    def close(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = None


def _text(value: str) -> str:
    return "'" + value.replace("'", "''") + "'"


def _name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
