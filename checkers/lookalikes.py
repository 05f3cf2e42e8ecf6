"""Answers that look like a written value but have another type, as when a client does not parse what it reads."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from crosswind.checkers.classics.calls import named
from crosswind.checkers.history import History
from crosswind.checkers.preparing import is_pair, looks_keyed

_TYPES = {str: "text", int: "number", float: "decimal number", bool: "boolean"}


def lookalikes(history: History) -> Iterator[str]:
    """Yield a hint about the first answer that was never written, although it was with another type."""
    keyed = looks_keyed(history)

    def parts(value: Any) -> Iterator[tuple[type, Any]]:
        return _scalars(value[1] if keyed and is_pair(value) else value)

    written = dict.fromkeys(part for call in history.calls() for part in parts(call.invoke.value))
    by_looks = {_looks(value): value for _, value in written}
    for call in history.calls():
        if call.completion is None or call.type != "ok":
            continue
        for kind, seen in parts(call.completion.value):
            if (kind, seen) not in written and (meant := by_looks.get(_looks(seen))) is not None:
                yield (
                    f"{named(call.invoke)} returned {_described(seen)}, but {_described(meant)} was written;"
                    " these are different values, so check how the client parses its answers"
                )
                return


def _scalars(value: Any) -> Iterator[tuple[type, Any]]:
    left = [value]
    while left:
        value = left.pop()
        if type(value) in _TYPES:
            yield type(value), value
        elif isinstance(value, list | dict):
            left += reversed(value.values() if isinstance(value, dict) else value)


def _looks(value: Any) -> str:
    """Return the same text for 7, 7.0, "7", "b'7'", and "7" with spaces or quotes around it."""
    text = value if isinstance(value, str) else json.dumps(value)
    return text.strip().removeprefix("b'").strip("'\"").removesuffix(".0")


def _described(value: Any) -> str:
    return f"the {_TYPES[type(value)]} {json.dumps(value, ensure_ascii=False):.60}"
