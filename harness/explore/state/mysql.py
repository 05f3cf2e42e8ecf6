"""Tracks changes to the data in a MySQL or MariaDB server.

All rows are read once. After that, triggers log the keys of changed rows, and only those rows are read again. Each
table has its own log in the database `crosswind`. The log has no index, so writers never block each other on it.
TRUNCATE and foreign key cascades fire no triggers, so they are detected separately. If a table cannot have
our triggers, it is read in full whenever its checksum changes.
"""

from __future__ import annotations

import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import product
from typing import Any

from crosswind.harness.explore.state.tracker import (
    ANSWER_S,
    PATIENCE_S,
    Change,
    Delta,
    Remarks,
    Store,
    StoreError,
    add,
    by_table,
    minus,
    paired,
)
from crosswind.system.libraries import library

_Row = tuple[bytes | None, ...]

_SESSION = """set time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = 0,
    innodb_lock_wait_timeout = 1, lock_wait_timeout = 1"""
_OF_USERS = "not in ('mysql', 'sys', 'information_schema', 'performance_schema', 'crosswind')"
_COUNTERS = (
    "show global status where variable_name regexp '^Com_(truncate|(alter|create|drop|rename)_(table|db))$'"
)
_BINARY = ("binary", "blob", "bit", "geom", "point", "linestring", "polygon", "vector")
# These have the same short text in each session, so that a trigger can name a row by them.
_LOCATING = ("int", "char", "binary", "decimal", "date", "enum", "uuid")
_NUMBERS = ("tinyint", "smallint", "mediumint", "int", "bigint", "decimal")
_LOCKED, _LOST, _DENIED = (1205, 1213), (2006, 2013), (1044, 1142, 1227, 1419)
_BATCH = 500


@dataclass(frozen=True)
class _Column:
    name: str
    kind: str
    in_key: bool

    @property
    def is_binary(self) -> bool:
        return any(it in self.kind for it in _BINARY)

    def exact(self, prefix: str = "") -> str:
        """Return an SQL expression for the column's exact value as bytes. A FLOAT read as text would be rounded."""
        value = prefix + _name(self.name) + (" + 0e0" if self.kind == "float" else "")
        return f"cast({value if self.is_binary else f'convert({value} using utf8mb4)'} as binary)"

    def literal(self, value: bytes | None) -> str:
        if value is None:
            return "null"
        if self.kind in _NUMBERS:  # a text would be compared as a double
            return value.decode()
        return f"_{'binary' if self.is_binary else 'utf8mb4'} x'{value.hex()}'"


@dataclass
class _Table:
    """A tracked table.

    rows: the table's rows, grouped by lookup key. The lookup key (`place` in the code) is a row's values in the
        columns that are used to find the row. If the table has a primary key, these are its columns
    """

    label: str
    columns: list[_Column]
    log: str = ""
    checksum: object = None
    rows: dict[_Row, list[_Row]] = field(default_factory=dict)
    count: int = 0
    indexes: dict[tuple[int, ...], dict[_Row, set[_Row]]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        key = [at for at, it in enumerate(self.columns) if it.in_key] or range(len(self.columns))
        self.locating = [at for at in key if any(it in self.columns[at].kind for it in _LOCATING)]

    def place(self, row: _Row) -> _Row:
        return tuple(row[at] for at in self.locating)

    def index(self, columns: Sequence[int]) -> dict[_Row, set[_Row]]:
        """Return a map from the values of some columns to the keys of the rows that have them. Entries may be stale."""
        if (key := tuple(columns)) not in self.indexes:
            self.indexes[key] = defaultdict(set)
            for place, rows in self.rows.items():
                for row in rows:
                    self.indexes[key][_folded(row, key)].add(place)
        return self.indexes[key]

    def where(self, places: Sequence[_Row]) -> str:
        """Return a WHERE condition that matches exactly the rows with the given key values.

        Each column is compared twice. The first comparison can use the index, and the second compares the exact bytes,
        whatever the collation.
        """

        def match(column: _Column, value: bytes | None) -> str:
            exact = "null" if value is None else f"x'{value.hex()}'"
            by_index = f"{_name(column.name)} = {column.literal(value)} and " if value is not None else ""
            return f"{by_index}{column.exact()} <=> {exact}"

        columns = [self.columns[at] for at in self.locating]
        return " or ".join(" and ".join(map(match, columns, place)) or "true" for place in places)


class Server:
    def __init__(self, store: Store, prefix: str, remarks: Remarks) -> None:
        try:
            self._driver = library("pymysql")
        except ModuleNotFoundError:
            raise StoreError("MySQL needs a driver: pip install 'PyMySQL[rsa]'") from None
        self._store, self._prefix, self._remarks = store, prefix, remarks
        self._connection: Any = None
        self._tables: dict[str, _Table] = {}
        self._altered: set[str] = set()
        self._cascades: dict[
            str, list[tuple[str, list[int], list[int]]]
        ] = {}  # child, its columns, the parent's
        self._counters: object = None
        self._entries: set[_Row] = set()  # of the logs, as far as they have been followed
        self._is_ahead = self._has_started = False
        self._delta: Delta = {}
        self._dropped: list[list[str]] = []  # the statements that create the application's triggers again
        self._patiently(self._install)
        self.delta()
        self._has_started = True

    def _install(self) -> None:
        self._survey()
        engines = self._texts(
            "select table_schema, table_name from information_schema.tables where engine = 'InnoDB'"
        )
        try:
            for schema, trigger, _ in self._triggers("like"):
                self._sql(f"drop trigger {_name(schema, trigger)}")
            self._sql("drop database if exists crosswind; create database crosswind; use crosswind")
            for number, (schema, name) in enumerate(engines):
                if table := self._tables.get(_name(schema, name)):
                    self._sql(_tracking(table, schema, name, number))
                    table.log = f"crosswind.log{number}"
        except self._driver.MySQLError as error:
            if error.args[0] not in _DENIED:
                raise
            self._remarks.note(
                f"{self._store.name}: changed tables are read whole; as root, reading is quicker"
            )

    def _survey(self) -> None:
        """Read the tables' columns and their cascading foreign keys."""
        found: dict[tuple[str, str], list[_Column]] = defaultdict(list)
        for schema, table, name, kind, key in self._texts(
            f"""select table_schema, table_name, column_name, data_type, column_key from information_schema.columns
            where table_schema {_OF_USERS} and extra not regexp '(VIRTUAL|STORED) GENERATED'
            order by ordinal_position"""
        ):
            found[schema, table].append(_Column(name, kind, key == "PRI"))
        now = {}
        for schema, table, kind in self._texts(
            f"select table_schema, table_name, table_type from information_schema.tables where table_schema {_OF_USERS}"
        ):
            label = self._prefix + (f"{schema}.{table}" if len({it for it, _ in found}) > 1 else table)
            if kind in ("BASE TABLE", "SYSTEM VERSIONED"):
                now[_name(schema, table)] = _Table(label, found[schema, table])
            if kind == "SYSTEM VERSIONED":
                self._remarks.gap(f"the history of the table `{label}` is neither read nor reset")
        for name, it in (self._tables | now).items():
            if name not in now or self._tables.setdefault(name, it).columns != it.columns:
                self._altered.add(name)
                self._remarks.altered(self._tables[name].label)
        keys: dict[tuple[str, str, str], tuple[list[int], list[int]]] = defaultdict(lambda: ([], []))
        for schema, table, key, column, *of_parent, referenced in self._texts(
            """select k.table_schema, k.table_name, k.constraint_name, k.column_name, k.referenced_table_schema,
                k.referenced_table_name, k.referenced_column_name
            from information_schema.key_column_usage k join information_schema.referential_constraints r
                on (r.constraint_schema, r.constraint_name, r.table_name)
                    = (k.table_schema, k.constraint_name, k.table_name)
            where concat(delete_rule, update_rule) regexp 'CASCADE|SET' and k.referenced_table_name is not null"""
        ):
            ends = _name(schema, table), _name(*of_parent)
            with suppress(KeyError, ValueError):  # a missing parent, or a generated column
                ours, theirs = ([it.name.lower() for it in now[end].columns] for end in ends)
                places = ours.index(column.lower()), theirs.index(referenced.lower())
                for side, at in zip(keys[*ends, key], places, strict=True):
                    side.append(at)
        self._cascades = defaultdict(list)
        for (child, parent, _), columns in keys.items():
            self._cascades[parent].append((child, *columns))

    def _triggers(self, like: str) -> list[list[str]]:
        return self._texts(
            f"""select trigger_schema, trigger_name, event_object_table from information_schema.triggers
            where trigger_schema {_OF_USERS} and trigger_name {like} 'crosswind\\_%' order by action_order"""
        )

    def delta(self) -> Delta:
        def read() -> None:
            self._sql("start transaction")
            for name in {*self._tables} - self._altered if self._is_ahead else ():
                self._load(name, None)
            self._is_ahead = False
            self._refresh()
            self._sql("commit")

        self._patiently(read, may_end=False)
        return {it: count for it, count in self._delta.items() if it[0] not in self._altered}

    def _refresh(self, *, may_cascade: bool = True) -> None:
        counters = self._sql(_COUNTERS)
        if has_ddl := counters != self._counters:
            self._survey()
        tables = {name: it for name, it in self._tables.items() if name not in self._altered}
        entries = {
            *self._of_logs(
                "select {name}, max(place), max(whole), count(*) from {log} group by sha2(place, 224)"
            )
        }
        logged: dict[str, dict[_Row, bool]] = defaultdict(dict)
        for name, place, is_whole, _ in entries - self._entries:
            values = (None if it == "-" else bytes.fromhex(it) for it in place.decode().split(",")[1:])
            logged[name.decode()][tuple(values)] = is_whole == b"1"
        uncertain = {*tables} if has_ddl else set()
        work = [*logged.items()]
        while work:
            name, places = work.pop()
            before = [(place, row) for place in places for row in tables[name].rows.get(place, ())]
            self._load(name, places)
            for child, ours, theirs in self._cascades.get(name, ()) if may_cascade else ():
                lost = [
                    row
                    for place, row in before
                    if places[place]
                    or not any(_same(row, it, theirs) for it in tables[name].rows.get(place, ()))
                ]
                if lost and child in tables:
                    uncertain.add(child)
                    index, seen = tables[child].index(ours), logged[child]
                    hit = {
                        at: True
                        for it in lost
                        for at in index.get(_folded(it, theirs), ())
                        if not seen.get(at)
                    }
                    seen.update(hit)
                    work.append((child, hit))
        for name, table in tables.items():
            if not table.log:
                if (checksum := self._sql(f"checksum table {name}")) != table.checksum:
                    self._load(name, None)
                table.checksum = checksum
            elif name in uncertain and int(self._sql(f"select count(*) from {name}")[0][0]) != table.count:
                self._load(name, None)
        self._counters, self._entries = counters, entries

    def _of_logs(self, query: str) -> list[Any]:
        tables = ((name, it.log) for name, it in self._tables.items() if it.log and name not in self._altered)
        parts = [
            f"({query.format(name=f'_binary 0x{name.encode().hex()}', log=log)})" for name, log in tables
        ]
        return self._sql(" union all ".join(parts)) if parts else []

    def _load(self, name: str, places: Collection[_Row] | None) -> None:
        """Reload the rows with the given key values, or all rows if `places` is None, and record what has changed."""
        table, found = self._tables[name], defaultdict(list)
        for where in ["true"] if places is None else map(table.where, _batches([*places])):
            for row in self._sql(
                f"select {','.join(it.exact() for it in table.columns)} from {name} where {where}"
            ):
                found[table.place(row)].append(row)
        for place in {*found, *(table.rows if places is None else places)}:
            old, new = table.rows.pop(place, []), found.get(place, [])
            if new:
                table.rows[place] = new
            if old != new:
                if self._has_started:
                    add(self._delta, [((name, it), -1) for it in old] + [((name, it), 1) for it in new])
                for (columns, index), row in product(table.indexes.items(), new):
                    index[_folded(row, columns)].add(place)
                table.count += len(new) - len(old)

    def restore(self, wanted: Delta) -> None:
        def write() -> None:
            with self._without_triggers({name for name, _ in minus(wanted, self.delta())}):
                # These locks wait for transactions that have written, which would otherwise commit after the reset.
                self._sql("start transaction")
                self._of_logs("select count(*) from {log} for update")
                self._refresh()
                if self._altered:
                    raise StoreError(self._remarks.altered(self._tables[min(self._altered)].label))
                for name, rows in by_table(minus(wanted, self._delta)).items():
                    self._write(name, rows)
                self._is_ahead = True  # until the commit, our copy of the rows is ahead of the server's
                self._refresh(may_cascade=False)
                for name, _ in self._of_logs("select {name}, 1 from {log} limit 1"):
                    self._sql(f"delete from {self._tables[name.decode()].log}")
                self._sql("commit")
                self._is_ahead, self._entries = False, set()

        for _ in range(3):  # a late write may have reached a table whose triggers were still there
            self._patiently(write)
            if not (left := minus(wanted, self.delta())):
                return
        raise StoreError(
            f"the reset could not restore the rows of `{self._tables[min(name for name, _ in left)].label}`"
        )

    def _write(self, name: str, needed: dict[_Row, int]) -> None:
        table, places = self._tables[name], [*{self._tables[name].place(row) for row in needed}]
        rows = Counter(row for place in places for row in table.rows.get(place, ()))
        rows.update(needed)
        for batch in _batches(places):
            self._sql(f"delete from {name} where {table.where(batch)}")
        columns = ",".join(_name(it.name) for it in table.columns)
        for batch in _batches([*rows.elements()]):
            values = "),(".join(",".join(map(_Column.literal, table.columns, row)) for row in batch)
            self._sql(f"insert into {name} ({columns}) values ({values})")

    @contextmanager
    def _without_triggers(self, tables: Collection[str]) -> Iterator[None]:
        """Drop the application's triggers on `tables`, and recreate them after the block. MySQL cannot disable them."""
        for schema, trigger, table in self._triggers("not like") if tables else ():
            if _name(schema, table) in tables:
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
            table = self._tables[name]
            spelled = (
                ({it.name: _shown(it, value) for it, value in zip(table.columns, row, strict=True)}, count)
                for row, count in rows.items()
            )
            yield from paired(table.label, [it.name for it in table.columns if it.in_key], spelled, "mysql")

    def _patiently(self, work: Callable[[], None], *, may_end: bool = True) -> None:
        """Call `work`, and retry it after a lock error or a lost connection.

        may_end: whether to end the transactions that hold the locks if the wait gets long
        """
        began = time.monotonic()
        while True:
            try:
                return work()
            except self._driver.MySQLError as error:
                self.close()
                waited_s = time.monotonic() - began
                if waited_s > 5 * PATIENCE_S or error.args[0] not in (*_LOCKED, *_LOST):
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
        self.close()

    def _sql(self, statements: str) -> list[Any]:
        """Return the rows of the first statement, with each value as bytes or None."""
        if not self._connection:
            store = self._store
            self._connection = self._driver.connect(
                host=store.address[0],
                port=store.address[1],
                user=store.user or "root",
                password=store.password.encode(),
                charset="utf8mb4",
                use_unicode=False,
                conv={},
                autocommit=True,
                read_timeout=ANSWER_S,
                client_flag=1 << 16,  # several statements in one query
                init_command=_SESSION,
            )
            self._sql("set session transaction isolation level repeatable read")
        with self._connection.cursor() as cursor:
            cursor.execute(statements)
            return [*cursor.fetchall()]

    def _texts(self, query: str) -> list[list[str]]:
        return [[(it or b"").decode() for it in row] for row in self._sql(query)]

    def close(self) -> None:
        if self._connection and self._connection.open:
            self._connection.close()
        self._connection, self._counters, self._entries = None, None, set()


def _tracking(table: _Table, schema: str, name: str, number: int) -> str:
    """Return the SQL that creates a table's change log and the triggers that fill it.

    Each log entry has the row's key values, and a flag that is set for an insert or delete but not for an update.
    """

    def entry(row: str, is_whole: int) -> str:
        values = "".join(f", ifnull(hex({table.columns[at].exact(row)}), '-')" for at in table.locating)
        return f"(concat_ws(',', ''{values}), {is_whole})"

    entries = {
        "insert": entry("new.", 1),
        "update": f"{entry('old.', 0)}, {entry('new.', 0)}",
        "delete": entry("old.", 1),
    }
    return f"create table crosswind.log{number} (place longblob, whole bool) engine InnoDB;" + ";".join(
        f"""create trigger {_name(schema, f"crosswind_{event}_{number}")} after {event} on {_name(schema, name)}
        for each row insert into crosswind.log{number} values {values}"""
        for event, values in entries.items()
    )


def _same(one: _Row, other: _Row, columns: Sequence[int]) -> bool:
    return all(one[at] == other[at] for at in columns)


def _folded(row: _Row, columns: Sequence[int]) -> _Row:
    """Return a row's values in the given columns, lowercased and without trailing spaces, as usual collations do."""
    return tuple((row[at] or b"").lower().rstrip() for at in columns)


def _shown(column: _Column, value: bytes | None) -> str | None:
    return (
        None if value is None else f"\\x{value.hex()}" if column.is_binary else value.decode(errors="replace")
    )


def _batches(rows: Sequence[_Row]) -> Iterator[Sequence[_Row]]:
    return (rows[at : at + _BATCH] for at in range(0, len(rows), _BATCH))


def _name(*parts: str) -> str:
    return ".".join("`" + it.replace("`", "``") + "`" for it in parts)
