"""Reads operations as Jepsen prints them, one per line: PROCESS :TYPE :F VALUE, optionally followed by an error.

A Jepsen run's history.txt has only such lines. Its jepsen.log has them among other lines, after "INFO jepsen.util -".
Fields are separated by tabs, or by spaces if the lines were copied and pasted.

The reader for logs was written for etcd tests, where the register starts as nil. So in a log, a read of nil really saw
nil. In history.txt, as in history.edn, nil may also mean that the client did not record the value.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from crosswind.checkers.formats.edn import Edn, clipped
from crosswind.checkers.formats.jepsen import history_of
from crosswind.checkers.formats.jepsen_columns import Order
from crosswind.checkers.history import History, HistoryError

_LOG_PREFIX = "INFO  jepsen.util - "
_LOG_LINE = re.compile(r"jepsen\.util(?: -|:)\s+([0-9]+|:\w+)\s+:(\w*)(.*)")
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_BEGINNING = r"(?:[0-9]+|:[\w-]+)\s+:(?:invoke|info|ok|fail)\s"
# Lines that somebody has pasted may have numbers.
_LINE_NUMBER = rf"\s*(?:[0-9]+\s+(?={_BEGINNING}))?"
_HISTORY_LINE = re.compile(rf"{_LINE_NUMBER}([0-9]+|:[\w-]+)\s+:(\w*)(.*)")
_FIRST_HISTORY_LINE = re.compile(_LINE_NUMBER + _BEGINNING)
_OPERATION = re.compile(r"\s+:([^\s:]+)\s+([^\t]*[^\t\s])(?:\t+\s*(.*\S))?\s*")


def is_log(text: str) -> bool:
    return _LOG_LINE.search(text) is not None


def is_history_txt(text: str) -> bool:
    return _FIRST_HISTORY_LINE.match(text) is not None


def read_log(text: str, path: Path, order: Order | None = None) -> History:
    """Read the operations in a Jepsen log, and count the other lines in facts["skipped_lines"].

    Raises HistoryError with path:line for an invalid operation, and also if the log has no operation at all.
    """
    lines = _Lines(_COLOUR.sub("", text), path, _LOG_LINE)
    history = history_of(lines.records(), lambda number: f"{path}:{number}", nil_reads=None, order=order)
    if not history.ops:
        raise HistoryError(f"{path}: found no client operation in its {lines.skipped} lines")
    history.facts["skipped_lines"] = lines.skipped
    return history


def read_history_txt(text: str, path: Path, order: Order | None = None) -> History:
    """Read Jepsen's history.txt. Raises HistoryError with path:line for a line that is not an operation."""
    return history_of(
        _Lines(text, path, _HISTORY_LINE).records(), lambda number: f"{path}:{number}", order=order
    )


class _Lines:
    """The lines of a log or of history.txt. `pattern` matches an operation's line; `skipped` counts the others."""

    def __init__(self, text: str, path: Path, pattern: re.Pattern[str]) -> None:
        self._text = text
        self._path = path
        self._pattern = pattern
        # A cache of the result of `_value` for each text.
        self._values: dict[str, tuple[Any, str | None]] = {}
        self.skipped = 0

    def records(self) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield an op map for each operation's line, with the line's number."""
        # In Jepsen's history.txt, every line is an operation. In a log, operations stand among other lines.
        is_history_txt = self._pattern is _HISTORY_LINE
        # The text of an error may continue on further lines.
        follows_error = False
        for number, line in enumerate(self._text.split("\n"), 1):
            match = self._pattern.match(line) if is_history_txt else self._pattern.search(line)
            if match is not None:
                record = self._record(number, *match.groups())
                follows_error = record.get("error") is not None
                yield number, record
            elif line and _LOG_PREFIX.startswith(line) and self._is_last_line(number):
                # The file ends in the middle of the prefix with which a log's lines begin.
                raise HistoryError(f"{self._path}:{number}: the line {clipped(line)} is cut short")
            elif line.strip():
                if is_history_txt and not follows_error:
                    raise HistoryError(
                        f"{self._path}:{number}: expected PROCESS :TYPE :F VALUE, found {clipped(line)}"
                    )
                self.skipped += 1

    def _is_last_line(self, number: int) -> bool:
        return number == 1 + self._text.count("\n")

    def _record(self, number: int, process: str, kind: str, rest: str) -> dict[str, Any]:
        """Return the op map of one line. `rest` is the line's text after the operation's type."""
        operation = _OPERATION.fullmatch(rest)
        if operation is None:
            raise HistoryError(
                f"{self._path}:{number}: expected PROCESS :TYPE :F VALUE, found {clipped(rest.strip())}"
                " after the type; was the line cut short?"
            )
        f, text, error = operation.groups()
        record = {"process": _process(process), "type": kind, "f": f}
        if text.startswith(":") and kind in ("info", "fail") and error is None:
            # Old clients write the error in place of the value.
            return record | {"error": text[1:]}
        # The same texts recur on many lines, so each is parsed only once.
        if text not in self._values:
            self._values[text] = _value(text, f"{self._path}:{number}")
        value, error_after_value = self._values[text]
        return record | {"value": value, "error": error_after_value if error is None else error}


def _process(name: str) -> int | str:
    return int(name) if name.isascii() and name.isdigit() and len(name) < 19 else name


def _value(text: str, location: str) -> tuple[Any, str | None]:
    """Parse an operation's value, and return (value, error). The error is None if nothing follows the value.

    The text includes the error if the line's fields are separated by spaces instead of tabs.
    """
    try:
        ((_, values),) = Edn(f"[[{text}]]", location).collections()
        value, *error_words = values
    except (HistoryError, ValueError):
        raise HistoryError(f"{location}: {clipped(text)} is not a valid EDN value") from None
    return value, " ".join(map(str, error_words)) or None
