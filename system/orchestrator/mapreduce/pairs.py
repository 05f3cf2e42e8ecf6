"""The calls of `map` and `map_lines`, and the checks of what they give."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import chain, repeat
from typing import Any

from crosswind.system.orchestrator.mapreduce.encoding import SCALAR_TYPES, copied
from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.mapreduce.program import Key, Program, lost_return, shown, type_name

_TEXT_TYPES = (str, bytes, bytearray, memoryview)


def mapped(program: Program, file: str, lines: Iterator[str]) -> Iterator[Any]:
    """Return all that the program gives for some lines. `map` takes a line only when the last one is done."""
    if program.map is None:
        assert program.map_lines is not None
        return chain.from_iterable(_checked_calls("map_lines", program.map_lines, file, [list(lines)]))
    if program.map_only_yields:
        # The usual `map` needs no check of its calls, which would slow every pair down.
        return chain.from_iterable(map(program.map, repeat(file), lines))
    return chain.from_iterable(_checked_calls("map", program.map, file, lines))


def group_pairs(pairs: Iterator[Any], groups: defaultdict[Key, list[Any]]) -> tuple[Key, Any] | None:
    """Add each pair's value to the list of its key. Return the last pair, if there is any. Raises JobError."""
    key = None
    # Nearly all of a job's time goes into this loop, so the usual types pass it without a call.
    for pair in pairs:
        if type(pair) is not tuple:
            _check_pair(pair)
        try:
            key, value = pair
        except ValueError:
            raise _not_a_pair(pair) from None
        if type(key) is not str:
            _check_key(key)
        if type(value) not in SCALAR_TYPES:
            value = copied(value)
        groups[key].append(value)
    return None if key is None else (key, value)


def group_counts(pairs: Iterator[Any], groups: defaultdict[Key, list[Any]]) -> tuple[Key, Any] | None:
    """Do the same for a `map` that only counts. It does so little that the other checks would slow it by a sixth."""
    key = None
    for key, value in pairs:
        if type(key) is not str:
            _check_key(key)
        groups[key].append(value)
    return None if key is None else (key, value)


def _check_pair(pair: object) -> None:
    """Raise JobError unless this is a pair. A string, a set or a dict of length two could be unpacked too."""
    is_sequence = type(pair) is list or (isinstance(pair, Sequence) and not isinstance(pair, _TEXT_TYPES))
    if not is_sequence or len(pair) != 2:  # type: ignore[arg-type]
        raise _not_a_pair(pair)


def _not_a_pair(item: object) -> JobError:
    return JobError(f"map must yield pairs (key, value), but gave the {type_name(item)} {shown(item)}")


def _check_key(key: Key) -> None:
    """Raise JobError unless this is a key. Other types can be equal without looking equal, as 1, 1.0 and True are."""
    if type(key) is tuple:
        for part in key:
            if type(part) is not str:
                _check_key(part)
    elif type(key) is not int and type(key) is not str:
        raise JobError(
            f"a key must be a str, an int, or a tuple of these, but map gave a {type_name(key)}"
            f" in the key {shown(key)}; convert it"
        )


def _checked_calls(
    name: str, function: Callable[[str, Any], Any], file: str, arguments: Iterable[object]
) -> Iterator[Iterable[Any]]:
    # This is a generator, so a StopIteration of the user's code becomes an error, and does not end the lines early.
    for argument in arguments:
        result = function(file, argument)
        if type(result) is list:
            yield result
        elif isinstance(result, Iterator):
            yield _without_return(name, result)
        elif isinstance(result, Iterable) and not isinstance(result, (Mapping, *_TEXT_TYPES)):
            yield result
        else:
            raise JobError(
                f"{name} must yield pairs (key, value), or return a list of them,"
                f" but returned the {type_name(result)} {shown(result)}"
            )


def _without_return(name: str, pairs: Any) -> Iterator[Any]:
    returned = yield from pairs
    is_nothing = returned is None or (type(returned) in (list, tuple) and not returned)
    if not is_nothing:
        raise lost_return(name, returned)
