"""Shared definitions for the trackers of all kinds of data stores.

A tracker describes its store as a delta: how many copies of each row it has gained or lost since the tracker was
made. Deltas can be subtracted, so any two snapshots can be compared, and either can be restored. Deltas do not
depend on primary keys or on the order of the changes.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, Protocol, runtime_checkable

Kind = Literal[
    "postgres", "mysql", "sqlite", "redis", "stub", "smtp", "mongodb", "s3", "rabbitmq", "exchanges"
]
Row = Mapping[str, Any]
# {(table, a row in the tracker's own exact spelling): the copies gained, or lost if negative}
Delta = dict[tuple[str, Any], int]

REPLY_TIMEOUT_S = 120.0
# How long a reset waits for an open transaction before it ends that transaction's connection.
LOCK_TIMEOUT_S = 2.0
# A query without ORDER BY sees the order in which rows are stored. To restore that order, a reset rewrites the table.
# Up to this many rows, that is cheap enough to be done in any case.
SMALL_TABLE = 1000


class StoreError(Exception):
    """A store that cannot be read or reset. The message is one line."""


@dataclass(frozen=True)
class Store:
    """A data store that Crosswind has started. Its address is a direct one that bypasses the proxies.

    database: the database to log in to; all databases of the server are read
    file: the call log of a stub
    tracker: makes the tracker of data that has no address
    """

    name: str
    kind: Kind
    address: tuple[str, int] = ("", 0)
    user: str = ""
    password: str = field(default="", repr=False)
    database: str = ""
    file: Path | None = None
    tracker: Callable[[Remarks], Tracker] | None = None


@dataclass(frozen=True)
class Change:
    """A change to one row. `old` or `new` is None if the row did not exist. Print it only with `show`, to hide secrets.

    key: the row's primary key values
    store: the kind of store
    expires: whether the row is a key with a time to live
    """

    table: str
    key: str = field(repr=False)
    old: Row | None = field(repr=False)
    new: Row | None = field(repr=False)
    store: str = ""
    expires: bool = False


State = tuple[Change, ...]


@dataclass
class Remarks:
    """Remarks about the stores, to be shown to the user. A gap is data that cannot be read or reset."""

    gaps: list[str] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)

    def gap(self, text: str) -> None:
        if text not in self.gaps:
            self.gaps.append(text)

    def note(self, text: str) -> None:
        if text not in self.notes:
            self.notes.append(text)

    def altered(self, table: str) -> str:
        """Record a warning that the table's columns have changed, which a reset cannot undo. Return the warning."""
        text = f"the table `{table}` was altered or dropped, which no reset undoes; run all migrations first"
        self.gap(text)
        return text

    def created(self, description: str) -> None:
        self.note(f"an action has created {description}, which no reset removes, so later runs find it there")

    def slower(self, table: str, reason: str) -> None:
        self.note(f"`{table}` {reason}, so it is reset from a snapshot, which is slower")

    def ended(self, store: Store) -> None:
        self.note(f"{store.name}: a transaction stayed open and blocked a reset, so its connection was ended")


class Tracker(Protocol):
    def delta(self) -> Delta:
        """Return what has been committed since the start."""

    def restore(self, target: Delta) -> None:
        """Change the store until it differs from its initial contents by exactly `target`."""

    def changes(self, delta: Delta) -> Iterable[Change]:
        """Convert a delta into changes of rows."""

    def close(self) -> None: ...


@runtime_checkable
class Incremental(Protocol):
    """A tracker that reads only what its server reports as changed, and so could miss a change."""

    def verify(self) -> list[str]:
        """Return the tables whose contents are not what the delta says. Read these whole from now on."""


@runtime_checkable
class Ordered(Protocol):
    def keep_order(self, tables: Collection[str]) -> list[str]:
        """Return those of the tables whose rows a reset has left out of order. Restore their order from now on."""


def readable(value: bytes) -> str:
    """Return the text in a binary column, or hexadecimal digits if it holds no text."""
    text = value.decode(errors="surrogateescape")
    is_text = re.sub(r"[\t\r\n]", "", text).isprintable() and not text.startswith("\\x")
    return text if is_text else f"\\x{value.hex()}"


def add(delta: Delta, rows: Iterable[tuple[tuple[str, Any], int]], sign: int = 1) -> Delta:
    """Add copies of rows to a delta, and return it."""
    for row, count in rows:
        if total := delta.pop(row, 0) + sign * count:
            delta[row] = total
    return delta


def minus(one: Delta, other: Delta) -> Delta:
    return add(dict(one), other.items(), -1)


def by_table(delta: Delta) -> dict[str, dict[Any, int]]:
    tables: dict[str, dict[Any, int]] = defaultdict(dict)
    for (table, row), count in delta.items():
        tables[table][row] = count
    return tables


def paired(table: str, key: Sequence[str], rows: Iterable[tuple[Row, int]], store: Kind) -> Iterator[Change]:
    """Yield a table's changes, given the rows that it has gained and lost.

    A lost row and a gained row with the same primary key become one update. A table without a key has no updates.
    """
    rows_by_key: dict[str, tuple[list[Row], list[Row]]] = defaultdict(lambda: ([], []))
    for row, count in rows:
        # Without a primary key, all of the row's columns serve as its key.
        key_text = ",".join(str(row[column]) for column in key or row)
        lost, gained = rows_by_key[key_text]
        if count > 0:
            gained.extend([row] * count)
        else:
            lost.extend([row] * -count)

    for key_text, (lost, gained) in rows_by_key.items():
        while lost or gained:
            old = lost.pop() if lost else None
            new = gained.pop() if gained else None
            yield Change(table, key_text, old, new, store)
