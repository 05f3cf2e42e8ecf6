"""Helpers for reading a long file in chunks and storing its fields in compact columns."""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Sequence
from struct import pack
from typing import Any

# So many bytes are read at once. What is made of them should stay in the processor's cache.
PIECE_BYTES = 1 << 17
# A value with a longer text may be a list whose elements other values have, too.
_LONG = 40
_PLAIN = frozenset({int, str})


def joined(
    pieces: Iterable[Sequence[list[Any]]],
    width: int,
    numbers: Sequence[int] = (),
    optional: Sequence[int] = (),
) -> list[Any]:
    """Concatenate the columns of all pieces.

    numbers:  the indices of the columns to store as arrays, if they contain only integers
    optional: the indices of the columns that may be unused. Those that contain nothing but None share one list
    """
    columns: list[Any] = [array("q") if at in numbers else [] for at in range(width)]
    for piece in pieces:
        for at, more in enumerate(piece):
            if type(columns[at]) is array:
                if set(map(type, more)) <= {int}:
                    columns[at].frombytes(pack(f"{len(more)}q", *more))  # three times as fast as extend
                    continue
                columns[at] = columns[at].tolist()
            elif at in optional and not columns[at]:
                if more.count(None) == len(more):
                    continue
                columns[at] = [None] * (len(columns[0]) - len(more))
            columns[at] += more
    nothing = [None] * len(columns[0])
    return [nothing if at in optional and not column else column for at, column in enumerate(columns)]


def shared(names: list[Any], convert: Callable[[Any], Any] = lambda name: name) -> list[Any]:
    """Apply `convert` once to each distinct entry of a column, so that equal entries share one object.

    None stays None.
    """
    known = {name: None if name is None else convert(name) for name in set(names)}
    return list(known.values()) * len(names) if len(known) == 1 else list(map(known.__getitem__, names))


def shared_values(texts: Sequence[Any], parse: Callable[[list[Any]], list[Any]]) -> list[Any]:
    """Parse each distinct text once, so that equal values share one object.

    Long lists also share their equal elements.
    """
    distinct = list(dict.fromkeys(texts))
    values = dict(zip(distinct, parse(distinct), strict=True))
    elements: dict[Any, Any] = {}
    for value in [values[text] for text in distinct if len(text) > _LONG]:
        if type(value) is list and value:
            items = value[-1] if type(value[-1]) is list else value
            if _PLAIN.issuperset(map(type, items)):
                items[:] = map(elements.setdefault, items, items)
    return list(map(values.__getitem__, texts))
