"""Describes transactions, their dependencies and cycles for messages.

In the public functions, `c` is the history as TransactionColumns, and `j` is the number of a micro-operation.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from crosswind.checkers.transactions.codes import INITIAL, PROCESS, REALTIME, RW, VIEW, WR, WRITE, WW
from crosswind.checkers.transactions.columns import TransactionColumns
from crosswind.checkers.transactions.order import Cycle, Precedence
from crosswind.checkers.verdict import Dependency
from crosswind.checkers.words import literal, shown

# How many elements a message shows from each end of a long list.
_ELEMENTS_PER_END = 5
# How many steps of a long cycle a message shows.
_MAX_STEPS = 20
# How many steps a message shows to explain another step, or one of several cases.
_MAX_REASONS = 4
_RELATIONS = {WW: "ww", WR: "wr", RW: "rw", PROCESS: "process", REALTIME: "realtime", VIEW: "unseen"}


def op_of(c: TransactionColumns, transaction: int) -> int:
    """Return the history index of a transaction's invocation, or of its completion if it has no invocation."""
    return int(c.index[transaction] if c.index[transaction] >= 0 else c.completed[transaction])


def named(c: TransactionColumns, transaction: int) -> str:
    """Return a transaction's name, such as "#4"."""
    return f"#{op_of(c, transaction)}"


def _key_name(columns: TransactionColumns, key: int) -> str:
    """Return a key's name for a message. A number is shown as "key 3", so that it is not mistaken for a value."""
    name = columns.key_name(key)
    return f"key {name}" if isinstance(name, int) else shown(name)


def listed_values(c: TransactionColumns, versions: Sequence[int]) -> str:
    """Format a list's elements, such as "[1 2]". For a long list, show only the first and last elements."""
    if len(versions) <= 2 * _ELEMENTS_PER_END + 1:
        return f"[{_elements(c, versions)}]"
    start = _elements(c, versions[:_ELEMENTS_PER_END])
    end = _elements(c, versions[-_ELEMENTS_PER_END:])
    return f"[{start} … {len(versions) - 2 * _ELEMENTS_PER_END} more … {end}]"


def _elements(columns: TransactionColumns, versions: Sequence[int]) -> str:
    return " ".join(literal(columns.value_name(int(version), -1)) for version in versions)


def read_in_words(c: TransactionColumns, j: int) -> str:
    """Return what a read saw, such as "#4 read x as [1 2]" or "#4 read x = 1"."""
    return f"{named(c, c.transaction_of(j))} read {_describe_read(c, j)}"


def _describe_read(columns: TransactionColumns, read: int) -> str:
    key = _key_name(columns, int(columns.key[read]))
    if columns.kind == "list-append":
        return f"{key} as {listed_values(columns, columns.read(read))}"
    return f"{key} = {literal(columns.value_name(int(columns.version[read]), int(columns.key[read])))}"


def _describe_write(columns: TransactionColumns, transaction: int, key: int) -> str:
    """Return a transaction's last write of a key, such as "appended 2 to x" or "wrote x = 2"."""
    version = next(
        int(columns.version[op])
        for op in reversed(columns.micro_ops(transaction))
        if columns.key[op] == key and columns.f[op] == WRITE
    )
    name = _key_name(columns, key)
    value = literal(columns.value_name(version, key))
    return f"appended {value} to {name}" if columns.kind == "list-append" else f"wrote {name} = {value}"


def step_in_words(c: TransactionColumns, step: Precedence, a: str = "", b: str = "") -> str:
    """Explain why a dependency's source comes before its target. The text calls the source `a` and the target `b`.

    Both names default to the transactions' indices. An example for WR is "#4 read x = 1, after #2 wrote x = 1".
    """
    source, target, relation, key, read, *_ = step
    a = a or named(c, source)
    b = b or named(c, target)
    if relation == PROCESS:
        return f"process {c.process_name(source)} ran {a} before {b}"
    if relation == REALTIME:
        return f"{a} returned (#{c.completed[source]}) before {b} was invoked"
    if relation == WR:
        return f"{b} read {_describe_read(c, read)}, after {a} {_describe_write(c, source, key)}"
    if relation == RW:
        return f"{a} read {_describe_read(c, read)}, before {b} {_describe_write(c, target, key)}{_because(c, step)}"
    if relation == VIEW:
        # A third transaction had to see the writes of both, and read the version of `b`. So `a` wrote first. For
        # example: "#6 read x = 2, which #4 wrote, although it also read from #2, which wrote x = 1".
        return f"{read_in_words(c, read)}, which {b} wrote, although {_why_visible(c, step, a)}"
    assert relation == WW
    return f"{b} {_describe_write(c, target, key)} after {a} {_describe_write(c, source, key)}{_because(c, step)}"


def _why_visible(columns: TransactionColumns, view: Precedence, source: str) -> str:
    """Explain why a reader must have seen a certain write: the one made by the source transaction of `view`."""
    write = _describe_write(columns, view.source, view.key)
    if not view.via:
        return f"it also read from {source}, which {write}"
    causes = [step_in_words(columns, cause) for cause in view.via]
    if len(causes) > _MAX_STEPS:
        causes[_MAX_STEPS - 1 : -1] = ["and so on"]
    return f"{source}, which {write}, causally precedes it ({'; '.join(causes)})"


def _because(columns: TransactionColumns, step: Precedence) -> str:
    """Return a remark in parentheses that explains why the writes of a dependency can have no other order.

    Return "" if no explanation is needed, for example if a read shows the order directly.
    """
    reasons = []
    for alternative, cycle in step.since:
        reasons += [
            step_in_words(columns, reason._replace(since=())) for reason in _refutation(alternative, cycle)
        ]
    if not reasons:
        return ""
    more = " …" if len(reasons) > _MAX_REASONS else ""
    return f" (no other order is possible: {'; '.join(reasons[:_MAX_REASONS])}{more})"


def _refutation(alternative: Precedence, cycle: Cycle) -> list[Precedence]:
    """Return the steps that form a cycle together with `alternative`, and so rule it out."""
    return [step for step in _all_steps(cycle) if not step.is_same_dependency(alternative)]


def _all_steps(cycle: Cycle) -> Iterator[Precedence]:
    yield from cycle.steps
    yield from chain.from_iterable(_all_steps(case) for _, case in cycle.cases)


def cycle_in_words(c: TransactionColumns, cycle: Cycle) -> str:
    """Describe a cycle, such as "T1 (#2) comes before T2 (#4): …; but T2 comes before T1: …"."""
    if cycle.cases:
        return _cases_in_words(c, cycle)
    if cycle.steps[0].target == INITIAL:
        # This is no real cycle: a transaction read the initial value, although it had to see a write.
        missed = cycle.steps[0]
        return f"{read_in_words(c, missed.read)}, although {_why_visible(c, missed, named(c, missed.source))}"

    # The transactions are called T1, T2, … Each is introduced with its operation's index where it is first named.
    names = [f"T{number}" for number in range(1, len(cycle.steps) + 1)]
    introductions = [
        f"{name} ({named(c, step.source)})" for name, step in zip(names, cycle.steps, strict=True)
    ]
    clauses: list[str] = []
    for i, step in enumerate(cycle.steps):
        following = (i + 1) % len(names)
        source = introductions[0] if i == 0 else names[i]
        target = names[0] if following == 0 else introductions[following]
        clauses.append(
            f"{source} comes before {target}: {step_in_words(c, step, names[i], names[following])}"
        )

    all_of_them = "both" if len(clauses) == 2 else "all of these"
    if len(clauses) > _MAX_STEPS:
        # Of a long cycle, show the beginning and the step that closes it.
        clauses = [*clauses[: _MAX_STEPS - 2], f"and so on to {introductions[-1]}", clauses[-1]]
    return f"{'; '.join(clauses[:-1])}; but {clauses[-1]}. No order has {all_of_them}"


def dependencies(c: TransactionColumns, steps: Iterable[Precedence]) -> tuple[Dependency, ...]:
    """Convert each Precedence to a Dependency between two operations. Skip the steps that involve the initial state."""
    converted = []
    for step in steps:
        if INITIAL in (step.source, step.target):
            continue
        relation = _RELATIONS[step.relation]
        if step.key >= 0:
            relation += f" {shown(c.key_name(step.key))}"
        reason = step_in_words(c, step._replace(since=()))
        converted.append(Dependency(op_of(c, step.source), op_of(c, step.target), relation, reason))
    return tuple(converted)


def _cases_in_words(columns: TransactionColumns, cycle: Cycle) -> str:
    cases = []
    for alternative, case in cycle.cases:
        steps = _refutation(alternative, case)
        reasons = "; ".join(step_in_words(columns, step._replace(since=())) for step in steps[:_MAX_REASONS])
        more = " …" if len(steps) > _MAX_REASONS else ""
        then = f"then there is a cycle, because {reasons}{more}"
        cases.append(f"if {step_in_words(columns, alternative._replace(since=()))}, {then}")
    return f"There is no order that explains all reads: {'; '.join(cases)}"
