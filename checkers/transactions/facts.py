"""Finds what each transaction read and wrote, and the anomalies that a single read reveals."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import NamedTuple

from crosswind.checkers.transactions.codes import (
    FAIL,
    INFO,
    INITIAL,
    OK,
    READ,
    REALTIME,
    RW,
    VIEW,
    WR,
    WRITE,
    WW,
)
from crosswind.checkers.transactions.columns import TransactionColumns
from crosswind.checkers.transactions.consistency import Model
from crosswind.checkers.transactions.order import Step
from crosswind.checkers.transactions.words import listed_values, named, op_of, read_in_words
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import literal

# Anomalies of one kind that are reported.
_EXAMPLES = 5
# Later writers of a key to which one read gets a step at once. The search finds others where needed.
_LATER = 50


class Read(NamedTuple):
    """A read of a version that another transaction wrote.

    writer:  the transaction that wrote the version, or INITIAL
    op:      the index of the read's micro-operation
    updates: whether the reader's next micro-operation on this key is a write
    """

    transaction: int
    key: int
    writer: int
    op: int
    updates: bool


@dataclass
class Facts:
    """The information that can be derived from a history's reads under a consistency model.

    committed: the acknowledged transactions, and the crashed ones whose writes a read saw
    writers:   key → the committed transactions that wrote it
    reads:     key → the reads of versions that other transactions wrote
    orders:    key of a list → the transactions that appended to it, in the order that reads show
    unseen:    key of a list → the transactions that appended to it after the last element that any read saw
    unclear:   micro-operation → the possible writers of the value that it read, if there are several
    unknown:   why the reads of a list cannot be judged; empty if they can
    anomalies: the anomalies that single reads show
    """

    columns: TransactionColumns
    model: Model
    committed: set[int] = field(default_factory=set)
    writers: dict[int, list[int]] = field(default_factory=lambda: defaultdict(list))
    reads: dict[int, list[Read]] = field(default_factory=lambda: defaultdict(list))
    orders: dict[int, list[int]] = field(default_factory=dict)
    unseen: dict[int, list[int]] = field(default_factory=dict)
    unclear: dict[int, list[int]] = field(default_factory=dict)
    unknown: str = ""
    anomalies: list[Anomaly] = field(default_factory=list)


def observe(columns: TransactionColumns, model: Model, chosen: Mapping[int, int] | None = None) -> Facts:
    """Analyze the transactions' reads and writes, and return the resulting Facts.

    chosen: maps a read's micro-operation to the writer to assume, if several transactions wrote the value that it saw
    """
    observer = _Lists if columns.kind == "list-append" else _Registers
    return observer(columns, model, chosen or {}).run()


class _Observer:
    def __init__(self, columns: TransactionColumns, model: Model, chosen: Mapping[int, int]) -> None:
        self.c = columns
        self.chosen = chosen
        self.facts = Facts(columns, model)
        self.dirty = not model.includes("read-committed")
        self.status, _, self.invoked, self.returned, self.first, self.f, self.key, self.version = (
            columns.plain
        )
        self.counts: dict[str, int] = defaultdict(int)
        # (key, version) → who may have written it, each time; (key, transaction) → the last version it wrote.
        self.wrote: dict[tuple[int, int], list[int]] = defaultdict(list)
        self.last: dict[tuple[int, int], int] = {}

    def run(self) -> Facts:
        for t in range(self.c.transactions):
            for j in self.c.micro_ops(t):
                if self.f[j] == WRITE:
                    self.wrote[self.key[j], self.version[j]].append(t)
                    self.last[self.key[j], t] = self.version[j]
        acknowledged = [t for t, status in enumerate(self.status) if status == OK]
        self.facts.committed.update(acknowledged)
        self.prepare(acknowledged)
        for t in acknowledged:
            self.read_all(t)
        for key, t in self.last:
            if t in self.facts.committed:
                self.facts.writers[key].append(t)
        self.finish()
        return self.facts

    def prepare(self, acknowledged: Sequence[int]) -> None:
        """Look at all reads once before they are judged."""

    def read_all(self, t: int) -> None:
        """Judge a transaction's reads."""
        raise NotImplementedError

    def finish(self) -> None:
        """Derive the facts that depend on knowing all committed transactions."""

    def note(self, t: int, j: int, writer: int) -> None:
        """Record that micro-operation `j` of transaction `t` read a version that `writer` wrote."""
        if self.dirty:
            return  # what was read may never have been committed
        if writer != INITIAL and self.status[writer] == INFO:
            self.facts.committed.add(writer)
        key = self.key[j]
        following = (self.f[i] for i in range(j + 1, self.first[t + 1]) if self.key[i] == key)
        self.facts.reads[key].append(Read(t, key, writer, j, next(following, READ) == WRITE))

    # What is wrong.

    def value(self, version: int, key: int = -1) -> str:
        return literal(self.c.value_name(version, key))

    def unrepeatable(self, t: int, j: int, before: str) -> None:
        if self.facts.model.includes("read-atomic"):
            self.report("non-repeatable-read", t, j, f"although it had read {before} before")

    def unwritten(self, t: int, j: int, version: int) -> None:
        """Report a read of a value that no other transaction, committed or possibly committed, wrote."""
        value = self.value(version)
        key = self.key[j]
        writers = self.wrote.get((key, version), [])
        by = [each for each in writers if each != t]
        if not writers:
            asks = self.c.kind == "rw-register" and not self.c.initials
            hint = f"; if registers start at {value}, use --initial" if asks else ""
            self.report("garbage-read", t, j, f"but no transaction wrote {value}{hint}")
        elif not by:
            self.report("future-read", t, j, f"but wrote {value} only after that")
        elif not self.dirty:
            self.report(
                "G1a", t, j, f"but {value} was written by {named(self.c, by[0])}, which failed", by[0]
            )

    def intermediate(self, t: int, j: int, version: int, by: int) -> None:
        if not self.dirty:
            key = self.key[j]
            value = self.value(version)
            final = self.value(self.last[key, by], key)
            text = (
                f"but {named(self.c, by)}, which wrote {value}, replaced it with {final} before it committed"
            )
            self.report("G1b", t, j, text, by)

    def report(self, kind: str, t: int, j: int, text: str, *others: int) -> None:
        self.counts[kind] += 1
        if self.counts[kind] <= _EXAMPLES:
            ops = tuple(op_of(self.c, each) for each in (t, *others))
            self.facts.anomalies.append(Anomaly(kind, f"{read_in_words(self.c, j)}, {text}", ops))


class _Registers(_Observer):
    def read_all(self, t: int) -> None:
        own: dict[int, int] = {}
        seen: dict[int, int] = {}
        for j in self.c.micro_ops(t):
            key = self.key[j]
            version = self.version[j]
            if self.f[j] == WRITE:
                own[key] = version
            elif key not in own:
                if seen.setdefault(key, version) != version:
                    self.unrepeatable(t, j, self.value(seen[key], key))
                self._read(t, j, version)
            elif version != own[key]:
                self.report("internal", t, j, f"although it had written {self.value(own[key], key)} before")

    def _read(self, t: int, j: int, version: int) -> None:
        writers = dict.fromkeys(self.wrote.get((self.key[j], version), ()))
        by = [by for by in writers if by != t and self.status[by] != FAIL]
        # The newest write before the end of the read is the likeliest.
        by.sort(key=lambda by: (self.invoked[by] > self.returned[t], -self.invoked[by]))
        may = [each for each in by if self._in_time(t, each)] + ([INITIAL] if version == INITIAL else [])
        may = may or by  # a read of a later write closes a cycle
        if not may:
            self.unwritten(t, j, version)
            return
        if len(may) > 1:
            self.facts.unclear[j] = may
        writer = self.chosen.get(j, may[0])
        if writer != INITIAL and self.last[self.key[j], writer] != version:
            self.intermediate(t, j, version, writer)
        else:
            self.note(t, j, writer)

    def _in_time(self, t: int, by: int) -> bool:
        """Return whether real time allows transaction `t` to have read a write of transaction `by`."""
        timed = self.facts.model.time == REALTIME and not self.dirty
        return not (timed and self.invoked[by] > self.returned[t])


class _Lists(_Observer):
    """Analyzes the reads and writes of list-append transactions.

    longest: key → (micro-operation, elements) of the key's longest read
    by:      version → the transaction that appended it
    """

    def prepare(self, acknowledged: Sequence[int]) -> None:
        # Where reads may see what never committed, only committed elements are compared.
        alive = {OK} if self.dirty else {OK, INFO}
        self.by = {
            version: next(t for t in may if self.status[t] in alive)
            for (_, version), may in self.wrote.items()
            if any(self.status[t] in alive for t in may)
        }
        self.hidden = {v for _, v in self.wrote if v not in self.by} if self.dirty else set()
        self.longest: dict[int, tuple[int, list[int]]] = {}
        for t in acknowledged:
            for j in self.c.micro_ops(t):
                if self.f[j] == READ:
                    elements = self._elements(j)
                    if len(elements) > len(self.longest.get(self.key[j], (j, []))[1]):
                        self.longest[self.key[j]] = j, elements

    def _elements(self, j: int) -> list[int]:
        elements = self.c.read(j)
        return [v for v in elements if v not in self.hidden] if self.hidden else elements

    def read_all(self, t: int) -> None:
        own: dict[int, list[int]] = defaultdict(list)
        seen: dict[int, list[int]] = {}
        for j in self.c.micro_ops(t):
            key = self.key[j]
            if self.f[j] == WRITE:
                own[key].append(self.version[j])
                continue
            elements = self._elements(j)
            if not self._exist(t, j, elements):
                continue
            mine = own[key]
            if mine and not (elements and elements[-1] == mine[-1] and _within(mine, elements)):
                self.report("internal", t, j, f"although it had appended {self.value(mine[-1])} before")
                continue
            before = seen.get(key)
            if before is not None and elements != before + [v for v in mine if v not in before]:
                self.unrepeatable(t, j, listed_values(self.c, before))
            seen[key] = elements
            base = elements[: elements.index(mine[0])] if mine else elements
            self._read(t, j, base)

    def _exist(self, t: int, j: int, elements: list[int]) -> bool:
        """Return whether the `elements` that read `j` returned are a possible state of the list."""
        first, longest = self.longest.get(self.key[j], (j, elements))
        if elements != longest[: len(elements)]:
            other = self.c.transaction_of(first)
            text = f"and {read_in_words(self.c, first)}: a list that only grows cannot have been both"
            self._disagree(t, j, text, other)
        elif j != first:
            return True  # what is wrong with its elements is reported of the longest read
        for version in elements:
            if version not in self.by:
                self.unwritten(t, j, version)
                return False
            if len(self.wrote[self.key[j], version]) > 1:
                alive = [by for by in self.wrote[self.key[j], version] if self.status[by] != FAIL]
                if len(alive) > 1:
                    self.facts.unknown = (
                        f"{self.value(version)} was appended to a list more than once, and reads cannot tell"
                        " which is which; give every append a value of its own"
                    )
        if self.facts.unknown:
            return True
        if len(set(elements)) < len(elements):
            self.report("duplicate-elements", t, j, "with an element twice that was appended once")
            return False
        self._check_appends(t, j, elements)
        if not self.dirty:
            self.facts.committed.update(self.by[version] for version in elements)
        return True

    def _check_appends(self, t: int, j: int, elements: list[int]) -> None:
        """Check that the elements which a read shows from each transaction are a prefix of its appends to the list."""
        rest: dict[int, Iterator[int]] = {}
        for version in elements:
            by = self.by[version]
            if by not in rest:
                rest[by] = (self.version[i] for i in self.c.micro_ops(by) if self._appends(i, self.key[j]))
            right = next(rest[by])
            if version != right and by != t:
                text = (
                    f"although {named(self.c, by)} appended {self.value(right)} before {self.value(version)}"
                )
                self._disagree(t, j, text, by)
                return

    def _appends(self, i: int, key: int) -> bool:
        return self.f[i] == WRITE and self.key[i] == key

    def _disagree(self, t: int, j: int, text: str, other: int) -> None:
        """Report a read whose list contradicts the order of appends that another transaction shows.

        If the model allows dirty reads, make the result unknown instead.
        """
        if self.dirty:
            self.facts.unknown = f"{read_in_words(self.c, j)}, {text}; uncommitted writes may explain it"
        else:
            self.report("incompatible-order", t, j, text, other)

    def _read(self, t: int, j: int, elements: list[int]) -> None:
        if not elements:
            self.note(t, j, INITIAL)
            return
        last = elements[-1]
        key = self.key[j]
        later = [self.version[i] for i in range(j + 1, self.first[t + 1]) if self.key[i] == key]
        early = [version for version in later if version >= 0 and version in elements]
        if early:
            self.unwritten(t, j, early[0])
        elif last in self.by and self.last[key, self.by[last]] != last:
            self.intermediate(t, j, last, self.by[last])
        elif last in self.by:
            self.note(t, j, self.by[last])

    def finish(self) -> None:
        facts = self.facts
        for key, writers in facts.writers.items():
            _, longest = self.longest.get(key, (-1, []))
            seen = set(longest)
            order = [self.by[version] for version in longest if version in self.by]
            facts.orders[key] = [
                t for t, before in zip(order, [INITIAL, *order], strict=False) if t != before
            ]
            facts.unseen[key] = [t for t in writers if self.last[key, t] not in seen]


def _within(some: Sequence[int], elements: Sequence[int]) -> bool:
    """Return whether `some` is a subsequence of `elements`."""
    rest = iter(elements)
    return all(version in rest for version in some)


def steps(facts: Facts) -> Iterator[Step]:
    """Yield the dependencies that the reads imply. They hold for every possible order of the remaining versions."""
    for key, order in facts.orders.items():
        yield from (Step(a, b, WW, key) for a, b in pairwise(order))
        if order:
            yield from (Step(order[-1], t, WW, key) for t in facts.unseen[key] if t != order[-1])
    missed = facts.model.includes("snapshot-isolation")
    for key, reads in facts.reads.items():
        yield from (Step(r.writer, r.transaction, WR, key, r.op) for r in reads if r.writer != INITIAL)
        if missed:
            yield from _overwritten(facts, key, reads)


def _overwritten(facts: Facts, key: int, reads: Sequence[Read]) -> Iterator[Step]:
    """Yield the rw dependencies from each reader to transactions that certainly wrote a later version of the key."""
    order = facts.orders.get(key, [])
    after = dict(pairwise([INITIAL, *order]))
    updates: dict[int, list[int]] = defaultdict(list)
    for read in reads:
        if read.updates:
            updates[read.writer].append(read.transaction)
    for read in reads:
        if read.writer in after:
            later = [after[read.writer]]
        elif key in facts.unseen:
            later = facts.unseen[key][:_LATER]
        else:
            later = (facts.writers[key] if read.writer == INITIAL else updates[read.writer])[:_LATER]
        yield from (Step(read.transaction, t, RW, key, read.op) for t in later if t != read.transaction)


def views(facts: Facts) -> Iterator[Step]:
    """Yield the dependencies between writers that a model with atomic views implies.

    Suppose a transaction reads a write of transaction A, and reads key k from transaction B. If A also wrote k, then A
    comes before B. If B is INITIAL, the transaction read the initial value of k, and so missed A's write.
    """
    if not facts.model.includes("monotonic-atomic-view"):
        return
    by: dict[int, list[Read]] = defaultdict(list)
    for reads in facts.reads.values():
        for read in reads:
            by[read.transaction].append(read)
    wrote = {(key, t) for key, writers in facts.writers.items() for t in writers}
    in_order = facts.model.rule == "monotonic-atomic-view"
    for reads in by.values():
        for one in reads:
            for other in reads:
                missed = other.writer != one.writer and (one.key, other.writer) in wrote
                if missed and (not in_order or other.op < one.op):
                    yield Step(other.writer, one.writer, VIEW, one.key, one.op)
