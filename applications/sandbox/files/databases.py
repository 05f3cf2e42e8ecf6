"""Reads, compares and resets SQLite databases. It goes through SQLite, so programs may keep them open."""

from __future__ import annotations

import re
import sqlite3
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import quote

HEADER = b"SQLite format 3\0"
JOURNALS = ("-wal", "-shm", "-journal")
_BUSY_TIMEOUT_S = 2.0
# The table under which changes of the schema are reported.
_SCHEMA = "sqlite_schema"
# What follows the name of a virtual table in the names of the tables that hold its index. Their pages depend on the
# order of the writes. The table `…_content` does not, so it is compared.
_INDEX_TABLES = {
    r"fts[34]": ("docsize", "segdir", "segments", "stat"),
    r"fts5": ("config", "data", "docsize", "idx"),
    r"rtree(_i32)?|geopoly": ("node", "parent", "rowid"),
}
# The offsets of four-byte fields in a database's header that count changes, also those of a reset, or that tell the
# version of the last writer.
_VOLATILE_FIELDS = (24, 40, 92, 96)
# Rows that were gained or lost, as (row, how many more of it the new database has).
_Rows = list[tuple[dict[str, Any], int]]
# The columns of a table, as (name, its position in the primary key or 0).
_Columns = list[tuple[str, int]]


def _open(path: Path) -> closing[sqlite3.Connection]:
    return closing(sqlite3.connect(f"file:{quote(bytes(path))}?mode=rw", _BUSY_TIMEOUT_S, uri=True))


def image_of(path: Path) -> bytes:
    """Return the committed pages of a database. Raises sqlite3.Error."""
    if not hasattr(sqlite3.Connection, "serialize"):  # optional before SQLite 3.36
        raise sqlite3.NotSupportedError(
            f"Python's SQLite {sqlite3.sqlite_version} cannot copy a database; use a Python with SQLite 3.36 or later"
        )
    with _open(path) as database:
        database.execute("BEGIN")
        # The transaction takes its snapshot at the first read.
        database.execute("SELECT count(*) FROM sqlite_master")
        image = bytearray(database.serialize())
    # Clear the header's counters, so that databases with equal data have equal images.
    for offset in _VOLATILE_FIELDS:
        image[offset : offset + 4] = bytes(4)
    return bytes(image)


def restore(path: Path, image: bytes) -> None:
    """Give an existing database these pages. Raises sqlite3.Error, also if a transaction stays open."""

    def give_up(status: int, left: int, total: int) -> None:
        if status in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
            raise sqlite3.OperationalError("a transaction stays open")

    with closing(sqlite3.connect(":memory:")) as source, _open(path) as database:
        _attach(source, "wanted", image)
        database.execute("PRAGMA synchronous = OFF")
        source.backup(database, name="wanted", progress=give_up)


def _attach(connection: sqlite3.Connection, name: str, image: bytes) -> None:
    connection.execute(f"ATTACH ':memory:' AS {name}")
    if image:  # A database in memory cannot be in WAL mode. Bytes 18 and 19 of the header turn that mode off.
        connection.deserialize(image[:18] + b"\1\1" + image[20:], name=name)


def differences(old: bytes, new: bytes) -> Iterator[tuple[str, list[str], _Rows, tuple[int, int] | None]]:
    """Compare two images of a database. Raises sqlite3.Error.

    For each table that differs, yield (its name, the columns of its primary key, its gained or lost rows, next keys).
    The next keys are (lowest, highest): the range in which the automatic key of the first new row must lie. They are
    None unless the primary key is the rowid, which SQLite assigns by counting up.
    """
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.text_factory = lambda text: text.decode(errors="backslashreplace")
        tables: dict[str, dict[str, _Columns]] = {}  # {table: {"old" or "new": its columns there}}
        for side, image in (("old", old), ("new", new)):
            _attach(connection, side, image)
            for table in _data_tables(connection, side):
                columns = connection.execute("SELECT name, pk FROM pragma_table_info(?, ?)", (table, side))
                tables.setdefault(table, {})[side] = columns.fetchall()

        if changed_definitions := _schema_changes(connection):
            yield _SCHEMA, ["type", "name"], changed_definitions, None
        for table, columns_by_side in tables.items():
            changed_rows = _changed_rows(connection, table, columns_by_side)
            if not changed_rows:
                continue
            still_exists = "new" in columns_by_side
            key = _primary_key(columns_by_side["new" if still_exists else "old"])
            key_is_rowid = still_exists and len(key) == 1 and _is_own_rowid(connection, table, key[0])
            next_key = _next_key(connection, table, key[0], changed_rows) if key_is_rowid else None
            yield table, key, changed_rows, next_key


def _changed_rows(connection: sqlite3.Connection, table: str, columns_by_side: dict[str, _Columns]) -> _Rows:
    """Return the rows that a table has gained or lost. If its columns have changed, all rows of both sides count."""
    counts = Counter[tuple[tuple[str, Any], ...]]()
    for side, columns in columns_by_side.items():
        names = [name for name, _ in columns]
        # A column's own collation, such as NOCASE, would let values that differ compare as equal.
        selected = ", ".join(f"{_quoted(name)} COLLATE BINARY" for name in names)
        if not _primary_key(columns):
            selected += ", _rowid_"  # The rowid keeps equal rows apart. It is left out of the result.
        query = f"SELECT {selected} FROM {side}.{_quoted(table)}"
        other_side = "new" if side == "old" else "old"
        if columns_by_side.get(other_side) == columns:
            query += f" EXCEPT SELECT {selected} FROM {other_side}.{_quoted(table)}"

        for row in connection.execute(query):
            values = (f"\\x{value.hex()}" if isinstance(value, bytes) else value for value in row)
            named_values = tuple(zip(names, values, strict=False))  # This drops the rowid, which has no name.
            counts[named_values] += 1 if side == "new" else -1
    return [(dict(row), count) for row, count in counts.items() if count]


def _primary_key(columns: _Columns) -> list[str]:
    return [name for name, key_position in columns if key_position]


def _data_tables(connection: sqlite3.Connection, side: str) -> list[str]:
    """Return the tables whose rows are compared. `PRAGMA table_list` would return nothing before SQLite 3.37."""
    query = f"SELECT name, rootpage, sql FROM {side}.sqlite_master WHERE type = 'table'"
    tables = connection.execute(query).fetchall()
    skipped = set()
    for name, root_page, sql in tables:
        if not root_page:  # a virtual table
            skipped.add(name)
            for module, suffixes in _INDEX_TABLES.items():
                if re.search(rf"\busing\W+({module})\b", sql, re.IGNORECASE):
                    skipped.update(f"{name}_{suffix}" for suffix in suffixes)
    return [name for name, _, _ in tables if name not in skipped and not name.startswith("sqlite_")]


def _schema_changes(connection: sqlite3.Connection) -> _Rows:
    """Return the definitions of tables, indexes, views and triggers that were gained or lost, as rows."""
    counts = Counter[tuple[str, ...]]()
    for side, sign in (("old", -1), ("new", 1)):
        query = f"SELECT type, name, sql FROM {side}.sqlite_master WHERE name NOT GLOB 'sqlite_*'"
        for definition in connection.execute(query).fetchall():
            counts[definition] += sign
        (version,) = connection.execute(f"PRAGMA {side}.user_version").fetchone()
        if version:
            counts["pragma", "user_version", f"PRAGMA user_version = {version}"] += sign
    return [
        ({"type": kind, "name": name, "sql": sql}, count)
        for (kind, name, sql), count in counts.items()
        if count
    ]


def _is_own_rowid(connection: sqlite3.Connection, table: str, key: str) -> bool:
    """Tell whether a primary key is the rowid, which needs no index, and refers to no other table."""
    return not connection.execute(
        "SELECT 1 FROM pragma_index_list(:table, 'new') WHERE origin = 'pk' UNION"
        " SELECT 1 FROM pragma_foreign_key_list(:table, 'new') WHERE [from] = :key",
        {"table": table, "key": key},
    ).fetchall()


def _next_key(connection: sqlite3.Connection, table: str, key: str, changed: _Rows) -> tuple[int, int]:
    """Return the least and the greatest key that SQLite may have drawn for the first new row."""
    gained_keys = {row[key] for row, count in changed if count > 0}
    with closing(connection.execute(f"SELECT _rowid_ FROM new.{_quoted(table)} ORDER BY 1 DESC")) as rowids:
        last_untouched = next((rowid for (rowid,) in rowids if rowid not in gained_keys), 0)

    # SQLite may also have counted on from a row that is gone now, or from the table's AUTOINCREMENT counter.
    used_keys = [row.get(key) for row, count in changed if count < 0]
    with suppress(sqlite3.OperationalError):  # no table has AUTOINCREMENT
        used_keys += connection.execute(
            "SELECT max(seq) FROM new.sqlite_sequence WHERE name = ?", [table]
        ).fetchone()
    last_used = max(value for value in (last_untouched, *used_keys) if isinstance(value, int))
    return last_untouched + 1, last_used + 1


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
