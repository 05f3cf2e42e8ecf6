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

# {model: (the operation that builds its initial state, the type of that state, that type in words)}
# The other models accept an initial state directly.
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
    # The operation that builds up the state, the type of a state, and how an error message describes that type.
    f, state_type, expected = BEGINNINGS[model]

    def arguments(state: Any) -> list[Any]:
        """Return the argument of each call that is needed to reach this state."""
        if state is None:
            return []
        if type(state) is not state_type:
            raise HistoryError(f"{model} cannot have the initial state {shown(state)}; expected {expected}")
        if state_type is bool:  # The call has no argument.
            return [None] if state else []
        return state if isinstance(state, list) else [state]

    if keyed:
        keys = keys_of(history)
        expect_keys(initial, keys)
        values = [[key, argument] for key in keys for argument in arguments(initial_of(initial, key))]
    else:
        values = arguments(initial)
    start_ns = min((op.time_ns for op in history.ops), default=0)
    return replace(history, ops=[*_initial_ops(f, values, start_ns), *history.ops])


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


def _initial_ops(f: str, values: list[Any], start_ns: int) -> Iterator[Op]:
    """Yield an invocation and a completion for each value. They end right before the index 0 and `start_ns`."""
    for number, value in enumerate(values):
        offset = -2 * (len(values) - number)
        yield Op(index=offset, time_ns=start_ns + offset, process=-1, type="invoke", f=f, value=value)
        yield Op(index=offset + 1, time_ns=start_ns + offset + 1, process=-1, type="ok", f=f, value=value)


def may_suggest(model: str, history: History, wrong: Sequence[int]) -> bool:
    """Return whether an initial state can be guessed for the key that the operations in `wrong` belong to.

    wrong: the indices of the invocations in a violation

    If no state can be guessed for that key, the caller need not guess states for the other keys.
    """
    calls = Calls.of(history.paired)
    violating_call = next(iter(calls.named(set(wrong)).values()), None)
    if violating_call is None:
        return True

    # Build a history of only the calls on that call's key. Each value is [key, …].
    key = violating_call.invoke.value[0]
    values = calls.table.column("value")
    ops = []
    for call in calls.only([row for row in calls.rows if values[row][0] == key]):
        ops.append(call.invoke)
        if call.completion is not None:
            ops.append(call.completion)
    return suggested(model, replace(history, ops=ops), keyed=True) is not None


def suggested(model: str, history: History, *, keyed: bool) -> Any:
    """Guess the initial state from the results of the first operations. Return None if there is no guess.

    With `keyed`, the history has several objects, and the guess is {key: state} for those that have one.
    """
    # The type of the model's state selects the way to guess: int for counters, list for collections, bool for locks.
    state_type: type | None = None
    if model in BEGINNINGS:
        _, state_type, _ = BEGINNINGS[model]
    elif model == "fetch-add":
        state_type = int

    if keyed and (state_type is not None or model in _REGISTERS):
        states = {}
        for key, object_history in by_key(history).values():
            states[str(key)] = suggested(model, object_history, keyed=False)
        return {key: state for key, state in states.items() if state is not None} or None
    if model in _REGISTERS:
        return _guess_register(history)

    calls = [call for call in history.calls() if call.type == "ok"]
    if state_type is int:
        # A counter starts at 0 anyway, so 0 is not worth suggesting.
        return _value_before_updates(calls) or None
    if state_type is list:
        # The elements that came out without having gone in must have been there from the start.
        arguments = {identity(call.invoke.value) for call in history.calls()}
        unexplained = [value for value in _elements(calls) if identity(value) not in arguments]
        if model == "stack":
            # A stack returns its newest element first, but its state lists the oldest first.
            unexplained.reverse()
        return unexplained or None
    # A lock whose first successful operation is a release must have been held from the start.
    is_held_at_start = state_type is bool and bool(calls) and calls[0].invoke.f in ("release", "unlock")
    return True if is_held_at_start else None


def _guess_register(history: History) -> Any:
    """Guess a register's initial value from its first read, or from an earlier fetch-add.

    Return None if there is no read, if a write explains the read's value, or if an update completed before the read
    (or the fetch-add) began.
    """
    successful_calls = (call for call in history.calls() if call.type == "ok")
    first_answer = next(_answers(successful_calls, "read"), None)
    if first_answer is None:
        return None
    read, value = first_answer
    read_end = read.completion
    assert read_end is not None  # The read has returned a value.

    # Only calls that began before the read ended can have affected it.
    started_calls = takewhile(lambda call: precedes(call.invoke, read_end), history.calls())
    calls = [call for call in started_calls if call.type == "ok"]
    # A write of the same value explains the read, even if the two calls overlap.
    if any(_writes_value(call, value) for call in calls if call.invoke.f != "read"):
        return None
    # An update with another value also rules out a guess, but only if the update completed before the read began.
    # `_value_before_updates` returns None in that case.
    return _value_before_updates(calls)


def _value_before_updates(calls: Sequence[Call]) -> Any:
    """Return the value seen by the first read or fetch-add, or None if an update completed before that call began.

    After an update, an unexpected value may mean that the update was lost or applied twice.
    """
    first_answer = next(_answers(calls, "read", "fetch-add"), None)
    if first_answer is None:
        return None
    observer, value = first_answer

    for call in calls:
        if (
            call.invoke.f != "read"
            and call.completion is not None
            and precedes(call.completion, observer.invoke)
        ):
            return None
    if observer.invoke.f == "fetch-add" and isinstance(value, list):
        return value[-1]  # The completion is [argument, result].
    return value


def _writes_value(write: Call, value: Any) -> bool:
    """Return whether a write or a cas writes this value."""
    argument = write.invoke.value
    new_value = argument[-1] if write.invoke.f == "cas" and isinstance(argument, list) else argument
    return identity(new_value) == identity(value)


def _elements(calls: Sequence[Call]) -> Iterator[Any]:
    """Yield the elements returned by dequeues, pops, drains and reads. Stop after the first read."""
    for call, result in _answers(calls, "read", "dequeue", "pop", "drain"):
        yield from result if isinstance(result, list) else [result]
        if call.invoke.f == "read":
            return


def _answers(calls: Iterable[Call], *functions: str) -> Iterator[tuple[Call, Any]]:
    for call in calls:
        if call.invoke.f in functions and call.completion is not None and call.completion.value is not None:
            yield call, call.completion.value
