"""Turns two versions of a file into rows."""

from __future__ import annotations

import hashlib
import json
import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from functools import lru_cache
from pathlib import PurePosixPath

from crosswind.clusters.files.tree import Version
from crosswind.harness.explore.state.masks import TIME, leaves, without_tokens, written
from crosswind.harness.explore.state.tracker import Change, Row, paired

_MOST_LINES = 200
_MOST_CHARACTERS = 2**20
# The mode that a new file has unless its row says otherwise.
USUAL_MODE = 0o644
# A folder whose name is a date, an id or a part of a hash.
_NUMBERED = re.compile(r"(?<=/)(?:[^/]{1,2}|[\da-fA-F-]+|[^/]*\d[^/]*\d[^/]*)(?:/.*)?$")
# A path or a word with a digit, and the spaces that align it.
_VARYING = re.compile(r" {0,16}(?:/[\w/.-]*|\b(?=\w*\d)\w+(?:\.\d+)?)")

# A kind of lines in a text, or of values in JSON: ("line", its shape) or ("value", the shape of its path).
Part = tuple[str, str]


def table_of(name: str, old_folder: str, *, is_old: bool) -> tuple[str, str]:
    """Return the table of a file, and its name there. New files may have random names, so they share a table.

    old_folder: the nearest folder above it that was there at the start
    """
    if is_old:
        return name, ""
    folder = _NUMBERED.sub("", old_folder).rstrip("/")
    prefix = f"{folder}/" if name.startswith(f"{folder}/") else ""
    suffix = PurePosixPath(name).suffix
    return f"{prefix}*{suffix if re.fullmatch(r'[.][a-z]{2,5}[234]?', suffix) else ''}", name[len(prefix) :]


def of_file(table: str, name: str, old: Row | None, new: Row | None) -> Iterator[Change]:
    """Yield the change of a file, whose content is a "text", or else "bytes" and a digest as "content".

    Lines that were only added or only removed are rows of their own, so that a doubled one shows under any mask.
    """
    named = {"name": name} if name else {}
    texts = [it.get("text") if it else "" for it in (old, new)]
    if new and all(text is not None and text[-1:] in ("", "\n") and not _is_document(text) for text in texts):
        before, after = (Counter(str(it).splitlines()) for it in texts)
        added = after - before
        removed = before - after
        if bool(added) != bool(removed) and (added + removed).total() <= _MOST_LINES:
            yield from (Change(table, name, None, {**named, "line": it}, "file") for it in added.elements())
            yield from (Change(table, name, {**named, "line": it}, None, "file") for it in removed.elements())
            return
    if old != new:
        yield Change(table, name, old and {**named, **_short(old)}, new and {**named, **_short(new)}, "file")


def with_mode(changes: Sequence[Change], old: Version | None, new: Version | None) -> list[Change]:
    """Add the column `mode` to the changes of a file's content, if the mode is new."""
    if not new or new.kind == "link" or new.mode == (old.mode if old else USUAL_MODE):
        return list(changes)
    return [
        replace(
            change,
            old={**change.old, "mode": f"{old.mode:o}"} if change.old and old else change.old,
            new=change.new and {**change.new, "mode": f"{new.mode:o}"},
        )
        for change in changes
    ]


def of_access(table: str, name: str, old: Version | None, new: Version | None) -> list[Change]:
    """Return the change of a file's mode and owner as a row of its own, for a file whose content gives no new row."""
    if not new:
        return []
    named = {"name": name} if name else {}
    before = _access(old or new._replace(mode=USUAL_MODE))
    after = _access(new)
    return [Change(table, name, named | before, named | after, "file")] if before != after else []


def _access(version: Version) -> dict[str, str]:
    return {"mode": f"{version.mode:o}", "owner": f"{version.uid}:{version.gid}"}


def _is_document(text: str) -> bool:
    """Tell whether a text is one JSON value of several lines."""
    return text.count("\n") > 1 and next(leaves(text), None) is not None


def _short(row: Row) -> Row:
    is_shown = row["text"] is not None and len(row["text"]) <= _MOST_CHARACTERS
    return {name: row[name] for name in (("text",) if is_shown else ("bytes", "content"))}


def parts_of(change: Change) -> set[Part]:
    """Return the parts of a file that have changed, or none if it cannot be divided."""
    if "line" in (row := change.new or change.old or {}):
        # A log in prose also tells of retries and new connections, which are no work.
        return {("line", _shape(row["line"]))} if _is_record(row["line"]) else set()
    old, new = ((it or {}).get("text", "") for it in (change.old, change.new))
    if any(leaves(old)) and any(leaves(new)):
        return {("value", _shape(it.removeprefix("text."))) for it in written(change)[1]}
    before = set(old.splitlines())
    after = set(new.splitlines())
    return {("line", _shape(it)) for it in before ^ after} if before & after else set()


def _is_record(line: str) -> bool:
    """Tell whether a line is JSON or delimited, with at most a word or a time in each field."""
    fields = [it or "" for _, it in leaves(line)] or re.split(r"[,;|\t]", line)
    return len(fields) > 1 and not any(" " in TIME.sub("#", it).strip() for it in fields)


def without(content: Row | None, parts: Collection[Part]) -> Row | None:
    """Return a file's content without these parts, or None if nothing is left."""
    if not (parts and content and (text := content["text"]) is not None):
        return content
    if any(kind == "value" for kind, _ in parts) and (values := dict(leaves(text))):
        kept = {path: it for path, it in values.items() if ("value", _shape(path)) not in parts}
        text = json.dumps(kept, sort_keys=True) if kept else ""
    else:
        text = "".join(f"{it}\n" for it in text.splitlines() if ("line", _shape(it)) not in parts)
    digest = hashlib.sha256(text.encode()).hexdigest()[:12]
    return {"text": text, "bytes": len(text), "content": digest} if text else None


@lru_cache(2**16)
def _shape(text: str) -> str:
    return _VARYING.sub("#", without_tokens(text))


class Tables:
    """Turns the rows of SQLite tables into changes, and masks the keys that SQLite has drawn.

    A reset turns the next rowid back, so no run would show that it depends on the order of the inserts.
    The first inserts into a table show who chooses its keys, since a later retry may leave holes.
    """

    def __init__(self) -> None:
        self._is_drawn: dict[str, bool] = {}

    def changes(
        self, table: str, key: Sequence[str], rows: Sequence[tuple[Row, int]], next_key: Sequence[int] | None
    ) -> Iterator[Change]:
        """Yield a table's changes. next_key: the least and the greatest key that SQLite may have drawn first"""
        has_key = all(column in row for row, _ in rows for column in key)
        changes = list(paired(table, key if has_key else (), rows, "sqlite"))
        drawn = set()
        if next_key and (keys := [it.new[key[0]] for it in changes if it.new and not it.old]):
            least, greatest = next_key
            if self._is_drawn.setdefault(table, least <= min(keys) <= greatest):
                drawn = {it for it in keys if it >= least}
        for change in changes:
            is_masked = drawn and change.new and len(change.new) > 1 and change.new[key[0]] in drawn
            yield replace(change, new={**change.new, key[0]: "#"}) if change.new and is_masked else change
