"""Turns a history's calls into the operations of each object, as its model expects them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any, cast

from crosswind.checkers.history import Call, HistoryError, Op, order
from crosswind.checkers.linear.operations import NEVER, UNKNOWN, Model, Operation
from crosswind.checkers.linear.values import frozen
from crosswind.checkers.words import listed, literal, shown

# The one object of a history whose values carry no key.
ALONE = None
# To registers and keys, a write of nil.
DELETE = "delete"
_LOCK = {"lock": "acquire", "unlock": "release"}
# Jepsen's causal test reads its registers at first with a name of its own.
_REGISTER = {"get": "read", "put": "write", "read-init": "read", DELETE: "write"}
_ALIASES: dict[str, dict[str, str]] = {
    "register": _REGISTER,
    "cas-register": _REGISTER,
    "kv": {DELETE: "put"},
    "counter": dict.fromkeys(("increment", "decrement"), "add"),
    "fetch-add": {"add": "fetch-add", "fetch-and-add": "fetch-add"},
    "mutex": _LOCK,
    "reentrant-mutex": _LOCK,
    "fenced-mutex": _LOCK,
}
# By how much they change a counter, where no number is given.
_STEPS = {"increment": 1, "decrement": -1}
# Operations that need no argument, so that their answer is none.
_WITHOUT = {"release", "unlock", *_STEPS}
_PAIRS = frozenset({"cas", "miss"})
_NUMBERS = frozenset({"counter", "fetch-add"})
_LOCKS = frozenset({"mutex", "reentrant-mutex", "fenced-mutex"})
# A refusal that tells what was seen: a compare-and-set's mismatch, and what found nothing to take.
_MISMATCH, _EMPTY = "mismatch", "empty"


def objects(
    model: Model, calls: Sequence[Call], *, keyed: bool | None = None, nil_is_unrecorded: bool = False
) -> dict[Hashable, list[Operation]]:
    """Return each object's operations in order of invocation, by key; by ALONE if there is only one
    object.

    keyed: whether values are [key, …]; None: as the model says, else as the history looks
    nil_is_unrecorded: a read of nil is one whose value the client did not record
    Raises HistoryError for an operation that the model does not know, or whose value has another shape.
    """
    keyed = is_keyed(model, calls, keyed)
    if model.name in _LOCKS:
        _expect_one_name(model, calls, keyed)
    split = [_split(call, keyed) for call in calls]
    ranks = _ranks(calls, (key for key, _, _ in split))
    found: dict[Hashable, list[Operation]] = {}
    nil_is_unrecorded = nil_is_unrecorded and not has_deletes(calls)
    for call, (key, invoked, completed) in zip(calls, split, strict=True):
        operation = _operation(model, call, invoked, completed, ranks)
        unrecorded = nil_is_unrecorded and operation is not None and operation.result is None
        if operation is None or (operation.f in model.reads and (operation.crashed or unrecorded)):
            continue
        found.setdefault(key, []).append(operation)
    return found


def has_deletes(calls: Iterable[Call]) -> bool:
    """Return whether keys are deleted. A read of nil then found nothing, whatever the file's format."""
    return any(call.invoke.f == DELETE for call in calls)


def is_keyed(model: Model, calls: Sequence[Call], keyed: bool | None) -> bool:
    """Return whether the calls are on many objects: as `keyed` says, else the model, else as they look."""
    if keyed is None:
        keyed = model.keyed
    return _looks_keyed(calls) if keyed is None else keyed


def _looks_keyed(calls: Sequence[Call]) -> bool:
    """Return whether every value is [key, value]; that of a compare-and-set [key, [old, new]], or
    [key, old, new]."""
    pairs = [call.invoke for call in calls if call.invoke.f != "cas"]
    swaps = [call.invoke for call in calls if call.invoke.f == "cas"]
    return (
        bool(calls)
        and all(_is_pair(op.value) for op in pairs)
        and all(_is_triple(op.value) or (_is_pair(op.value) and _is_pair(op.value[1])) for op in swaps)
    )


def _expect_one_name(model: Model, calls: Iterable[Call], keyed: bool) -> None:
    """Raises HistoryError where acquires have different arguments, which may be the names of many locks."""
    names: dict[Hashable, Op] = {}
    for call in calls:
        if call.invoke.f in ("acquire", "lock"):
            key, name, _ = _split(call, keyed)
            first = names.setdefault(key, call.invoke) if name is not None else call.invoke
            if first.value != call.invoke.value:
                raise HistoryError(
                    f"op {call.invoke.index}: {call.invoke.f} of {shown(call.invoke.value)}, but op {first.index}"
                    f" has {shown(first.value)}; a {model.name} is one lock: name each of many as [name, nil], and"
                    " leave out who acquires it"
                )


def _is_triple(value: Any) -> bool:
    return isinstance(value, (list, tuple)) and len(value) == 3


def _is_pair(value: Any) -> bool:
    return isinstance(value, (list, tuple)) and len(value) == 2


def _ranks(calls: Iterable[Call], keys: Iterable[Hashable]) -> Mapping[int, int]:
    """Return each operation's place in the order of its own object, by index. Some algorithms walk through all
    ranks, so ranks of the whole history would make each object cost as much as all."""
    of_key: defaultdict[Hashable, list[Op]] = defaultdict(list)
    for call, key in zip(calls, keys, strict=True):
        ops = of_key[key]
        ops.append(call.invoke)
        if call.completion is not None and call.completion.type != "info":
            ops.append(call.completion)
    return {op.index: rank for ops in of_key.values() for rank, op in enumerate(sorted(ops, key=order))}


def _split(call: Call, keyed: bool) -> tuple[Hashable, Any, Any]:
    """Return (key, invoked value, completed value), the values without the key."""
    completed: Any = call.completion.value if call.completion is not None else None
    if not keyed:
        return ALONE, call.invoke.value, completed
    if call.invoke.f == "cas" and _is_triple(call.invoke.value):
        key, *swap = call.invoke.value
        return frozen(key), swap, completed[1:] if _is_triple(completed) else completed
    if not _is_pair(call.invoke.value):
        raise HistoryError(
            f"op {call.invoke.index}: value {shown(call.invoke.value)}; expected [key, value], since the"
            " history is of many objects"
        )
    key, invoked = call.invoke.value
    return frozen(key), invoked, completed[1] if _is_pair(completed) and completed[0] == key else completed


def failed_writes(
    model: Model, calls: Sequence[Call], keyed: bool | None
) -> dict[tuple[Hashable, Hashable], Call]:
    """Return the calls that were recorded as failed, by their object's key and the value they would have
    brought.

    keyed: as in `objects`
    """
    found: dict[tuple[Hashable, Hashable], Call] = {}
    keyed = is_keyed(model, calls, keyed)
    for call in calls:
        if call.type == "fail" and call.invoke.value is not None and call.invoke.f not in model.reads:
            key, value, _ = _split(call, keyed)
            new = value[1] if call.invoke.f == "cas" and _is_pair(value) else value
            found.setdefault((key, frozen(new)), call)
    return found


def _function(model: Model, op: Op) -> str:
    """Return the model's name for an operation. Raises HistoryError if it has none."""
    f = _ALIASES.get(model.name, {}).get(op.f, op.f)
    if model.functions and f not in model.functions:
        known = model.functions - {"miss"} | {DELETE}.intersection(_ALIASES.get(model.name, ()))
        raise HistoryError(
            f"op {op.index}: {model.name} knows no operation {op.f}; it knows {listed(sorted(known))}"
        )
    return f


def _operation(
    model: Model, call: Call, invoked: Any, completed: Any, ranks: Mapping[int, int]
) -> Operation | None:
    """Return None for a call that failed, and so did not happen."""
    op, completion = call.invoke, call.completion
    f = _function(model, op)
    deletes = op.f == DELETE != f
    if deletes:
        if invoked not in (None, ""):
            raise HistoryError(f"op {op.index}: delete of {literal(invoked)}; expected nil, or [key, nil]")
        invoked = completed = None
    if call.type == "fail":
        assert completion is not None  # or it would be an info
        if f == "cas" and completion.error == _MISMATCH:
            f, completed = "miss", invoked
        elif f in ("dequeue", "pop") and completion.error == _EMPTY:
            completed = None
        else:
            return None
    elif completed is False and f in ("cas", "acquire", "release") and model.functions:
        if f != "cas":
            return None  # it was refused
        f, completed = "miss", invoked
    if f in ("read", "get") and invoked is not None and call.type == "ok" and invoked != completed:
        # Some recorders put the answer into the invocation, too. This is another value: most likely a key.
        raise HistoryError(
            f"op {op.index}: {op.f} of {literal(invoked)}, but a {op.f} has no argument; name one of many objects as"
            f" [{literal(invoked)}, nil]"
        )
    returned = completion if completion is not None and call.type != "info" else None
    if invoked is None and returned is not None and f in model.blind and op.f not in _WITHOUT:
        invoked = completed  # some clients record the argument only with the answer
    try:
        if op.f in _STEPS:
            invoked = _STEPS[op.f] * (1 if invoked is None else _number(op.f, invoked))
        argument = _argument(model, f, invoked)
        result = UNKNOWN if returned is None else _result(model, f, argument, completed)
    except ValueError as error:
        raise HistoryError(f"op {op.index}: {error}") from None
    return Operation(
        f,
        argument,
        result,
        ranks[op.index],
        NEVER if returned is None else ranks[returned.index],
        op.index,
        op.process if isinstance(op.process, int) else 0,
        returned.index if returned is not None else None,
        returned.witness if returned is not None else None,
        DELETE if deletes else "",
    )


def _argument(model: Model, f: str, invoked: Any) -> Hashable:
    if model.name == "semaphore":
        return None if invoked is None else _permits(f, invoked)
    if f in model.reads - {"contains", "miss"} or f in ("dequeue", "pop", "acquire", "release"):
        return None
    if f in _PAIRS and model.functions:
        if not _is_pair(invoked):
            raise ValueError(f"{f} of {shown(invoked)}; expected [expected, new]")
        return frozen(invoked)
    if model.name in _NUMBERS:
        return _number(f, invoked)
    if f == "append" and model.name == "kv" and not isinstance(invoked, str):
        raise ValueError(f"append of {shown(invoked)} to a key; expected a text")
    return frozen(invoked)


def _result(model: Model, f: str, argument: Any, completed: Any) -> Any:
    if not model.functions:
        return frozen(completed)
    if f == "read":
        return _seen(model.name, completed)
    if f == "acquire" and model.name == "fenced-mutex":
        return _number(f, completed)
    if f not in ("fetch-add", "contains"):
        return frozen(completed)
    answer = completed[1] if _is_pair(completed) else completed  # with or without the argument
    if f == "fetch-add":
        return (argument, _number(f, answer))
    if not isinstance(answer, bool):
        raise ValueError(f"contains answered {shown(completed)}; expected true or false")
    return (argument, answer)


def _seen(name: str, completed: Any) -> Any:
    """Return what a read returned; None for nil."""
    if completed is None:
        return None
    if name in _NUMBERS:
        return _number("read", completed)
    if name not in ("append", "set"):
        return frozen(completed)
    if not isinstance(completed, (list, tuple)):
        raise ValueError(f"read answered {shown(completed)}; expected a list of elements")
    elements = cast("tuple[Hashable, ...]", frozen(completed))
    members = frozenset(elements)
    # No set has an element twice, so no state equals such a list.
    return members if name == "set" and len(members) == len(elements) else elements


def _permits(f: str, value: Any) -> int:
    if type(value) is not int or value < 1:
        raise ValueError(f"{f} of {shown(value)}; expected nil, or how many permits")
    return value


def _number(f: str, value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise ValueError(f"{f} with {literal(value)}; expected a whole number")
    return value
