"""Finds what each transaction read and wrote, and the anomalies that a single read reveals."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise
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
from crosswind.checkers.transactions.order import Precedence
from crosswind.checkers.transactions.words import listed_values, named, op_of, read_in_words
from crosswind.checkers.verdict import INITIAL_FLAG, Anomaly
from crosswind.checkers.words import literal

# How many anomalies of one kind are reported.
_MAX_EXAMPLES = 5
# How many later writers of a key get an rw dependency from one read at once. The search adds others where needed.
_MAX_LATER_WRITERS = 50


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
    observer = _ListObserver if columns.kind == "list-append" else _RegisterObserver
    return observer(columns, model, chosen or {}).run()


class _Observer:
    """Goes through the reads of all acknowledged transactions, and collects the Facts.

    Transactions, micro-operations (`op`), keys and versions are numbers, which index the lists from `columns`.
    """

    def __init__(self, columns: TransactionColumns, model: Model, chosen: Mapping[int, int]) -> None:
        self.columns = columns
        self.chosen = chosen
        self.facts = Facts(columns, model)
        self.allows_dirty_reads = not model.includes("read-committed")
        # The columns, as lists. Transaction t has the micro-operations from first[t] up to first[t + 1].
        plain = columns.plain
        self.status = plain.status
        self.invoked = plain.invoked
        self.returned = plain.returned
        self.first = plain.first
        self.f = plain.f
        self.key = plain.key
        self.version = plain.version
        self.counts: dict[str, int] = defaultdict(int)  # of anomalies, by kind
        # {(key, version): the transactions that wrote it, once for each write, whether or not they committed}
        self.writers_of: dict[tuple[int, int], list[int]] = defaultdict(list)
        # {(key, transaction): the last version of the key that it wrote}
        self.last_written: dict[tuple[int, int], int] = {}

    def run(self) -> Facts:
        """Index all writes, judge all reads, and return the facts."""
        for transaction in range(self.columns.transactions):
            for op in self.columns.micro_ops(transaction):
                if self.f[op] == WRITE:
                    self.writers_of[self.key[op], self.version[op]].append(transaction)
                    self.last_written[self.key[op], transaction] = self.version[op]

        acknowledged = [transaction for transaction, status in enumerate(self.status) if status == OK]
        self.facts.committed.update(acknowledged)
        self.prepare(acknowledged)
        for transaction in acknowledged:
            self.read_all(transaction)

        # The reads have shown which of the crashed transactions committed.
        for key, transaction in self.last_written:
            if transaction in self.facts.committed:
                self.facts.writers[key].append(transaction)
        self.finish()
        return self.facts

    def prepare(self, acknowledged: Sequence[int]) -> None:
        """Look at all reads once before they are judged."""

    def read_all(self, transaction: int) -> None:
        """Judge a transaction's reads."""
        raise NotImplementedError

    def finish(self) -> None:
        """Derive the facts that depend on knowing all committed transactions."""

    def record_read(self, transaction: int, op: int, writer: int) -> None:
        """Record that the micro-operation `op` of a transaction read a version that `writer` wrote."""
        if self.allows_dirty_reads:
            return  # what was read may never have been committed
        if writer != INITIAL and self.status[writer] == INFO:
            self.facts.committed.add(writer)
        key = self.key[op]
        later_accesses = (self.f[i] for i in range(op + 1, self.first[transaction + 1]) if self.key[i] == key)
        is_followed_by_write = next(later_accesses, READ) == WRITE
        self.facts.reads[key].append(Read(transaction, key, writer, op, updates=is_followed_by_write))

    # Reporting anomalies.

    def value(self, version: int, key: int = -1) -> str:
        return literal(self.columns.value_name(version, key))

    def report_unrepeatable(self, transaction: int, op: int, before: str) -> None:
        if self.facts.model.includes("read-atomic"):
            self.report("non-repeatable-read", transaction, op, f"although it had read {before} before")

    def report_unwritten(self, transaction: int, op: int, version: int) -> None:
        """Report a read of a value that it cannot have got from another transaction that may have committed.

        There are three cases: nobody wrote the value, only the reader itself wrote it and did so later, or all other
        writers failed. The third case is no anomaly if the model allows dirty reads.
        """
        value = self.value(version)
        key = self.key[op]
        writers = self.writers_of.get((key, version), [])
        other_writers = [writer for writer in writers if writer != transaction]
        if not writers:
            may_be_initial = self.columns.kind == "rw-register" and not self.columns.initials
            hint = f"; if registers start at {value}, use {INITIAL_FLAG}" if may_be_initial else ""
            self.report("garbage-read", transaction, op, f"but no transaction wrote {value}{hint}")
        elif not other_writers:
            self.report("future-read", transaction, op, f"but wrote {value} only after that")
        elif not self.allows_dirty_reads:
            writer = other_writers[0]
            self.report(
                "G1a",
                transaction,
                op,
                f"but {value} was written by {named(self.columns, writer)}, which failed",
                writer,
            )

    def report_intermediate(self, transaction: int, op: int, version: int, writer: int) -> None:
        if not self.allows_dirty_reads:
            key = self.key[op]
            value = self.value(version)
            final = self.value(self.last_written[key, writer], key)
            text = (
                f"but {named(self.columns, writer)}, which wrote {value},"
                f" replaced it with {final} before it committed"
            )
            self.report("G1b", transaction, op, text, writer)

    def report(self, kind: str, transaction: int, op: int, text: str, *others: int) -> None:
        self.counts[kind] += 1
        if self.counts[kind] <= _MAX_EXAMPLES:
            ops = tuple(op_of(self.columns, involved) for involved in (transaction, *others))
            self.facts.anomalies.append(Anomaly(kind, f"{read_in_words(self.columns, op)}, {text}", ops))


class _RegisterObserver(_Observer):
    def read_all(self, transaction: int) -> None:
        """Judge each read of a transaction against its own writes, its earlier reads, and the writes of others."""
        own_writes: dict[int, int] = {}
        first_reads: dict[int, int] = {}
        for op in self.columns.micro_ops(transaction):
            key = self.key[op]
            version = self.version[op]
            if self.f[op] == WRITE:
                own_writes[key] = version
            elif key not in own_writes:
                first_read = first_reads.setdefault(key, version)
                if first_read != version:
                    self.report_unrepeatable(transaction, op, self.value(first_read, key))
                self._read(transaction, op, version)
            elif version != own_writes[key]:
                self.report(
                    "internal",
                    transaction,
                    op,
                    f"although it had written {self.value(own_writes[key], key)} before",
                )

    def _read(self, transaction: int, op: int, version: int) -> None:
        """Find the writer of the version that a read returned, and record the read or report an anomaly."""
        all_writers = dict.fromkeys(self.writers_of.get((self.key[op], version), ()))
        writers = [writer for writer in all_writers if writer != transaction and self.status[writer] != FAIL]
        # Sort the likeliest writer first. Of the writers that were invoked before the reader returned, the likeliest is
        # the writer that was invoked last.
        writers.sort(
            key=lambda writer: (self.invoked[writer] > self.returned[transaction], -self.invoked[writer])
        )

        candidates = [writer for writer in writers if self._may_have_read_from(transaction, writer)]
        if version == INITIAL:
            candidates.append(INITIAL)
        if not candidates:
            # Only writers that began after the reader returned are left. Such a read will show up as a cycle.
            candidates = writers
        if not candidates:
            self.report_unwritten(transaction, op, version)
            return

        # If values repeat, the caller tries the other candidates too, by passing them in `chosen`.
        if len(candidates) > 1:
            self.facts.unclear[op] = candidates
        writer = self.chosen.get(op, candidates[0])
        if writer != INITIAL and self.last_written[self.key[op], writer] != version:
            self.report_intermediate(transaction, op, version, writer)
        else:
            self.record_read(transaction, op, writer)

    def _may_have_read_from(self, reader: int, writer: int) -> bool:
        """Return whether real time allows the transaction `reader` to have read a write of `writer`."""
        must_respect_time = self.facts.model.time == REALTIME and not self.allows_dirty_reads
        return not (must_respect_time and self.invoked[writer] > self.returned[reader])


class _ListObserver(_Observer):
    """Analyzes the reads and writes of list-append transactions.

    longest:  key → (micro-operation, elements) of the key's longest read
    appender: version → the transaction that appended it, unless that transaction does not count as committed
    hidden:   the versions that are ignored in reads
    """

    def prepare(self, acknowledged: Sequence[int]) -> None:
        """Find the transaction that appended each element, and the longest read of each list."""
        # Where reads may see what never committed, only committed elements are compared.
        counted_statuses = {OK} if self.allows_dirty_reads else {OK, INFO}
        self.appender: dict[int, int] = {}
        for (_, version), writers in self.writers_of.items():
            for writer in writers:
                if self.status[writer] in counted_statuses:
                    self.appender[version] = writer
                    break
        self.hidden: set[int] = set()
        if self.allows_dirty_reads:
            self.hidden = {version for _, version in self.writers_of if version not in self.appender}

        self.longest: dict[int, tuple[int, list[int]]] = {}
        for transaction in acknowledged:
            for op in self.columns.micro_ops(transaction):
                if self.f[op] == READ:
                    elements = self._elements(op)
                    _, longest = self.longest.get(self.key[op], (op, []))
                    if len(elements) > len(longest):
                        self.longest[self.key[op]] = op, elements

    def _elements(self, op: int) -> list[int]:
        elements = self.columns.read(op)
        return [version for version in elements if version not in self.hidden] if self.hidden else elements

    def read_all(self, transaction: int) -> None:
        """Judge each read of a transaction against the longest read, its own appends, and its earlier reads."""
        appends_by_key: dict[int, list[int]] = defaultdict(list)
        last_reads: dict[int, list[int]] = {}  # by key
        for op in self.columns.micro_ops(transaction):
            key = self.key[op]
            if self.f[op] == WRITE:
                appends_by_key[key].append(self.version[op])
                continue
            elements = self._elements(op)
            if not self._check_elements(transaction, op, elements):
                continue

            # The read must show the transaction's own appends in order, and end with the last of them.
            own_appends = appends_by_key[key]
            shows_own_appends = not own_appends or (
                elements[-1:] == own_appends[-1:] and _is_subsequence(own_appends, elements)
            )
            if not shows_own_appends:
                self.report(
                    "internal",
                    transaction,
                    op,
                    f"although it had appended {self.value(own_appends[-1])} before",
                )
                continue

            # A repeatable read differs from the previous one only by the transaction's own appends.
            previous = last_reads.get(key)
            if previous is not None:
                new_own_appends = [version for version in own_appends if version not in previous]
                if elements != previous + new_own_appends:
                    self.report_unrepeatable(transaction, op, listed_values(self.columns, previous))
            last_reads[key] = elements

            # The part of the list before the transaction's own first append is the version that it read from others.
            from_others = elements[: elements.index(own_appends[0])] if own_appends else elements
            self._read(transaction, op, from_others)

    def _check_elements(self, transaction: int, op: int, elements: list[int]) -> bool:
        """Check the `elements` that a read returned, and report what is impossible about them.

        Return False if an element was never appended or occurs twice, so that the read cannot be judged any further.
        An order that contradicts other operations is reported too, but the result is then True.
        """
        # A list whose reads were all empty has no longest read, so this read stands in for it.
        longest_op, longest = self.longest.get(self.key[op], (op, elements))
        if elements != longest[: len(elements)]:
            other = self.columns.transaction_of(longest_op)
            text = (
                f"and {read_in_words(self.columns, longest_op)}: a list that only grows cannot have been both"
            )
            self._report_incompatible(transaction, op, text, other)
        elif op != longest_op:
            # This read is a prefix of the longest read. Its elements are checked when that read has its turn.
            return True

        for version in elements:
            if version not in self.appender:
                self.report_unwritten(transaction, op, version)
                return False
            writers = self.writers_of[self.key[op], version]
            if len(writers) > 1 and sum(self.status[writer] != FAIL for writer in writers) > 1:
                self.facts.unknown = (
                    f"{self.value(version)} was appended to a list more than once, and reads cannot tell"
                    " which is which; give every append a value of its own"
                )
        if self.facts.unknown:
            # The remaining checks need unique elements.
            return True

        if len(set(elements)) < len(elements):
            self.report("duplicate-elements", transaction, op, "with an element twice that was appended once")
            return False
        self._check_appends(transaction, op, elements)
        if not self.allows_dirty_reads:
            # A crashed transaction has committed if a read shows one of its elements.
            self.facts.committed.update(self.appender[version] for version in elements)
        return True

    def _check_appends(self, transaction: int, op: int, elements: list[int]) -> None:
        """Check that the elements which a read shows from each transaction are a prefix of its appends to the list."""
        # For each writer: its appends to this list that the read has not shown yet, in order.
        remaining_appends: dict[int, Iterator[int]] = {}
        for version in elements:
            writer = self.appender[version]
            if writer not in remaining_appends:
                remaining_appends[writer] = (
                    self.version[i]
                    for i in self.columns.micro_ops(writer)
                    if self._is_append_to(i, self.key[op])
                )
            expected = next(remaining_appends[writer])
            # The order of the reader's own appends is checked by `read_all`.
            if version != expected and writer != transaction:
                text = (
                    f"although {named(self.columns, writer)} appended {self.value(expected)} before"
                    f" {self.value(version)}"
                )
                self._report_incompatible(transaction, op, text, writer)
                return

    def _is_append_to(self, i: int, key: int) -> bool:
        return self.f[i] == WRITE and self.key[i] == key

    def _report_incompatible(self, transaction: int, op: int, text: str, other: int) -> None:
        """Report a read whose list contradicts the order of appends that another transaction shows.

        If the model allows dirty reads, make the result unknown instead.
        """
        if self.allows_dirty_reads:
            self.facts.unknown = (
                f"{read_in_words(self.columns, op)}, {text}; uncommitted writes may explain it"
            )
        else:
            self.report("incompatible-order", transaction, op, text, other)

    def _read(self, transaction: int, op: int, elements: list[int]) -> None:
        """Record which transaction's version of the list a read saw, or report an anomaly.

        elements: the result of the read, up to the reader's own appends
        """
        if not elements:
            self.record_read(transaction, op, INITIAL)
            return

        # The read must not show an element that its own transaction appends only later. The test `version >= 0` leaves
        # out the later reads, which have the version -1.
        key = self.key[op]
        later_versions = [
            self.version[i] for i in range(op + 1, self.first[transaction + 1]) if self.key[i] == key
        ]
        future_appends = [version for version in later_versions if version >= 0 and version in elements]
        last_element = elements[-1]
        if future_appends:
            self.report_unwritten(transaction, op, future_appends[0])
        elif last_element in self.appender:
            # The read saw the list as the writer of its last element left it. But if that writer went on to append more
            # elements, the read saw an intermediate state of the writer's transaction.
            writer = self.appender[last_element]
            if self.last_written[key, writer] != last_element:
                self.report_intermediate(transaction, op, last_element, writer)
            else:
                self.record_read(transaction, op, writer)

    def finish(self) -> None:
        facts = self.facts
        for key, writers in facts.writers.items():
            _, longest = self.longest.get(key, (-1, []))
            seen = set(longest)
            appenders = [self.appender[version] for version in longest if version in self.appender]
            facts.orders[key] = [writer for writer, _ in groupby(appenders)]  # without consecutive repeats
            facts.unseen[key] = [writer for writer in writers if self.last_written[key, writer] not in seen]


def _is_subsequence(some: Sequence[int], elements: Sequence[int]) -> bool:
    """Return whether `some` is a subsequence of `elements`."""
    rest = iter(elements)
    return all(version in rest for version in some)  # `in` consumes the iterator up to each match


def steps(facts: Facts) -> Iterator[Precedence]:
    """Yield the dependencies that the reads imply. They hold for every possible order of the remaining versions."""
    # The writers of a list are in the order that reads show. Those that no read shows come after the last of them.
    for key, order in facts.orders.items():
        yield from (Precedence(earlier, later, WW, key) for earlier, later in pairwise(order))
        if order:
            yield from (
                Precedence(order[-1], transaction, WW, key)
                for transaction in facts.unseen[key]
                if transaction != order[-1]
            )

    # Under weaker models, a read may miss a write, so rw dependencies do not have to hold.
    needs_rw = facts.model.includes("snapshot-isolation")
    for key, reads in facts.reads.items():
        yield from (
            Precedence(read.writer, read.transaction, WR, key, read.op)
            for read in reads
            if read.writer != INITIAL
        )
        if needs_rw:
            yield from _overwritten(facts, key, reads)


def _overwritten(facts: Facts, key: int, reads: Sequence[Read]) -> Iterator[Precedence]:
    """Yield the rw dependencies from each reader to transactions that certainly wrote a later version of the key."""
    order = facts.orders.get(key, [])
    next_writer = dict(pairwise([INITIAL, *order]))
    # {writer: the transactions that read its version and then wrote the key}
    updaters: dict[int, list[int]] = defaultdict(list)
    for read in reads:
        if read.updates:
            updaters[read.writer].append(read.transaction)

    for read in reads:
        if read.writer in next_writer:
            # Reads of the list show which version came next.
            later_writers = [next_writer[read.writer]]
        elif key in facts.unseen:
            # The read saw the last known version of a list, so all appends that no read shows came later.
            later_writers = facts.unseen[key][:_MAX_LATER_WRITERS]
        elif read.writer == INITIAL:
            # Every write of a register comes after its initial value.
            later_writers = facts.writers[key][:_MAX_LATER_WRITERS]
        else:
            # A transaction that read this version of a register and then wrote the key has written a later version.
            later_writers = updaters[read.writer][:_MAX_LATER_WRITERS]
        for writer in later_writers:
            if writer != read.transaction:
                yield Precedence(read.transaction, writer, RW, key, read.op)


def views(facts: Facts) -> Iterator[Precedence]:
    """Yield the dependencies between writers that a model with atomic views implies.

    Suppose that a transaction reads some write of transaction A, and reads key k from transaction B. If A also wrote k,
    then A comes before B. If B is INITIAL, that is impossible: the reader has missed A's write of k.
    """
    if not facts.model.includes("monotonic-atomic-view"):
        return
    reads_by_transaction: dict[int, list[Read]] = defaultdict(list)
    for reads in facts.reads.values():
        for read in reads:
            reads_by_transaction[read.transaction].append(read)
    writes = {(key, writer) for key, writers in facts.writers.items() for writer in writers}

    # A monotonic atomic view need only show the writes of transactions that earlier reads have seen.
    only_earlier_reads = facts.model.rule == "monotonic-atomic-view"
    for reads in reads_by_transaction.values():
        for read in reads:
            for other in reads:
                other_wrote_key = other.writer != read.writer and (read.key, other.writer) in writes
                if other_wrote_key and (not only_earlier_reads or other.op < read.op):
                    yield Precedence(other.writer, read.writer, VIEW, read.key, read.op)
