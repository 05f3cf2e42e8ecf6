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

from crosswind.applications.sandbox.files.tree import Version
from crosswind.applications.stores.masks import TIME, leaves, without_tokens, written
from crosswind.applications.stores.tracker import Change, Row, paired

_MAX_LINE_ROWS = 200
_MAX_TEXT_LENGTH = 2**20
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
    if not re.fullmatch(r"[.][a-z]{2,5}[234]?", suffix):
        suffix = ""
    return f"{prefix}*{suffix}", name[len(prefix) :]


def of_file(table: str, name: str, old: Row | None, new: Row | None) -> Iterator[Change]:
    """Yield the changes between two contents of a file. A content has "text" (None if binary), "bytes" and "content".

    "content" is a digest. `old` or `new` is None if the file does not exist. Usually the whole file is one row. But
    if lines were only added or only removed, each is a row of its own. A line that was written twice then shows as an
    extra row, even if its text is masked because it varies between runs.

    name: the file's name within its table; "" if the table has only this file
    """
    name_column = {"name": name} if name else {}
    old_text = old.get("text") if old else ""
    new_text = new.get("text") if new else ""
    if new and _consists_of_lines(old_text) and _consists_of_lines(new_text):
        old_lines = Counter(str(old_text).splitlines())
        new_lines = Counter(str(new_text).splitlines())
        added = new_lines - old_lines
        removed = old_lines - new_lines
        only_adds_or_only_removes = bool(added) != bool(removed)
        if only_adds_or_only_removes and (added + removed).total() <= _MAX_LINE_ROWS:
            for line in added.elements():
                yield Change(table, name, None, {**name_column, "line": line}, "file")
            for line in removed.elements():
                yield Change(table, name, {**name_column, "line": line}, None, "file")
            return

    if old != new:
        old_row = {**name_column, **_content_columns(old)} if old else old
        new_row = {**name_column, **_content_columns(new)} if new else new
        yield Change(table, name, old_row, new_row, "file")


def _consists_of_lines(text: str | None) -> bool:
    """Tell whether a file's content is a text of complete lines that are independent of each other."""
    if text is None:
        return False
    return (not text or text.endswith("\n")) and not _is_document(text)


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
    name_column = {"name": name} if name else {}
    before = _access(old or new._replace(mode=USUAL_MODE))
    after = _access(new)
    return [Change(table, name, name_column | before, name_column | after, "file")] if before != after else []


def _access(version: Version) -> dict[str, str]:
    return {"mode": f"{version.mode:o}", "owner": f"{version.uid}:{version.gid}"}


def _is_document(text: str) -> bool:
    """Tell whether a text is one JSON value of several lines."""
    return text.count("\n") > 1 and next(leaves(text), None) is not None


def _content_columns(row: Row) -> Row:
    is_shown = row["text"] is not None and len(row["text"]) <= _MAX_TEXT_LENGTH
    return {name: row[name] for name in (("text",) if is_shown else ("bytes", "content"))}


def parts_of(change: Change) -> set[Part]:
    """Return the parts of a file that have changed, or none if it cannot be divided."""
    row = change.new or change.old or {}
    if "line" in row:
        # A log in prose also reports retries and new connections, which are not the work of a request.
        return {("line", _shape(row["line"]))} if _is_record(row["line"]) else set()

    old_text = (change.old or {}).get("text", "")
    new_text = (change.new or {}).get("text", "")
    is_json = any(leaves(old_text)) and any(leaves(new_text))
    if is_json:
        _, new_values = written(change)
        return {("value", _shape(path.removeprefix("text."))) for path in new_values}

    old_lines = set(old_text.splitlines())
    new_lines = set(new_text.splitlines())
    # If no line has stayed, the file was replaced as a whole, and so cannot be divided.
    if old_lines.isdisjoint(new_lines):
        return set()
    return {("line", _shape(line)) for line in old_lines ^ new_lines}


def _is_record(line: str) -> bool:
    """Tell whether a line is JSON or delimited, with at most a word or a time in each field."""
    fields = [leaf or "" for _, leaf in leaves(line)] or re.split(r"[,;|\t]", line)
    return len(fields) > 1 and not any(" " in TIME.sub("#", field).strip() for field in fields)


def without(content: Row | None, parts: Collection[Part]) -> Row | None:
    """Return a file's content without these parts, or None if nothing is left."""
    if not (parts and content) or content["text"] is None:
        return content
    text = content["text"]
    has_json_parts = any(kind == "value" for kind, _ in parts)
    values = dict(leaves(text)) if has_json_parts else {}
    if values:
        kept_values = {path: leaf for path, leaf in values.items() if ("value", _shape(path)) not in parts}
        text = json.dumps(kept_values, sort_keys=True) if kept_values else ""
    else:
        text = "".join(f"{line}\n" for line in text.splitlines() if ("line", _shape(line)) not in parts)
    digest = hashlib.sha256(text.encode()).hexdigest()[:12]
    return {"text": text, "bytes": len(text), "content": digest} if text else None


@lru_cache(2**16)
def _shape(text: str) -> str:
    return _VARYING.sub("#", without_tokens(text))


class Tables:
    """Turns the rows of SQLite tables into changes, and masks the keys that SQLite has generated.

    Every reset also resets SQLite's next rowid. So generated keys are equal in all runs without faults, and no such run
    reveals that they depend on the order of the inserts. Whether SQLite generates a table's keys is decided from the
    first inserts that are seen, since a later retry may leave holes among the keys.
    """

    def __init__(self) -> None:
        self._has_generated_keys: dict[str, bool] = {}

    def changes(
        self, table: str, key: Sequence[str], rows: Sequence[tuple[Row, int]], next_key: Sequence[int] | None
    ) -> Iterator[Change]:
        """Yield a table's changes.

        key:      the columns of the primary key
        rows:     (a row, how many copies of it were gained, or lost if negative)
        next_key: the lowest and the highest key that SQLite may have generated for the first new row
        """
        has_key = all(column in row for row, _ in rows for column in key)
        changes = list(paired(table, key if has_key else (), rows, "sqlite"))

        generated_keys = set()
        if next_key:
            lowest, highest = next_key
            new_keys = [change.new[key[0]] for change in changes if change.new and not change.old]
            if new_keys:
                # Only the first inserts decide whether SQLite generates this table's keys. Later ones change nothing.
                self._has_generated_keys.setdefault(table, lowest <= min(new_keys) <= highest)
                if self._has_generated_keys[table]:
                    generated_keys = {new_key for new_key in new_keys if new_key >= lowest}

        for change in changes:
            row = change.new
            # A generated key is replaced by "#", unless it is the row's only column.
            if generated_keys and row and len(row) > 1 and row[key[0]] in generated_keys:
                yield replace(change, new={**row, key[0]: "#"})
            else:
                yield change
