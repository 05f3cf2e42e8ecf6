"""Reads and changes single rows, in the ways that a run's variations allow."""

from __future__ import annotations

import time
import zlib
from collections.abc import Callable, Collection, Sequence
from random import Random
from typing import Any

from crosswind.system.interface import Fail
from crosswind.system.sql.connection import SqlConnection
from crosswind.system.sql.tables import Table
from crosswind.system.sql.variations import (
    LOCKING_READS,
    PAUSES,
    SAVEPOINTS,
    SCANS,
    SECONDARY_INDEX,
    TABLES,
    UPSERTS,
)

# A long pause lets many other transactions commit, and still leaves most of an operation's timeout.
_SHORT_PAUSE_S = 0.005
_LONG_PAUSE_S = 0.3
_LONG_PAUSE_SHARE = 0.02


class Statements:
    """Builds and sends the statements of one client. It is not a base class, so that its names stay free for users."""

    def __init__(self, connection: SqlConnection, seed: int = 0, variations: Collection[str] = ()) -> None:
        self._connection = connection
        self._rng = Random(seed)
        self._variations = variations
        self._dialect = connection._dialect
        self._send = connection._send_sql

    def step(self, action: Callable[..., Any], *arguments: object) -> Any:
        """Carry out one step of a transaction, perhaps within a savepoint, and perhaps pause after it."""
        # `_uses` draws at random whether a variation applies, so two calls may give different answers.
        has_savepoint = self._uses(SAVEPOINTS)
        if has_savepoint:
            self._send("SAVEPOINT step")
            # A second draw decides whether the step is first run and rolled back, before it is run for real.
            if self._uses(SAVEPOINTS):
                action(*arguments)
                self._send("ROLLBACK TO SAVEPOINT step")
        result = action(*arguments)
        if has_savepoint:
            self._send("RELEASE SAVEPOINT step")

        if self._uses(PAUSES):
            max_pause_s = _LONG_PAUSE_S if self._rng.random() < _LONG_PAUSE_SHARE else _SHORT_PAUSE_S
            pause_s = self._rng.uniform(max_pause_s / 3, max_pause_s)
            self._connection._note(f"/* {pause_s * 1000:.0f} ms */")
            time.sleep(pause_s)
        return result

    def table(self, tables: Sequence[Table], key: str) -> Table:
        """Return the table that holds a key. With the variation TABLES, the keys are spread over all tables."""
        if TABLES not in self._variations:
            return tables[0]
        return tables[zlib.crc32(key.encode()) % len(tables)]

    def get(self, table: Table, key: object, lock: str = "") -> Any:
        column = self._column(table)
        if isinstance(key, str) and self._uses(SCANS):
            column = f"CONCAT({column}, '')"  # an expression keeps the database from using an index
        rows = self._send(
            f"SELECT {table.value} FROM {table} WHERE {column} = %s{lock or self._lock_clause()}", key
        )
        if len(rows) > 1:  # the checkers report this as a value that was never written
            return f"{len(rows)}-rows-for-one-key"
        return rows[0][0] if rows else None

    def keys(self, table: Table) -> list[int]:
        return [row[0] for row in self._send(f"SELECT {self._column(table)} FROM {table}")]

    def upsert(self, table: Table, key: str, new: str, value: object) -> None:
        """Insert a row with `value`. If it exists, assign the expression `new`, which has `%s` for that value."""
        # Each call of `_uses` is a new draw. The forms are: one statement, update then insert, and insert then update.
        if not self._uses(UPSERTS):
            into, cells = table.row(key, value)
            on_conflict = self._dialect.on_conflict.format(key=table.key)
            self._send(f"INSERT {into} {on_conflict} {table.value} = {new}", *cells, value)
        elif self._uses(UPSERTS):
            if not self.update(table, key, new, value):
                self.insert(table, key, value)
        elif not self.insert_new(table, key, value) and not self.update(table, key, new, value):
            raise Fail("the row could be neither inserted nor updated")

    def update(self, table: Table, key: object, new: str, value: object, expected: int | None = None) -> bool:
        statement = f"UPDATE {table} SET {table.value} = {new} WHERE {self._column(table)} = %s"
        if expected is None:
            return self._changes_a_row(statement, value, key)
        return self._changes_a_row(f"{statement} AND {table.value} = %s", value, key, expected)

    def insert(self, table: Table, key: object, value: object) -> None:
        into, cells = table.row(key, value)
        self._send(f"INSERT {into}", *cells)

    def insert_new(self, table: Table, key: object, value: object) -> bool:
        into, cells = table.row(key, value)
        return self._changes_a_row(self._dialect.insert_new.format(into=into, key=table.key), *cells)

    def delete(self, table: Table, key: object) -> None:
        self._send(f"DELETE FROM {table} WHERE {self._column(table)} = %s", key)

    def select(self, table: Table, bounds: list[int]) -> list[int]:
        column = f"{self._row_column} + 0" if self._uses(SCANS) else self._row_column
        statement = f"SELECT sk FROM {table} WHERE {column} BETWEEN %s AND %s{self._lock_clause()}"
        return [row[0] for row in self._send(statement, *bounds)]

    def move(self, table: Table, row: int, to: int | None, seen: Collection[int]) -> None:
        """Give a row another number, or delete it if `to` is None.

        Raises Fail if the row is missing, unless it is in `seen`, the rows that this transaction has read. No other
        transaction removes this row, so a row that vanishes after it was read is a bug of the database. In that case
        the transaction goes on, so that the checkers report its write as lost.
        """
        # A row's number is in the secondary key `sk`, and also in the primary key `id` if that identifies the rows.
        where = f"WHERE {self._row_column} = %s"
        if to is None:
            was_found = self._changes_a_row(f"DELETE FROM {table} {where}", row)
        elif self._row_column == "sk":
            was_found = self._changes_a_row(f"UPDATE {table} SET sk = %s {where}", to, row)
        else:
            was_found = self._changes_a_row(f"UPDATE {table} SET id = %s, sk = %s {where}", to, to, row)
        if not was_found:
            self._connection._note("/* found no row */")
            if row not in seen:
                raise Fail("the row is missing")

    def _changes_a_row(self, statement: str, *values: object) -> bool:
        """Run a statement, and return whether it has changed a row."""
        self._send(statement, *values)
        return self._connection._changed > 0

    @property
    def _row_column(self) -> str:
        return "sk" if SECONDARY_INDEX in self._variations else "id"

    def _column(self, table: Table) -> str:
        return table.secondary if table.secondary and self._uses(SECONDARY_INDEX) else table.key

    def _lock_clause(self) -> str:
        takes_lock = self._connection._in_transaction and self._uses(LOCKING_READS)
        return f" {self._rng.choice(self._dialect.locks)}" if takes_lock else ""

    def _uses(self, variation: str) -> bool:
        """Decide whether one statement uses a variation. Half of them do, so that both forms meet on the same rows."""
        return variation in self._variations and self._rng.random() < 0.5
