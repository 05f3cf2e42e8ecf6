"""Sends statements and transactions through a DB-API connection, and classifies their errors."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import Any

from crosswind.system.interface import Fail, Node
from crosswind.system.sql.dialects import (
    DIALECTS,
    FEATURE_NOT_SUPPORTED,
    Dialect,
    is_from_driver,
    is_refusal,
    is_unsupported,
    sqlstate,
)


class UnsupportedSqlError(Exception):
    """Raised if the database does not understand a statement. To go on would leave that statement untested."""


class SqlConnection:
    """The part of `SqlClient` that knows no table.

    db:         the driver's connection, in autocommit mode
    statements: what was sent since the harness last replaced this list; None if it does not record them
    """

    dialect = ""
    isolation = "serializable"
    statements: list[str] | None = None
    _in_transaction = False
    _changed = 0  # the rows that the last statement changed

    def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
        """Connect, turn on autocommit, and set the session's isolation level. Raises ConnectionError."""
        try:
            self.db = self.connect(node, nodes)
            if not hasattr(self.db, "cursor"):
                raise TypeError(f"Client.connect returned {self.db!r:.60}; expected a DB-API connection")
            self.db.commit()  # `connect` may have changed settings within a transaction
            if callable(self.db.autocommit):  # a method in some drivers, and an attribute in others
                self.db.autocommit(True)
            else:
                self.db.autocommit = True
        except Exception as error:
            if is_from_driver(error):
                raise ConnectionError(_describe(error)) from error
            raise
        if self._dialect.session:
            self.execute(self._dialect.session.format(level=level_of(self.isolation).upper()))

    def connect(self, node: Node, nodes: Sequence[Node], /) -> Any:
        """Open and return a DB-API connection, usually to `node`."""
        raise NotImplementedError

    def close(self) -> None:
        self.db.close()

    @property
    def _dialect(self) -> Dialect:
        return DIALECTS[self.dialect.lower()]

    def execute(self, statement: str, *values: object) -> list[Any]:
        """Run a statement that has `%s` for each value, and return its rows.

        Raises Fail if it has had no lasting effect, and ConnectionError if that is unknown.
        """
        # Note the statement with its values filled in, so that a report can show what was sent.
        self._note(statement % tuple(map(repr, values)) if values else statement)
        try:
            with contextlib.closing(self.db.cursor()) as cursor:
                if values:
                    cursor.execute(statement, values)
                else:
                    cursor.execute(statement)
                rows = cursor.fetchall() if cursor.description else []
                self._changed = cursor.rowcount
        except Exception as error:
            if not is_from_driver(error):
                raise
            self._note(f"-- {_describe(error)}")
            if self._is_refused_by_standby(error):
                raise Fail(_describe(error)) from error
            if is_unsupported(error):
                raise UnsupportedSqlError(
                    f"the database does not support `{statement}` ({_describe(error)});"
                    " correct Client.dialect, or list only what it supports in Client.variations"
                ) from error
            # An error inside a transaction is always a definite failure, because its COMMIT is then never sent.
            if self._in_transaction or is_refusal(error):
                raise Fail(_describe(error)) from error
            raise ConnectionError(_describe(error)) from error
        return [tuple(row.values() if isinstance(row, dict) else row) for row in rows]

    def _is_refused_by_standby(self, error: Exception) -> bool:
        """Return whether PostgreSQL refused a feature, such as the level serializable, only since it is a standby."""
        if self.dialect.lower() != "postgresql" or sqlstate(error) != FEATURE_NOT_SUPPORTED:
            return False
        # Trust the error's text first, since the node may have been promoted after it sent the error.
        if "hot standby" in str(error):
            return True

        # The text may be in another language, so ask the server whether it is read-only. SHOW needs no snapshot, so it
        # works at any isolation level.
        try:
            with contextlib.closing(self.db.cursor()) as cursor:
                cursor.execute("ROLLBACK")
                cursor.execute("SHOW transaction_read_only")
                (row,) = cursor.fetchall()
        except Exception as check_error:
            if not is_from_driver(check_error):
                raise
            # The check itself has failed, for example because the connection is lost. Assume a standby. If the feature
            # is really missing, a later attempt will show that.
            return not is_unsupported(check_error)
        # Some drivers return a row as a dict.
        values = row.values() if isinstance(row, dict) else row
        return "on" in values

    @contextlib.contextmanager
    def transaction(self) -> Iterator[None]:
        """Run the block's statements in one transaction, at the class's isolation level."""
        self._in_transaction = True
        try:
            self.execute(self._dialect.begin.format(level=level_of(self.isolation).upper()))
            yield
        except BaseException:
            with contextlib.suppress(Fail):
                self.execute("ROLLBACK")
            raise
        finally:
            self._in_transaction = False
        self.execute("COMMIT")

    # The workloads call the next two methods instead of `execute` and `transaction`. A user's subclass of an included
    # client may have defined its own `execute`, which does something else.
    def _send_sql(self, statement: str, *values: object) -> list[Any]:
        return self.execute(statement, *values)

    def _sql_transaction(self) -> contextlib.AbstractContextManager[object]:
        return self.transaction()

    def _note(self, text: str) -> None:
        if self.statements is not None:
            self.statements.append(text)


def level_of(isolation: object) -> str:
    """Return the usual spelling of a level such as "REPEATABLE_READ"."""
    return str(isolation).lower().replace("_", " ").replace("-", " ")


def _describe(error: Exception) -> str:
    return f"{type(error).__name__}: {error}".partition("\n")[0]
