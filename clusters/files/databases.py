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
_PATIENCE_S = 2.0
# The table under which changes of the schema are reported.
_SCHEMA = "sqlite_schema"
# What follows the name of a virtual table in the names of the tables that hold its index. Their pages depend on the
# order of the writes. The table `…_content` does not, so it is compared.
_INDEX_TABLES = {
    r"fts[34]": ("docsize", "segdir", "segments", "stat"),
    r"fts5": ("config", "data", "docsize", "idx"),
    r"rtree(_i32)?|geopoly": ("node", "parent", "rowid"),
}
_Rows = list[tuple[dict[str, Any], int]]


def _open(path: Path) -> closing[sqlite3.Connection]:
    return closing(sqlite3.connect(f"file:{quote(bytes(path))}?mode=rw", _PATIENCE_S, uri=True))


def image_of(path: Path) -> bytes:
    """Return the committed pages of a database. Raises sqlite3.Error."""
    if not hasattr(sqlite3.Connection, "serialize"):  # optional before SQLite 3.36
        raise sqlite3.NotSupportedError(
            f"Python's SQLite {sqlite3.sqlite_version} cannot copy a database; use a Python with SQLite 3.36 or later"
        )
    with _open(path) as database:
        database.execute("BEGIN")
        database.execute("SELECT count(*) FROM sqlite_master")
        image = bytearray(database.serialize())
    # These count changes, also those of a reset, and tell the version of the last writer.
    for at in (24, 40, 92, 96):
        image[at : at + 4] = bytes(4)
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


def _attach(link: sqlite3.Connection, name: str, image: bytes) -> None:
    link.execute(f"ATTACH ':memory:' AS {name}")
    if image:  # a database in memory cannot be in WAL mode
        link.deserialize(image[:18] + b"\1\1" + image[20:], name=name)


def differences(old: bytes, new: bytes) -> Iterator[tuple[str, list[str], _Rows, tuple[int, int] | None]]:
    """Yield each table that differs, its key, its gained or lost rows, and its `_next_key`. Raises sqlite3.Error."""
    with closing(sqlite3.connect(":memory:")) as link:
        link.text_factory = lambda text: text.decode(errors="backslashreplace")
        tables: dict[str, dict[str, list[tuple[str, int]]]] = {}
        for side, image in (("old", old), ("new", new)):
            _attach(link, side, image)
            for name in _data_tables(link, side):
                columns = link.execute("SELECT name, pk FROM pragma_table_info(?, ?)", (name, side))
                tables.setdefault(name, {})[side] = columns.fetchall()
        if changed := _schema_changes(link):
            yield _SCHEMA, ["type", "name"], changed, None
        for name, sides in tables.items():
            rows = Counter[tuple[tuple[str, Any], ...]]()
            key = []
            for side, of_side in sides.items():
                names = [it for it, _ in of_side]
                key = [it for it, place in of_side if place]
                listed = ", ".join(f"{_quoted(it)} COLLATE BINARY" for it in names)
                other = "new" if side == "old" else "old"
                compared = (side, other) if sides.get(other) == of_side else (side,)
                # The rowid keeps equal rows of a table without a key apart.
                selects = (
                    f"SELECT {listed}{'' if key else ', _rowid_'} FROM {it}.{_quoted(name)}"
                    for it in compared
                )
                for row in link.execute(" EXCEPT ".join(selects)):
                    values = (f"\\x{it.hex()}" if isinstance(it, bytes) else it for it in row)
                    rows[tuple(zip(names, values, strict=False))] += 1 if side == "new" else -1
            if changed := [(dict(row), count) for row, count in rows.items() if count]:
                has_rowid = "new" in sides and len(key) == 1 and _is_own_rowid(link, name, key[0])
                yield name, key, changed, _next_key(link, name, key[0], changed) if has_rowid else None


def _data_tables(link: sqlite3.Connection, side: str) -> list[str]:
    """Return the tables whose rows are compared. `PRAGMA table_list` would return nothing before SQLite 3.37."""
    query = f"SELECT name, rootpage, sql FROM {side}.sqlite_master WHERE type = 'table'"
    tables = link.execute(query).fetchall()
    skipped = set()
    for name, root_page, sql in tables:
        if not root_page:  # a virtual table
            skipped.add(name)
            for module, suffixes in _INDEX_TABLES.items():
                if re.search(rf"\busing\W+({module})\b", sql, re.IGNORECASE):
                    skipped.update(f"{name}_{suffix}" for suffix in suffixes)
    return [name for name, _, _ in tables if name not in skipped and not name.startswith("sqlite_")]


def _schema_changes(link: sqlite3.Connection) -> _Rows:
    """Return the definitions of tables, indexes, views and triggers that were gained or lost, as rows."""
    counts = Counter[tuple[str, ...]]()
    for side, sign in (("old", -1), ("new", 1)):
        query = f"SELECT type, name, sql FROM {side}.sqlite_master WHERE name NOT GLOB 'sqlite_*'"
        for definition in link.execute(query).fetchall():
            counts[definition] += sign
        (version,) = link.execute(f"PRAGMA {side}.user_version").fetchone()
        if version:
            counts["pragma", "user_version", f"PRAGMA user_version = {version}"] += sign
    return [
        ({"type": kind, "name": name, "sql": sql}, count)
        for (kind, name, sql), count in counts.items()
        if count
    ]


def _is_own_rowid(link: sqlite3.Connection, table: str, key: str) -> bool:
    """Tell whether a primary key is the rowid, which needs no index, and refers to no other table."""
    return not link.execute(
        "SELECT 1 FROM pragma_index_list(:table, 'new') WHERE origin = 'pk' UNION"
        " SELECT 1 FROM pragma_foreign_key_list(:table, 'new') WHERE [from] = :key",
        {"table": table, "key": key},
    ).fetchall()


def _next_key(link: sqlite3.Connection, table: str, key: str, changed: _Rows) -> tuple[int, int]:
    """Return the least and the greatest key that SQLite may have drawn for the first new row."""
    gained = {row[key] for row, count in changed if count > 0}
    with closing(link.execute(f"SELECT _rowid_ FROM new.{_quoted(table)} ORDER BY 1 DESC")) as keys:
        untouched = next((it for (it,) in keys if it not in gained), 0)
    used = [row.get(key) for row, count in changed if count < 0]
    with suppress(sqlite3.OperationalError):  # no table has AUTOINCREMENT
        used += link.execute("SELECT max(seq) FROM new.sqlite_sequence WHERE name = ?", [table]).fetchone()
    return untouched + 1, max(it for it in (untouched, *used) if isinstance(it, int)) + 1


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'
