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
_LONG_PAUSES = 0.02


class Statements:
    """Words and sends the statements of one client. It is no base class, so that its names stay free for users."""

    def __init__(self, connection: SqlConnection, seed: int = 0, chosen: Collection[str] = ()) -> None:
        self._connection = connection
        self._rng = Random(seed)
        self._chosen = chosen
        self._dialect = connection._dialect
        self._send = connection._send_sql

    def step(self, action: Callable[..., Any], *arguments: object) -> Any:
        """Carry out one step of a transaction, perhaps within a savepoint, and perhaps pause after it."""
        if has_savepoint := self._uses(SAVEPOINTS):
            self._send("SAVEPOINT step")
            if self._uses(SAVEPOINTS):
                action(*arguments)
                self._send("ROLLBACK TO SAVEPOINT step")
        result = action(*arguments)
        if has_savepoint:
            self._send("RELEASE SAVEPOINT step")
        if self._uses(PAUSES):
            most_s = _LONG_PAUSE_S if self._rng.random() < _LONG_PAUSES else _SHORT_PAUSE_S
            pause_s = self._rng.uniform(most_s / 3, most_s)
            self._connection._note(f"/* {pause_s * 1000:.0f} ms */")
            time.sleep(pause_s)
        return result

    def table(self, tables: Sequence[Table], key: str) -> Table:
        return tables[zlib.crc32(key.encode()) % len(tables) if TABLES in self._chosen else 0]

    def get(self, table: Table, key: object, lock: str = "") -> Any:
        column = self._column(table)
        if isinstance(key, str) and self._uses(SCANS):
            column = f"CONCAT({column}, '')"
        rows = self._send(f"SELECT {table.value} FROM {table} WHERE {column} = %s{lock or self._lock()}", key)
        if len(rows) > 1:  # the checkers report this as a value that was never written
            return f"{len(rows)}-rows-for-one-key"
        return rows[0][0] if rows else None

    def keys(self, table: Table) -> list[int]:
        return [row[0] for row in self._send(f"SELECT {self._column(table)} FROM {table}")]

    def upsert(self, table: Table, key: str, new: str, value: object) -> None:
        """Insert a row with `value`. If it exists, assign the expression `new`, which has `%s` for that value."""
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
            return self._changes(statement, value, key)
        return self._changes(f"{statement} AND {table.value} = %s", value, key, expected)

    def insert(self, table: Table, key: object, value: object) -> None:
        into, cells = table.row(key, value)
        self._send(f"INSERT {into}", *cells)

    def insert_new(self, table: Table, key: object, value: object) -> bool:
        into, cells = table.row(key, value)
        return self._changes(self._dialect.insert_new.format(into=into, key=table.key), *cells)

    def delete(self, table: Table, key: object) -> None:
        self._send(f"DELETE FROM {table} WHERE {self._column(table)} = %s", key)

    def select(self, table: Table, bounds: list[int]) -> list[int]:
        column = f"{self._row_column} + 0" if self._uses(SCANS) else self._row_column
        statement = f"SELECT sk FROM {table} WHERE {column} BETWEEN %s AND %s{self._lock()}"
        return [row[0] for row in self._send(statement, *bounds)]

    def move(self, table: Table, row: int, to: int | None, seen: Collection[int]) -> None:
        """Give a row another number, or delete it if `to` is None.

        seen: the rows that the transaction has read. Nobody else removes this row, so no old snapshot explains that
              one of these is missing. The transaction then goes on, and the checkers find its write lost
        """
        where = f"WHERE {self._row_column} = %s"
        if to is None:
            found = self._changes(f"DELETE FROM {table} {where}", row)
        elif self._row_column == "sk":
            found = self._changes(f"UPDATE {table} SET sk = %s {where}", to, row)
        else:
            found = self._changes(f"UPDATE {table} SET id = %s, sk = %s {where}", to, to, row)
        if not found:
            self._connection._note("/* found no row */")
            if row not in seen:
                raise Fail("the row is missing")

    def _changes(self, statement: str, *values: object) -> bool:
        """Run a statement, and return whether it has changed a row."""
        self._send(statement, *values)
        return self._connection._changed > 0

    @property
    def _row_column(self) -> str:
        return "sk" if SECONDARY_INDEX in self._chosen else "id"

    def _column(self, table: Table) -> str:
        return table.secondary if table.secondary and self._uses(SECONDARY_INDEX) else table.key

    def _lock(self) -> str:
        locks = self._connection._in_transaction and self._uses(LOCKING_READS)
        return f" {self._rng.choice(self._dialect.locks)}" if locks else ""

    def _uses(self, variation: str) -> bool:
        """Decide whether one statement uses a variation. Half of them do, so that both forms meet on the same rows."""
        return variation in self._chosen and self._rng.random() < 0.5
