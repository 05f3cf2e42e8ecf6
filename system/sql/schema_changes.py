"""The maintenance actions that come with the SQL client. They change the schema of a table that is in use."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from random import Random

from crosswind.system.interface import Fail, Node
from crosswind.system.sql.client import SqlClient
from crosswind.system.sql.connection import UnsupportedSqlError
from crosswind.system.sql.dialects import DIALECTS, Dialect
from crosswind.system.sql.tables import Table

# {action: its statements}. The first that succeeds ends the action, so an index or column is added and dropped in turn.
SCHEMA_CHANGES: dict[str, Callable[[Dialect], tuple[str, ...]]] = {
    "change_index": lambda dialect: ("CREATE INDEX {table}_extra ON {table} ({keys})", dialect.drop_index),
    "change_column": lambda _: (
        "ALTER TABLE {table} ADD COLUMN extra BIGINT",
        "ALTER TABLE {table} DROP COLUMN extra",
    ),
    "rewrite_table": lambda dialect: (dialect.rewrite,),
}


def change_schema(
    client_class: type[SqlClient], action: str, node: Node, nodes: Sequence[Node], rng: Random
) -> str:
    """Change the schema of a random table that is in use, and return the statement that succeeded.

    The action's statements are tried in turn until one succeeds. For example, "change_index" creates an index, or drops
    it if it exists already. Raises Fail or ConnectionError.
    """
    dialect = DIALECTS[client_class.dialect.lower()]
    errors = []
    with contextlib.closing(client_class(node, nodes)) as client:
        # All later statements on a table queue up behind a change that waits for its lock. So limit that wait, if the
        # database allows it.
        with contextlib.suppress(Fail, UnsupportedSqlError):
            client.execute(dialect.lock_timeout)

        tables = list(client_class._sql_schema)
        shuffled_tables = rng.sample(tables, len(tables))
        table = next((candidate for candidate in shuffled_tables if _is_used(client, candidate)), None)
        if table is None:
            raise Fail("no table is in use")

        keys = ", ".join(filter(None, (table.secondary, table.key)))
        for template in SCHEMA_CHANGES[action](dialect):
            statement = template.format(table=table, keys=keys)
            try:
                client.execute(statement)
            except (Fail, ConnectionError, UnsupportedSqlError) as error:
                errors.append(str(error.__cause__))
            else:
                return statement
    raise Fail("; ".join(errors))


def _is_used(client: SqlClient, table: Table) -> bool:
    """Return whether the workload has changed a table. The accounts always have rows, which start out equal."""
    if table == client._sql_schema.accounts:
        return len(set(client.balances().values())) > 1
    return bool(client.execute(f"SELECT 1 FROM {table} LIMIT 1"))
