"""Prepares a history for judging: fills in missing arguments, strips versions from values, and splits it by key.

A function that has nothing to change returns the history that it was given.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterator
from dataclasses import replace
from itertools import count
from typing import Any

from crosswind.checkers.classics.calls import identity
from crosswind.checkers.classics.final_reads import marked
from crosswind.checkers.history import NEMESIS, Call, History, HistoryError, Op, in_order
from crosswind.checkers.op import Unordered
from crosswind.checkers.words import listed

_WITH_ANSWER = frozenset({"contains", "fetch-add"})


def expect_known(history: History, known: Collection[str], model: str) -> None:
    """Raise HistoryError for the first operation with a name that the model does not know."""
    for op in history.ops:
        if op.f not in known and op.process != NEMESIS:
            raise HistoryError(
                f"op {op.index}: {model} has no operation {op.f}; it supports {listed(sorted(known))}"
            )


def with_arguments(history: History, commands: Collection[str]) -> tuple[History, list[Call]]:
    """Copy missing arguments from completions to invocations. Knossos allows "invoke add nil", then "ok add 5".

    commands: the operations that have an argument

    Return the new history, and the calls whose argument is still unknown. Such calls may have done anything, so they
    are removed from the history. Removing crashed calls cannot hide a violation, since they may never have happened.
    But it can make a valid history look invalid.

    In one case, nil is treated as a real argument and not as a missing one: a successful call of the function has the
    argument nil, and no completion of that function supplies another argument.
    """
    nils = (history.ops[row] for row in nil_rows(history, "invoke", commands))
    if all(op.process == NEMESIS for op in nils):
        return history, []
    calls = [call for call in history.calls() if call.invoke.f in commands and is_nil(call.invoke.value)]
    told = {call.invoke.index: _argument(call) for call in calls if _tells(call)}
    untold = [call for call in calls if call.invoke.index not in told]
    with_nil = {call.invoke.f for call in untold if call.type == "ok"}
    with_nil -= {call.invoke.f for call in calls if call.invoke.index in told}
    open_calls = [call for call in untold if call.invoke.f not in with_nil]
    if not open_calls and not told:
        return history, []
    gone = {op.index for call in open_calls for op in (call.invoke, call.completion) if op is not None}
    ops = [
        _with_value(op, told[op.index]) if op.index in told else op
        for op in history.ops
        if op.index not in gone
    ]
    return replace(history, ops=ops), [call for call in open_calls if call.type != "fail"]


def nil_rows(history: History, wanted: str, functions: Collection[str]) -> list[int]:
    """Return the positions of the operations whose value is nil or [key, nil].

    Only operations with the type `wanted` and with a name in `functions` are considered.
    """
    rows = zip(count(), *map(history.column, ("type", "f", "value")))
    return [
        row
        for row, kind, f, value in rows
        if kind == wanted
        and f in functions
        and (value is None or (isinstance(value, list) and len(value) == 2 and value[1] is None))
    ]


def is_nil(value: Any) -> bool:
    """Return whether a value is nil, or [key, nil]."""
    return value is None or (is_pair(value) and value[1] is None)


def _tells(call: Call) -> bool:
    invoked = call.invoke.value
    completed: Any = call.completion.value if call.completion is not None else None
    if is_nil(completed) or (call.invoke.f in _WITH_ANSWER and not isinstance(completed, list)):
        return False
    return invoked is None or (is_pair(completed) and completed[0] == invoked[0])


def _argument(call: Call) -> Any:
    """Extract a call's argument from its completion. For some functions, the completion also contains the result."""
    assert call.completion is not None  # it tells the argument
    value = call.completion.value
    return value[0] if call.invoke.f in _WITH_ANSWER and isinstance(value, list) else value


def without_versions(history: History) -> History:
    """Strip the versions from values of the form [version, value] or [key, [version, value]].

    Jepsen's etcd tests record such values. They are recognized by the version being nil in every invocation.
    """

    def invoked() -> Iterator[Op]:
        return (op for op in history.ops if op.type == "invoke" and op.process != NEMESIS)

    if next(invoked(), None) is None:
        return history
    if all(_lacks_version(op.f, op.value) for op in invoked()):
        return _with_values(history, _last)
    if all(is_pair(op.value) and _lacks_version(op.f, op.value[1]) for op in invoked()):
        return _with_values(history, lambda value: [value[0], _last(value[1])] if is_pair(value) else value)
    return history


def without_reentry(history: History) -> History:
    """Remove the reentrant acquires of a lock from the history, and the same number of releases.

    An acquire is reentrant if its process already holds the lock and gets the same fencing token again.
    """
    # Of each process and lock, the token and how many such acquires have no release yet.
    held: dict[Hashable, tuple[Any, int]] = {}
    gone: set[int] = set()
    for call in history.calls():
        if call.completion is not None and _last(call.completion.value) is False:
            continue  # it was refused
        lock = call.invoke.process, identity(call.invoke.value[0]) if is_pair(call.invoke.value) else None
        token, again = held.get(lock, (None, 0))
        if call.invoke.f in ("acquire", "lock") and call.completion is not None and call.type == "ok":
            is_again = token is not None and call.completion.value == token
            held[lock] = call.completion.value, again + 1 if is_again else 0
        elif call.invoke.f in ("release", "unlock") and call.type != "fail":
            is_again = again > 0
            held[lock] = (token, again - 1) if is_again else (None, 0)
        else:
            continue
        if is_again:
            gone |= {op.index for op in (call.invoke, call.completion) if op is not None}
    return replace(history, ops=[op for op in history.ops if op.index not in gone]) if gone else history


def _with_value(op: Op, value: Any) -> Op:
    """Return a copy of the operation with another value, ten times as fast as dataclasses.replace."""
    return Op(op.index, op.time_ns, op.process, op.type, op.f, value, op.node, op.error, op.witness)


def _with_values(history: History, changed: Callable[[Any], Any]) -> History:
    return replace(history, ops=[_with_value(op, changed(op.value)) for op in history.ops])


def _lacks_version(f: str, value: Any) -> bool:
    """Return whether a value is [version, value] with a nil version. For a cas it must be [nil, [old, new]]."""
    return is_pair(value) and value[0] is None and (f != "cas" or is_pair(value[1]))


def _last(value: Any) -> Any:
    return value[1] if is_pair(value) else value


def is_pair(value: Any) -> bool:
    """Return whether a value is a list with exactly two items."""
    return isinstance(value, list) and len(value) == 2 and type(value) is not Unordered


def looks_keyed(history: History) -> bool:
    """Return whether the value of every invocation is a pair, which suggests [key, value].

    Reads are included, because a read is invoked with a pair ([key, nil]) only in a history with keys.
    """
    rows = zip(*map(history.column, ("type", "process", "value")), strict=True)
    invoked = [value for kind, process, value in rows if kind == "invoke" and process != NEMESIS]
    return bool(invoked) and all(map(is_pair, invoked))


def by_key(history: History) -> dict[Hashable, tuple[Any, History]]:
    """Split a history with values [key, value] into one history per key, with the key removed from the values.

    Return {hashable form of the key: (key, history)}. Raises HistoryError for a value that is not a pair.
    """
    objects: dict[Hashable, tuple[Any, list[Op]]] = {}
    for call in history.calls():
        value = call.invoke.value
        if not is_pair(value):
            raise HistoryError(
                f"op {call.invoke.index}: value {value!r:.60}; expected [key, value],"
                " since the history has several objects"
            )
        _, ops = objects.setdefault(identity(value[0]), (value[0], []))
        ops.append(_with_value(call.invoke, value[1]))
        if call.completion is not None:
            done = call.completion.value
            of_key = is_pair(done) and done[0] == value[0]
            ops.append(_with_value(call.completion, done[1] if of_key else done))
    final = marked(history)

    def of_object(ops: list[Op]) -> History:
        facts = history.facts
        if final:
            own = [op.index for op in ops if op.index in final]
            facts = facts | {"final_reads": facts["final_reads"] | {"ops": own}}
        return replace(history, ops=in_order(ops), facts=facts)

    return {name: (key, of_object(ops)) for name, (key, ops) in objects.items()}
