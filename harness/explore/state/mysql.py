"""Tracks changes to the data in a MySQL or MariaDB server.

All rows are read once, into a snapshot in a temporary file. After that, triggers log the keys of changed rows, and only
those rows are read again. Each table has its own log in the database `crosswind`. The log has no index, so writers
never block each other on it.

Where triggers do not tell, checksums do: after TRUNCATE or ALTER, below a cascading foreign key, and in a table without
our triggers. The rows of a table are spread over buckets, and a bucket is read again if its checksum is not ours.
"""

from __future__ import annotations

import sqlite3
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any
from zlib import crc32

from crosswind.harness.explore.state import mysql_schema
from crosswind.harness.explore.state.mysql_schema import SHARED_SCHEMAS
from crosswind.harness.explore.state.schema import Schema
from crosswind.harness.explore.state.tracker import (
    ANSWER_S,
    PATIENCE_S,
    SMALL_TABLE,
    Change,
    Delta,
    Remarks,
    Store,
    StoreError,
    by_table,
    minus,
    paired,
    readable,
)
from crosswind.system.libraries import library

NO_DRIVER = "MySQL needs the driver of the extra `mysql`: pip install 'PyMySQL[rsa]'"
# The values of a row or a key, in hexadecimal and with commas between them.
_Row = bytes
_NULL = b"-"

_SESSION = """set time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = 0,
    innodb_lock_wait_timeout = 1, lock_wait_timeout = 1 /*M!100201 , check_constraint_checks = 0 */"""
# The server counts these statements, which change rows without a trigger, tables, and triggers.
_REWRITING = {"Com_truncate", "Com_alter_table"}
_DEFINING = {*_REWRITING, "Com_create_table", "Com_drop_table", "Com_rename_table", "Com_drop_db"}
_COUNTED = (*sorted(_DEFINING), "Com_create_trigger", "Com_drop_trigger")
_COUNTERS = f"show global status where variable_name in {_COUNTED}"
_RUNNING_DDL = """select 1 from information_schema.processlist
    where id <> connection_id() and info regexp '(truncate|alter|create|drop|rename)[[:space:]]'"""
_BINARY = ("binary", "blob", "bit", "geom", "point", "linestring", "polygon", "vector")
# These have the same short text in each session, so that a trigger can name a row by them.
_LOCATING = ("int", "char", "binary", "decimal", "date", "enum", "uuid")
_NUMBERS = ("tinyint", "smallint", "mediumint", "int", "bigint", "decimal")
_LOCKED = (1205, 1213, 3572)
_LOST = (2006, 2013)
_DENIED = (1044, 1142, 1227, 1419)
_STALE = (1054, 1146, 1412)  # a column or a table has just changed
_BATCH = 500
_EVENTS = ("insert", "update", "delete")
_BUCKET_ROWS = 200
_BUCKETS_AT_ONCE = 1000
_STATEMENT_BYTES = 1 << 20
_MOST_PACKET_BYTES = 1 << 30
# A reset cannot lock out the writers of a table without transactions, and needs a moment between two of their writes.
_ATTEMPTS = 20


@dataclass(frozen=True)
class _Column:
    name: str
    kind: str
    in_key: bool

    @property
    def is_binary(self) -> bool:
        return any(it in self.kind for it in _BINARY)

    def exact(self, prefix: str) -> str:
        """Return an SQL expression for the column's exact value. A FLOAT read as text would be rounded."""
        column = prefix + _name(self.name)
        value = column + (" + 0e0" if self.kind == "float" else "")
        value = f"cast({value} as binary)" if self.is_binary else f"convert({value} using utf8mb4)"
        return f"if({column} <=> null, '-', hex({value}))"

    def literal(self, value: bytes) -> str:
        if value == _NULL:
            return "null"
        if self.kind in _NUMBERS:  # a text would be compared as a double
            return bytes.fromhex(value.decode()).decode()
        return f"_{'binary' if self.is_binary else 'utf8mb4'} x'{value.decode()}'"

    def shown(self, value: bytes) -> str | None:
        if value == _NULL:
            return None
        raw = bytes.fromhex(value.decode())
        if self.kind == "bit":
            return f"\\x{raw.hex()}"
        return readable(raw) if self.is_binary else raw.decode(errors="replace")


@dataclass
class _Table:
    """A tracked table. A row's `place` is the values by which it is found: its primary key, if it has one.

    delta:      {place: {row: the copies gained or lost since the snapshot}}
    checksums:  {bucket: the checksum of its rows in the snapshot and the delta}
    referenced: the columns whose changes the log marks as cascading. entries: how much of the log has been followed
    """

    number: int
    schema: str
    name: str
    label: str
    columns: list[_Column]
    is_innodb: bool
    log: str = ""
    size: int = 0
    delta: dict[_Row, dict[_Row, int]] = field(default_factory=dict)
    checksums: Counter[int] = field(default_factory=Counter)
    referenced: Collection[str] = ()
    entries: tuple[int, int] = (0, 0)

    def __post_init__(self) -> None:
        key = [at for at, it in enumerate(self.columns) if it.in_key]
        self.is_heap = not (key and self.is_innodb)  # its rows are stored in the order of their insertion
        self._locating = [
            at
            for at in key or range(len(self.columns))
            if any(it in self.columns[at].kind for it in _LOCATING)
        ]
        self.key = [self.columns[at] for at in self._locating]
        self.row_sql = _spelled(self.columns)
        self.place_sql = _spelled(self.key)

    def place(self, row: _Row) -> _Row:
        values = row.split(b",")
        return b",".join([values[at] for at in self._locating])

    def bucket(self, place: _Row) -> int:
        return crc32(place) % (1 + self.size // _BUCKET_ROWS)

    @property
    def bucket_sql(self) -> str:
        return f"crc32({self.place_sql}) % {1 + self.size // _BUCKET_ROWS}"

    def around(self, rows: Collection[_Row]) -> str:
        """Return a condition for all that a reset of these rows may write."""
        return (
            self.where(set(map(self.place, rows))) if 0 < len(rows) <= _BATCH and not self.is_heap else "true"
        )

    def where(self, places: Collection[_Row]) -> str:
        """Return a condition for the rows at these places. Its first parts can use an index, and its last is exact."""
        parts = []
        ranges = 1
        for column, values in zip(
            self.key, zip(*(it.split(b",") for it in places), strict=True), strict=False
        ):
            ranges *= len(set(values))
            if _NULL not in values and ranges <= 10 * _BATCH:
                parts.append(f"{_name(column.name)} in ({','.join(map(column.literal, set(values)))})")
        return " and ".join([*parts, f"{self.place_sql} in ({','.join(repr(it.decode()) for it in places)})"])


class Server:
    def __init__(self, store: Store, prefix: str, remarks: Remarks) -> None:
        try:
            self._driver = library("pymysql")
        except ModuleNotFoundError:
            raise StoreError(NO_DRIVER) from None
        self._store = store
        self._prefix = prefix
        self._remarks = remarks
        self._connection: Any = None
        self._snapshot = sqlite3.connect("", check_same_thread=False)  # a file that is already unlinked
        self._known: dict[str, _Table] = {}  # all tables that were ever seen
        self._tables: dict[str, _Table] = {}  # those that can be read now
        self._required: set[str] = set()  # those that existed at a reset, unlike an action's scratch table
        self._altered: set[str] = set()
        self._rewritten: set[str] = set()  # those that a reset fills from the snapshot, whatever their size
        self._unsorted: set[str] = set()
        self._children: dict[str, set[str]] = {}  # by foreign keys that cascade
        self._triggers: list[list[str]] = []  # the schema, the name and the table
        self._counters: set[tuple[str, ...]] = set()
        self._dropped: list[list[str]] = []  # the statements that create the application's triggers again
        self._schema_version: object = None  # what `_read_schema_version` returned at the last check
        try:
            self._patiently(self._install)
            self._patiently(self._copy)
            self._patiently(self._read_schema)
        except BaseException:
            self.close()
            raise

    def _install(self) -> None:
        self._known = {}
        self._survey()
        self._survey_triggers()
        self._required = set(self._tables)
        try:
            for schema, trigger, _ in self._triggers:
                if trigger.startswith("crosswind_"):
                    self._sql(f"drop trigger {_name(schema, trigger)}")
            self._sql("drop database if exists crosswind; create database crosswind; use crosswind")
            for name, table in self._tables.items():
                if table.is_innodb and table.schema != "mysql":  # the server allows no triggers there
                    self._sql(_tracking(table, name))
                    table.log = f"crosswind.log{table.number}"
        except self._driver.MySQLError as error:
            if error.args[0] not in _DENIED:
                raise
            self._remarks.note(
                f"{self._store.name}: changed tables are read whole; as root, reading is quicker"
            )

    def _copy(self) -> None:
        """Take the snapshot."""

        def entries(name: str, table: _Table) -> Iterator[tuple[int, int, _Row, _Row]]:
            for row in self._rows(name, "use index ()"):
                bucket = table.bucket(place := table.place(row))
                table.checksums[bucket] += _checksum(row)
                yield table.number, bucket, place, row

        self._snapshot.executescript(
            "drop table if exists copy; create table copy (number, bucket, place, spelled)"
        )
        self._sql("start transaction")
        for name, table in self._tables.items():
            table.size = int(self._sql(f"select count(*) from {name}")[0][0])
            table.checksums = Counter()
            self._snapshot.executemany("insert into copy values (?, ?, ?, ?)", entries(name, table))
        self._sql("commit")
        self._snapshot.executescript("create index places on copy (number, bucket, place)")

    def _read_schema(self) -> None:
        self._schema_version = self._read_schema_version()
        self._schema = Schema(self._store.name, mysql_schema.definitions(self._texts), self._remarks)

    def _read_schema_version(self) -> object:
        """Return a value that is quick to read, and that changes with nearly all changes of the schema."""
        counters = {name: int(count) for name, count in self._texts(mysql_schema.COUNTERS)}
        # A reset drops triggers and creates them again, so only the difference of these two counts.
        triggers = counters.pop("Com_create_trigger", 0) - counters.pop("Com_drop_trigger", 0)
        return counters, triggers

    def _check_schema(self) -> None:
        """Name the changes of the schema since the last check."""
        version = self._read_schema_version()
        if version == self._schema_version:
            return
        self._refresh(self._begin())
        self._sql("commit")
        if not self._altered:  # which is a gap already
            filled_tables = {
                f"{table.schema}.{table.name}": table.label for table in self._tables.values() if table.delta
            }
            self._schema.update(mysql_schema.definitions(self._texts), filled_tables)
        self._schema_version = version

    def _survey(self) -> None:
        """Read the tables' columns and their cascading foreign keys."""
        of_users = mysql_schema.table_filter(self._texts)
        tables = self._texts(f"""select table_schema, table_name, table_type, engine from information_schema.tables
            where {of_users} and table_type in ('BASE TABLE', 'SYSTEM VERSIONED')""")
        columns: dict[tuple[str, str], list[_Column]] = defaultdict(list)
        for schema, table, name, kind, key in self._texts(
            f"""select table_schema, table_name, column_name, data_type, column_key from information_schema.columns
            where {of_users} and extra not regexp '(VIRTUAL|STORED) GENERATED'
            order by ordinal_position"""
        ):
            columns[schema, table].append(_Column(name, kind, key == "PRI"))
        self._tables = {}
        has_schemas = len({it for it, _ in columns if it not in SHARED_SCHEMAS}) > 1
        for schema, table, kind, engine in tables:
            name = _name(schema, table)
            label = self._prefix + (f"{schema}.{table}" if has_schemas or schema in SHARED_SCHEMAS else table)
            if kind == "SYSTEM VERSIONED":
                self._remarks.gap(f"the history of the table `{label}` is neither read nor reset")
            if found := columns.get((schema, table)):
                known = self._known.setdefault(
                    name, _Table(len(self._known), schema, table, label, found, engine == "InnoDB")
                )
                if known.columns != found:
                    self._altered.add(name)
                elif name not in self._altered:
                    self._tables[name] = known
        self._altered |= self._required - self._tables.keys()
        for name in sorted(self._altered):
            self._remarks.altered(self._known[name].label)
        self._children = defaultdict(set)
        for schema, table, *of_parent, column in self._texts(
            """select k.table_schema, k.table_name, k.referenced_table_schema, k.referenced_table_name,
                k.referenced_column_name
            from information_schema.key_column_usage k join information_schema.referential_constraints r
                on (r.constraint_schema, r.constraint_name, r.table_name)
                    = (k.table_schema, k.constraint_name, k.table_name)
            where concat(delete_rule, update_rule) regexp 'CASCADE|SET' and k.referenced_table_name is not null"""
        ):
            self._children[_name(*of_parent)].add(_name(schema, table))
            parent = self._tables.get(_name(*of_parent))
            if parent and column not in parent.referenced:
                parent.referenced = [*parent.referenced, column]
                parent.log = ""

    def _survey_triggers(self) -> None:
        self._triggers = self._texts(
            """select trigger_schema, trigger_name, event_object_table from information_schema.triggers
            where trigger_schema <> 'crosswind' and (trigger_schema, event_object_table) <> ('sys', 'sys_config')
            order by action_order"""
        )
        found = {(_name(schema, table), trigger) for schema, trigger, table in self._triggers}
        for name, table in self._tables.items():
            if table.log and any((name, f"crosswind_{it}_{table.number}") not in found for it in _EVENTS):
                table.log = ""
                self._remarks.slower(table.label, "was replaced or has lost its triggers")

    def delta(self) -> Delta:
        def read() -> None:
            self._refresh(self._begin())
            self._sql("commit")

        self._patiently(read, may_end=False)
        return self._delta()

    def _delta(self) -> Delta:
        return {
            (name, row): count
            for name, table in self._tables.items()
            for rows in table.delta.values()
            for row, count in rows.items()
        }

    def _begin(self) -> set[str]:
        """Follow changes of the schema, and begin a transaction. Return the tables whose logs may lack changes."""
        counters = set(map(tuple, self._texts(f"{_COUNTERS}; start transaction")))
        if changed := {name for name, _ in counters - self._counters}:
            # A statement is counted when it begins, so one that is still running needs another look.
            if not self._sql(_RUNNING_DDL):
                self._counters = counters
            if changed & _DEFINING:
                self._survey()
            self._survey_triggers()
            self._sql("start transaction")
        return set(self._tables) if changed & _REWRITING else set()

    def _refresh(self, suspects: set[str], *, is_reset: bool = False) -> None:
        """Bring the deltas up to date. is_reset: whether all new changes are ours, which do not cascade"""
        parents = [name for name, table in self._tables.items() if not table.log]
        suspects = suspects | set(parents)
        logs = {
            name: f"count(*), ifnull(sum(cascades), 0) from {it.log}"
            for name, it in self._tables.items()
            if it.log
        }
        for name, count, cascades in self._select(logs):
            table = self._tables[name]
            if cascades != table.entries[1]:
                parents.append(name)
            if count != table.entries[0]:
                if count > _BATCH and table.is_heap:  # each batch would scan the table
                    suspects.add(name)
                else:
                    for places in _batches({it for (it,) in self._sql(f"select place from {table.log}")}):
                        old = [row for it in places for row in self._stored(table, table.bucket(it), it)]
                        self._load(name, table.where(places), old, places)
            table.entries = count, cascades
        below: set[str] = set()
        while parents and not is_reset:
            parents += (children := self._children[parents.pop()] - below)
            below |= children
        self._compare((suspects | below) & self._tables.keys())

    def _compare(self, names: Collection[str]) -> list[str]:
        """Read the buckets of these tables whose checksums are not ours, and return the tables that had any."""
        tables = {name: self._tables[name] for name in names}
        found: dict[str, Counter[int]] = defaultdict(Counter)
        for name, bucket, checksum in self._select(
            {
                name: f"{it.bucket_sql}, sum(ifnull(crc32(crc32({it.row_sql})), 1)) from {name} group by 2"
                for name, it in tables.items()
            }
        ):
            found[name][bucket] = checksum
        differing = [name for name, table in tables.items() if found[name] != table.checksums]
        for name in differing:
            table = tables[name]
            wrong = [it for it in {*found[name], *table.checksums} if found[name][it] != table.checksums[it]]
            for buckets in (
                set(wrong[at : at + _BUCKETS_AT_ONCE]) for at in range(0, len(wrong), _BUCKETS_AT_ONCE)
            ):
                old = (row for it in buckets for row in self._stored(table, it))
                places = [it for it in table.delta if table.bucket(it) in buckets]
                self._load(name, f"{table.bucket_sql} in ({','.join(map(str, buckets))})", old, places)
        return differing

    def _load(self, name: str, where: str, old: Iterable[_Row], places: Iterable[_Row]) -> None:
        """Read a part of a table. old: that part of the snapshot. places: that part of the delta, which is replaced"""
        table = self._tables[name]
        rows = Counter(self._rows(name, f"where {where}"))
        rows.subtract(old)
        for place in places:
            for row, count in table.delta.pop(place, {}).items():
                table.checksums[table.bucket(place)] -= count * _checksum(row)
        for row, count in rows.items():
            if count:
                table.delta.setdefault(place := table.place(row), {})[row] = count
                table.checksums[table.bucket(place)] += count * _checksum(row)

    def _stored(self, table: _Table, *part: object) -> list[_Row]:
        """Return rows of the snapshot in their order. part: nothing, a bucket, or a bucket and a place"""
        where = " and ".join(["number = ?", "bucket = ?", "place = ?"][: 1 + len(part)])
        query = f"select spelled from copy where {where} order by rowid"
        return [row for (row,) in self._snapshot.execute(query, (table.number, *part))]

    def _rows(self, name: str, clause: str) -> Iterator[_Row]:
        """Yield rows of the server, without holding them all in memory."""
        table = self._tables[name]
        with self._connection.cursor(self._driver.cursors.SSCursor) as cursor:
            cursor.execute(f"select {table.row_sql} from {name} {clause}")
            for (row,) in cursor:
                if row is None:
                    raise StoreError(
                        f"a row of `{table.label}` is too long; raise the server's max_allowed_packet"
                    )
                yield row

    def _select(self, queries: dict[str, str]) -> list[Any]:
        """Run a SELECT of numbers for each table in one statement, and return their rows after their table's name."""
        names = list(queries)
        parts = [f"(select {at}, {it})" for at, it in enumerate(queries.values())]
        rows = self._sql(" union all ".join(parts)) if parts else []
        return [(names[int(at)], *map(int, numbers)) for at, *numbers in rows]

    def verify(self) -> list[str]:
        wrong: list[str] = []

        def compare() -> None:
            self._refresh(self._begin())
            wrong.extend(self._compare([name for name, table in self._tables.items() if table.log]))
            self._sql("commit")

        self._patiently(compare, may_end=False)
        self._schema_version = None
        self._patiently(self._check_schema, may_end=False)
        for name in wrong:
            self._known[name].log = ""
        return sorted(self._known[name].label for name in wrong)

    def keep_order(self, tables: Collection[str]) -> list[str]:
        names = {it for it in self._unsorted - self._rewritten if self._known[it].label in tables}
        self._rewritten |= names
        return sorted(self._known[it].label for it in names)

    def restore(self, wanted: Delta) -> None:
        for attempt in range(_ATTEMPTS):
            self._patiently(lambda: self._restore(wanted))
            left = by_table(minus(wanted, self._delta()))
            if not left:
                self._required |= self._tables.keys()
                return
            # At first, a late write may have reached a table whose triggers were still there.
            for name in left if attempt else ():
                self._rewritten.add(name)
                self._remarks.slower(self._known[name].label, "does not take its earlier rows back")
        raise StoreError(f"the reset could not restore the rows of `{self._known[min(left)].label}`")

    def _restore(self, wanted: Delta) -> None:
        if not self._dropped:  # or an earlier attempt has left the application's triggers dropped
            self._check_schema()
        has_triggers = not self._counters or any(
            not it.startswith("crosswind_") for _, it, _ in self._triggers
        )
        with self._without_triggers(self._needed(wanted, self.delta()) if has_triggers else ()):
            needed = self._lock(wanted)
            deltas = by_table(wanted)
            whole = {name for name, rows in needed.items() if self._write(name, rows, deltas[name])}
            if needed:
                self._refresh(whole, is_reset=True)
            used = [it for it in self._tables.values() if it.log and it.entries[0]]
            self._sql("".join(f"delete from {it.log};" for it in used) + "commit")
            self._unsorted -= whole
            for table in used:
                table.entries = 0, 0

    def _lock(self, wanted: Delta) -> dict[str, dict[_Row, int]]:
        """Begin a transaction that locks the logs and the rows to reset, and return what `_needed` does.

        The logs are free once all transactions that have written have ended, so none can commit after the reset.
        At first we poll for the locks: to wait could close a deadlock, and the server may abort the application's side.
        """
        suspects = self._begin()
        until_s = time.monotonic() + PATIENCE_S / 4

        def is_locked(parts: Iterable[str]) -> bool:
            nowait = "/*!80001 nowait */ /*M!100300 nowait */" if time.monotonic() < until_s else ""
            try:
                # MySQL may answer count(*) without locking the rows.
                self._select({it: f"ifnull(sum(1), 0) from {it} for update {nowait}" for it in parts})
            except self._driver.MySQLError as error:
                if not nowait or error.args[0] not in _LOCKED:
                    raise
                self._sql("rollback; do sleep(0.002); start transaction")
                return False
            return True

        parts: list[
            str
        ] = []  # a writer locks its rows before the log, and so does each attempt but the first
        while True:
            if is_locked([*parts, *(it.log or name for name, it in self._tables.items())]):
                self._refresh(suspects)
                needed = self._needed(wanted, self._delta())
                if lost := self._altered or needed.keys() - self._tables.keys():
                    self._disconnect()
                    raise StoreError(self._remarks.altered(self._known[min(lost)].label))
                parts = [f"{name} where {self._tables[name].around(rows)}" for name, rows in needed.items()]
                if is_locked(parts):
                    return needed

    def _needed(self, wanted: Delta, delta: Delta) -> dict[str, dict[_Row, int]]:
        """Return the rows to add and remove, for each table that a reset must write."""
        return {name: {} for name in self._unsorted & self._rewritten} | by_table(minus(wanted, delta))

    def _write(self, name: str, needed: dict[_Row, int], delta: dict[_Row, int]) -> bool:
        """Make a table differ from the snapshot by `delta`. Return whether all of it was written."""
        table = self._tables[name]
        places = set(map(table.place, needed))
        rows = _applied(
            [row for it in places for row in self._stored(table, table.bucket(it), it)],
            {row: count for row, count in delta.items() if table.place(row) in places},
        )
        if table.is_heap and rows:
            self._unsorted.add(name)
        if is_whole := name in self._rewritten or (name in self._unsorted and table.size <= SMALL_TABLE):
            rows = _applied(self._stored(table), delta)
        for where in ["true"] if is_whole else map(table.where, _batches(places)):
            self._sql(f"delete from {name} where {where}")
        columns = ",".join(_name(column.name) for column in table.columns)
        for batch in _batches(rows):
            values = "),(".join(
                ",".join(map(_Column.literal, table.columns, row.split(b","))) for row in batch
            )
            self._sql(f"insert into {name} ({columns}) values ({values})")
        return is_whole

    @contextmanager
    def _without_triggers(self, tables: Collection[str]) -> Iterator[None]:
        """Drop the application's triggers on `tables`, and recreate them after the block. MySQL cannot disable them."""
        for schema, trigger, table in self._triggers if tables else ():
            if _name(schema, table) in tables and not trigger.startswith("crosswind_"):
                _, mode, statement, *_ = self._texts(f"show create trigger {_name(schema, trigger)}")[0]
                self._sql(f"drop trigger {_name(schema, trigger)}")
                self._dropped.append([f"use {_name(schema)}; set sql_mode = '{mode}'", statement, _SESSION])
        yield
        while self._dropped:  # after an error, the next attempt gets here
            for statement in self._dropped[0]:
                self._sql(statement)
            del self._dropped[0]

    def changes(self, delta: Delta) -> Iterator[Change]:
        for name, rows in by_table(delta).items():
            table = self._known[name]
            spelled = (
                (
                    {
                        it.name: it.shown(value)
                        for it, value in zip(table.columns, row.split(b","), strict=True)
                    },
                    count,
                )
                for row, count in rows.items()
            )
            yield from paired(
                table.label, [column.name for column in table.columns if column.in_key], spelled, "mysql"
            )

    def _patiently(self, work: Callable[[], None], *, may_end: bool = True) -> None:
        """Call `work`, and retry it after a lock error or a lost connection.

        may_end: whether to end the transactions that hold the locks if the wait gets long
        """
        began = time.monotonic()
        while True:
            try:
                return work()
            except self._driver.MySQLError as error:
                self._disconnect()
                waited_s = time.monotonic() - began
                if waited_s > 5 * PATIENCE_S or error.args[0] not in (*_LOCKED, *_LOST, *_STALE):
                    raise StoreError(error.args[-1]) from None
                if error.args[0] in _LOCKED and may_end and waited_s > PATIENCE_S:
                    self._end_transactions()

    def _end_transactions(self) -> None:
        old = """select trx_mysql_thread_id from information_schema.innodb_trx
            where trx_started < now() - interval 1 second"""
        with suppress(self._driver.MySQLError):  # it has just ended, or this user may not see it
            self._sql("set time_zone = system")
            for (thread,) in self._texts(old):
                self._sql(f"kill {thread}")
                self._remarks.ended(self._store)
        self._disconnect()

    def _connect(self) -> Any:
        return self._driver.connect(
            host=self._store.address[0],
            port=self._store.address[1],
            user=self._store.user or "root",
            password=self._store.password.encode(),
            charset="utf8mb4",
            use_unicode=False,
            conv={},
            autocommit=True,
            read_timeout=ANSWER_S,
            client_flag=1 << 16,  # several statements in one query
            init_command=_SESSION,
        )

    def _sql(self, statements: str) -> list[Any]:
        """Return the rows of the first statement, with each value as bytes or None."""
        if not self._connection:
            # Our spelling doubles a row's length. A session gets its limit from the global one when it begins.
            with self._connect() as first, suppress(self._driver.OperationalError):
                first.query(f"set global max_allowed_packet = {_MOST_PACKET_BYTES}")
                try:
                    self._connection = self._connect()
                finally:
                    first.query("set global max_allowed_packet = @@session.max_allowed_packet")
            self._connection = self._connection or self._connect()
            self._sql("set session transaction isolation level repeatable read")
        with self._connection.cursor() as cursor:
            cursor.execute(statements)
            return list(cursor.fetchall())

    def _texts(self, query: str) -> list[list[str]]:
        return [[(it or b"").decode() for it in row] for row in self._sql(query)]

    def _disconnect(self) -> None:
        """End the connection. Its transaction is rolled back, so the next read compares all tables."""
        if self._connection and self._connection.open:
            self._connection.close()
        self._connection = None
        self._counters = set()
        for table in self._known.values():
            table.entries = 0, 0

    def close(self) -> None:
        self._disconnect()
        self._snapshot.close()


def _tracking(table: _Table, name: str) -> str:
    """Return the SQL that creates a table's log and its triggers. An entry has a place, and whether it may cascade."""
    old = _spelled(table.key, "old.")
    new = _spelled(table.key, "new.")
    log = f"crosswind.log{table.number}"
    same = (f"cast(old.{it} as binary) <=> cast(new.{it} as binary)" for it in map(_name, table.referenced))
    entries = f"({new}, 0)", f"({old}, not ({' and '.join(same) or 'true'})), ({new}, 0)", f"({old}, 1)"
    return f"create table {log} (place longblob, cascades bool) engine InnoDB;" + ";".join(
        f"""create trigger {_name(table.schema, f"crosswind_{event}_{table.number}")} after {event} on {name}
        for each row insert into {log} values {values}"""
        for event, values in zip(_EVENTS, entries, strict=True)
    )


def _spelled(columns: Sequence[_Column], prefix: str = "") -> str:
    """Return an SQL expression for the values of these columns as a `_Row`."""
    return "concat(" + (", ',', ".join(column.exact(prefix) for column in columns) or "''") + ")"


def _checksum(row: _Row) -> int:
    """Return a row's share of a checksum. One CRC is linear, so equal changes of two rows would cancel too often."""
    return crc32(b"%d" % crc32(row))


def _applied(rows: Iterable[_Row], delta: dict[_Row, int]) -> list[_Row]:
    """Return the rows that a delta leaves, in their order, and then those that it adds."""
    left = Counter(delta)
    kept = []
    for row in rows:
        if left[row] < 0:
            left[row] += 1
        else:
            kept.append(row)
    return [*kept, *left.elements()]


def _batches(rows: Iterable[_Row]) -> Iterator[list[_Row]]:
    batch = list[_Row]()
    size = 0
    for row in rows:
        if batch and (len(batch) == _BATCH or size + len(row) > _STATEMENT_BYTES):
            yield batch
            batch = []
            size = 0
        batch.append(row)
        size += len(row)
    if batch:
        yield batch


def _name(*parts: str) -> str:
    return ".".join("`" + it.replace("`", "``") + "`" for it in parts)
