"""Functions that convert a client method's argument and result into the values that a model expects in a history.

Each model names one of these functions for every operation that has a result.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from crosswind.checkers.op import OpType, Value, is_list


class Recorded(NamedTuple):
    """The data to record for a client method that returned: the invocation's value, and the completion's fields."""

    invoked: Value
    completed: Value
    type: OpType = "ok"
    error: str | None = None


Returns = Callable[[Value, Value], Recorded]


def nothing(argument: Value, _result: Value) -> Recorded:
    """Record an operation such as a write, whose result is ignored. The completion repeats the argument."""
    return Recorded(argument, argument)


def nothing_of_key(key: Value, _result: Value) -> Recorded:
    """Record a command whose only argument, if any, is a key, such as a delete."""
    return nothing(query(key, None).invoked, None)


def query(key: Value, result: Value) -> Recorded:
    """Record an operation whose only argument, if any, is a key, such as a read."""
    return answer(key if key is None or _is_key_with_nil(key) else [key, None], result)


def answer(argument: Value, result: Value) -> Recorded:
    """Record an operation whose completion holds its result in place of its argument."""
    return Recorded(argument, [argument[0], result] if _is_key_with_nil(argument) else result)


def field_of(name: str) -> Returns:
    """Return a function that records an operation whose argument is an object. The result becomes its field `name`."""

    def record(argument: Value, result: Value) -> Recorded:
        return Recorded(argument, argument | {name: result} if isinstance(argument, dict) else result)

    return record


def argument_and_answer(argument: Value, result: Value) -> Recorded:
    """Record an operation such as fetch-add, whose completion is [argument, result].

    The client's method may return the result alone, or as the last item of a pair.
    """
    if argument is None:
        return Recorded(None, result)
    while _is_pair(result):
        result = result[1]
    return Recorded(argument, [argument[0] if _is_pair(argument) else argument, result])


def swapped(argument: Value, result: Value) -> Recorded:
    """Record a compare-and-set. A result of False means that the register held another value, so it is a failure."""
    if is_list(argument) and len(argument) == 3:
        # The method's arguments (key, old, new) become [key, [old, new]].
        argument = [argument[0], argument[1:]]
    return Recorded(argument, argument, "fail", "mismatch") if result is False else nothing(argument, result)


def unless_false(returns: Returns) -> Returns:
    """Wrap the conversion function `returns`, so that an operation whose result is False is recorded as failed."""

    def record(argument: Value, result: Value) -> Recorded:
        recorded = returns(argument, result)
        return recorded._replace(type="fail") if result is False else recorded

    return record


def micro_operations(asked: Value, result: Value) -> Recorded:
    """Record a transaction, whose method returns its micro-operations with the results filled in.

    A transaction that only writes need not return them.
    """
    only_writes = is_list(asked) and all(
        is_list(micro) and micro[:1] in (["w"], ["append"]) for micro in asked
    )
    return Recorded(asked, asked if only_writes and not is_list(result) else result)


def _is_pair(value: Value) -> bool:
    return is_list(value) and len(value) == 2


def _is_key_with_nil(value: Value) -> bool:
    return _is_pair(value) and value[1] is None
