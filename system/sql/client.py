"""The methods of eight workloads, in SQL."""

from __future__ import annotations

import time
import zlib
from collections.abc import Callable, Collection
from random import Random
from typing import Any

from crosswind.system.interface import Fail
from crosswind.system.sql.connection import SqlConnection, level_of
from crosswind.system.sql.dialects import DIALECTS, LEVELS
from crosswind.system.sql.variations import (
    LOCKING_READS,
    PAUSES,
    SAVEPOINTS,
    SCANS,
    SECONDARY_INDEX,
    TABLES,
    UPSERTS,
    VARIATIONS,
)

LISTS = ("crosswind_lists", "crosswind_lists_2", "crosswind_lists_3")
REGISTERS = ("crosswind_registers", "crosswind_registers_2", "crosswind_registers_3")
ELEMENTS, ACCOUNTS, ROWS = "crosswind_elements", "crosswind_accounts", "crosswind_rows"
# {table: the types of its keys and values}. A row has its key twice: `id` is the primary key, and `sk` has an index.
SCHEMA = {
    **dict.fromkeys(LISTS, ("VARCHAR(100)", "TEXT")),
    **dict.fromkeys(REGISTERS, ("VARCHAR(100)", "BIGINT")),
    **dict.fromkeys((ELEMENTS, ACCOUNTS, ROWS), ("BIGINT", "BIGINT")),
}
_COUNTER = "counter"
# A long pause lets many other transactions commit, and still leaves most of an operation's timeout.
_SHORT_PAUSE_S, _LONG_PAUSE_S, _LONG_PAUSES = 0.005, 0.3, 0.02


class SqlClient(SqlConnection):
    """A base class for the `Client` of a SQL database. It has the methods of eight workloads.

    Each run creates and empties its tables, whose names begin with `crosswind_`.

        class Client(crosswind.SqlClient):
            dialect = "postgresql"
            isolation = "serializable"

            def connect(self, node, nodes):
                return psycopg.connect(host=node.host, port=node.port, user="postgres")

    dialect:    "postgresql" or "mysql"
    isolation:  the level of its transactions, such as "repeatable read"
    variations: those that a seed may choose, such as ("tables", "pauses"); by default all
    """

    variations: Collection[str] = VARIATIONS
    _chosen: Collection[str] = ()
    _rng: Random

    def vary(self, seed: int, variations: Collection[str]) -> None:
        """Use these variations from now on. All clients of a run must have the same."""
        self._rng, self._chosen = Random(seed), variations

    def reset_tables(self) -> None:
        """Create the tables that are missing, and remove the rows of earlier runs."""
        for table, (key, value) in SCHEMA.items():
            columns = f"id {key} PRIMARY KEY, sk {key}, val {value}"
            for statement in self._dialect.create:
                self.execute(statement.format(table=table, columns=columns))
        with self.transaction():
            for table in SCHEMA:
                self.execute(f"DELETE FROM {table}")
            for account in range(5):
                self._insert(ACCOUNTS, account, 100)

    def read(self, key: str) -> Any:
        return self._get(self._table(REGISTERS, key), key)

    def write(self, key: str, value: int) -> None:
        self._upsert(self._table(REGISTERS, key), key, "%s", value)

    def cas(self, key: str, expected: int | None, new: int) -> bool:
        table = self._table(REGISTERS, key)
        if expected is None:
            return self._insert_new(table, key, new)
        return self._changes(
            f"UPDATE {table} SET val = %s WHERE {self._column()} = %s AND val = %s", new, key, expected
        )

    def delete(self, key: str) -> None:
        self.execute(f"DELETE FROM {self._table(REGISTERS, key)} WHERE {self._column()} = %s", key)

    def append(self, key: str, element: int) -> None:
        table = self._table(LISTS, key)
        self._upsert(table, key, self._dialect.concat.format(table=table), f" {element}")

    def read_list(self, key: str) -> Any:
        elements = (self._get(self._table(LISTS, key), key) or "").split()
        return [int(it) if it.isdigit() else it for it in elements]

    def add(self, element: int) -> None:
        self._insert(ELEMENTS, element, 0)

    def remove(self, element: int) -> None:
        self.execute(f"DELETE FROM {ELEMENTS} WHERE {self._column()} = %s", element)

    def members(self) -> list[int]:
        return [row[0] for row in self.execute(f"SELECT {self._column()} FROM {ELEMENTS}")]

    def increment(self, amount: int) -> None:
        self._upsert(REGISTERS[0], _COUNTER, f"{REGISTERS[0]}.val + %s", amount)

    def total(self) -> Any:
        return self._get(REGISTERS[0], _COUNTER) or 0

    def transfer(self, source: int, target: int, amount: int) -> bool:
        # A level that allows lost updates keeps the sum only if the application locks what it reads.
        lock = "" if self.level() in self._dialect.safe_updates else " FOR UPDATE"
        with self.transaction():
            before = {it: self._get(ACCOUNTS, it, lock) for it in sorted((source, target))}
            if None in before.values():
                raise Fail("an account is missing")
            if before[source] < amount:
                return False
            for account, change in sorted([(source, -amount), (target, amount)]):
                self._step(self._update, ACCOUNTS, account, "%s", before[account] + change)
        return True

    def balances(self) -> dict[int, int]:
        return dict(self.execute(f"SELECT id, val FROM {ACCOUNTS}"))

    def txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        return self._run(operations, self.read_list, {"append": self.append})

    def register_txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        return self._run(operations, self.read, {"w": self.write})

    def range_txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        def insert(row: int, _: None) -> None:
            self._insert(ROWS, row, 0)

        return self._run(
            operations, self._select, {"insert": insert, "delete": self._move, "move": self._move}
        )

    def _select(self, bounds: list[int]) -> list[int]:
        column = f"{self._row_column} + 0" if self._uses(SCANS) else self._row_column
        statement = f"SELECT sk FROM {ROWS} WHERE {column} BETWEEN %s AND %s{self._lock()}"
        return [row[0] for row in self.execute(statement, *bounds)]

    def _move(self, row: int, to: int | None) -> None:
        """Give a row another number, or delete it if `to` is None."""
        where = f"WHERE {self._row_column} = %s"
        if to is None:
            found = self._changes(f"DELETE FROM {ROWS} {where}", row)
        elif self._row_column == "sk":
            found = self._changes(f"UPDATE {ROWS} SET sk = %s {where}", to, row)
        else:
            found = self._changes(f"UPDATE {ROWS} SET id = %s, sk = %s {where}", to, to, row)
        if not found:
            raise Fail("the row is missing")

    @property
    def _row_column(self) -> str:
        return "sk" if SECONDARY_INDEX in self._chosen else "id"

    def _run(
        self, operations: list[list[Any]], read: Callable[..., Any], writes: dict[str, Callable[..., Any]]
    ) -> list[list[Any]]:
        """Carry out micro-operations in one transaction, and return them with the results of the reads."""
        done = []
        with self.transaction():
            for f, key, value in operations:
                result = self._step(read, key) if f == "r" else self._step(writes[f], key, value)
                done.append([f, key, result if f == "r" else value])
        return done

    def _step(self, action: Callable[..., Any], *arguments: object) -> Any:
        """Carry out one step of a transaction, perhaps within a savepoint, and perhaps pause after it."""
        if has_savepoint := self._uses(SAVEPOINTS):
            self.execute("SAVEPOINT step")
            if self._uses(SAVEPOINTS):
                action(*arguments)
                self.execute("ROLLBACK TO SAVEPOINT step")
        result = action(*arguments)
        if has_savepoint:
            self.execute("RELEASE SAVEPOINT step")
        if self._uses(PAUSES):
            most_s = _LONG_PAUSE_S if self._rng.random() < _LONG_PAUSES else _SHORT_PAUSE_S
            pause_s = self._rng.uniform(most_s / 3, most_s)
            self._note(f"/* {pause_s * 1000:.0f} ms */")
            time.sleep(pause_s)
        return result

    def _get(self, table: str, key: object, lock: str = "") -> Any:
        column = "CONCAT(sk, '')" if isinstance(key, str) and self._uses(SCANS) else self._column()
        rows = self.execute(f"SELECT val FROM {table} WHERE {column} = %s{lock or self._lock()}", key)
        if len(rows) > 1:  # the checkers report this as a value that was never written
            return f"{len(rows)}-rows-for-one-key"
        return rows[0][0] if rows else None

    def _upsert(self, table: str, key: str, new: str, value: object) -> None:
        """Insert a row with `value`. If it exists, assign the expression `new`, which has `%s` for that value."""
        if not self._uses(UPSERTS):
            self.execute(
                f"INSERT {_into(table)} {self._dialect.on_conflict} val = {new}", key, key, value, value
            )
        elif self._uses(UPSERTS):
            if not self._update(table, key, new, value):
                self._insert(table, key, value)
        elif not self._insert_new(table, key, value) and not self._update(table, key, new, value):
            raise Fail("the row could be neither inserted nor updated")

    def _update(self, table: str, key: object, new: str, value: object) -> bool:
        return self._changes(f"UPDATE {table} SET val = {new} WHERE {self._column()} = %s", value, key)

    def _insert(self, table: str, key: object, value: object) -> None:
        self.execute(f"INSERT {_into(table)}", key, key, value)

    def _insert_new(self, table: str, key: object, value: object) -> bool:
        return self._changes(self._dialect.insert_new.format(into=_into(table)), key, key, value)

    def _table(self, tables: tuple[str, ...], key: str) -> str:
        return tables[zlib.crc32(key.encode()) % len(tables) if TABLES in self._chosen else 0]

    def _column(self) -> str:
        return "sk" if self._uses(SECONDARY_INDEX) else "id"

    def _lock(self) -> str:
        locks = self._in_transaction and self._uses(LOCKING_READS)
        return f" {self._rng.choice(self._dialect.locks)}" if locks else ""

    def _uses(self, variation: str) -> bool:
        """Decide whether one statement uses a variation. Half of them do, so that both forms meet on the same rows."""
        return variation in self._chosen and self._rng.random() < 0.5


def _into(table: str) -> str:
    return f"INTO {table} (id, sk, val) VALUES (%s, %s, %s)"


def mistake_in(client: type[SqlClient]) -> str:
    """Return what is wrong with a subclass, or ""."""
    if client.connect is SqlClient.connect:
        return "Client has no method connect(self, node, nodes); add one that returns a DB-API connection"
    if str(client.dialect).lower() not in DIALECTS:
        return f"Client.dialect is {client.dialect!r}; expected {' or '.join(map(repr, DIALECTS))}"
    if level_of(client.isolation) not in LEVELS:
        return f"Client.isolation is {client.isolation!r}; expected one of: {', '.join(LEVELS)}"
    if not isinstance(client.variations, Collection) or any(it not in VARIATIONS for it in client.variations):
        return f"Client.variations is {client.variations!r}; expected a tuple with any of: {', '.join(VARIATIONS)}"
    return ""
