"""Support for custom initial states.

An initial state can be added to a history as its first operations, or guessed from the results in the history.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import takewhile
from typing import Any

from crosswind.checkers.classics.calls import identity, precedes
from crosswind.checkers.history import NEMESIS, Call, History, HistoryError, Op
from crosswind.checkers.prepare.preparing import by_key
from crosswind.checkers.table import Calls
from crosswind.checkers.words import shown

# The operation that makes an initial state, and what that looks like. Models that are not here know states.
BEGINNINGS: dict[str, tuple[str, type, str]] = {
    "append": ("append", list, "a list"),
    "set": ("add", list, "a list"),
    "set-final": ("add", list, "a list"),
    "set-full": ("add", list, "a list"),
    "queue": ("enqueue", list, "a list"),
    "total-queue": ("enqueue", list, "a list"),
    "stack": ("push", list, "a list"),
    "counter": ("add", int, "a whole number"),
    "counter-bounds": ("add", int, "a whole number"),
    "counter-final": ("add", int, "a whole number"),
    "mutex": ("acquire", bool, "true or false"),
}


_REGISTERS = ("register", "cas-register")


def begun(model: str, history: History, initial: Any, *, keyed: bool) -> History:
    """Return the history preceded by successful calls that bring each object to the state `initial`.

    The added calls have negative indices and process numbers.
    Raises HistoryError for an initial state that the model cannot have.
    """
    f, kind, expected = BEGINNINGS[model]

    def arguments(state: Any) -> list[Any]:
        if state is None:
            return []
        if type(state) is not kind:
            raise HistoryError(f"{model} cannot have the initial state {shown(state)}; expected {expected}")
        if kind is bool:  # the call has no argument
            return [None] if state else []
        return state if isinstance(state, list) else [state]

    if keyed:
        keys = keys_of(history)
        expect_keys(initial, keys)
        values = [[key, argument] for key in keys for argument in arguments(initial_of(initial, key))]
    else:
        values = arguments(initial)
    start_ns = min((op.time_ns for op in history.ops), default=0)
    return replace(history, ops=[*_calls(f, values, start_ns), *history.ops])


def initial_of(initial: Any, key: Any) -> Any:
    """Return the initial state for one key. `initial` is a dict with a state per key, or one state for all keys."""
    return initial.get(str(key)) if type(initial) is dict else initial


def expect_keys(initial: Any, keys: Iterable[Any]) -> None:
    """Raise HistoryError if `initial` gives states per key, but the history has none of these keys."""
    if type(initial) is dict and initial and initial.keys().isdisjoint(map(str, keys)):
        raise HistoryError(
            f"the history has no key {next(iter(initial))}; an initial state that is a JSON object must map the"
            " history's keys to their states"
        )


def keys_of(history: History) -> list[Any]:
    """Return the distinct keys in a history whose values have the form [key, …]."""
    invoked = [op.value for op in history.ops if op.type == "invoke" and op.process != NEMESIS]
    pairs = [value for value in invoked if isinstance(value, list) and value]
    return list({identity(value[0]): value[0] for value in pairs}.values())


def _calls(f: str, values: list[Any], start_ns: int) -> Iterator[Op]:
    for at, value in enumerate(values):
        before = 2 * (len(values) - at)
        yield Op(-before, start_ns - before, -1, "invoke", f, value)
        yield Op(1 - before, start_ns - before + 1, -1, "ok", f, value)


def may_suggest(model: str, history: History, wrong: Sequence[int]) -> bool:
    """Return whether an initial state can be guessed for the key that the operations in `wrong` belong to.

    wrong: the indices of the invocations in a violation

    If no state can be guessed for that key, the caller need not guess states for the other keys.
    """
    calls = Calls.of(history.paired)
    call = next(iter(calls.named(set(wrong)).values()), None)
    if call is None:
        return True
    key = call.invoke.value[0]
    values = calls.table.column("value")
    own = calls.only([row for row in calls.rows if values[row][0] == key])
    ops = [op for call in own for op in (call.invoke, call.completion) if op is not None]
    return suggested(model, replace(history, ops=ops), keyed=True) is not None


def suggested(model: str, history: History, *, keyed: bool) -> Any:
    """Guess the initial state from the results of the first operations. Return None if there is no guess."""
    _, kind, _ = BEGINNINGS.get(model, ("", int if model == "fetch-add" else object, ""))
    if keyed and (kind is not object or model in _REGISTERS):
        found = {str(key): suggested(model, one, keyed=False) for key, one in by_key(history).values()}
        return {key: state for key, state in found.items() if state is not None} or None
    if model in _REGISTERS:
        return _first_read(history)
    calls = [call for call in history.calls() if call.type == "ok"]
    if kind is int:
        return _first_seen(calls) or None
    if kind is list:
        asked = {identity(call.invoke.value) for call in history.calls()}
        strange = [value for value in _elements(calls) if identity(value) not in asked]
        return (strange[::-1] if model == "stack" else strange) or None
    begins_held = kind is bool and bool(calls) and calls[0].invoke.f in ("release", "unlock")
    return True if begins_held else None


def _first_read(history: History) -> Any:
    """Return the result of a register's first read as a guess of its initial value; None if a write explains it."""
    first = next(_answers((call for call in history.calls() if call.type == "ok"), "read"), None)
    if first is None or (done := first[0].completion) is None:
        return None
    calls = [
        call
        for call in takewhile(lambda call: precedes(call.invoke, done), history.calls())
        if call.type == "ok"
    ]
    return (
        None
        if any(_may_explain(call, *first) for call in calls if call.invoke.f != "read")
        else _first_seen(calls)
    )


def _first_seen(calls: Sequence[Call]) -> Any:
    """Return the value seen by the first read or fetch-add, or None if an update completed before that call began.

    After an update, an unexpected value may mean that the update was lost or applied twice.
    """
    for looked, seen in _answers(calls, "read", "fetch-add"):
        ended = (call.completion for call in calls if call.invoke.f != "read" and call.completion is not None)
        if not any(precedes(done, looked.invoke) for done in ended):
            return seen[-1] if looked.invoke.f == "fetch-add" and isinstance(seen, list) else seen
        break
    return None


def _may_explain(write: Call, looked: Call, seen: Any) -> bool:
    """Return whether `write` (a write or a cas) may have written the value `seen`, which the call `looked` read."""
    value = write.invoke.value
    new = value[-1] if write.invoke.f == "cas" and isinstance(value, list) else value
    assert looked.completion is not None  # it saw something
    return identity(new) == identity(seen) and precedes(write.invoke, looked.completion)


def _elements(calls: Sequence[Call]) -> Iterator[Any]:
    """Yield the elements returned by dequeues, pops, drains and reads. Stop after the first read."""
    for call, seen in _answers(calls, "read", "dequeue", "pop", "drain"):
        yield from seen if isinstance(seen, list) else [seen]
        if call.invoke.f == "read":
            return


def _answers(calls: Iterable[Call], *functions: str) -> Iterator[tuple[Call, Any]]:
    for call in calls:
        if call.invoke.f in functions and call.completion is not None and call.completion.value is not None:
            yield call, call.completion.value
