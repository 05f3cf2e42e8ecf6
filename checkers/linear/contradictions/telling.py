"""Describes operations and values in the messages that explain a linearizability violation."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from crosswind.checkers.linear.operations import Model, Operation
from crosswind.checkers.words import listed, literal


class Told(NamedTuple):
    """A contradiction, described by its kind (a short, stable name) and a message in plain English."""

    kind: str
    message: str


# Longer values are told by their beginning.
_ELEMENTS_TOLD = 8
_CHARACTERS_TOLD = 80
_OPERATIONS_TOLD = 12
# Of a larger core only the end, which is where it fails, is looked through for the operations to tell of.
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
        core = sorted((operations[at] for at in positions), key=lambda op: op.invoked)
        return cls(model, operations, core[-FEW:])

    def returned(self, *functions: str) -> list[Operation]:
        """Return the completed operations of the counterexample whose name is one of `functions`."""
        return [op for op in self.core if op.f in functions and not op.crashed]


def before(one: Operation, other: Operation) -> bool:
    return one.returned < other.invoked


def said(value: Any) -> str:
    """Format a value for a message, and shorten it if it is long."""
    if isinstance(value, tuple):
        return f"[{_elements(value)}]"
    if isinstance(value, frozenset):
        return f"{{{_elements(sorted(value, key=repr))}}}"
    text = literal(value)
    return text if len(text) <= _CHARACTERS_TOLD else f"{text[:_CHARACTERS_TOLD]}…"


def _elements(values: Collection[Any]) -> str:
    told = [said(value) for value in list(values)[:_ELEMENTS_TOLD]]
    more = [f"… {len(values)} in all"] if len(values) > _ELEMENTS_TOLD else []
    return ", ".join(told + more)


def named(op: Operation) -> str:
    """Name an operation, such as "write #8 (value 2)": 8 is the index of its invocation in the history."""
    return _named(op, [])


def by(op: Operation) -> str:
    """Name an operation and its process, such as "write #8 (value 2, process 3)"."""
    return _named(op, [f"process {op.process}"] if op.index >= 0 else [])


def _named(op: Operation, about: list[str]) -> str:
    if op.f in ("cas", "miss") and isinstance(op.argument, tuple) and len(op.argument) == 2:
        about = [f"from {said(op.argument[0])} to {said(op.argument[1])}", *about]
    elif op.argument is not None:
        about = [f"value {said(op.argument)}", *about]
    f = "cas" if op.f == "miss" else op.called or op.f
    # What is below 0 stands for the initial state (beginnings.begun).
    name = f"{f} #{op.index}" if op.index >= 0 else f"the initial {f}"
    return f"{name} ({', '.join(about)})" if about else name


def did(op: Operation) -> str:
    """Describe an operation and its result, such as "read #12 (process 3) returned 1"."""
    if op.crashed:
        return f"{by(op)} never returned"
    if op.f == "miss":
        return f"{by(op)} found something else"
    if op.f == "cas":
        return f"{by(op)} succeeded"
    if op.f in ("fetch-add", "contains") and isinstance(op.result, tuple):
        return f"{by(op)} returned {said(op.result[1])}"
    silent = op.f in ("acquire", "release") or op.called or op.argument is not None
    if silent and op.result in (None, op.argument):
        return f"{by(op)} completed"
    return f"{by(op)} returned {said(op.result)}"


def all_named(operations: Sequence[Operation], how: Any = named) -> str:
    more = len(operations) - _OPERATIONS_TOLD
    names = [how(op) for op in operations[:_OPERATIONS_TOLD]]
    return listed([*names, *([f"{more} more"] if more > 0 else [])])


def sentence(text: str) -> str:
    return text[:1].upper() + text[1:]
