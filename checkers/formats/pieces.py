"""Helpers for reading a long file in chunks and storing its fields in compact columns."""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Sequence
from struct import pack
from typing import Any

# This many bytes are read at once. The objects that are built from them should fit into the processor's cache.
PIECE_BYTES = 1 << 17
# A value with a longer text may be a list whose elements other values have, too.
_LONG_TEXT = 40
_SHAREABLE_TYPES = frozenset({int, str})


def joined(
    pieces: Iterable[Sequence[list[Any]]],
    width: int,
    numbers: Sequence[int] = (),
    optional: Sequence[int] = (),
) -> list[Any]:
    """Concatenate the columns of all pieces, and return the whole columns.

    pieces:   the chunks of a file, each parsed into `width` columns
    numbers:  the indices of the columns to store as arrays, if they contain only integers
    optional: the indices of the columns that may be unused. Those that contain nothing but None share one list
    """
    columns: list[Any] = [array("q") if index in numbers else [] for index in range(width)]
    for piece in pieces:
        for index, values in enumerate(piece):
            if type(columns[index]) is array:
                if set(map(type, values)) <= {int}:
                    # This is three times as fast as `extend`.
                    columns[index].frombytes(pack(f"{len(values)}q", *values))
                    continue
                # A value is not an integer, so the column becomes a list from now on.
                columns[index] = columns[index].tolist()
            elif index in optional and not columns[index]:
                # An optional column stays empty until a piece has a value for it. Then all earlier rows get None.
                if values.count(None) == len(values):
                    continue
                earlier_row_count = len(columns[0]) - len(values)  # The first column has this piece already.
                columns[index] = [None] * earlier_row_count
            columns[index] += values

    only_none = [None] * len(columns[0])
    return [only_none if index in optional and not column else column for index, column in enumerate(columns)]


def shared(names: list[Any], convert: Callable[[Any], Any] = lambda name: name) -> list[Any]:
    """Apply `convert` once to each distinct entry of a column, so that equal entries share one object.

    None stays None.
    """
    converted = {name: None if name is None else convert(name) for name in set(names)}
    if len(converted) == 1:
        return list(converted.values()) * len(names)
    return list(map(converted.__getitem__, names))


def shared_values(texts: Sequence[Any], parse: Callable[[list[Any]], list[Any]]) -> list[Any]:
    """Parse each distinct text once, so that equal values share one object.

    Equal elements of long lists share one object too. That saves memory if many reads return nearly the same list.

    parse: converts a list of texts to the list of their values
    """
    distinct = list(dict.fromkeys(texts))
    values = dict(zip(distinct, parse(distinct), strict=True))

    # Each element maps to the first object that was equal to it.
    first_objects: dict[Any, Any] = {}
    long_values = [values[text] for text in distinct if len(text) > _LONG_TEXT]
    for value in long_values:
        if type(value) is list and value:
            # In a value such as [key, [1, 2, 3]], the long list is the last element.
            items = value[-1] if type(value[-1]) is list else value
            if _SHAREABLE_TYPES.issuperset(map(type, items)):
                # Replace each item, in place, by the first equal object that was seen.
                items[:] = map(first_objects.setdefault, items, items)
    return list(map(values.__getitem__, texts))
