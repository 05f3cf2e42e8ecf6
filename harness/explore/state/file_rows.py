"""Turns two versions of a file into rows."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from crosswind.harness.explore.state.masks import leaves
from crosswind.harness.explore.state.tracker import Change, Row, paired

_MOST_LINES, _MOST_CHARACTERS = 200, 2**20
# A folder whose name is a date, an id or a part of a hash.
_NUMBERED = re.compile(r"(?<=/)(?:[^/]{1,2}|[\da-fA-F-]+|[^/]*\d[^/]*\d[^/]*)(?:/.*)?$")


def table_of(name: str, old_folder: str, *, is_old: bool) -> tuple[str, str]:
    """Return the table of a file, and its name there. New files may have random names, so they share a table.

    old_folder: the nearest folder above it that was there at the start
    """
    if is_old:
        return name, ""
    folder = _NUMBERED.sub("", old_folder).rstrip("/")
    prefix, suffix = f"{folder}/" if name.startswith(f"{folder}/") else "", PurePosixPath(name).suffix
    return f"{prefix}*{suffix if re.fullmatch(r'[.][a-z]{2,5}[234]?', suffix) else ''}", name[len(prefix) :]


def of_file(table: str, name: str, old: Row | None, new: Row | None) -> Iterator[Change]:
    """Yield the change of a file, whose content is a "text", or else "bytes" and a digest as "content".

    Lines that were only added or only removed are rows of their own, so that a doubled one shows under any mask.
    """
    named = {"name": name} if name else {}
    texts = [it.get("text") if it else "" for it in (old, new)]
    if new and all(it is not None and it[-1:] in ("", "\n") and not _is_document(it) for it in texts):
        before, after = (Counter(str(it).splitlines()) for it in texts)
        added, removed = after - before, before - after
        if bool(added) != bool(removed) and (added + removed).total() <= _MOST_LINES:
            yield from (Change(table, name, None, {**named, "line": it}, "file") for it in added.elements())
            yield from (Change(table, name, {**named, "line": it}, None, "file") for it in removed.elements())
            return
    if old != new:
        yield Change(table, name, old and {**named, **_short(old)}, new and {**named, **_short(new)}, "file")


def _is_document(text: str) -> bool:
    """Tell whether a text is one JSON value of several lines."""
    return text.count("\n") > 1 and next(leaves(text), None) is not None


def _short(row: Row) -> Row:
    is_shown = row["text"] is not None and len(row["text"]) <= _MOST_CHARACTERS
    return {name: row[name] for name in (("text",) if is_shown else ("bytes", "content"))}


def of_table(table: str, key: Sequence[str], rows: Sequence[tuple[Row, int]]) -> Iterator[Change]:
    """Yield the changes of an SQLite table."""
    has_key = all(column in row for row, _ in rows for column in key)
    for it in paired(table, key if has_key else (), rows, "sqlite"):
        # A reset turns the next rowid back, so no run would show that it depends on the order of the inserts.
        is_drawn = it.new and not it.old and len(key) == 1 < len(it.new) and type(it.new.get(key[0])) is int
        yield replace(it, new={**it.new, key[0]: "#"}) if it.new and is_drawn else it
