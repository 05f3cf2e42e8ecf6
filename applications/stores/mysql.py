"""Tracks changes to the data in a MySQL or MariaDB server.

All rows are read once, into a snapshot in a temporary file. After that, triggers log the keys of changed rows, and only
those rows are read again. Each table has its own log in the database `crosswind`. The log has no index, so writers
never block each other on it.

Triggers miss some changes: after TRUNCATE or ALTER, below a cascading foreign key, and in a table without our triggers.
Checksums find those. The rows of a table are spread over buckets, and a bucket is read again if its checksum on the
server differs from ours.
"""

from __future__ import annotations

import sqlite3
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from crosswind.applications.stores import mysql_schema
from crosswind.applications.stores.mysql_schema import SHARED_SCHEMAS
from crosswind.applications.stores.mysql_tables import (
    BATCH_ROWS,
    EVENTS,
    Column,
    HexRow,
    Table,
    batches,
    checksum_of,
    quoted,
    tracking_sql,
    with_delta,
)
from crosswind.applications.stores.schema import Schema
from crosswind.applications.stores.tracker import (
    LOCK_TIMEOUT_S,
    REPLY_TIMEOUT_S,
    SMALL_TABLE,
    Change,
    Delta,
    Remarks,
    Store,
    StoreError,
    by_table,
    minus,
    paired,
)
from crosswind.system.libraries import library

NO_DRIVER = "MySQL needs the driver of the extra `mysql`: pip install 'PyMySQL[rsa]'"

_SESSION = """set time_zone = '+00:00', sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', foreign_key_checks = 0,
    innodb_lock_wait_timeout = 1, lock_wait_timeout = 1 /*M!100201 , check_constraint_checks = 0 */"""
# The server counts these statements. They rewrite rows without firing a trigger, or change tables or triggers.
_REWRITING = {"Com_truncate", "Com_alter_table"}
_DEFINING = {*_REWRITING, "Com_create_table", "Com_drop_table", "Com_rename_table", "Com_drop_db"}
_COUNTED = (*sorted(_DEFINING), "Com_create_trigger", "Com_drop_trigger")
_COUNTERS = f"show global status where variable_name in {_COUNTED}"
_RUNNING_DDL = """select 1 from information_schema.processlist
    where id <> connection_id() and info regexp '(truncate|alter|create|drop|rename)[[:space:]]'"""
_LOCK_ERRORS = (1205, 1213, 3572)
_CONNECTION_ERRORS = (2006, 2013)
_PERMISSION_ERRORS = (1044, 1142, 1227, 1419)
_STALE_SCHEMA_ERRORS = (1054, 1146, 1412)  # a column or a table has just changed
_BUCKETS_AT_ONCE = 1000
_MAX_PACKET_BYTES = 1 << 30
# Without the right to lock tables, the reset of a table without transactions needs a moment between two of its writes.
_MAX_RESET_ATTEMPTS = 20


class MysqlServer:
    """The tracker of all databases of one server. Tables are known by their quoted names, with their schemas."""

    def __init__(self, store: Store, prefix: str, remarks: Remarks) -> None:
        try:
            self._driver = library("pymysql")
        except ModuleNotFoundError:
            raise StoreError(NO_DRIVER) from None
        self._store = store
        self._prefix = prefix
        self._remarks = remarks
        self._connection: Any = None
        # With an empty name, SQLite uses a temporary file that is already unlinked.
        self._snapshot = sqlite3.connect("", check_same_thread=False)
        self._seen_tables: dict[str, Table] = {}  # all tables that were ever seen
        self._tables: dict[str, Table] = {}  # those that can be read now
        self._required: set[str] = set()  # those that existed at a reset, unlike an action's scratch table
        self._altered: set[str] = set()  # those whose columns have changed, or that were dropped
        self._rewritten: set[str] = set()  # those that a reset fills from the snapshot, whatever their size
        self._unsorted: set[str] = set()  # those whose rows may be out of their original order
        self._children: dict[str, set[str]] = {}  # {table: the tables to which its changes cascade}
        self._triggers: list[list[str]] = []  # the schema, the name and the table
        # (a statement of `_COUNTED`, its count at the last read)
        self._counters: set[tuple[str, ...]] = set()
        # For each of the application's triggers that a reset has dropped, the statements that create it again.
        self._dropped_triggers: list[list[str]] = []
        self._schema_version: object = None  # what `_read_schema_version` returned at the last check
        try:
            self._retrying(self._install)
            self._retrying(self._take_snapshot)
            self._retrying(self._read_schema)
        except BaseException:
            self.close()
            raise

    def _install(self) -> None:
        """Create a log and triggers for each table, in place of those of an earlier run."""
        self._seen_tables = {}
        self._read_tables()
        self._read_triggers()
        self._required = set(self._tables)
        try:
            for schema, trigger, _ in self._triggers:
                if trigger.startswith("crosswind_"):
                    self._sql(f"drop trigger {quoted(schema, trigger)}")
            self._sql("drop database if exists crosswind; create database crosswind; use crosswind")
            for name, table in self._tables.items():
                # A log is rolled back with its table only in InnoDB, and the schema `mysql` allows no triggers.
                if table.is_innodb and table.schema != "mysql":
                    self._sql(tracking_sql(table, name))
                    table.log = f"crosswind.log{table.number}"
        except self._driver.MySQLError as error:
            # Without the right to create triggers, the tables have no logs, and checksums find their changes.
            if error.args[0] not in _PERMISSION_ERRORS:
                raise
            self._remarks.note(
                f"{self._store.name}: changed tables are read whole; as root, reading is quicker"
            )

    def _take_snapshot(self) -> None:
        """Copy all rows into the snapshot, and compute the checksums of their buckets."""

        def entries(name: str, table: Table) -> Iterator[tuple[int, int, HexRow, HexRow]]:
            # Without an index, the rows come in the order in which they are stored.
            for row in self._rows(name, "use index ()"):
                locator = table.locator(row)
                bucket = table.bucket(locator)
                table.checksums[bucket] += checksum_of(row)
                yield table.number, bucket, locator, row

        # The columns are the table's number, and the row's bucket, locator ("place") and values ("spelled").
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

    def _read_tables(self) -> None:
        """Read the tables' columns and their cascading foreign keys."""
        table_filter = mysql_schema.table_filter(self._texts)
        tables = self._texts(f"""select table_schema, table_name, table_type, engine from information_schema.tables
            where {table_filter} and table_type in ('BASE TABLE', 'SYSTEM VERSIONED')""")
        columns: dict[tuple[str, str], list[Column]] = defaultdict(list)
        for schema, table, name, kind, key in self._texts(
            f"""select table_schema, table_name, column_name, data_type, column_key from information_schema.columns
            where {table_filter} and extra not regexp '(VIRTUAL|STORED) GENERATED'
            order by ordinal_position"""
        ):
            columns[schema, table].append(Column(name, kind, key == "PRI"))

        self._tables = {}
        has_several_schemas = len({schema for schema, _ in columns if schema not in SHARED_SCHEMAS}) > 1
        for schema, table, kind, engine in tables:
            name = quoted(schema, table)
            needs_schema = has_several_schemas or schema in SHARED_SCHEMAS
            label = self._prefix + (f"{schema}.{table}" if needs_schema else table)
            if kind == "SYSTEM VERSIONED":
                self._remarks.gap(f"the history of the table `{label}` is neither read nor reset")
            current_columns = columns.get((schema, table))
            if not current_columns:
                continue
            if name not in self._seen_tables:
                number = len(self._seen_tables)
                self._seen_tables[name] = Table(
                    number, schema, table, label, current_columns, engine == "InnoDB"
                )
            # A table whose columns have once changed no longer fits the snapshot, and is not tracked again.
            if self._seen_tables[name].columns != current_columns:
                self._altered.add(name)
            elif name not in self._altered:
                self._tables[name] = self._seen_tables[name]

        self._altered |= self._required - self._tables.keys()
        for name in sorted(self._altered):
            self._remarks.altered(self._seen_tables[name].label)
        self._read_foreign_keys()

    def _read_foreign_keys(self) -> None:
        """Read the foreign keys that cascade. A change of their parent table changes the child without a trigger."""
        self._children = defaultdict(set)
        for schema, table, parent_schema, parent_table, column in self._texts(
            """select k.table_schema, k.table_name, k.referenced_table_schema, k.referenced_table_name,
                k.referenced_column_name
            from information_schema.key_column_usage k join information_schema.referential_constraints r
                on (r.constraint_schema, r.constraint_name, r.table_name)
                    = (k.table_schema, k.constraint_name, k.table_name)
            where concat(delete_rule, update_rule) regexp 'CASCADE|SET' and k.referenced_table_name is not null"""
        ):
            parent_name = quoted(parent_schema, parent_table)
            self._children[parent_name].add(quoted(schema, table))
            parent = self._tables.get(parent_name)
            if parent and column not in parent.referenced:
                parent.referenced = [*parent.referenced, column]
                # Triggers that exist already do not watch this column, so the table's log can no longer be trusted.
                parent.log = ""

    def _read_triggers(self) -> None:
        self._triggers = self._texts(
            """select trigger_schema, trigger_name, event_object_table from information_schema.triggers
            where trigger_schema <> 'crosswind' and (trigger_schema, event_object_table) <> ('sys', 'sys_config')
            order by action_order"""
        )
        present_triggers = {(quoted(schema, table), trigger) for schema, trigger, table in self._triggers}
        for name, table in self._tables.items():
            if table.log and any(
                (name, f"crosswind_{event}_{table.number}") not in present_triggers for event in EVENTS
            ):
                table.log = ""
                self._remarks.slower(table.label, "was replaced or has lost its triggers")

    def delta(self) -> Delta:
        def read() -> None:
            self._refresh(self._begin())
            self._sql("commit")

        self._retrying(read, may_end=False)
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
        changed = {name for name, _ in counters - self._counters}
        if changed:
            # The server counts a statement when it begins. If it is still running, its effect is not visible yet. The
            # old counters are then kept, so that the next call reads the schema again.
            if not self._sql(_RUNNING_DDL):
                self._counters = counters
            if changed & _DEFINING:
                self._read_tables()
            self._read_triggers()
            self._sql("start transaction")
        return set(self._tables) if changed & _REWRITING else set()

    def _refresh(self, suspects: set[str], *, is_reset: bool = False) -> None:
        """Bring the deltas up to date.

        suspects: the tables whose logs may lack changes, and that are therefore compared by checksums
        is_reset: whether all new changes are ours, which do not cascade
        """
        unlogged_tables = [name for name, table in self._tables.items() if not table.log]
        suspects = suspects | set(unlogged_tables)
        # A table without a log may have had any change, including one that cascades.
        cascading_tables = list(unlogged_tables)

        log_queries = {
            name: f"count(*), ifnull(sum(cascades), 0) from {table.log}"
            for name, table in self._tables.items()
            if table.log
        }
        for name, entry_count, cascade_count in self._select(log_queries):
            table = self._tables[name]
            if cascade_count != table.cascades_read:
                cascading_tables.append(name)
            if entry_count != table.entries_read:
                # Without a usable key, each batch of logged rows would scan the table. One comparison is cheaper.
                if entry_count > BATCH_ROWS and table.is_heap:
                    suspects.add(name)
                else:
                    self._load_logged_rows(name)
            table.entries_read = entry_count
            table.cascades_read = cascade_count

        # A cascade fires no triggers, so all tables that it may have reached are compared too.
        descendants: set[str] = set()
        while cascading_tables and not is_reset:
            children = self._children[cascading_tables.pop()] - descendants
            cascading_tables += children
            descendants |= children
        self._compare((suspects | descendants) & self._tables.keys())

    def _load_logged_rows(self, name: str) -> None:
        table = self._tables[name]
        logged_locators = {locator for (locator,) in self._sql(f"select place from {table.log}")}
        for locators in batches(logged_locators):
            self._load(name, table.where(locators), self._snapshot_rows_at(table, locators), locators)

    def _compare(self, names: Collection[str]) -> list[str]:
        """Read the buckets of these tables whose checksums differ from ours, and return the tables that had any."""
        tables = {name: self._tables[name] for name in names}
        # The server computes a bucket's checksum as `checksum_of` does. `_select` puts a number before these columns,
        # so "group by 2" groups by the bucket.
        queries = {
            name: f"{table.bucket_sql}, sum(ifnull(crc32(crc32({table.row_sql})), 1)) from {name} group by 2"
            for name, table in tables.items()
        }
        server_checksums: dict[str, Counter[int]] = defaultdict(Counter)
        for name, bucket, checksum in self._select(queries):
            server_checksums[name][bucket] = checksum

        changed_tables = [name for name, table in tables.items() if server_checksums[name] != table.checksums]
        for name in changed_tables:
            table = tables[name]
            checksums = server_checksums[name]
            changed_buckets = [
                bucket
                for bucket in {*checksums, *table.checksums}
                if checksums[bucket] != table.checksums[bucket]
            ]
            for start in range(0, len(changed_buckets), _BUCKETS_AT_ONCE):
                buckets = set(changed_buckets[start : start + _BUCKETS_AT_ONCE])
                old_rows = (row for bucket in buckets for row in self._snapshot_rows(table, bucket))
                locators = [locator for locator in table.delta if table.bucket(locator) in buckets]
                self._load(name, f"{table.bucket_sql} in ({','.join(map(str, buckets))})", old_rows, locators)
        return changed_tables

    def _load(self, name: str, where: str, old_rows: Iterable[HexRow], locators: Iterable[HexRow]) -> None:
        """Read the part of a table that `where` selects, and update its delta and its checksums.

        old_rows: that part of the snapshot
        locators: that part of the delta, which is replaced
        """
        table = self._tables[name]
        # The rows on the server, minus those of the snapshot, are the new delta of this part.
        rows = Counter(self._rows(name, f"where {where}"))
        rows.subtract(old_rows)
        # Take the old delta out of the checksums, and put the new one in.
        for locator in locators:
            for row, count in table.delta.pop(locator, {}).items():
                table.checksums[table.bucket(locator)] -= count * checksum_of(row)
        for row, count in rows.items():
            if count:
                locator = table.locator(row)
                table.delta.setdefault(locator, {})[row] = count
                table.checksums[table.bucket(locator)] += count * checksum_of(row)

    def _snapshot_rows(self, table: Table, *part: object) -> list[HexRow]:
        """Return rows of the snapshot in their order.

        part: nothing for the whole table, a bucket, or a bucket and a locator
        """
        where = " and ".join(["number = ?", "bucket = ?", "place = ?"][: 1 + len(part)])
        query = f"select spelled from copy where {where} order by rowid"
        return [row for (row,) in self._snapshot.execute(query, (table.number, *part))]

    def _snapshot_rows_at(self, table: Table, locators: Iterable[HexRow]) -> list[HexRow]:
        return [
            row for locator in locators for row in self._snapshot_rows(table, table.bucket(locator), locator)
        ]

    def _rows(self, name: str, clause: str) -> Iterator[HexRow]:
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
        parts = [f"(select {index}, {query})" for index, query in enumerate(queries.values())]
        rows = self._sql(" union all ".join(parts)) if parts else []
        return [(names[int(index)], *map(int, numbers)) for index, *numbers in rows]

    def verify(self) -> list[str]:
        wrong_tables: list[str] = []

        def compare() -> None:
            self._refresh(self._begin())
            wrong_tables.extend(self._compare([name for name, table in self._tables.items() if table.log]))
            self._sql("commit")

        self._retrying(compare, may_end=False)
        self._schema_version = None
        self._retrying(self._check_schema, may_end=False)
        for name in wrong_tables:
            self._seen_tables[name].log = ""
        return sorted(self._seen_tables[name].label for name in wrong_tables)

    def keep_order(self, tables: Collection[str]) -> list[str]:
        names = {name for name in self._unsorted - self._rewritten if self._seen_tables[name].label in tables}
        self._rewritten |= names
        return sorted(self._seen_tables[name].label for name in names)

    def restore(self, target: Delta) -> None:
        """Reset the rows to `target`, in several attempts if needed. Raises StoreError."""
        for attempt in range(_MAX_RESET_ATTEMPTS):
            self._retrying(lambda: self._restore(target))
            unrestored = by_table(minus(target, self._delta()))
            if not unrestored:
                self._required |= self._tables.keys()
                return
            # The first attempt may fail only because a late write has reached a table whose triggers were still there.
            # After a second failure, the table is rewritten whole from the snapshot.
            if attempt > 0:
                for name in unrestored:
                    self._rewritten.add(name)
                    self._remarks.slower(self._seen_tables[name].label, "does not take its earlier rows back")
        raise StoreError(
            f"the reset could not restore the rows of `{self._seen_tables[min(unrestored)].label}`"
        )

    def _restore(self, target: Delta) -> None:
        """Make one attempt to write the target's rows, and empty the logs."""
        # If an earlier attempt has left the application's triggers dropped, the schema only looks changed.
        if not self._dropped_triggers:
            self._check_schema()

        # The application's triggers must not fire for our writes, so they are dropped on the tables to be written.
        # On a new connection, our list of triggers may be stale, so assume that the application has some.
        is_new_connection = not self._counters
        may_have_triggers = is_new_connection or any(
            not trigger.startswith("crosswind_") for _, trigger, _ in self._triggers
        )
        tables_to_disarm = self._rows_to_write(target, self.delta()) if may_have_triggers else ()

        with self._without_triggers(tables_to_disarm):
            needed = self._lock(target)
            deltas = by_table(target)
            rewritten_tables = set()
            for name, rows in needed.items():
                was_rewritten = self._write(name, rows, deltas[name])
                if was_rewritten:
                    rewritten_tables.add(name)
            if needed:
                self._refresh(rewritten_tables, is_reset=True)

            tables_with_entries = [
                table for table in self._tables.values() if table.log and table.entries_read
            ]
            self._sql("".join(f"delete from {table.log};" for table in tables_with_entries) + "commit")
            self._unsorted -= rewritten_tables
            for table in tables_with_entries:
                table.rewind_log()

            # A table outside InnoDB has no row locks, so a writer may have changed it again in the meantime.
            for name in by_table(minus(target, self._delta())):
                is_disarmed = name in tables_to_disarm or not may_have_triggers
                if is_disarmed and not self._tables[name].is_innodb:
                    self._restore_under_table_lock(name, target)

    def _restore_under_table_lock(self, name: str, target: Delta) -> None:
        """Reset a table without transactions while its writers wait.

        Such a table has no row locks, so a busy writer can change it again during each attempt. LOCK TABLES ends the
        current transaction, which is why this is a step of its own.
        """
        try:
            self._sql(f"lock tables {name} write")
        except self._driver.MySQLError as error:
            if error.args[0] not in _PERMISSION_ERRORS:
                raise
            return
        # After a server's error, `_retrying` closes the connection, and that releases the lock.
        self._compare([name])
        needed = by_table(minus(target, self._delta())).get(name)
        if needed:
            if self._write(name, needed, by_table(target)[name]):
                self._unsorted.discard(name)
            self._compare([name])
        self._sql("unlock tables")

    def _lock(self, target: Delta) -> dict[str, dict[HexRow, int]]:
        """Begin a transaction that locks the logs and the rows to reset. Return the rows to write, by table.

        The logs can be locked only once every transaction that has written has ended. So no such transaction can commit
        after the reset. At first we poll for the locks and do not wait for them, because waiting could complete a
        deadlock, and the server might then abort the application's transaction.
        """
        suspects = self._begin()
        poll_until_s = time.monotonic() + LOCK_TIMEOUT_S / 4

        def try_to_lock(sources: Iterable[str]) -> bool:
            """Lock the rows of these sources. If they are taken, release all locks, begin again and return False."""
            # MySQL reads the first of these comments, and MariaDB the second.
            nowait = "/*!80001 nowait */ /*M!100300 nowait */" if time.monotonic() < poll_until_s else ""
            try:
                # MySQL may answer count(*) without locking the rows.
                self._select(
                    {source: f"ifnull(sum(1), 0) from {source} for update {nowait}" for source in sources}
                )
            except self._driver.MySQLError as error:
                if not nowait or error.args[0] not in _LOCK_ERRORS:
                    raise
                self._sql("rollback; do sleep(0.002); start transaction")
                return False
            return True

        # A writer locks its rows first and the log second, and we avoid deadlocks by using the same order. But only the
        # logs tell which rows to reset. So the first pass of this loop has to begin with the logs, and later passes
        # begin with the rows that it has found. A table without a log is locked as a whole.
        row_selections: list[str] = []
        while True:
            logs = [table.log or name for name, table in self._tables.items()]
            if not try_to_lock(row_selections + logs):
                continue
            self._refresh(suspects)
            needed = self._rows_to_write(target, self._delta())
            lost_tables = self._altered or needed.keys() - self._tables.keys()
            if lost_tables:
                self._disconnect()
                raise StoreError(self._remarks.altered(self._seen_tables[min(lost_tables)].label))
            row_selections = [
                f"{name} where {self._tables[name].around(rows)}" for name, rows in needed.items()
            ]
            if try_to_lock(row_selections):
                return needed

    def _rows_to_write(self, target: Delta, delta: Delta) -> dict[str, dict[HexRow, int]]:
        """Return the rows to add and remove, for each table that a reset must write."""
        return {name: {} for name in self._unsorted & self._rewritten} | by_table(minus(target, delta))

    def _write(self, name: str, needed: dict[HexRow, int], delta: dict[HexRow, int]) -> bool:
        """Make a table differ from the snapshot by `delta`. Return whether all of it was written.

        needed: {a row: how many copies to add, or to remove if negative}. Every row that has the same locator as one of
                these is deleted and inserted again
        """
        table = self._tables[name]
        locators = set(map(table.locator, needed))
        rows = with_delta(
            self._snapshot_rows_at(table, locators),
            {row: count for row, count in delta.items() if table.locator(row) in locators},
        )
        # A heap is a table without a primary key, or outside InnoDB. It stores reinserted rows at its end, which loses
        # their order. Only a rewrite of the whole table restores that order.
        if table.is_heap and rows:
            self._unsorted.add(name)

        is_whole = name in self._rewritten or (name in self._unsorted and table.size <= SMALL_TABLE)
        if is_whole:
            rows = with_delta(self._snapshot_rows(table), delta)
            conditions = ["true"]
        else:
            conditions = [table.where(batch) for batch in batches(locators)]
        for condition in conditions:
            self._sql(f"delete from {name} where {condition}")

        columns = ",".join(quoted(column.name) for column in table.columns)
        for batch in batches(rows):
            values = "),(".join(
                ",".join(map(Column.literal, table.columns, row.split(b","))) for row in batch
            )
            self._sql(f"insert into {name} ({columns}) values ({values})")
        return is_whole

    @contextmanager
    def _without_triggers(self, tables: Collection[str]) -> Iterator[None]:
        """Drop the application's triggers on `tables`, and recreate them after the block. MySQL cannot disable them."""
        for schema, trigger, table in self._triggers:
            if quoted(schema, table) in tables and not trigger.startswith("crosswind_"):
                _, mode, statement, *_ = self._texts(f"show create trigger {quoted(schema, trigger)}")[0]
                self._sql(f"drop trigger {quoted(schema, trigger)}")
                self._dropped_triggers.append(
                    [f"use {quoted(schema)}; set sql_mode = '{mode}'", statement, _SESSION]
                )
        yield
        while self._dropped_triggers:  # after an error, the next attempt gets here
            for statement in self._dropped_triggers[0]:
                self._sql(statement)
            del self._dropped_triggers[0]

    def changes(self, delta: Delta) -> Iterator[Change]:
        for name, rows in by_table(delta).items():
            table = self._seen_tables[name]
            key = [column.name for column in table.columns if column.in_key]
            decoded_rows = ((table.decode(row), count) for row, count in rows.items())
            yield from paired(table.label, key, decoded_rows, "mysql")

    def _retrying(self, work: Callable[[], None], *, may_end: bool = True) -> None:
        """Call `work`, and retry it after a lock error or a lost connection.

        may_end: whether to end the transactions that hold the locks if the wait gets long
        """
        started_s = time.monotonic()
        while True:
            try:
                return work()
            except self._driver.MySQLError as error:
                self._disconnect()
                waited_s = time.monotonic() - started_s
                code = error.args[0]
                is_transient = code in (*_LOCK_ERRORS, *_CONNECTION_ERRORS, *_STALE_SCHEMA_ERRORS)
                if waited_s > 5 * LOCK_TIMEOUT_S or not is_transient:
                    raise StoreError(error.args[-1]) from None
                if code in _LOCK_ERRORS and may_end and waited_s > LOCK_TIMEOUT_S:
                    self._end_transactions()

    def _end_transactions(self) -> None:
        old_transactions = """select trx_mysql_thread_id from information_schema.innodb_trx
            where trx_started < now() - interval 1 second"""
        with suppress(self._driver.MySQLError):  # it has just ended, or this user may not see it
            self._sql("set time_zone = system")
            for (thread,) in self._texts(old_transactions):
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
            read_timeout=REPLY_TIMEOUT_S,
            client_flag=1 << 16,  # several statements in one query
            init_command=_SESSION,
        )

    def _sql(self, statements: str) -> list[Any]:
        """Return the rows of the first statement, with each value as bytes or None."""
        if not self._connection:
            # Hexadecimal digits double a row's length, so our session needs a high limit. A session copies the
            # global limit when it begins, so that limit is raised just while we connect.
            with self._connect() as helper_connection, suppress(self._driver.OperationalError):
                helper_connection.query(f"set global max_allowed_packet = {_MAX_PACKET_BYTES}")
                try:
                    self._connection = self._connect()
                finally:
                    helper_connection.query("set global max_allowed_packet = @@session.max_allowed_packet")
            # A user who may not raise the limit connects with the usual one.
            self._connection = self._connection or self._connect()
            self._sql("set session transaction isolation level repeatable read")
        with self._connection.cursor() as cursor:
            cursor.execute(statements)
            return list(cursor.fetchall())

    def _texts(self, query: str) -> list[list[str]]:
        return [[(value or b"").decode() for value in row] for row in self._sql(query)]

    def _disconnect(self) -> None:
        """End the connection. Its transaction is rolled back, so the next read compares all tables."""
        if self._connection and self._connection.open:
            self._connection.close()
        self._connection = None
        self._counters = set()
        for table in self._seen_tables.values():
            table.rewind_log()

    def close(self) -> None:
        self._disconnect()
        self._snapshot.close()
