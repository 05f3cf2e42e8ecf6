"""Verifies an order of transactions by replaying it, independently of the dependency graph and the anomaly search."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from crosswind.checkers.transactions.codes import INITIAL, OK, READ, REALTIME, WRITE
from crosswind.checkers.transactions.columns import TransactionColumns
from crosswind.checkers.transactions.consistency import Model
from crosswind.checkers.transactions.words import named, read_in_words


class WrongOrderError(Exception):
    """Raised if an order of transactions does not explain the history. The one-line message says where it fails."""


def verify(
    c: TransactionColumns, model: Model, order: Sequence[tuple[int, bool]], writer_of: Mapping[int, int]
) -> None:
    """Raise WrongOrderError unless the order shows that the history satisfies the model.

    c:         the transactions
    order:     pairs (transaction, is_commit), where False stands for the transaction's start. Under models weaker than
               snapshot isolation, only the order of the commits matters. It defines the version order of every key
    writer_of: maps each register read (a micro-operation) to the transaction that wrote the value
    """
    acknowledged = {transaction for transaction in range(c.transactions) if c.plain.status[transaction] == OK}
    commits = [transaction for transaction, is_commit in order if is_commit]
    starts = [transaction for transaction, is_commit in order if not is_commit]
    if len(set(commits)) < len(commits) or set(commits) != set(starts) or not acknowledged <= set(commits):
        raise WrongOrderError("the order does not contain every acknowledged transaction exactly once")
    if model.time:  # 0 if the model demands neither the order of each process nor real time
        _check_time(c, model.time, order)
    if model.includes("snapshot-isolation"):
        _replay(c, order, is_serial=model.rule == "serializable")
    else:
        _VersionOrder(c, model, commits, writer_of).check()


def _check_time(columns: TransactionColumns, time: int, order: Sequence[tuple[int, bool]]) -> None:
    """Check that `order` keeps each process' transactions in sequence. If `time` is REALTIME, also check real time.

    If A returned before B was invoked, A must commit before B starts.
    """
    # The latest invocation among the transactions that have started so far: overall, and by process.
    latest = -1
    latest_by_process: dict[int, int] = defaultdict(lambda: -1)
    for transaction, is_commit in order:
        process = columns.plain.process[transaction]
        invoked = columns.plain.invoked[transaction]
        returned = columns.plain.returned[transaction]
        if not is_commit:
            began = invoked if invoked >= 0 else returned  # a history may have only completions
            latest_by_process[process] = max(latest_by_process[process], began)
            latest = max(latest, invoked)
        elif returned < latest_by_process[process] or (time == REALTIME and returned < latest):
            raise WrongOrderError(
                f"{named(columns, transaction)} is ordered after another transaction,"
                " but returned before that transaction was invoked"
            )


def _replay(columns: TransactionColumns, order: Sequence[tuple[int, bool]], *, is_serial: bool) -> None:
    """Replay the transactions in `order`. Each transaction reads the data that was committed when it started.

    is_serial: whether each transaction must commit before the next one starts
    """
    written: dict[int, list[int]] = defaultdict(list)  # {key: its committed versions, in order}
    # {key: (the number of a commit that wrote it, how many versions it had after that commit)}
    commits: dict[int, list[tuple[int, int]]] = defaultdict(lambda: [(0, 0)])
    snapshots: dict[int, int] = {}  # {running transaction: the number of commits before its start}
    commit_count = 0
    for transaction, is_commit in order:
        if not is_commit:
            if is_serial and snapshots:
                raise WrongOrderError(
                    f"{named(columns, transaction)} starts before the previous transaction has committed"
                )
            snapshots[transaction] = commit_count
            continue
        if transaction not in snapshots:
            raise WrongOrderError(f"{named(columns, transaction)} commits before it starts")

        snapshot = snapshots.pop(transaction)
        own_writes: dict[int, list[int]] = {}
        for op in columns.micro_ops(transaction):
            key = columns.plain.key[op]
            if columns.plain.f[op] == WRITE:
                own_writes.setdefault(key, []).append(columns.plain.version[op])
            elif columns.plain.status[transaction] == OK:
                # The snapshot has the versions that the key had after its last commit before the transaction's start.
                visible = next(size for commit, size in reversed(commits[key]) if commit <= snapshot)
                _check_read(columns, op, written[key][:visible] + own_writes.get(key, []))

        commit_count += 1
        for key, versions in own_writes.items():
            last_commit, _ = commits[key][-1]
            if last_commit > snapshot:
                raise WrongOrderError(
                    f"{named(columns, transaction)} overwrote a version that it had not seen"
                )
            written[key] += versions
            commits[key].append((commit_count, len(written[key])))


def _check_read(columns: TransactionColumns, op: int, written: Sequence[int]) -> None:
    if columns.kind == "list-append":
        is_correct = columns.read(op) == written
    else:
        is_correct = columns.plain.version[op] == (written[-1] if written else INITIAL)
    if not is_correct:
        raise WrongOrderError(
            f"{read_in_words(columns, op)}, which differs from the key's value at that point of the order"
        )


class _Read(NamedTuple):
    """A read of data that other transactions wrote. `seen` is the number of the key's writers visible to the read."""

    op: int
    key: int
    seen: int


class _VersionOrder:
    """Checks a version order against Adya's isolation levels, and against the models that require atomic views.

    commit_index:  {transaction: its position in the order of commits}
    writers:       {key: the transactions that wrote it, in order}
    writer_index:  {(key, transaction): its position in that list}
    written:       {key: all versions that were written to it, in order}
    writer_counts: {key: {a number of versions: the number of writers that wrote exactly that many}}
    last_written:  {(key, transaction): the last version of the key that it wrote}
    predecessors:  {transaction: those from which it has a ww or wr dependency}
    """

    def __init__(
        self, columns: TransactionColumns, model: Model, commits: Sequence[int], writer_of: Mapping[int, int]
    ) -> None:
        self.columns = columns
        self.model = model
        self.writer_of = writer_of
        self.commit_index = {transaction: index for index, transaction in enumerate(commits)}
        self.writers: dict[int, list[int]] = defaultdict(list)
        self.writer_index: dict[tuple[int, int], int] = {}
        self.written: dict[int, list[int]] = defaultdict(list)
        self.writer_counts: dict[int, dict[int, int]] = defaultdict(lambda: {0: 0})
        self.last_written: dict[tuple[int, int], int] = {}
        self.predecessors: dict[int, set[int]] = defaultdict(set)

        for transaction in commits:
            own_writes: dict[int, list[int]] = defaultdict(list)
            for op in columns.micro_ops(transaction):
                if columns.plain.f[op] == WRITE:
                    own_writes[columns.plain.key[op]].append(columns.plain.version[op])
            for key, versions in own_writes.items():
                # The key's previous writer, if there is one, has a ww dependency to this transaction.
                self.predecessors[transaction].update(self.writers[key][-1:])
                self.writer_index[key, transaction] = len(self.writers[key])
                self.writers[key].append(transaction)
                self.written[key] += versions
                self.writer_counts[key][len(self.written[key])] = len(self.writers[key])
                self.last_written[key, transaction] = versions[-1]

    def check(self) -> None:
        reads = {
            transaction: list(self._reads(transaction))
            for transaction in self.commit_index
            if self.columns.plain.status[transaction] == OK
        }
        for transaction, its_reads in reads.items():
            for read in its_reads:
                self._check_view(transaction, read, its_reads)
        if self.model.rule == "causal":
            self._check_causal(reads)

    def _check_causal(self, reads: Mapping[int, Sequence[_Read]]) -> None:
        """Check that no read misses a write in its transaction's causal past."""
        sessions: dict[int, list[int]] = defaultdict(list)  # {process: its acknowledged transactions}
        previous: dict[int, list[int]] = {}  # {transaction: the previous one of its session, if any}
        for transaction in sorted(self.commit_index):
            session = sessions[self.columns.plain.process[transaction]]
            previous[transaction] = session[-1:]
            if transaction in reads:
                session.append(transaction)
        for session in sessions.values():
            self._check_session(session, previous, reads)

    def _check_session(
        self, session: Sequence[int], previous: Mapping[int, list[int]], reads: Mapping[int, Sequence[_Read]]
    ) -> None:
        """Check that no read of one session misses a write in its causal past.

        The causal past only grows within a session, so each transaction in it is visited once. The traversal goes no
        further back than the earliest write that one of the session's reads missed.

        session:  the acknowledged transactions of one process, in order
        previous: {transaction: a list with the previous transaction of its session, or an empty list}
        reads:    {acknowledged transaction: its reads}
        """
        columns = self.columns
        # Find the earliest writer that any read of the session missed, as an index in the order of commits. If no read
        # missed a write, the index stays past the end, and the traversal below visits no transaction.
        earliest_missed = len(self.commit_index)
        for transaction in session:
            for read in reads[transaction]:
                missed = self._first_missed(read)
                if missed is not None:
                    earliest_missed = min(earliest_missed, self.commit_index[missed])

        # By key: how many of its writers a read must see.
        must_see: dict[int, int] = defaultdict(int)
        # By key of a list: how many of its writers `causes` has yielded already. It does not yield them again.
        yielded: dict[int, int] = defaultdict(int)

        def causes(transaction: int) -> Iterator[int]:
            """Yield the direct causes: for a list all writers that a read saw, and for a register the last."""
            yield from previous[transaction]
            for _, key, seen in reads.get(transaction, ()):
                start = yielded[key] if columns.kind == "list-append" else max(seen - 1, 0)
                yield from self.writers[key][start:seen]
                yielded[key] = max(yielded[key], seen)

        causal_past: set[int] = set()
        for transaction in session:
            unvisited = list(causes(transaction))
            while unvisited:
                cause = unvisited.pop()
                if cause not in causal_past and self.commit_index[cause] >= earliest_missed:
                    causal_past.add(cause)
                    unvisited += causes(cause)
                    for op in columns.micro_ops(cause):
                        key = columns.plain.key[op]
                        writer_index = self.writer_index.get((key, cause))
                        if writer_index is not None:
                            # The cause wrote this key, so reads must see its write and those of all earlier writers.
                            must_see[key] = max(must_see[key], writer_index + 1)
            if any(read.seen < must_see[read.key] for read in reads[transaction]):
                raise WrongOrderError(
                    f"{named(columns, transaction)} missed a write that causally precedes it"
                )

    def _first_missed(self, read: _Read) -> int | None:
        """Return the first writer of the key that the read did not see, or None if it saw them all."""
        writers = self.writers[read.key]
        return writers[read.seen] if read.seen < len(writers) else None

    def _reads(self, transaction: int) -> Iterator[_Read]:
        """Yield the transaction's reads of other transactions' data, and record their wr dependencies.

        Raises WrongOrderError if a read does not match the versions that were committed before the transaction.
        """
        columns = self.columns
        own_writes: dict[int, list[int]] = defaultdict(list)
        for op in columns.micro_ops(transaction):
            key = columns.plain.key[op]
            if columns.plain.f[op] == WRITE:
                own_writes[key].append(columns.plain.version[op])
                continue

            seen = self._writers_seen(op, key, own_writes[key])
            # `seen` is the number of the key's writers that the read saw, or None if the read is impossible. `writer`
            # is the last of them, if there is any.
            writer = self.writers[key][seen - 1] if seen else None
            commits_later = writer is not None and self.commit_index[writer] > self.commit_index[transaction]
            if seen is None or commits_later:
                raise WrongOrderError(
                    f"{read_in_words(columns, op)}, which no transaction before it had committed"
                )
            if writer is not None and self.model.includes("read-committed"):
                self.predecessors[transaction].add(writer)
            # After the transaction's own write, a read of a register shows nothing of other transactions.
            if columns.kind == "list-append" or not own_writes[key]:
                yield _Read(op, key, seen)

    def _writers_seen(self, op: int, key: int, own_writes: list[int]) -> int | None:
        """Return how many of the key's writers the read `op` saw; None if the version order cannot explain it.

        Return 0 for a valid read that says nothing about other writers: it may be dirty, or shows only an own write.
        """
        allows_dirty_reads = not self.model.includes("read-committed")
        if self.columns.kind == "list-append":
            elements = self.columns.read(op)
            written = self.written[key]
            if allows_dirty_reads:
                elements = [version for version in elements if version in written]
            # The read must show a prefix of the committed list, followed by the transaction's own appends.
            prefix_length = len(elements) - len(own_writes)
            is_explained = prefix_length >= 0 and elements == written[:prefix_length] + own_writes
            if allows_dirty_reads:
                # With dirty reads, any prefix of the committed list is valid too. The transaction's own appends may
                # then stand anywhere in the result.
                return 0 if is_explained or elements == written[: len(elements)] else None
            # A prefix that ends among the appends of one transaction is not in `writer_counts`, which gives None.
            return self.writer_counts[key].get(prefix_length) if is_explained else None

        version = self.columns.plain.version[op]
        if own_writes:
            return 0 if version == own_writes[-1] else None
        if allows_dirty_reads:
            return 0
        writer = self.writer_of.get(op, INITIAL)
        if version != self.last_written.get((key, writer), INITIAL):
            return None
        return 0 if writer == INITIAL else self.writer_index[key, writer] + 1

    def _check_view(self, transaction: int, read: _Read, reads: Collection[_Read]) -> None:
        """Raise WrongOrderError if `read` missed a write that the model requires its transaction to see.

        reads: all reads of that transaction
        """
        columns = self.columns
        plain = columns.plain
        model = self.model
        missed = self._first_missed(read)
        if missed == transaction:
            missed = None  # the transaction itself wrote the next version

        # Cursor stability: a transaction must not overwrite a key whose newer version it has missed.
        if model.includes("cursor-stability") and missed is not None:
            later_accesses = (
                plain.f[i]
                for i in range(read.op + 1, plain.first[transaction + 1])
                if plain.key[i] == read.key
            )
            if next(later_accesses, READ) == WRITE:
                raise WrongOrderError(
                    f"{named(columns, transaction)} overwrote a version that it had not seen"
                )

        # Read atomic: all reads of one key see the same version.
        is_atomic = model.includes("read-atomic")
        if is_atomic and any(other.key == read.key and other.seen != read.seen for other in reads):
            raise WrongOrderError(f"{named(columns, transaction)} saw two different versions of the same key")

        # Atomic views: whoever saw one write of a transaction must see its other writes too. If views are only
        # monotonic, that holds for later reads only. `seen` counts the writers of a key that a read saw.
        if model.includes("monotonic-atomic-view"):
            for other in reads:
                if other.seen and (is_atomic or other.op < read.op):
                    writer = self.writers[other.key][other.seen - 1]
                    # `read` saw the writers of its key with an index below `read.seen`, and missed all later writers.
                    writer_index = self.writer_index.get((read.key, writer))
                    has_missed_writer = writer_index is not None and writer_index >= read.seen
                    if writer != transaction and has_missed_writer:
                        raise WrongOrderError(
                            f"{named(columns, transaction)} saw one write of a transaction,"
                            " but missed another of its writes"
                        )

        if model.includes("consistent-view") and missed is not None and self._depends_on(transaction, missed):
            raise WrongOrderError(
                f"{named(columns, transaction)} missed a write of a transaction that it depends on"
            )

    def _depends_on(self, transaction: int, other: int) -> bool:
        """Return whether a path of ww and wr dependencies leads from `other` to `transaction`."""
        min_index = self.commit_index[other]
        reached = {transaction}
        unvisited = [transaction]
        while unvisited and other not in reached:
            for predecessor in self.predecessors[unvisited.pop()]:
                if predecessor not in reached and self.commit_index[predecessor] >= min_index:
                    reached.add(predecessor)
                    unvisited.append(predecessor)
        return other in reached
