"""Turns a history's calls into the operations of each object, as its model expects them."""

from __future__ import annotations

from array import array
from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from functools import partial
from typing import Any, cast

from crosswind.checkers.history import Call, HistoryError, Op
from crosswind.checkers.linear.operations import NEVER, UNKNOWN, Model, Operation
from crosswind.checkers.linear.values import frozen
from crosswind.checkers.op import is_list
from crosswind.checkers.prepare.returns import Returns, answer, nothing, query
from crosswind.checkers.table import OPEN, Calls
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
_MISMATCH = "mismatch"
_EMPTY = "empty"
# Values that are their own frozen form.
_PLAIN = frozenset({int, str})
# Operations whose meaning is known without `_meaning`, if they are acknowledged with plain values.
_LOOKS, _LISTS, _STORES, _SWAPS = range(1, 5)


def objects(
    model: Model, calls: Sequence[Call], *, keyed: bool | None = None, nil_is_unrecorded: bool = False
) -> dict[Hashable, list[Operation]]:
    """Return a dict from each object's key to its operations, in order of invocation.

    If the history has only one object, its key is ALONE.

    keyed: whether values are [key, …]. If None, the model decides, or else the shape of the values
    nil_is_unrecorded: whether a read of nil means that the client did not record the value

    Raises HistoryError for an operation that the model does not know, or whose value has the wrong shape.
    """
    split = Objects(model, calls, keyed=keyed, nil_is_unrecorded=nil_is_unrecorded)
    found = {key: split.operations(key) for key in split.calls}
    return {key: found[key] for key in split.in_order()}


class Objects:
    """A history's calls, grouped by object and converted to operations on demand.

    It takes the same arguments and raises the same errors as the function `objects`.
    """

    def __init__(
        self, model: Model, calls: Sequence[Call], *, keyed: bool | None, nil_is_unrecorded: bool
    ) -> None:
        self._model = model
        self._all = Calls.of(calls)
        self.keyed = is_keyed(model, self._all, keyed)
        if model.name in _LOCKS:
            _expect_one_name(model, calls, self.keyed)
        self.calls: dict[Hashable, Calls] = _by_key(self._all) if self.keyed else {ALONE: self._all}
        self._skips_nil = nil_is_unrecorded and not has_deletes(self._all)
        self._usual = {name: _usual(model, name) for name in self._all.table.distinct("f")}
        self._ranks = array("I", [0]) * len(self._all.table)
        self._first_rows: dict[Hashable, int] = {}

    def operations(self, key: Hashable) -> list[Operation]:
        """Return the operations of one object, in order of invocation."""
        calls = self.calls[key]
        self._rank(calls)
        try:
            found = self._made(calls)
        except HistoryError:
            for start in range(0, len(self._all), 1000):  # raises the error that comes first in the history
                self._made(self._all[start : start + 1000])
            raise
        if found:
            self._first_rows[key] = next(row for row in calls.rows if self._ranks[row] == found[0].invoked)
        return found

    def in_order(self) -> list[Hashable]:
        """Return the keys whose operations have been converted so far, sorted by each key's first operation."""
        return sorted(self._first_rows, key=self._first_rows.__getitem__)

    def _rank(self, calls: Calls) -> None:
        """Number the invocations and returns of one object in real-time order, and store these ranks.

        Ranks are counted per object because some algorithms iterate over all ranks. With ranks of the whole history,
        each object would take as long as all objects together.
        """
        index, time, types = calls.table.columns("index", "time_ns", "type")
        ends = calls.ends
        ranks = self._ranks
        rows = [end for row in calls.rows if (end := ends[row]) != OPEN and types[end] != "info"]
        if calls.is_sorted:
            rows += calls.rows
            rows.sort()
        else:
            rows = sorted(calls.rows, key=index.__getitem__) + sorted(rows, key=index.__getitem__)
            rows.sort(key=time.__getitem__)
        for rank, row in enumerate(rows):
            ranks[row] = rank

    def _made(self, calls: Calls) -> list[Operation]:  # noqa: PLR0912 — a call for each operation would double the time
        index, processes, types, fs, values, errors, witnesses = calls.table.columns(
            "index", "process", "type", "f", "value", "error", "witness"
        )
        model = self._model
        keyed = self.keyed
        usual = self._usual
        ranks = self._ranks
        ends = calls.ends
        found = []
        # Reads that returned one list share its tuple, too.
        lists: dict[int, Hashable] = {}
        result: Any
        for row in calls.rows:
            end = ends[row]
            kind, result = ("info", None) if end == OPEN else (types[end], values[end])
            f, way = usual[fs[row]]
            if kind == "fail" and way and errors[end] != _MISMATCH:
                continue
            argument = values[row]
            called = ""
            if not keyed:
                pass
            elif type(result) is list and len(result) == len(argument) == 2 and result[0] == argument[0]:
                argument = argument[1]
                result = result[1]
            else:
                _, argument, result = _split(calls.at(row), keyed)
            if kind != "ok":
                way = 0
            if type(result) in _PLAIN and (
                way == _LOOKS if argument is None else way == _STORES and type(argument) in _PLAIN
            ):
                pass
            elif way == _LISTS and argument is None and type(result) is list:
                result = lists.get(id(result)) or lists.setdefault(id(result), frozen(result))
            elif way == _SWAPS and result is argument and type(argument) is list and len(argument) == 2:
                argument = result = frozen(argument)
            else:
                try:
                    meant = _meaning(model, fs[row], kind, errors[end], (argument, result))
                except ValueError as error:
                    raise HistoryError(f"op {index[row]}: {error}") from None
                if meant is None:
                    continue
                f, argument, result, called = meant
                if f in model.reads and (kind == "info" or (result is None and self._skips_nil)):
                    continue
            process = processes[row] if isinstance(processes[row], int) else 0
            if kind == "info":
                made = Operation(f, argument, result, ranks[row], NEVER, index[row], process, called=called)
            else:
                made = Operation(
                    f,
                    argument,
                    result,
                    ranks[row],
                    ranks[end],
                    index[row],
                    process,
                    index[end],
                    witnesses[end],
                    called,
                )
            found.append(made)
        return found


def returns_of(model: Model, name: str) -> Returns:
    """Return the function that converts a client method's result into a history entry, for the operation `name`."""
    if model.returns is None:
        return query if name in model.reads else nothing if name in model.blind else answer
    f = _ALIASES.get(model.name, {}).get(name, name)
    return model.returns.get(name, model.returns.get(f, nothing))


def _usual(model: Model, name: str) -> tuple[str, int]:
    """Return (the model's name for the operation, the code of its fast conversion path or 0 if it has none)."""
    f = _ALIASES.get(model.name, {}).get(name, name)
    if f not in model.functions or name == DELETE or model.name in (*_NUMBERS, "semaphore"):
        return f, 0
    if f in model.reads:
        looks = f in ("read", "get") and f not in model.blind and model.name != "set"
        return f, (_LISTS if model.name == "append" else _LOOKS) if looks else 0
    if f in ("write", "put", "add", "enqueue", "push") or (f == "append" and model.name != "kv"):
        return f, _STORES
    return f, _SWAPS if f == "cas" else 0


def _by_key(calls: Calls) -> dict[Hashable, Calls]:
    rows: defaultdict[Hashable, array[int]] = defaultdict(partial(array, "I"))
    values = calls.table.column("value")
    for row in calls.rows:
        value = values[row]
        if type(value) is list and len(value) == 2 and type(value[0]) in _PLAIN:
            rows[value[0]].append(row)
        else:
            rows[_split(calls.at(row), True)[0]].append(row)
    return {key: calls.only(own) for key, own in rows.items()}


def has_deletes(calls: Iterable[Call]) -> bool:
    """Return whether any call deletes a key.

    In such a history, a read of nil means that the key was absent, whatever the file's format.
    """
    if isinstance(calls, Calls) and DELETE not in calls.table.distinct("f"):
        return False
    return any(call.invoke.f == DELETE for call in calls)


def is_keyed(model: Model, calls: Sequence[Call], keyed: bool | None) -> bool:
    """Return whether the history has several objects, so that each value has the form [key, …].

    Use `keyed` if it is not None, then the model's setting. If both are None, infer the answer from the values.
    """
    if keyed is None:
        keyed = model.keyed
    return _looks_keyed(calls) if keyed is None else keyed


def _looks_keyed(calls: Sequence[Call]) -> bool:
    """Return whether every invocation's value has the form [key, value].

    For a compare-and-set, the form must be [key, [old, new]] or [key, old, new].
    """
    calls = Calls.of(calls)
    fs, values = calls.table.columns("f", "value")
    for row in calls.rows:
        value = values[row]
        if type(value) is not list and not is_list(value):
            return False
        if not (
            len(value) == 2
            if fs[row] != "cas"
            else len(value) == 3 or (len(value) == 2 and _is_pair(value[1]))
        ):
            return False
    return bool(calls)


def _expect_one_name(model: Model, calls: Iterable[Call], keyed: bool) -> None:
    """Raise HistoryError if acquires have different arguments, which may be the names of several locks."""
    names: dict[Hashable, Op] = {}
    for call in calls:
        if call.invoke.f in ("acquire", "lock"):
            key, name, _ = _split(call, keyed)
            first = names.setdefault(key, call.invoke) if name is not None else call.invoke
            if first.value != call.invoke.value:
                raise HistoryError(
                    f"op {call.invoke.index}: {call.invoke.f} of {shown(call.invoke.value)},"
                    f" but op {first.index} has {shown(first.value)}; the {model.name} model has only one lock."
                    " For several locks, write each value as [name, nil];"
                    " do not put the lock's owner in the value"
                )


def _is_triple(value: Any) -> bool:
    return is_list(value) and len(value) == 3


def _is_pair(value: Any) -> bool:
    return is_list(value) and len(value) == 2


def _split(call: Call, keyed: bool) -> tuple[Hashable, Any, Any]:
    """Return (key, invocation's value, completion's value) for a call. The key is removed from both values."""
    completed: Any = call.completion.value if call.completion is not None else None
    if not keyed:
        return ALONE, call.invoke.value, completed
    if call.invoke.f == "cas" and _is_triple(call.invoke.value):
        key, *swap = call.invoke.value
        return frozen(key), swap, completed[1:] if _is_triple(completed) else completed
    if not _is_pair(call.invoke.value):
        raise HistoryError(
            f"op {call.invoke.index}: value {shown(call.invoke.value)}; expected [key, value],"
            " since the history has several objects"
        )
    key, invoked = call.invoke.value
    return frozen(key), invoked, completed[1] if _is_pair(completed) and completed[0] == key else completed


def failed_writes(
    model: Model, calls: Sequence[Call], keyed: bool | None
) -> dict[tuple[Hashable, Hashable], Call]:
    """Return the updates that were recorded as failed, indexed by (key, the value that they tried to write).

    keyed: as in `objects`
    """
    found: dict[tuple[Hashable, Hashable], Call] = {}
    keyed = is_keyed(model, calls, keyed)
    calls = Calls.of(calls)
    types = calls.table.column("type")
    for call in calls.only([row for row in calls.rows if types[calls.ends[row]] == "fail"]):
        if call.type == "fail" and call.invoke.value is not None and call.invoke.f not in model.reads:
            key, value, _ = _split(call, keyed)
            new = value[1] if call.invoke.f == "cas" and _is_pair(value) else value
            found.setdefault((key, frozen(new)), call)
    return found


def _function(model: Model, name: str) -> str:
    """Return the model's name for an operation. Raises ValueError if it has none."""
    f = _ALIASES.get(model.name, {}).get(name, name)
    if model.functions and f not in model.functions:
        known = model.functions - {"miss"} | {DELETE}.intersection(_ALIASES.get(model.name, ()))
        raise ValueError(f"{model.name} has no operation {name}; it supports {listed(sorted(known))}")
    return f


def _meaning(
    model: Model, name: str, kind: str, error: str | None, values: tuple[Any, Any]
) -> tuple[str, Any, Any, str] | None:
    """Return the fields `f`, `argument`, `result` and `called` of the Operation for one call.

    Return None if the call failed and so did not happen. Raises ValueError if the call does not fit the model.

    values: the values of the invocation and of the completion, without the key
    """
    invoked, completed = values
    f = _function(model, name)
    deletes = name == DELETE != f
    if deletes:
        if invoked not in (None, ""):
            raise ValueError(f"delete of {literal(invoked)}; expected nil, or [key, nil]")
        invoked = completed = None
    if kind == "fail":
        if f == "cas" and error == _MISMATCH:
            f = "miss"
            completed = invoked
        elif f in ("dequeue", "pop") and error == _EMPTY:
            completed = None
        else:
            return None
    elif completed is False and f in ("cas", "acquire", "release") and model.functions:
        if f != "cas":
            return None  # it was refused
        f = "miss"
        completed = invoked
    if f in ("read", "get") and invoked is not None and kind == "ok" and invoked != completed:
        # Some recorders put the answer into the invocation, too. This is another value: most likely a key.
        raise ValueError(
            f"{name} of {literal(invoked)}, but a {name} has no argument; if that is the key of an object,"
            f" write [{literal(invoked)}, nil]"
        )
    if invoked is None and kind != "info" and f in model.blind and name not in _WITHOUT:
        invoked = completed  # some clients record the argument only with the answer
    if name in _STEPS:
        invoked = _STEPS[name] * (1 if invoked is None else _number(name, invoked))
    argument = _argument(model, f, invoked)
    result = UNKNOWN if kind == "info" else _result(model, f, argument, completed)
    return f, argument, result, DELETE if deletes else ""


def _argument(model: Model, f: str, invoked: Any) -> Hashable:
    if model.name == "semaphore":
        return None if invoked is None else _permits(f, invoked)
    if (f in model.reads and f not in ("contains", "miss")) or f in ("dequeue", "pop", "acquire", "release"):
        return None
    if f in _PAIRS and model.functions:
        if not _is_pair(invoked):
            raise ValueError(f"{f} has the value {shown(invoked)}; expected a pair [old value, new value]")
        return frozen(invoked)
    if model.name in _NUMBERS:
        return _number(f, invoked)
    if f == "append" and model.name == "kv" and not isinstance(invoked, str):
        raise ValueError(f"append of {shown(invoked)} to a key; expected a string")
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
    told = completed[1] if _is_pair(completed) else completed  # with or without the argument
    if f == "fetch-add":
        return (argument, _number(f, told))
    if not isinstance(told, bool):
        raise ValueError(f"`contains` returned {shown(completed)}; expected true or false")
    return (argument, told)


def _seen(name: str, completed: Any) -> Any:
    """Return what a read returned; None for nil."""
    if completed is None:
        return None
    if name in _NUMBERS:
        return _number("read", completed)
    if name not in ("append", "set"):
        return frozen(completed)
    if not isinstance(completed, (list, tuple)):
        raise ValueError(f"a read returned {shown(completed)}; expected a list of elements")
    elements = cast("tuple[Hashable, ...]", frozen(completed))
    if name == "append":
        if not is_list(completed):
            raise ValueError(
                f"a read returned the set {completed!r:.60}, which has no order; expected a list"
            )
        return elements
    members = frozenset(elements)
    # No set has an element twice, so no state equals such a list.
    return members if len(members) == len(elements) else elements


def _permits(f: str, value: Any) -> int:
    if type(value) is not int or value < 1:
        raise ValueError(f"{f} of {shown(value)}; expected nil, or a number of permits (1 or more)")
    return value


def _number(f: str, value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise ValueError(f"{f} with {literal(value)}; expected a whole number")
    return value
