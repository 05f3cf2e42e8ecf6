"""Describes transactions, their dependencies and cycles for messages."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from crosswind.checkers.transactions.codes import INITIAL, PROCESS, REALTIME, RW, VIEW, WR, WRITE, WW
from crosswind.checkers.transactions.columns import TransactionColumns
from crosswind.checkers.transactions.order import Cycle, Step
from crosswind.checkers.verdict import Dependency
from crosswind.checkers.words import literal, shown

# Elements of a long list that are shown from either end.
_ENDS = 5
# Steps of a long cycle that are told.
_STEPS = 20
# Steps that are told to explain another step, or one of several cases.
_REASONS = 4
_RELATIONS = {WW: "ww", WR: "wr", RW: "rw", PROCESS: "process", REALTIME: "realtime", VIEW: "unseen"}


def op_of(c: TransactionColumns, transaction: int) -> int:
    """Return the history index of a transaction's invocation, or of its completion if it has no invocation."""
    return int(c.index[transaction] if c.index[transaction] >= 0 else c.completed[transaction])


def named(c: TransactionColumns, transaction: int) -> str:
    """Return a transaction's name, such as "#4"."""
    return f"#{op_of(c, transaction)}"


def _key(c: TransactionColumns, key: int) -> str:
    """Return a key's name for a message. A number is shown as "key 3", so that it is not mistaken for a value."""
    name = c.key_name(key)
    return f"key {name}" if isinstance(name, int) else shown(name)


def listed_values(c: TransactionColumns, versions: Sequence[int]) -> str:
    """Format a list's elements, such as "[1 2]". For a long list, show only the first and last elements."""
    if len(versions) <= 2 * _ENDS + 1:
        return f"[{_elements(c, versions)}]"
    start = _elements(c, versions[:_ENDS])
    end = _elements(c, versions[-_ENDS:])
    return f"[{start} … {len(versions) - 2 * _ENDS} more … {end}]"


def _elements(c: TransactionColumns, versions: Sequence[int]) -> str:
    return " ".join(literal(c.value_name(int(version), -1)) for version in versions)


def read_in_words(c: TransactionColumns, j: int) -> str:
    """Return what a read saw, such as "#4 read x as [1 2]" or "#4 read x = 1"."""
    return f"{named(c, c.transaction_of(j))} read {_state(c, j)}"


def _state(c: TransactionColumns, j: int) -> str:
    key = _key(c, int(c.key[j]))
    if c.kind == "list-append":
        return f"{key} as {listed_values(c, c.read(j))}"
    return f"{key} = {literal(c.value_name(int(c.version[j]), int(c.key[j])))}"


def _write(c: TransactionColumns, transaction: int, key: int) -> str:
    """Return a transaction's last write of a key, such as "appended 2 to x" or "wrote x = 2"."""
    version = next(
        int(c.version[j]) for j in reversed(c.micro_ops(transaction)) if c.key[j] == key and c.f[j] == WRITE
    )
    name = _key(c, key)
    value = literal(c.value_name(version, key))
    return f"appended {value} to {name}" if c.kind == "list-append" else f"wrote {name} = {value}"


def step_in_words(c: TransactionColumns, step: Step, a: str = "", b: str = "") -> str:
    """Explain why a dependency's source comes before its target. The text calls the source `a` and the target `b`."""
    source, target, relation, key, read, *_ = step
    a = a or named(c, source)
    b = b or named(c, target)
    if relation == PROCESS:
        return f"process {c.process_name(source)} ran {a} before {b}"
    if relation == REALTIME:
        return f"{a} returned (#{c.completed[source]}) before {b} was invoked"
    if relation == WR:
        return f"{b} read {_state(c, read)}, after {a} {_write(c, source, key)}"
    if relation == RW:
        return f"{a} read {_state(c, read)}, before {b} {_write(c, target, key)}{_because(c, step)}"
    if relation == VIEW:
        return f"{read_in_words(c, read)}, which {b} wrote, although {_seen(c, step, a)}"
    assert relation == WW
    return f"{b} {_write(c, target, key)} after {a} {_write(c, source, key)}{_because(c, step)}"


def _seen(c: TransactionColumns, view: Step, source: str) -> str:
    """Explain why a reader must have seen a certain write: the one made by the source transaction of `view`."""
    write = _write(c, view.source, view.key)
    if not view.via:
        return f"it also read from {source}, which {write}"
    causes = [step_in_words(c, cause) for cause in view.via]
    if len(causes) > _STEPS:
        causes[_STEPS - 1 : -1] = ["and so on"]
    return f"{source}, which {write}, causally precedes it ({'; '.join(causes)})"


def _because(c: TransactionColumns, step: Step) -> str:
    """Return a remark in parentheses that explains why the writes of a dependency can have no other order.

    Return "" if no explanation is needed, for example if a read shows the order directly.
    """
    reasons = [
        step_in_words(c, each._replace(since=()))
        for alternative, cycle in step.since
        for each in _flat(cycle)
        if each[:5] != alternative[:5]
    ]
    if not reasons:
        return ""
    more = " …" if len(reasons) > _REASONS else ""
    return f" (no other order is possible: {'; '.join(reasons[:_REASONS])}{more})"


def _flat(cycle: Cycle) -> Iterator[Step]:
    yield from cycle.steps
    yield from chain.from_iterable(_flat(case) for _, case in cycle.cases)


def cycle_in_words(c: TransactionColumns, cycle: Cycle) -> str:
    """Describe a cycle, such as "T1 (#2) comes before T2 (#4): …; but T2 comes before T1: …"."""
    if cycle.cases:
        return _cases_in_words(c, cycle)
    if cycle.steps[0].target == INITIAL:
        missed = cycle.steps[0]
        return f"{read_in_words(c, missed.read)}, although {_seen(c, missed, named(c, missed.source))}"
    transactions = [step.source for step in cycle.steps]
    names = [f"T{number}" for number in range(1, len(transactions) + 1)]
    called = [f"{name} ({named(c, t)})" for name, t in zip(names, transactions, strict=True)]
    steps: list[str] = []
    for a, b, new, step in zip(
        names, [*names[1:], names[0]], [*called[1:], names[0]], cycle.steps, strict=True
    ):
        steps.append(f"{a if steps else called[0]} comes before {new}: {step_in_words(c, step, a, b)}")
    both = "both" if len(steps) == 2 else "all of these"
    if len(steps) > _STEPS:
        steps = [*steps[: _STEPS - 2], f"and so on to {called[-1]}", steps[-1]]
    return f"{'; '.join(steps[:-1])}; but {steps[-1]}. No order has {both}"


def dependencies(c: TransactionColumns, steps: Iterable[Step]) -> tuple[Dependency, ...]:
    """Convert each Step to a Dependency between two operations. Skip the steps that involve the initial state."""
    return tuple(
        Dependency(
            op_of(c, step.source),
            op_of(c, step.target),
            _RELATIONS[step.relation] + (f" {shown(c.key_name(step.key))}" if step.key >= 0 else ""),
            step_in_words(
                c, step._replace(since=()), f"#{op_of(c, step.source)}", f"#{op_of(c, step.target)}"
            ),
        )
        for step in steps
        if INITIAL not in (step.source, step.target)
    )


def _cases_in_words(c: TransactionColumns, cycle: Cycle) -> str:
    cases = []
    for alternative, case in cycle.cases:
        steps = [each for each in _flat(case) if each[:5] != alternative[:5]]
        told = "; ".join(step_in_words(c, each._replace(since=())) for each in steps[:_REASONS])
        more = " …" if len(steps) > _REASONS else ""
        then = f"then there is a cycle, because {told}{more}"
        cases.append(f"if {step_in_words(c, alternative._replace(since=()))}, {then}")
    return f"There is no order that explains all reads: {'; '.join(cases)}"
