"""Tracks changes to the data in a PostgreSQL database.

Triggers append each added or removed row to a log, within the application's transaction. The log has no index and
no sequence, so writers never block each other on it, and `lastval()` is not affected. The log is stored in
information_schema, which applications skip when they list their tables.

A snapshot of all rows is stored beside the log. A table whose triggers cannot be trusted is compared with it:
one that is new, replaced or unlogged, whose triggers were switched off, or whose checksum contradicts the log.
The snapshot also gives each row its position, by which a reset restores the order of the rows.
"""

from __future__ import annotations

import json
import re
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any, TypeVar

from crosswind.applications.stores import postgres_schema
from crosswind.applications.stores.postgres_schema import FIRST_USER_ID, INTERNAL_SCHEMAS
from crosswind.applications.stores.postgres_wire import Connection, Refused
from crosswind.applications.stores.schema import Definition, Schema
from crosswind.applications.stores.tracker import (
    LOCK_TIMEOUT_S,
    SMALL_TABLE,
    Change,
    Delta,
    Remarks,
    Row,
    Store,
    StoreError,
    Tracker,
    add,
    by_table,
    minus,
    paired,
    readable,
)

_LOG = "information_schema.crosswind_log"
_SNAPSHOT = "information_schema.crosswind_snapshot"
_POSITION = "information_schema.crosswind_position"
# With these, a row has the same text in each session, and that text is exact.
_TEXT_FORMAT = {
    "TimeZone": "UTC",
    "DateStyle": "ISO",
    "IntervalStyle": "postgres",
    "extra_float_digits": "3",
    "bytea_output": "hex",
}
_SESSION = _TEXT_FORMAT | {
    "application_name": "crosswind",
    "crosswind.resets": "on",
    "client_encoding": "UTF8",
    "standard_conforming_strings": "on",
    "default_transaction_isolation": "read committed",
    "synchronous_commit": "local",
    "jit": "off",
    "plan_cache_mode": "force_generic_plan",
    "synchronize_seqscans": "off",
    "statement_timeout": "0",
    "deadlock_timeout": "100ms",  # autovacuum then gives way to us, and we to the application
    "lock_timeout": "200ms",
    "session_replication_role": "replica",  # turns off the application's triggers and foreign keys
}
# The functions in a table's checks and indexes may need any schema.
_SEARCH_PATH = """
    select concat_ws(',', nullif(current_setting('search_path'), ''), string_agg(quote_ident(nspname), ','))
    from pg_namespace where nspname !~ '^pg_' and nspname <> 'information_schema'"""
_FUNCTION = "language plpgsql security definer " + " ".join(
    f"set {setting} from current" for setting in (*_TEXT_FORMAT, "search_path")
)
# In the log, an entry without a name says that the schema may have changed.
_INSTALL = f"""
    drop function if exists {_LOG}, {_LOG}_ddl, {_POSITION} cascade; drop table if exists {_LOG}, {_SNAPSHOT};
    create table {_LOG} (name text collate "C", spelled text collate "C", copies int,
        at timestamptz default clock_timestamp()) with (autovacuum_enabled = off);
    alter table {_LOG} replica identity full; -- or a publication of all tables forbids DELETE
    create table {_SNAPSHOT} (name text collate "C", spelled text collate "C", copies int, position bigint);
    create function {_POSITION}(text, anyelement) returns bigint immutable language plpgsql security definer
    set search_path from current as $$ begin
        return (select min(position) from {_SNAPSHOT} where name = $1 and hashtextextended(spelled, 0)
            = (select hashtextextended($2::text collate "C", 0)));
    end $$;
    grant execute on function {_POSITION} to public;
    create function {_LOG}_ddl() returns event_trigger {_FUNCTION} as $$ begin
        if current_setting('crosswind.resets', true) is null then insert into {_LOG} values ('', '', 1); end if;
    end $$;
    create event trigger crosswind on ddl_command_end execute procedure {_LOG}_ddl();
    alter event trigger crosswind enable always;
    create function {_LOG}() returns trigger {_FUNCTION} as $$ begin
        if tg_op in ('UPDATE', 'DELETE') then insert into {_LOG} values (tg_argv[0], old::text, -1); end if;
        if tg_op in ('UPDATE', 'INSERT') then insert into {_LOG} values (tg_argv[0], new::text, 1); end if;
        if tg_op = 'TRUNCATE' then execute format(
            'insert into {_LOG} select %L, %s::text, -1 from only %s t', tg_argv[0], tg_argv[1], tg_relid::regclass);
        end if;
        return null;
    end $$;"""
_TRIGGERS = f"""
    create trigger crosswind after insert or update or delete on {{0}} for each row execute procedure {_LOG}({{1}});
    create trigger crosswind_truncate before truncate on {{0}} execute procedure {_LOG}({{1}}, {{2}});
    alter table {{0}} enable always trigger crosswind, enable always trigger crosswind_truncate;"""
_TABLES = f"""
    select format('%I.%I', nspname, relname), relkind, relpersistence,
        (pg_identify_object('pg_class'::regclass, coalesce(pg_partition_root(c.oid), c.oid), 0)).identity,
        (select json_agg(json_build_array(attname, atttypid::regtype, attgenerated) order by attnum)
            from pg_attribute where attrelid = c.oid and attnum > 0 and not attisdropped),
        (select json_agg(attname order by attnum) from pg_index join pg_attribute on attrelid = indrelid
            where indrelid = c.oid and indisprimary and attnum = any(indkey)),
        (select string_agg(oid || '/' || xmin, ',' order by oid) from pg_trigger
            where tgrelid = c.oid and tgname ~ '^crosswind')
    from pg_class c join pg_namespace n on n.oid = relnamespace
    where relkind in ('r', 'm', 'f') and c.oid >= {FIRST_USER_ID} and nspname !~ '{INTERNAL_SCHEMAS}'
        and format('%I.%I', nspname, relname) not in ('{_LOG}', '{_SNAPSHOT}')"""
_TEMPLATES = "select datname from pg_database where datallowconn and datistemplate order by 1"
_DATABASES = "select datname from pg_database where datallowconn and not datistemplate order by 1"
_END_BLOCKERS = """
    select pg_terminate_backend(pid) from pg_stat_activity
    where datname = current_database() and backend_type = 'client backend' and pid <> pg_backend_pid()
        and xact_start < now() - interval '1 s'
        and pid in (select pid from pg_locks where locktype = 'relation'
            and (mode <> 'AccessShareLock' or relation = any({}::regclass[])))"""
# These statements switch off what may refuse or change a row that the table once held, and switch it on again.
# They edit the catalog within the reset's transaction, so the application never sees it, and no row is validated.
_OBSTACLES = """
    select format(change, 0, false, false, 'f', oid),
        format(change, relchecks, relhastriggers, relhasrules, relreplident, oid)
    from pg_class, concat('update pg_class set relchecks = %s, relhastriggers = %L, relhasrules = %L,',
        ' relreplident = %L where oid = %s') change
    where oid = {0}::regclass
    union all select format('alter %s drop constraint %I', owner, conname),
        format('alter %s add constraint %I %s', owner, conname, pg_get_constraintdef(oid))
    from pg_constraint, coalesce('domain ' || nullif(contypid, 0)::regtype, 'table ' || {0}) owner
    where not convalidated and (contypid <> 0 or contype = 'n' and conrelid = {0}::regclass)"""
_CHECKSUM = 'coalesce(sum(hashtextextended(spelled collate "C", 0)::numeric * copies), 0)'
# Deleted entries slow the log down, but TRUNCATE costs more than DELETE.
_MAX_LOG_BYTES = 200_000
# After this many waits in vain, a reader is taken to keep its transaction open for good.
_MAX_SORT_WAITS = 3
_T = TypeVar("_T")
_LOCK_ERRORS = ("55P03", "40P01")
_DEADLOCK = "40P01"
_MISSING_OBJECT_ERRORS = ("42P01", "42703", "3F000")  # a table, a column or a schema does not exist
# The first match in a qualified name is its schema.
_SCHEMA = re.compile(r'(?:"[^"]*")+|[^.]+')
# One field in the text of a record, either in quotes or bare.
_FIELD = re.compile(r'[(,](?:"((?>[^"\\]|""|\\.)*+)"|([^,)]*))', re.DOTALL)


@dataclass(frozen=True)
class _Table:
    columns: list[tuple[str, str, str]]  # the name, the type, and how it is generated, if it is
    key: list[str]
    root: str = field(compare=False)  # the table of which it is a partition, or itself
    is_durable: bool = field(compare=False)  # a crash empties an unlogged table, without a trigger
    triggers: str | None = field(compare=False)  # changes whenever one of our triggers does

    @property
    def record(self) -> str:
        return self.record_of("t")

    def record_of(self, alias: str) -> str:
        """Return SQL for a row as a trigger sees it, which is without the values of virtual columns."""
        values = (
            "null::text" if generated == "v" else f"{alias}.{_name(column)}"
            for column, _, generated in self.columns
        )
        return f"row({','.join(values)})"

    def row(self, record_text: str) -> Row:
        """Parse the text of a record, such as `(1,"a b",)`. An empty field without quotes is NULL."""
        row = {}
        for (name, kind, _), match in zip(self.columns, _FIELD.finditer(record_text), strict=False):
            quoted_text, bare_text = match.groups()
            text = quoted_text if quoted_text is not None else (bare_text or None)
            if text and ('"' in text or "\\" in text):
                text = re.sub(r'(?s)["\\](.)', r"\1", text)
            if kind == "bytea" and text:
                text = readable(bytes.fromhex(text[2:]))  # after the prefix \x
            row[name] = (text == "t") if kind == "boolean" and text else text
        return row


def databases(store: Store, prefix: str, remarks: Remarks) -> list[Tracker]:
    """Return a tracker for each database. If several databases have tables, table names include the database name."""
    try:
        with closing(Connection(store, store.database or "postgres", _SESSION)) as connection:
            names = [name for (name,) in connection.query(_DATABASES)]
            templates = [name for (name,) in connection.query(_TEMPLATES)]
    except Refused as error:
        raise StoreError(f"{error}; a reset needs the name and the password of a superuser") from None
    trackers = [Database(store, name, names, remarks) for name in names]
    for database in trackers:
        others_have_tables = any(other.tables for other in trackers if other is not database)
        database.prefix = f"{prefix}{database.name}." if others_have_tables else prefix
    return [*trackers, *(Template(store, name, remarks) for name in templates)]


class Template:
    """Notices writes to a template such as `template1`.

    It is not tracked, because CREATE DATABASE would copy our triggers, and fails while we are connected.
    """

    def __init__(self, store: Store, name: str, remarks: Remarks) -> None:
        self._store = store
        self._name = name
        self._remarks = remarks
        self._checksums = self._read_checksums()

    def _read_checksums(self) -> dict[str, list[list[Any]]]:
        try:
            connection = Connection(self._store, self._name, _SESSION | {"lock_timeout": "0"})
        except Refused:  # it was dropped, or it admits no one
            return {}
        with closing(connection):
            return {
                name: connection.query(f"select sum(hashtextextended(row(t.*)::text, 0)) from only {name} t")
                for name, kind, *_ in connection.query(_TABLES)
                if kind == "r"
            }

    def verify(self) -> list[str]:
        if self._read_checksums() != self._checksums:
            self._remarks.gap(
                f"{self._store.name}: the template database {self._name} has changed, but is neither read nor reset;"
                " give the application an ordinary database"
            )
        return []

    def delta(self) -> Delta:
        return {}

    def restore(self, target: Delta) -> None:
        """Leave the template as it is."""

    def changes(self, delta: Delta) -> Iterator[Change]:
        return iter(())

    def close(self) -> None:
        """Do nothing, because no connection stays open."""


class Database:
    """The tracker of one database. Tables are known by their qualified names, and rows by the text of their records."""

    def __init__(self, store: Store, name: str, known_databases: list[str], remarks: Remarks) -> None:
        self._store = store
        self.name = name
        self._known_databases = known_databases
        self._remarks = remarks
        self.prefix = ""
        self._connection: Connection | None = None
        self._settings = dict(_SESSION)
        self.tables: dict[str, _Table] = {}  # all that were ever seen, as they were then
        self._present: dict[str, _Table] = {}
        # The tables that existed at a reset, unlike an action's scratch table.
        self._required: set[str] = set()
        self._altered: set[str] = set()  # the tables whose columns have changed, or that were dropped
        self._logged: set[str] = set()  # the tables whose log is trusted
        self._checksums: dict[str, int] = {}  # of the snapshot
        self._sizes = Counter[str]()
        self._offset: Delta = {}  # the delta when the log was last emptied
        self._delta: Delta = {}
        self._commits: object = None  # the transactions that had ended at the last read
        self._ddl_count: int | None = None  # how many changes of the schema the log had then
        self._forced: set[str] = set()  # the tables for which a reset in place has failed
        self._unsorted: set[str] = set()  # the tables whose rows may be out of order
        self._ordered: set[str] = set()  # those whose order is restored at any cost
        self._sort_waits = Counter[str]()  # how often in a row the sorting of each table has waited in vain
        self._is_contended = False  # whether a reset has ever run into a deadlock

        # The query returns one value: a search path with all schemas. Settings apply only to a new connection, so the
        # current one is closed.
        self._settings["search_path"] = self._sql(_SEARCH_PATH)[0][0]
        self.close()
        self._retrying(self._install)
        self._schema = Schema(store.name, self._retrying(self._definitions), remarks)

    def _install(self) -> None:
        """Create the log and the triggers, and take the snapshot."""
        self._sql(f"begin; {_INSTALL}")
        for name, table in self._catalog().items():
            if table.is_durable:
                self._sql(_TRIGGERS.format(name, _text(name), _text(table.record)))
                self._logged.add(name)
            self._sql(f"""insert into {_SNAPSHOT} select {_text(name)}, {table.record}::text, 1, row_number() over ()
                from only {name} t""")
        for name, size, checksum in self._sql(
            f"select name, count(*), {_CHECKSUM} from {_SNAPSHOT} group by 1"
        ):
            self._sizes[name] = int(size)
            self._checksums[name] = int(checksum)
        # The catalog is read again, since it now includes our triggers.
        self.tables = self._catalog()
        self._required = set(self.tables)
        self._sql(
            f"create index on {_SNAPSHOT} (name, hashtextextended(spelled, 0)); analyze {_SNAPSHOT}; commit"
        )

    def delta(self) -> Delta:
        return self._retrying(self._current_delta, may_end=False)

    def _current_delta(self) -> Delta:
        """Return the delta. It is read only if a transaction has ended since the last time."""
        commits = self._sql("select txid_current_snapshot()")
        if commits != self._commits:
            self._delta = self._read()
            self._commits = commits
        return self._delta

    def _read(self) -> Delta:
        """Return the delta, with the rows of the log in the order in which they were written."""
        # An entry is (table, row, copies, time). A table whose log is not trusted is compared with the snapshot: its
        # current rows are added, and its rows in the snapshot and in the log are subtracted. On a new connection the
        # catalog is not known yet, so no table is compared. The recursive call below then does that.
        has_read_catalog = self._ddl_count is not None
        compared_tables = self._present.keys() - self._logged - self._altered if has_read_catalog else ()
        parts = [f"select * from {_LOG}"] + [
            f"""select {_text(name)}, {self.tables[name].record}::text, 1, null from only {name} t
            union all select name, spelled, -copies, null from {_SNAPSHOT} where name = {_text(name)}
            union all select name, spelled, -copies, null from {_LOG} where name = {_text(name)}"""
            for name in compared_tables
        ]
        entries = self._sql(f"""select name, spelled, sum(copies) from ({" union all ".join(parts)}) entries
            group by 1, 2 having sum(copies) <> 0 order by max(at), 2""")
        rows = {(name, row): int(count) for name, row, count in entries}

        # Entries without a name count the changes of the schema. After a new one, the query above was out of date, so
        # the catalog is checked and the query is repeated.
        ddl_count = rows.pop(("", ""), 0)
        if ddl_count != self._ddl_count:
            self._check_tables()
            self._ddl_count = ddl_count
            return self._read()

        # Each reset empties the log, so the delta is the delta at that reset (`_offset`) plus the log. A table that was
        # compared with the snapshot already has its whole delta in `rows`.
        delta = {(name, row): count for (name, row), count in self._offset.items() if name in self._logged}
        new_rows = {(name, row): count for (name, row), count in rows.items() if name not in self._altered}
        return add(delta, new_rows.items())

    def _check_tables(self) -> None:
        """Read the catalog, and stop trusting the tables that were altered or whose triggers have changed."""
        self._present = self._catalog()
        for name in self._required | self._present.keys():
            table = self._present.get(name)
            if table and name not in self.tables:
                self.tables[name] = table
            if not table or self.tables[name] != table:
                self._altered.add(name)
                self._logged.discard(name)
                self._remarks.altered(self._label(name))
            elif name in self._logged:
                has_same_triggers = table.triggers == self.tables[name].triggers
                if not (table.is_durable and has_same_triggers):
                    self._logged.remove(name)
                    self._remarks.slower(self._label(name), "was replaced or had its triggers switched off")

    def _definitions(self) -> list[Definition]:
        return postgres_schema.definitions(self._sql)

    def _check_schema(self, delta: Delta) -> None:
        """Name the changes of the schema since the last check."""
        if not self._altered:  # which is a gap already
            filled_tables = {name: self._label(name) for name in by_table(delta)}
            self._schema.update(self._definitions(), filled_tables)

    def _catalog(self) -> dict[str, _Table]:
        """Return the tables that can be tracked, and record a gap for all other data."""
        tables = {}
        store = self._store.name
        # Hypertables refuse our triggers, and TimescaleDB moves their rows when it compresses them.
        hypertables = postgres_schema.hypertables(self._sql)
        for name, kind, persistence, root, columns, key, triggers in self._sql(_TABLES):
            if name in hypertables:
                label = self._label(hypertables[name])
                self._remarks.gap(f"{store}: the hypertable `{label}` is neither read nor reset")
            elif kind == "r":  # an ordinary table
                is_durable = persistence == "p"  # permanent, as opposed to unlogged
                tables[name] = _Table(
                    json.loads(columns or "[]"), json.loads(key or "[]"), root, is_durable, triggers
                )
            else:
                description = "materialized view" if kind == "m" else "foreign table"
                self._remarks.gap(
                    f"{store}: the {description} `{self._label(name)}` is neither read nor reset"
                )

        # New databases and large objects are not tracked either. The first statement returns the names of the
        # databases, and the second a NULL if there is a large object.
        for (name,) in self._sql(f"{_DATABASES}; select null from pg_largeobject_metadata limit 1"):
            if name not in self._known_databases:
                description = f"the new database {name} is" if name else "large objects are"
                self._remarks.gap(f"{store}: {description} neither read nor reset")
        return tables

    def verify(self) -> list[str]:
        """Return the tables that have changed without an entry in the log, and stop trusting their logs."""

        def compare() -> set[str]:
            """Return the tables whose rows, with the delta undone, do not have the checksum of the snapshot."""
            # Forget what is cached, so that the catalog and the delta are read anew.
            self._ddl_count = self._commits = None
            self._sql("begin isolation level repeatable read")
            delta = self._read()
            # Subtracting the delta from nothing negates its counts: an inserted row gets -1, and a deleted row +1.
            undone = by_table(minus({}, delta))
            # `_restore` checks the schema only if the log has recorded a change of it. Here it is always checked,
            # because the log does not record new roles.
            self._check_schema(delta)
            queries = "".join(
                f"""select {_text(name)}, {_CHECKSUM} from (select spelled, copies from {_rows_sql(undone[name])}
                union all select {self.tables[name].record}::text, 1 from only {name} t) found;"""
                for name in self._logged
            )
            return {
                name
                for name, checksum in self._sql(f"{queries} commit")
                if int(checksum) != self._checksums.get(name, 0)
            }

        wrong_tables = self._retrying(compare, may_end=False)
        if wrong_tables:
            # A concurrent TRUNCATE can make one comparison go wrong, so a second comparison decides.
            wrong_tables = self._retrying(compare, may_end=False)
        self._logged -= wrong_tables
        return sorted(set(map(self._label, wrong_tables)))

    def keep_order(self, tables: Collection[str]) -> list[str]:
        names = {name for name in self._unsorted - self._ordered if self._label(name) in tables}
        self._ordered |= names
        return sorted(set(map(self._label, names)))

    def restore(self, target: Delta) -> None:
        while refusing_table := self._retrying(lambda: self._restore(target)):
            self._sql("rollback")
            if refusing_table in self._forced:
                raise StoreError(f"the reset could not restore the rows of `{self._label(refusing_table)}`")
            self._forced.add(refusing_table)
            self._remarks.slower(self._label(refusing_table), "does not take its earlier rows back")

    def _restore(self, target: Delta) -> str | None:
        """Restore the rows and commit, or return a table that does not get its rows back."""
        # On a new connection, a read first learns which tables exist.
        if self._ddl_count is None:
            self._read()

        # The locks wait for transactions that have written, which would otherwise commit after the reset.
        # A writer locks its row first and the log second. Once a reset has run into a deadlock, it therefore takes its
        # locks in the same order: first the changed tables, and then the log.
        tables_without_log = self._present.keys() - self._logged
        tables_to_lock = set(tables_without_log)
        if self._is_contended:
            tables_to_lock |= {name for name, _ in self._read()}
        tables_with_removals = self._sql(f"""begin; set constraints all immediate;
            lock table {",".join([*sorted(tables_to_lock), _LOG])} in share row exclusive mode;
            select distinct name from {_LOG} where copies < 0""")

        delta = self._current_delta()
        needed = by_table(minus(target, delta))
        if self._ddl_count:
            self._check_schema(delta)
        lost_tables = self._altered or needed.keys() - self._present.keys()
        if lost_tables:
            raise StoreError(self._remarks.altered(self._label(min(lost_tables))))

        refusing_table = self._write(needed, target)
        if refusing_table:
            return refusing_table

        # A row that was inserted or updated, by the application or by us, may be stored at another position. So these
        # tables are sorted: those where we have added rows, and those where the application has removed or updated any.
        written_tables = {
            name for name, rows in needed.items() if max(rows.values()) > 0 or name in self._forced
        }
        written_tables |= {name for (name,) in tables_with_removals}
        tables_to_sort = (self._unsorted | tables_without_log | written_tables) & self._present.keys()
        deltas = by_table(target)
        still_unsorted = set()
        for name in sorted(tables_to_sort):
            if not self._sort(name, deltas[name]):
                still_unsorted.add(name)

        # Empty the log and commit. From now on, the log counts from the target.
        is_bloated = int(self._sql(f"select pg_relation_size('{_LOG}')")[0][0]) > _MAX_LOG_BYTES
        self._sql(f"{'truncate' if is_bloated else 'delete from'} {_LOG}; commit")
        self._offset = target
        self._unsorted = still_unsorted
        self._ddl_count = 0
        self._commits = None
        self._required |= self._present.keys()
        return None

    def _write(self, needed: dict[str, dict[str, int]], target: Delta) -> str | None:
        """Remove and add the needed rows. Return a table that refuses them or still differs from the target."""
        for name, rows in needed.items():
            try:
                self._sql(
                    self._rewrite_sql(name, target) if name in self._forced else self._patch_sql(name, rows)
                )
            except Refused as error:
                if error.code in _LOCK_ERRORS or name in self._forced:
                    raise
                return name
        unrestored_rows = minus(target, self._read()) if needed else {}
        return min(name for name, _ in unrestored_rows) if unrestored_rows else None

    def _patch_sql(self, name: str, rows: dict[str, int]) -> str:
        """Return SQL that removes and adds these rows."""
        table = self.tables[name]
        statements = ""
        if lost := {row: -count for row, count in rows.items() if count < 0}:
            by_key = "".join(f" and t.{column} = (v.r).{column}" for column in map(_name, table.key))
            statements += f"""delete from only {name} where ctid = any(array(select place from (
                select t.ctid place, v.copies, row_number() over (partition by v.spelled order by t.ctid desc) i
                from (select *, spelled::{name} r from {_rows_sql(lost)} offset 0) v
                join only {name} t on {table.record}::text = v.spelled{by_key}) found where i <= copies));"""
        if gained := {row: count for row, count in rows.items() if count > 0}:
            statements += self._insert_sql(name, _rows_sql(gained))
        return statements

    def _rewrite_sql(self, name: str, target: Delta) -> str:
        """Return SQL that fills a table from the snapshot, past its checks, rules and triggers, including ours."""
        self._logged.discard(name)
        delta_rows = _rows_sql(by_table(target)[name])
        rows = f"""(select spelled, sum(copies) copies from (select spelled, copies from {delta_rows}
            union all select spelled, copies from {_SNAPSHOT} where name = {_text(name)}) parts group by 1) v"""
        disabling, enabling = zip(*self._sql(_OBSTACLES.format(_text(name))), strict=True)
        steps = *reversed(disabling), f"delete from only {name}", self._insert_sql(name, rows), *enabling
        return ";".join([f"lock table {name} in share row exclusive mode", *steps])

    def _insert_sql(self, name: str, rows: str) -> str:
        columns = [_name(column) for column, _, generated in self.tables[name].columns if not generated]
        return f"""insert into {name} ({",".join(columns)}) overriding system value
            select {",".join(f"(r).{column}" for column in columns)}
            from (select spelled::{name} r, copies from {rows} offset 0) typed, generate_series(1, copies)"""

    def _sort(self, name: str, delta: dict[str, int]) -> bool:
        """Store a table's rows in their original order, and return whether they now have that order.

        A table is left as it is if it is large or its lock was often awaited in vain, unless its order must be kept.

        delta: {a row: how many more copies the table has than the snapshot}
        """
        size = self._sizes[name] + sum(delta.values())
        if name not in self._ordered and (size > SMALL_TABLE or self._sort_waits[name] >= _MAX_SORT_WAITS):
            return False
        # These are pieces of SQL. `position` is the place of row `v` in the snapshot, and `ctid` is where it is stored.
        record = self.tables[name].record
        in_snapshot = f"from {_SNAPSHOT} s where name = {_text(name)}"
        is_same_row = "hashtextextended(s.spelled, 0) = hashtextextended(v.spelled, 0)"
        position = f"(select min(position) {in_snapshot} and {is_same_row})"
        new_position = f"(select count(*) {in_snapshot}) + row_number() over ()"
        # A row that is newer than the snapshot gets its position once, so that all resets agree on it.
        # The SELECT then returns a row if any row is stored after one with a later position.
        is_out_of_order = size > 1 and self._sql(f"""
            insert into {_SNAPSHOT} select {_text(name)}, spelled, 0, {new_position}
            from {_rows_sql(delta)} where {position} is null;
            select from (select at < lag(at) over (order by place) is_early from (select place, {position} at
                from (select ctid place, {record}::text collate "C" spelled from only {name} t) v offset 0) found) pairs
            where is_early limit 1""")
        if is_out_of_order:
            self._sort_waits[name] += 1  # this stays counted if the lock below times out
            try:
                # Only CLUSTER stores rows in a given order. INSERT fills the gaps in earlier pages.
                self._sql(f"""savepoint sorting; lock table only {name};
                    create index crosswind_order on {name}
                        ({_POSITION}({_text(name)}, {self.tables[name].record_of(name)}));
                    cluster {name} using crosswind_order; drop index {_SCHEMA.findall(name)[0]}.crosswind_order""")
            except Refused as error:
                # The caller retries after a lock error. Any other error only matters if the order must be kept.
                if error.code in _LOCK_ERRORS or name in self._ordered:
                    raise
                self._sql("rollback to sorting")
                return False
            self._sort_waits[name] = 0
        return True

    def changes(self, delta: Delta) -> Iterator[Change]:
        tables: dict[tuple[str, ...], list[tuple[Row, int]]] = defaultdict(list)
        for name, rows in by_table(delta).items():
            table = self.tables[name]
            tables[self._label(name), *table.key] += [(table.row(row), count) for row, count in rows.items()]
        for (label, *key), decoded_rows in tables.items():
            yield from paired(label, key, decoded_rows, "postgres")

    def _label(self, name: str) -> str:
        root = self.tables[name].root if name in self.tables else name
        return self.prefix + root.removeprefix("public.").replace('"', "")

    def _retrying(self, work: Callable[[], _T], *, may_end: bool = True) -> _T:
        """Call `work`, and retry it after a lock error or a lost connection.

        may_end: whether to end the transactions that hold the locks if the wait gets long
        """
        started_s = time.monotonic()
        while True:
            was_connected = self._connection is not None
            try:
                return work()
            except (OSError, StoreError) as error:
                self.close()
                waited_s = time.monotonic() - started_s
                code = error.code if isinstance(error, Refused) else ""
                # Another attempt can help if a table has just been dropped, or if an old connection has broken.
                is_stale = code in _MISSING_OBJECT_ERRORS or (was_connected and isinstance(error, OSError))
                is_transient = code in _LOCK_ERRORS or is_stale
                if waited_s > 5 * LOCK_TIMEOUT_S or not is_transient:
                    raise
                self._is_contended |= code == _DEADLOCK
                if code in _LOCK_ERRORS and may_end and waited_s > LOCK_TIMEOUT_S:
                    ordered_tables = f"array[{','.join(map(_text, self._ordered))}]"
                    ended_connections = self._sql(_END_BLOCKERS.format(ordered_tables))
                    if ended_connections:
                        self._remarks.ended(self._store)

    def _sql(self, statements: str) -> list[list[Any]]:
        if not self._connection:
            self._connection = Connection(self._store, self.name, self._settings)
        return self._connection.query(statements)

    def close(self) -> None:
        if self._connection:
            self._connection.close()
        self._connection = self._commits = self._ddl_count = None


def _rows_sql(rows: dict[str, int]) -> str:
    """Return SQL for a table `v` of these rows and their copies."""
    texts = ",".join(map(_text, rows))
    copies = ",".join(map(str, rows.values()))
    return f"unnest(array[{texts}]::text[], array[{copies}]::int[]) v(spelled, copies)"


def _text(value: str) -> str:
    return "'" + value.replace("'", "''") + "'"


def _name(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
