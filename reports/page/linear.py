"""Finds the longest valid linearization of an anomaly's operations, and the operations that cannot follow it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from crosswind.checkers.history import Call, HistoryError
from crosswind.checkers.linear.objects import objects
from crosswind.checkers.linear.operations import IMPOSSIBLE, Model, Operation
from crosswind.checkers.models.append import APPEND
from crosswind.checkers.models.register import CAS_REGISTER
from crosswind.checkers.verdict import Anomaly
from crosswind.reports import words
from crosswind.reports.measure import Measured
from crosswind.reports.rows import Row, call_row

# The search gives up after this many configurations: then no order is shown, since a longer one may fit.
_MOST = 20_000
_MOST_OPERATIONS = 60


@dataclass(frozen=True, slots=True)
class Step:
    """One operation of a linearization, or an operation that does not fit into it.

    state:       the object's state after the operation
    problem:     why the operation does not fit, or ""
    comes_later: whether an earlier operation does not fit, and completed before this operation started.
        In that case, it is unknown whether this operation fits
    """

    row: Row
    state: str
    problem: str = ""
    comes_later: bool = False


@dataclass(frozen=True, slots=True)
class Objects:
    """Describes the objects that a history's operations act on.

    keyed: whether the operations' values have the form [key, …]. None: infer that from the values
    """

    model: Model
    keyed: bool | None = None


def partial_order(measured: Measured, anomaly: Anomaly, objects_of: Objects | None = None) -> list[Step]:
    """Return the longest valid linearization of an anomaly's operations, followed by the operations that do not fit.

    The writes whose values these operations read are included. The result is empty unless all act on one object.

    objects_of: None for a Crosswind run, which uses lists and registers with keys
    """
    named = [call for call in measured.calls if call.invoke.index in anomaly.ops]
    calls = (
        _with_sources(measured, named) if objects_of is None else {call.invoke.index: call for call in named}
    )
    if not 1 < len(calls) <= _MOST_OPERATIONS:
        return []
    if objects_of is None:
        objects_of = Objects(APPEND if any(map(_is_list, calls.values())) else CAS_REGISTER, keyed=True)
    model = objects_of.model
    nil_is_unrecorded = measured.history.facts.get("nil_reads") == "unrecorded"
    try:
        found = objects(
            model, list(calls.values()), keyed=objects_of.keyed, nil_is_unrecorded=nil_is_unrecorded
        )
    except HistoryError:
        return []
    if len(found) != 1:
        return []
    (operations,) = found.values()
    order = _longest(model, operations)
    if order is None:
        return []
    state: Any = model.initial
    steps = []
    for at in order:
        state = model.step(state, operations[at])
        steps.append(Step(call_row(measured, calls[operations[at].index]), _shown(state)))
    left = [at for at in range(len(operations)) if at not in order and not operations[at].crashed]
    left.sort(key=lambda at: operations[at].returned)
    for at in left:
        problem = _problem(model, operations[at], state)
        comes_later = operations[at].invoked > operations[left[0]].returned
        steps.append(
            Step(call_row(measured, calls[operations[at].index]), _shown(state), problem, comes_later)
        )
    return steps


def _with_sources(measured: Measured, named: Sequence[Call]) -> dict[int, Call]:
    """Return the operations in `named`, plus the writes of the values that they read, keyed by history index."""
    values = {_key(call): set[str]() for call in named}
    for call in named:
        if call.invoke.f == "read" and call.type == "ok" and call.completion is not None:
            value = call.completion.value
            seen = value[-1] if isinstance(value, list) and value else None
            values[_key(call)] |= set(map(repr, seen if isinstance(seen, list) else [seen]))
    found = {call.invoke.index: call for call in named}
    for call in measured.calls if any(values.values()) else ():
        written = call.invoke.value[-1] if isinstance(call.invoke.value, list) and call.invoke.value else None
        written = written[-1] if call.invoke.f == "cas" and isinstance(written, list) and written else written
        if call.invoke.f != "read" and repr(written) in values.get(_key(call), ()):
            found[call.invoke.index] = call
    return dict(sorted(found.items()))


def _key(call: Call) -> str:
    value = call.invoke.value
    return repr(value[0]) if isinstance(value, list) and value else ""


def _is_list(call: Call) -> bool:
    done = call.completion
    return call.invoke.f == "append" or (
        done is not None
        and isinstance(done.value, list)
        and bool(done.value)
        and isinstance(done.value[-1], list)
    )


def _longest(model: Model, operations: Sequence[Operation]) -> list[int] | None:
    """Return the longest valid linearization, found by depth-first search, or None if the search hits its limit."""
    best: list[int] = []
    seen: set[tuple[int, Any]] = set()
    stack: list[tuple[int, Any, tuple[int, ...]]] = [(0, model.initial, ())]
    while stack:
        if len(seen) == _MOST:
            return None
        done, state, order = stack.pop()
        if (done, state) in seen:
            continue
        seen.add((done, state))
        if len(order) > len(best):
            best = list(order)
        left = [at for at in range(len(operations)) if not done >> at & 1]
        until = min((operations[at].returned for at in left), default=0)
        for at in reversed(left):
            if operations[at].invoked < until or operations[at].returned == until:
                after = model.step(state, operations[at])
                if after is not IMPOSSIBLE:
                    stack.append((done | 1 << at, after, (*order, at)))
    return best


def _problem(model: Model, operation: Operation, state: Any) -> str:
    """Say how an operation's result differs from the state."""
    result = operation.result
    if model.step(state, operation) is not IMPOSSIBLE:
        return "it fits the state, but not the times of the other operations"
    if operation.f == "read" and isinstance(state, (tuple, frozenset)):
        seen = list(result or ())
        lacks = [element for element in state if element not in seen]
        extra = [element for element in seen if element not in state]
        said = [f"its result lacks {_few(lacks)}"] if lacks else []
        said += [f"its result also has {_few(extra)}"] if extra else []
        twice = [element for at, element in enumerate(seen) if element in seen[:at]]
        said += [f"its result has {_few(twice)} twice"] if twice else []
        return "; ".join(said) or "its result has the elements in another order"
    if operation.f == "read":
        return f"it returned {words.compact(result)}, but the value is {words.compact(state)}"
    what = "" if result is None or operation.f in ("cas", "miss") else f" {words.compact(result)}"
    return f"its result{what} is impossible in the state {_shown(state)}"


def _few(elements: Sequence[Any]) -> str:
    more = f" and {len(elements) - 5} more" if len(elements) > 5 else ""
    return ", ".join(words.compact(element) for element in elements[:5]) + more


def _shown(state: Any) -> str:
    """Format an object's state. Of a long list, show only the last elements, since appends change the end."""
    if isinstance(state, tuple):
        end = ", ".join(words.compact(element) for element in state[-6:])
        return f"[… {len(state) - 6} more, {end}]" if len(state) > 6 else f"[{end}]"
    return words.compact(state)
