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
_MAX_CONFIGURATIONS = 20_000
_MAX_OPERATIONS = 60


@dataclass(frozen=True, slots=True)
class LinearizationStep:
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


def partial_order(
    measured: Measured, anomaly: Anomaly, objects_of: Objects | None = None
) -> list[LinearizationStep]:
    """Return the longest valid linearization of an anomaly's operations, followed by the operations that do not fit.

    The result is empty if the operations act on several objects, or if there are too few or too many to show.

    objects_of: the model of the objects. None means a run of Crosswind, whose objects are lists or registers with keys.
        In that case, the writes whose values the anomaly's operations read are included too
    """
    calls = {call.invoke.index: call for call in measured.calls if call.invoke.index in anomaly.ops}
    if objects_of is None:
        calls = _with_sources(measured, list(calls.values()))
        objects_of = Objects(APPEND if any(map(_is_list, calls.values())) else CAS_REGISTER, keyed=True)
    if not 1 < len(calls) <= _MAX_OPERATIONS:
        return []

    model = objects_of.model
    nil_is_unrecorded = measured.history.facts.get("nil_reads") == "unrecorded"
    try:
        by_object = objects(
            model, list(calls.values()), keyed=objects_of.keyed, nil_is_unrecorded=nil_is_unrecorded
        )
    except HistoryError:
        return []
    if len(by_object) != 1:
        return []
    (operations,) = by_object.values()
    order = _longest(model, operations)
    if order is None:
        return []

    state: Any = model.initial
    steps = []
    for position in order:
        operation = operations[position]
        state = model.step(state, operation)
        steps.append(LinearizationStep(call_row(measured, calls[operation.index]), _shown(state)))

    # The misfits are the operations that the order lacks. An operation with an unknown outcome (`crashed`) need not
    # take effect, so it is never a misfit.
    misfits = [
        operation
        for position, operation in enumerate(operations)
        if position not in order and not operation.crashed
    ]
    misfits.sort(key=lambda operation: operation.returned)
    for operation in misfits:
        problem = _problem(model, operation, state)
        # A misfit that began only after the first misfit had returned could not have come next anyway.
        comes_later = operation.invoked > misfits[0].returned
        steps.append(
            LinearizationStep(call_row(measured, calls[operation.index]), _shown(state), problem, comes_later)
        )
    return steps


def _with_sources(measured: Measured, calls: Sequence[Call]) -> dict[int, Call]:
    """Return the given operations, plus the writes of the values that they read, keyed by history index."""
    # {key: the values that were read}. Both are stored as their repr, since they may be unhashable.
    values_read = {_key(call): set[str]() for call in calls}
    for call in calls:
        if call.invoke.f == "read" and call.type == "ok" and call.completion is not None:
            result = _last_item(call.completion.value)
            values_read[_key(call)] |= set(map(repr, result if isinstance(result, list) else [result]))

    calls_by_index = {call.invoke.index: call for call in calls}
    if any(values_read.values()):
        for call in measured.calls:
            if call.invoke.f != "read" and repr(_written_value(call)) in values_read.get(_key(call), ()):
                calls_by_index[call.invoke.index] = call
    return dict(sorted(calls_by_index.items()))


def _last_item(value: Any) -> Any:
    """Return what follows the key in a value of the form [key, …], or None if the value has another form."""
    return value[-1] if isinstance(value, list) and value else None


def _written_value(call: Call) -> Any:
    argument = _last_item(call.invoke.value)
    # The argument of a compare-and-set is [old value, new value].
    if call.invoke.f == "cas" and isinstance(argument, list) and argument:
        return argument[-1]
    return argument


def _key(call: Call) -> str:
    value = call.invoke.value
    return repr(value[0]) if isinstance(value, list) and value else ""


def _is_list(call: Call) -> bool:
    """Tell whether an operation acts on a list, as opposed to a register."""
    if call.invoke.f == "append":
        return True
    return call.completion is not None and isinstance(_last_item(call.completion.value), list)


def _longest(model: Model, operations: Sequence[Operation]) -> list[int] | None:
    """Return the longest valid linearization, found by depth-first search, or None if the search hits its limit."""
    longest_order: list[int] = []
    # A configuration is (a bit mask of the operations that are linearized, the object's state).
    visited: set[tuple[int, Any]] = set()
    stack: list[tuple[int, Any, tuple[int, ...]]] = [(0, model.initial, ())]
    while stack:
        if len(visited) == _MAX_CONFIGURATIONS:
            return None
        done_mask, state, order = stack.pop()
        if (done_mask, state) in visited:
            continue
        visited.add((done_mask, state))
        if len(order) > len(longest_order):
            longest_order = list(order)

        # An operation may come next only if no remaining operation returned before it was invoked. So it must either
        # have been invoked before the earliest remaining return, or be the operation with that return.
        remaining = [position for position in range(len(operations)) if not done_mask & (1 << position)]
        first_return = min((operations[position].returned for position in remaining), default=0)
        for position in reversed(remaining):
            operation = operations[position]
            if operation.invoked < first_return or operation.returned == first_return:
                next_state = model.step(state, operation)
                if next_state is not IMPOSSIBLE:
                    stack.append((done_mask | (1 << position), next_state, (*order, position)))
    return longest_order


def _problem(model: Model, operation: Operation, state: Any) -> str:
    """Say how an operation's result differs from the state."""
    result = operation.result
    if model.step(state, operation) is not IMPOSSIBLE:
        return "it fits the state, but not the times of the other operations"
    if operation.f == "read" and isinstance(state, (tuple, frozenset)):
        return _problem_of_elements(list(result or ()), state)
    if operation.f == "read":
        return f"it returned {words.compact(result)}, but the value is {words.compact(state)}"
    what = "" if result is None or operation.f in ("cas", "miss") else f" {words.compact(result)}"
    return f"its result{what} is impossible in the state {_shown(state)}"


def _problem_of_elements(read_elements: list[Any], state: tuple[Any, ...] | frozenset[Any]) -> str:
    """Say how the elements that a read returned differ from those of a list or set."""
    problems = []
    if missing := [element for element in state if element not in read_elements]:
        problems.append(f"its result lacks {_few(missing)}")
    if extra := [element for element in read_elements if element not in state]:
        problems.append(f"its result also has {_few(extra)}")
    duplicates = [element for index, element in enumerate(read_elements) if element in read_elements[:index]]
    if duplicates:
        problems.append(f"its result has {_few(duplicates)} twice")
    return "; ".join(problems) or "its result has the elements in another order"


def _few(elements: Sequence[Any]) -> str:
    more = f" and {len(elements) - 5} more" if len(elements) > 5 else ""
    return ", ".join(words.compact(element) for element in elements[:5]) + more


def _shown(state: Any) -> str:
    """Format an object's state. Of a long list, show only the last elements, since appends change the end."""
    if isinstance(state, tuple):
        end = ", ".join(words.compact(element) for element in state[-6:])
        return f"[… {len(state) - 6} more, {end}]" if len(state) > 6 else f"[{end}]"
    return words.compact(state)
