"""The types that all linearizability algorithms share: operations, models and decisions."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from crosswind.checkers.kernels.compile_time import COMPILING
from crosswind.checkers.prepare.returns import Returns
from crosswind.checkers.verdict import Validity

State = Hashable


class _Sentinel:
    def __init__(self, name: str) -> None:
        self._name = name

    def __repr__(self) -> str:
        return self._name


# An operation that never returned has no result; a step that cannot happen has no state after it.
UNKNOWN: Any = _Sentinel("unknown")
IMPOSSIBLE: Any = _Sentinel("IMPOSSIBLE")
# The rank of a return that never came. Every other rank is smaller.
NEVER = 1 << 60


@dataclass(slots=True, unsafe_hash=True)
class Operation:
    """A call on one object that took effect or may have taken effect. Treat it as immutable, like an Op.

    argument: the value of the invocation, without the object's key
    result:   the value that an acknowledged call returned, without the key; UNKNOWN if the call crashed
    invoked:  the rank of the invocation, which is its position among the object's invocations and returns.
              Ranks are unique, so a precedes b exactly when a.returned < b.invoked
    returned: the rank of the return; NEVER for a crashed call, which is concurrent with all later operations
    index:    the invocation's Op.index
    completed: the completion's Op.index, if there is a completion
    witness:  the call's index in the system's log, if the call reported one
    called:   the call's name in the history, if `f` would mislead a reader
    """

    f: str
    argument: Any
    result: Any
    invoked: int
    returned: int
    index: int
    process: int = 0
    completed: int | None = None
    witness: int | None = None
    called: str = ""

    @property
    def crashed(self) -> bool:
        return self.returned == NEVER


@dataclass(frozen=True, slots=True)
class Decision:
    """An algorithm's verdict on one object.

    validity:  YES, NO or UNKNOWN
    algorithm: its name, such as "zones"
    order:     for YES, a linearization as positions in the given operations. It contains every completed operation,
               and the crashed operations that took effect
    culprits:  for NO, the positions of operations that contradict each other. There may be more than needed, or
               none if the algorithm cannot tell
    kind:      for NO, a short stable name such as "stale-read", if the algorithm can tell
    reason:    for UNKNOWN, why the search stopped and how far it got
    """

    validity: Validity
    algorithm: str
    order: Sequence[int] | None = None
    culprits: Sequence[int] = ()
    kind: str = "not-linearizable"
    reason: str = ""
    configurations: int = 0


# The dependencies of one operation, as (names of what it changed, names of what it depended on).
# If the first is None, what it changed is unknown, so it stays in every part of the history.
# If the second is None, it may depend on everything.
Effect = tuple[Sequence[Hashable] | None, Sequence[Hashable] | None]

# An algorithm returns None where it does not apply, for example if values repeat.
Algorithm = Callable[[Sequence[Operation]], Decision | None]


@dataclass(frozen=True, slots=True)
class Model:
    """The sequential specification of an object: an initial state and a step function.

    step(state, operation) returns the state after the operation, or IMPOSSIBLE if the operation cannot have had its
    result in that state. An UNKNOWN result is possible in any state. `step` must be pure, and states must be hashable.

    functions: the names of the operations that the model supports; empty means any name
    reads:     the operations that never change the state
    blind:     the operations that are always possible and return nothing about the state. A history with only these
               cannot show a violation
    produces:  returns the values that an operation writes. An operation that sees them depends on the writer
    observes:  returns the values that an operation saw, or None if it may depend on any operation
    effects:   returns each operation's Effect, and replaces `produces` and `observes` where dependencies need the
               whole history. A valid history must stay valid if an operation is removed together with all operations
               that depend on what it changed. Each model explains why that holds
    settle:    takes one object's operations, and returns a function that maps all states which these operations
               cannot distinguish to a single state
    needless:  returns the positions of crashed operations that can be removed without changing the verdict
    by_process: whether `step` uses the operation's process
    keyed:     whether values are [key, …] of many independent objects; None: decide by the shape of the values
    algorithms: exact polynomial-time algorithms, which are tried in order before any search
    returns:   maps each operation that has a result to a function that interprets the result of a client's method
               (checkers/prepare/returns.py). If None, a read's argument is its key, and all operations except the
               blind ones have a result
    """

    name: str
    summary: str
    initial: State
    step: Callable[[Any, Operation], Any]
    functions: frozenset[str] = frozenset()
    reads: frozenset[str] = frozenset()
    blind: frozenset[str] = frozenset()
    produces: Callable[[Operation], Sequence[Hashable]] | None = None
    observes: Callable[[Operation], Sequence[Hashable] | None] | None = None
    effects: Callable[[Sequence[Operation]], Sequence[Effect]] | None = None
    settle: Callable[[Sequence[Operation]], Callable[[Any], Any]] | None = None
    needless: Callable[[Sequence[Operation]], Collection[int]] | None = None
    by_process: bool = False
    keyed: bool | None = None
    algorithms: tuple[Algorithm, ...] = ()
    returns: Mapping[str, Returns] | None = field(default=None, compare=False)


@dataclass(frozen=True, slots=True)
class Limits:
    """The CPU time and memory that judging one history may take.

    `ends_s` is a deadline on the clock time.process_time(), so other processes do not use up the budget.
    Time spent on compiling kernels, or on loading compiled kernels, does not count either.
    """

    ends_s: float = field(default_factory=lambda: time.process_time() + 30.0)
    memory_bytes: int = 2_000_000_000
    compiled_s: float = field(default_factory=COMPILING.spent_s)

    @classmethod
    def of(cls, budget_s: float, memory_bytes: int = 2_000_000_000) -> Limits:
        return cls(time.process_time() + budget_s, memory_bytes)

    def left_s(self) -> float:
        return self.ends_s - time.process_time() + COMPILING.spent_s() - self.compiled_s
