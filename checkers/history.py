"""Histories: what clients did and saw, and what the nodes of the system logged."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import compress
from operator import attrgetter
from typing import Any, NamedTuple

from crosswind.checkers.op import NEMESIS, Call, Op, OpType, Value
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.released_faults import released
from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.table import Calls, Table

__all__ = [
    "NEMESIS",
    "Call",
    "FaultWindow",
    "History",
    "HistoryError",
    "Op",
    "OpType",
    "Value",
    "in_order",
    "order",
]


class HistoryError(Exception):
    """Raised for a history that cannot be read, contradicts itself, or does not fit the model.

    The message is one line that says where the problem is.

        try:
            history = crosswind.read_history(path)
        except crosswind.HistoryError as error:
            sys.exit(str(error))
    """


class OperationError(HistoryError):
    """Raised for an operation that does not fit the model. `index` is that operation's index in the history."""

    def __init__(self, index: int, problem: str) -> None:
        super().__init__(index, problem)
        self.index = index
        self.problem = problem

    def __str__(self) -> str:
        return f"op {self.index}: {self.problem}"


class Declared(NamedTuple):
    """The declared properties of a fault, in the form in which they are saved. nemesis/does.py explains the fields."""

    harms: Sequence[str]
    restarts: bool
    outage: bool
    deposes: bool
    at_points: bool
    is_scenario: bool = False
    slows: bool = False


@dataclass(frozen=True, slots=True)
class FaultWindow:
    """A fault as the nemesis recorded it. Times are measured on the run's clock.

    step:        the schedule step's number
    nemesis:     the fault's name, such as "partition"
    target:      the planned target, such as "isolate-leader"
    nodes:       the affected nodes
    inject_ns:   when the injection started
    injected_ns: when the injection was complete
    heal_ns:     when the heal started; None if the heal never ran
    healed_ns:   when the heal was complete; None if the heal never ran or failed
    took_effect: whether there is proof that the fault took effect. If the heal reports proof, it replaces earlier proof
    evidence:    that proof, as JSON values
    summary:     the same proof as one line of text
    """

    step: int
    nemesis: str
    target: str
    nodes: tuple[str, ...]
    inject_ns: int
    injected_ns: int
    heal_ns: int | None
    healed_ns: int | None
    took_effect: bool
    evidence: dict[str, Any]
    summary: str = ""
    aim: str = ""
    declared: Mapping[str, Any] | None = field(default=None, compare=False, repr=False)

    @property
    def does(self) -> Declared:
        """Return the declared effects of the fault.

        Runs of earlier releases did not store a declaration, so for these it is looked up by the fault's name.
        """
        stored = self.declared or released(self.nemesis)
        return Declared(**{name: stored[name] for name in Declared._fields if name in stored})

    @property
    def word(self) -> str:
        """Return the fault's name as a plan writes it, including any target role or node, such as "kill:api"."""
        return f"{self.nemesis}:{self.aim}" if self.aim else self.nemesis


@dataclass(frozen=True)
class History:
    """The record that checkers judge: the operations of clients, and what a run collected about its nodes.

    `read_history` returns one, and your own checks get one. Parts that were not collected are empty.

        history = crosswind.read_history("reports/runs/latest")
        unknown = [op for op in history.ops if op.type == "info"]

    ops:          sorted by (time_ns, invocations first, index); a list, or for a long file a Table
    events:       each node's event log, one list a boot, in order of boots (docs/reference/event-log.md)
    observations: what nodes answered to Status, in order of time: time_ns, node, boot, term, role, leader,
                  commit_index, applied_index, last_log_index
    worker_states: the leader's view of the workers, in order of time: time_ns, node, workers: {id: status}
    lag:          the host's lag as a separate process measured it: (time_ns, lag_ns), the end of a delay and
                  how long it was, if over 5 ms; delays of the processor and of the disk may overlap
    facts:        of the run itself
    by_time:      makes the same history in the order of its operations' times, for a file whose lines stand
                  in an order that contradicts these; None for any other. Raises HistoryError
    locate:       turns an operation's index into its "path:line"; None if the lines are not known
    raft:         Raft's messages between the nodes; None if they were not recorded
    """

    ops: Sequence[Op] = ()
    events: dict[str, list[list[dict[str, Any]]]] = field(default_factory=dict)
    observations: Sequence[dict[str, Any]] = ()
    worker_states: Sequence[dict[str, Any]] = ()
    lag: Sequence[tuple[int, int]] = ()
    facts: RunFacts = field(default_factory=RunFacts)
    by_time: Callable[[], History] | None = field(default=None, compare=False, repr=False)
    locate: Callable[[int], str] | None = field(default=None, compare=False, repr=False)
    raft: Recording | None = field(default=None, compare=False, repr=False)

    def calls(self) -> Iterator[Call]:
        """Yield the clients' operations, each invocation with its completion, in order of invocation.

        Raises HistoryError if a process has two operations at once, completes an operation that it did not
        invoke, or continues after an info.
        """
        return iter(self.paired)

    def faults(self) -> Iterator[FaultWindow]:
        """Yield the faults that our nemesis recorded, in order of injection. Raises HistoryError."""
        return iter(self._faults)

    def column(self, name: str) -> Iterable[Any]:
        """Return the field `name` of every operation. If `ops` is a Table, this is much faster than a loop over it."""
        return self.ops.column(name) if isinstance(self.ops, Table) else map(attrgetter(name), self.ops)

    def where(self, name: str, wanted: Callable[[Any], object]) -> Iterator[Op]:
        """Yield the operations whose field `name` satisfies `wanted`.

        The field's values must be hashable, since `wanted` is called once for each distinct value.
        """
        wanted_values = set(filter(wanted, self.distinct(name)))
        is_wanted = map(wanted_values.__contains__, self.column(name))
        rows = compress(range(len(self.ops)), is_wanted) if wanted_values else ()
        return map(self.ops.__getitem__, rows)

    def distinct(self, name: str) -> set[Any]:
        """Return the set of distinct values of the field `name` in all operations."""
        return self.ops.distinct(name) if isinstance(self.ops, Table) else set(self.column(name))

    def unpacked(self) -> History:
        """Return the history with its operations in a list, for code that goes through them many times."""
        return replace(self, ops=list(self.ops)) if isinstance(self.ops, Table) else self

    @cached_property
    def paired(self) -> Sequence[Call]:
        """Return the calls that `calls` yields, as a sequence."""
        if isinstance(self.ops, Table):
            calls = Calls.paired(self.ops)
            if calls is not None:
                return calls
        return _pair([op for op in self.ops if op.process != NEMESIS])

    @cached_property
    def _faults(self) -> list[FaultWindow]:
        declared = self.facts.get("declared") or {}
        return [
            replace(window, declared=declared.get(window.nemesis)) for window in _windows(self.nemesis_ops)
        ]

    @cached_property
    def nemesis_ops(self) -> list[Op]:
        """Return the nemesis' operations. For a long run (online/stored.py), this avoids loading all operations."""
        stored_ops = getattr(self.ops, "of_nemesis", None)
        return list(
            self.where("process", lambda process: process == NEMESIS) if stored_ops is None else stored_ops
        )


def order(op: Op) -> tuple[int, bool, int]:
    """Return the key by which the operations of a history are sorted.

    At equal times, an invocation comes before a completion. The two operations then count as concurrent, which is the
    weakest assumption about their order.
    """
    return (op.time_ns, op.type != "invoke", op.index)


def in_order(ops: Iterable[Op]) -> list[Op]:
    """Return the operations sorted by time, using the sort key `order`."""
    return sorted(ops, key=order)


def _pair(ops: list[Op]) -> list[Call]:
    """Pair each invocation with the next completion of the same process, and return the calls.

    Operations are matched in order of index, which works because a process runs one operation at a time.
    """
    # {process: its open invocation}, and {process: the info that ended it}.
    pending: dict[Any, Op] = {}
    retired: dict[Any, Op] = {}
    calls: list[Call] = []
    for op in sorted(ops, key=attrgetter("index")):
        invoke = pending.get(op.process)
        if op.type == "invoke":
            if invoke is not None:
                raise HistoryError(
                    f"op {op.index}: process {op.process} invoked {op.f} while its {invoke.f}"
                    f" (op {invoke.index}) was still open; a process has one operation at a time"
                )
            if op.process in retired:
                raise HistoryError(
                    f"op {op.index}: process {op.process} continued after op {retired[op.process].index}"
                    " ended with type info (outcome unknown); after an info,"
                    " a client needs a new process number"
                )
            pending[op.process] = op
            continue

        if invoke is None:
            raise HistoryError(
                f"op {op.index}: process {op.process} completed {op.f} without having invoked it"
            )
        _check_completion(invoke, op)
        del pending[op.process]
        if op.type == "info":
            retired[op.process] = op
        calls.append(Call(invoke, op))

    calls += [Call(invoke, None) for invoke in pending.values()]
    # The sorts are stable, so the result is ordered by time, and then by index.
    calls.sort(key=attrgetter("invoke.index"))
    calls.sort(key=attrgetter("invoke.time_ns"))
    return calls


def _check_completion(invoke: Op, op: Op) -> None:
    if op.type not in ("ok", "fail", "info"):
        raise HistoryError(f"op {op.index}: type {op.type!r}; expected invoke, ok, fail or info")
    if op.f != invoke.f:
        raise HistoryError(f"op {op.index}: completes {op.f}, but op {invoke.index} invoked {invoke.f}")
    if op.time_ns < invoke.time_ns:
        raise HistoryError(
            f"op {op.index}: its time is earlier than that of its invocation (op {invoke.index});"
            " take both times from the same clock"
        )


def _windows(ops: list[Op]) -> list[FaultWindow]:
    """Convert the nemesis' operations to one window for each fault, in order of injection. Raises HistoryError."""
    # {step of the schedule: {(action, "start" or "end"): the operation that recorded it}}
    steps: dict[int, dict[tuple[str, str], Op]] = {}
    for op in sorted(ops, key=lambda op: op.index):
        value = op.value
        if not isinstance(value, dict) or not isinstance(value.get("step"), int):
            raise HistoryError(
                f'op {op.index}: the value of a nemesis operation must be an object with a whole number in "step"'
            )
        step = value["step"]
        action = value.get("action")
        if action not in ("inject", "heal"):
            raise HistoryError(f"op {op.index}: action {action!r}; expected inject or heal")

        stages = steps.setdefault(step, {})
        edge = "start" if op.type == "invoke" else "end"
        if (action, edge) in stages:
            raise HistoryError(
                f"op {op.index}: step {step} has a second {action}; the first one is op {stages[action, edge].index}"
            )
        if edge == "end" and (action, "start") not in stages:
            raise HistoryError(f"op {op.index}: step {step} completed its {action} without having started it")
        if action == "heal" and ("inject", "start") not in stages:
            raise HistoryError(f"op {op.index}: step {step} healed a fault that it did not inject")
        stages[action, edge] = op

    windows = [_window(step, stages) for step, stages in steps.items()]
    return sorted(windows, key=lambda window: (window.inject_ns, window.step))


def _window(step: int, stages: dict[tuple[str, str], Op]) -> FaultWindow:
    """Build one fault's window from the operations that started and ended its injection and its heal."""
    inject = stages["inject", "start"]
    injected = stages.get(("inject", "end"))
    heal = stages.get(("heal", "start"))
    healed = stages.get(("heal", "end"))

    # A heal that failed, or that names none of the affected nodes, healed nothing.
    affected_nodes = _nodes(injected)
    healed_nodes = _nodes(healed)
    healed_ns = None
    if healed is not None and healed.error is None and (healed_nodes or not affected_nodes):
        healed_ns = healed.time_ns

    # The injection and the heal each report the fault's effect in the value of their completion. The heal's report
    # comes first in this list and takes precedence, because some faults can be proven only at their end.
    # The list is not empty if the injection has ended.
    reports = [op.value for op in (healed, injected) if op is not None]
    return FaultWindow(
        step=step,
        nemesis=inject.f,
        target=str(inject.value.get("target", "")),
        aim=str(inject.value.get("aim", "")),
        nodes=affected_nodes or healed_nodes,
        inject_ns=inject.time_ns,
        injected_ns=injected.time_ns if injected is not None else inject.time_ns,
        heal_ns=heal.time_ns if heal is not None else None,
        healed_ns=healed_ns,
        took_effect=injected is not None and reports[0].get("took_effect") is True,
        evidence=next((dict(report["evidence"]) for report in reports if report.get("evidence")), {}),
        summary=next((str(report["summary"]) for report in reports if report.get("summary")), ""),
    )


def _nodes(op: Op | None) -> tuple[str, ...]:
    """Return the nodes that an operation of the nemesis names."""
    return () if op is None else tuple(op.value.get("nodes") or ())
