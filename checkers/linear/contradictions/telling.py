"""Describes operations and values in the messages that explain a linearizability violation."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from crosswind.checkers.linear.operations import Model, Operation
from crosswind.checkers.words import listed, literal


class Explanation(NamedTuple):
    """A contradiction, described by its kind (a short, stable name) and a message in plain English."""

    kind: str
    message: str


# A message shows only the beginning of what is longer than this.
_MAX_ELEMENTS = 8
_MAX_CHARACTERS = 80
_MAX_OPERATIONS = 12
# Of a counterexample with more operations than this, only the end is examined, since that is where it fails.
FEW = 500


@dataclass(frozen=True)
class Scene:
    """The input for explaining a contradiction in one object.

    model:      the object's model
    operations: all operations of the object
    core:       the counterexample: the operations that contradict each other, in order of invocation
    """

    model: Model
    operations: Sequence[Operation]
    core: Sequence[Operation]

    @classmethod
    def of(cls, model: Model, operations: Sequence[Operation], positions: Sequence[int]) -> Scene:
        core = sorted((operations[position] for position in positions), key=lambda op: op.invoked)
        return cls(model, operations, core[-FEW:])

    def returned(self, *functions: str) -> list[Operation]:
        """Return the completed operations of the counterexample whose name is one of `functions`."""
        return [op for op in self.core if op.f in functions and not op.crashed]


def precedes(one: Operation, other: Operation) -> bool:
    """Return whether `one` returned before `other` was invoked."""
    return one.returned < other.invoked


def value_text(value: Any) -> str:
    """Format a value for a message, and shorten it if it is long."""
    if isinstance(value, tuple):
        return f"[{_elements(value)}]"
    if isinstance(value, frozenset):
        return f"{{{_elements(sorted(value, key=repr))}}}"
    text = literal(value)
    return text if len(text) <= _MAX_CHARACTERS else f"{text[:_MAX_CHARACTERS]}…"


def _elements(values: Collection[Any]) -> str:
    parts = [value_text(value) for value in list(values)[:_MAX_ELEMENTS]]
    if len(values) > _MAX_ELEMENTS:
        parts.append(f"… {len(values)} in all")
    return ", ".join(parts)


def named(op: Operation) -> str:
    """Name an operation, such as "write #8 (value 2)": 8 is the index of its invocation in the history."""
    return _named(op, [])


def with_process(op: Operation) -> str:
    """Name an operation and its process, such as "write #8 (value 2, process 3)"."""
    return _named(op, [f"process {op.process}"] if op.index >= 0 else [])


def _named(op: Operation, details: list[str]) -> str:
    if op.f in ("cas", "miss") and isinstance(op.argument, tuple) and len(op.argument) == 2:
        details = [f"from {value_text(op.argument[0])} to {value_text(op.argument[1])}", *details]
    elif op.argument is not None:
        details = [f"value {value_text(op.argument)}", *details]
    f = "cas" if op.f == "miss" else op.called or op.f
    # An operation with a negative index stands for the initial state (beginnings.begun).
    name = f"{f} #{op.index}" if op.index >= 0 else f"the initial {f}"
    return f"{name} ({', '.join(details)})" if details else name


def indices_named_in(message: str) -> set[int]:
    """Return the indices of the operations that an explanation names. This is the one reader of what `_named` writes.

    Only the finished message shows them, because an explanation may shorten a list of operations.
    """
    return {int(index) for index in re.findall(r"#(\d{1,15})\b", message)}


def outcome(op: Operation) -> str:
    """Describe an operation and its result, such as "read #12 (process 3) returned 1"."""
    if op.crashed:
        return f"{with_process(op)} never returned"
    if op.f == "miss":
        return f"{with_process(op)} found something else"
    if op.f == "cas":
        return f"{with_process(op)} succeeded"
    if op.f in ("fetch-add", "contains") and isinstance(op.result, tuple):
        return f"{with_process(op)} returned {value_text(op.result[1])}"
    may_have_no_result = op.f in ("acquire", "release") or op.called or op.argument is not None
    if may_have_no_result and op.result in (None, op.argument):
        return f"{with_process(op)} completed"
    return f"{with_process(op)} returned {value_text(op.result)}"


def all_named(operations: Sequence[Operation], how: Any = named) -> str:
    """List the operations in a sentence, each described by the function `how`. Only the first few are named."""
    names = [how(op) for op in operations[:_MAX_OPERATIONS]]
    if len(operations) > _MAX_OPERATIONS:
        names.append(f"{len(operations) - _MAX_OPERATIONS} more")
    return listed(names)


def sentence(text: str) -> str:
    return text[:1].upper() + text[1:]
