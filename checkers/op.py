"""The operations and calls that make up a history.

Treat both classes as immutable. They would be frozen dataclasses, but those take four times as long to create.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Literal, Self, TypeGuard

OpType = Literal["invoke", "ok", "fail", "info"]
# A JSON value: None, bool, int, float, str, list or dict of such.
Value = Any
NEMESIS = "nemesis"


class Unordered(list[Any]):
    """A set with two or more members, read from a file. It is stored as a sorted list, whose order has no meaning."""

    __slots__ = ()

    def __repr__(self) -> str:
        return f"#{{{' '.join(map(repr, self))}}}"


def is_list(value: Value) -> TypeGuard[Sequence[Any]]:
    """Return whether a value is a list or a tuple, and not a set stored as an Unordered list."""
    return isinstance(value, (list, tuple)) and type(value) is not Unordered


class NamedProcess(int):
    """A process number that also remembers the process' original name in the file. Messages show that name."""

    name: str

    def __new__(cls, number: int, name: str = "") -> Self:
        process = super().__new__(cls, number)
        process.name = name
        return process

    def __str__(self) -> str:
        return self.name


@dataclass(slots=True, unsafe_hash=True)
class Op:
    """The invocation or the completion of an operation, modelled on Jepsen's op maps.

    index:   the position in the history, from 0
    time_ns: the time on the run's clock (CLOCK_MONOTONIC of the one host that recorded the history)
    process: a single-threaded logical client, or "nemesis". A client's number is not used again after an `info`
    type:    invoke; then ok (happened), fail (did not happen) or info (may or may not have happened)
    f:       the operation's name, such as "append"; for the nemesis, the nemesis' name
    value:   the operation's arguments. In an `ok` completion, it also has the result
    node:    the node that answered or received the request, if known
    witness: the operation's log index: the index of a command's entry, or the applied index that a read saw
    """

    index: int
    time_ns: int
    process: int | Literal["nemesis"]
    type: OpType
    f: str
    value: Value
    node: str | None = None
    error: str | None = None
    witness: int | None = None


@dataclass(slots=True, unsafe_hash=True)
class Call:
    """An invocation together with its completion.

    If the completion is missing or has the type `info`, the operation may have taken effect at any time after its
    invocation, or never.
    """

    invoke: Op
    completion: Op | None

    @property
    def type(self) -> OpType:
        return self.completion.type if self.completion is not None else "info"
