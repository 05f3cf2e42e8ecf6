"""The methods of eight workloads, in SQL."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from functools import cached_property, partial
from numbers import Number
from typing import Any

from crosswind._stored_texts import NO_SINGLE_BALANCE
from crosswind.system.interface import Fail
from crosswind.system.sql.connection import SqlConnection, level_of
from crosswind.system.sql.dialects import DIALECTS, LEVELS
from crosswind.system.sql.statements import Statements
from crosswind.system.sql.tables import Schema
from crosswind.system.sql.variations import VARIATIONS

_COUNTER = "counter"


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
    _sql_schema = Schema()
    # Whether runs reset this client's tables, vary its statements and record them. `IncludedClient` turns this off for
    # a user's subclass that may send SQL of its own.
    _is_managed = True

    @cached_property
    def _varied(self) -> Statements:
        return Statements(self)

    def vary(self, seed: int, variations: Collection[str]) -> None:
        """Use these variations from now on. All clients of a run must have the same."""
        self._varied = Statements(self, seed, variations)

    def reset_tables(self) -> None:
        """Create the tables that are missing, and remove the rows of earlier runs."""
        schema = self._sql_schema
        for statement in schema.creation(self._dialect):
            self.execute(statement)
        with self.transaction():
            for table in schema:
                if table.types:
                    self.execute(f"DELETE FROM {table}")
            # A table without `types` is created and filled by the system itself.
            if schema.accounts.types:
                for account in range(5):
                    self._varied.insert(schema.accounts, account, 100)

    def read(self, key: str) -> Any:
        return self._varied.get(self._varied.table(self._sql_schema.registers, key), key)

    def write(self, key: str, value: int) -> None:
        self._varied.upsert(self._varied.table(self._sql_schema.registers, key), key, "%s", value)

    def cas(self, key: str, expected: int | None, new: int) -> bool:
        table = self._varied.table(self._sql_schema.registers, key)
        if expected is None:
            return self._varied.insert_new(table, key, new)
        return self._varied.update(table, key, "%s", new, expected)

    def delete(self, key: str) -> None:
        self._varied.delete(self._varied.table(self._sql_schema.registers, key), key)

    def append(self, key: str, element: int) -> Any:
        table = self._varied.table(self._sql_schema.lists, key)
        if table.appended:
            self._varied.upsert(table, key, table.appended, element)
        else:
            self._varied.upsert(table, key, self._dialect.concat.format(table=table), f" {element}")

    def read_list(self, key: str) -> Any:
        stored = self._varied.get(self._varied.table(self._sql_schema.lists, key), key) or []
        if isinstance(stored, list):
            return stored
        return [int(text) if text.isdigit() else text for text in stored.split()]

    def add(self, element: int) -> None:
        self._varied.insert(self._sql_schema.elements, element, 0)

    def remove(self, element: int) -> None:
        self._varied.delete(self._sql_schema.elements, element)

    def members(self) -> list[int]:
        return self._varied.keys(self._sql_schema.elements)

    def increment(self, amount: int) -> None:
        table = self._sql_schema.registers[0]
        self._varied.upsert(table, _COUNTER, f"{table}.{table.value} + %s", amount)

    def total(self) -> Any:
        return self._varied.get(self._sql_schema.registers[0], _COUNTER) or 0

    def transfer(self, source: int, target: int, amount: int) -> bool:
        update = partial(self._varied.update, self._sql_schema.accounts)
        with self._sql_transaction():
            old_balances = self._balances_to_update(source, target)
            for account in (source, target):
                if not isinstance(old_balances.get(account), Number):  # the bank's checker reports this error
                    raise Fail(f"{NO_SINGLE_BALANCE}{account}")
            if old_balances[source] < amount:
                return False
            # Update the accounts in the order of their numbers, in which they were also read.
            for account, change in sorted([(source, -amount), (target, amount)]):
                self._varied.step(update, account, "%s", old_balances[account] + change)
        return True

    def _balances_to_update(self, *accounts: int) -> dict[int, int]:
        # At an isolation level that allows lost updates, a transfer must lock the balances that it reads. Otherwise
        # even a correct database could change the sum of all balances.
        lock = "" if level_of(self.isolation) in self._dialect.safe_updates else " FOR UPDATE"
        return {
            account: self._varied.get(self._sql_schema.accounts, account, lock)
            for account in sorted(accounts)
        }

    def balances(self) -> dict[Any, int]:
        table = self._sql_schema.accounts
        balances = dict[Any, int]()
        for account, balance in self._send_sql(f"SELECT {table.key}, {table.value} FROM {table}"):
            # The checker reports a second row for one key as an account that should not exist.
            balances[f"{account}-again" if account in balances else account] = balance
        return balances

    def txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        return self._run_micros(operations, self.read_list, {"append": self.append})

    def register_txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        return self._run_micros(operations, self.read, {"w": self.write})

    def range_txn(self, operations: list[list[Any]]) -> list[list[Any]]:
        """Run reads of ranges, inserts, deletes and moves of rows in one transaction, and return their results."""
        statements = self._varied
        table = self._sql_schema.rows
        # The rows that this transaction has read. `move` treats a missing row differently if it is among them.
        seen_rows: set[int] = set()

        def select(bounds: list[int]) -> list[int]:
            rows = statements.select(table, bounds)
            seen_rows.update(rows)
            return rows

        def insert(row: int, _: None) -> None:
            statements.insert(table, row, 0)

        # A delete is a move to None.
        move = partial(statements.move, table, seen=seen_rows)
        return self._run_micros(operations, select, {"insert": insert, "delete": move, "move": move})

    def _run_micros(
        self, operations: list[list[Any]], read: Callable[..., Any], writes: Mapping[str, Callable[..., Any]]
    ) -> list[list[Any]]:
        """Carry out micro-operations in one transaction, and return them with the results of the reads."""
        results = []
        step = self._varied.step
        with self._sql_transaction():
            for f, key, value in operations:
                if f == "r":
                    results.append([f, key, step(read, key)])
                else:
                    step(writes[f], key, value)
                    results.append([f, key, value])
        return results


def mistake_in(client: type[SqlClient]) -> str:
    """Return what is wrong with a subclass, or ""."""
    if client.connect is SqlClient.connect:
        return "Client has no method connect(self, node, nodes); add one that returns a DB-API connection"
    if str(client.dialect).lower() not in DIALECTS:
        return f"Client.dialect is {client.dialect!r}; expected {' or '.join(map(repr, DIALECTS))}"
    if level_of(client.isolation) not in LEVELS:
        return f"Client.isolation is {client.isolation!r}; expected one of: {', '.join(LEVELS)}"
    if not isinstance(client.variations, Collection) or any(
        name not in VARIATIONS for name in client.variations
    ):
        return f"Client.variations is {client.variations!r}; expected a tuple with any of: {', '.join(VARIATIONS)}"
    return ""
