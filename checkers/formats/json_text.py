"""Helpers that parse JSON quickly and report errors in one line."""

from __future__ import annotations

import errno
import json
from collections.abc import Iterable, Sequence
from itertools import chain
from pathlib import Path
from typing import Any

import msgspec

from crosswind.checkers.formats.bulk import collector_paused
from crosswind.checkers.formats.edn import MAX_DEPTH, place
from crosswind.checkers.history import HistoryError
from crosswind.checkers.memory import MEMORY

_DECODER = msgspec.json.Decoder()
_NESTING = (list, dict)
# The memory of a parsed object, and of each item of an object or array.
_OBJECT_BYTES = 250
_ITEM_BYTES = 35
_TOO_DEEP = f"nested more than {MAX_DEPTH} deep"


def content(path: Path) -> bytes:
    """Return the content of an ordinary file. Raises OSError, also for pipes and devices, which may never end."""
    if path.exists() and not path.is_file():
        raise OSError(errno.EINVAL, "not an ordinary file", str(path))
    return path.read_bytes()


def loads(text: bytes) -> Any:
    """Parse one JSON value with Python's parser, which accepts any number and any string. Raises ValueError."""
    try:
        return json.loads(text)
    except RecursionError:
        raise ValueError("nested too deep") from None


def parse(text: str | bytes) -> Any:
    """Parse one JSON value. Raises ValueError for invalid JSON.

    It also rejects some valid JSON: numbers too large for a float, lone surrogates, and values nested too deeply.
    """
    try:
        value = msgspec.json.decode(text)
    except RecursionError:
        raise ValueError(_TOO_DEEP) from None
    except msgspec.MsgspecError as error:
        raise ValueError(_error_message(text, str(error))) from None
    expect_shallow([value])
    return value


def parse_all(texts: Sequence[bytes]) -> list[Any]:
    """Read many JSON values, as parse does, but three times as fast."""
    with collector_paused():
        try:
            values = parse_lines(b"\n".join(texts))
        except ValueError:
            return [parse(text) for text in texts]
        if len(values) != len(texts):
            raise ValueError(f"{len(values)} values in {len(texts)} texts")
        expect_shallow(values)
        return values


def parse_checked(texts: Sequence[bytes]) -> list[Any]:
    """Parse texts that are already known to hold exactly one JSON value each.

    Raises ValueError if `parse` would reject a line from which one of the texts was taken.
    """
    values = parse_lines(b"\n".join(texts))
    # Only a long text with many brackets can be nested too deeply.
    long_rows = (row for row, text in enumerate(texts) if len(text) > MAX_DEPTH)
    suspect_rows = (row for row in long_rows if texts[row].count(b"[") + texts[row].count(b"{") >= MAX_DEPTH)
    # Each value is wrapped in a list, because in its line it was one level deeper.
    expect_shallow([values[row]] for row in suspect_rows)
    return values


def parse_lines(text: bytes) -> list[Any]:
    """Parse one JSON value per line, without limiting the nesting depth. Raises ValueError without a line number."""
    try:
        values: list[Any] = _DECODER.decode_lines(text)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise ValueError(str(error)) from None
    return values


def parse_file(text: str, path: Path | str) -> Any:
    """Parse a file that is one JSON value. Raises HistoryError with path:line:column.

    Unlike `parse`, this does not enforce MAX_DEPTH; the caller must call `expect_shallow` if it needs that limit.
    Only a value that is so deep that the parser itself runs out of stack is rejected here.
    """
    # Estimate the size of the parsed value from its objects and items, to fail before the memory runs out.
    MEMORY.expect_room(len(text) + _OBJECT_BYTES * text.count("{") + _ITEM_BYTES * text.count(","))
    try:
        return msgspec.json.decode(text)
    except RecursionError:
        raise HistoryError(f"{path}: {_TOO_DEEP}") from None
    except msgspec.MsgspecError as error:
        msgspec_message = str(error)

    # Python's parser is slower, but its errors have a position.
    try:
        json.loads(text)
    except json.JSONDecodeError as error:
        location = place(path, text, error.pos)
        is_at_end = not text[error.pos :].strip()
        hint = "; was the file cut short?" if is_at_end else ""
        raise HistoryError(f"{location}: not JSON ({error.msg}){hint}") from None
    except (ValueError, RecursionError):
        pass
    raise HistoryError(f"{path}: not JSON ({msgspec_message})")


def expect_shallow(values: Iterable[Any]) -> None:
    """Raise ValueError if a value has more than MAX_DEPTH nesting levels. All values are traversed breadth-first."""
    level = values if isinstance(values, list) else list(values)
    for _ in range(MAX_DEPTH + 1):
        # Keep only the containers of this level, whose items form the next level. If the level has no dict, a simpler
        # and faster filter is enough. If it has no container at all, the bottom has been reached.
        types = set(map(type, level))
        if dict in types:
            level = [
                item.values() if type(item) is dict else item for item in level if type(item) in _NESTING
            ]
        elif list in types:
            level = [item for item in level if type(item) is list]
        else:
            return
        level = list(chain.from_iterable(level))
    raise ValueError(_TOO_DEEP)


def _error_message(text: str | bytes, fallback: str) -> str:
    """Return an error message for invalid JSON. Prefer Python's message, which has a column, to `fallback`."""
    try:
        json.loads(text)
    except json.JSONDecodeError as error:
        return f"{error.msg}, column {error.colno}"
    except (ValueError, RecursionError):
        pass
    return fallback
