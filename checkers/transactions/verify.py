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

    order:     pairs (transaction, is_commit), where False stands for the transaction's start. Under models weaker than
               snapshot isolation, only the order of the commits matters. It defines the version order of every key
    writer_of: maps each register read (a micro-operation) to the transaction that wrote the value
    """
    acknowledged = {t for t in range(c.transactions) if c.plain.status[t] == OK}
    commits = [t for t, committed in order if committed]
    starts = [t for t, committed in order if not committed]
    if len(set(commits)) < len(commits) or set(commits) != set(starts) or not acknowledged <= set(commits):
        raise WrongOrderError("the order does not contain every acknowledged transaction exactly once")
    if model.time:
        _check_time(c, model.time, order)
    if model.includes("snapshot-isolation"):
        _run(c, order, alone=model.rule == "serializable")
    else:
        _Versions(c, model, commits, writer_of).check()


def _check_time(c: TransactionColumns, time: int, order: Sequence[tuple[int, bool]]) -> None:
    """Check that `order` keeps each process' transactions in sequence. If `time` is REALTIME, also check real time.

    If A returned before B was invoked, A must commit before B starts.
    """
    latest: dict[int | None, int] = defaultdict(lambda: -1)
    for t, committed in order:
        process = c.plain.process[t]
        invoked = c.plain.invoked[t]
        returned = c.plain.returned[t]
        if not committed:
            latest[process] = max(latest[process], invoked if invoked >= 0 else returned)
            latest[None] = max(latest[None], invoked)
        elif returned < max(latest[process], latest[None] if time == REALTIME else -1):
            raise WrongOrderError(
                f"{named(c, t)} is ordered after another transaction,"
                " but returned before that transaction was invoked"
            )


def _run(c: TransactionColumns, order: Sequence[tuple[int, bool]], *, alone: bool) -> None:
    """Replay the transactions in `order`. Each transaction reads the data that was committed when it started.

    alone: whether each transaction must commit before the next one starts
    """
    written: dict[int, list[int]] = defaultdict(list)
    # Each commit that wrote a key: its number, and how much was written by then.
    commits: dict[int, list[tuple[int, int]]] = defaultdict(lambda: [(0, 0)])
    snapshots: dict[int, int] = {}
    now = 0
    for t, committed in order:
        if not committed:
            if alone and snapshots:
                raise WrongOrderError(f"{named(c, t)} starts before the previous transaction has committed")
            snapshots[t] = now
            continue
        if t not in snapshots:
            raise WrongOrderError(f"{named(c, t)} commits before it starts")
        snapshot = snapshots.pop(t)
        own: dict[int, list[int]] = {}
        for j in c.micro_ops(t):
            key = c.plain.key[j]
            if c.plain.f[j] == WRITE:
                own.setdefault(key, []).append(c.plain.version[j])
            elif c.plain.status[t] == OK:
                size = next(size for at, size in reversed(commits[key]) if at <= snapshot)
                _check_read(c, j, written[key][:size] + own.get(key, []))
        now += 1
        for key, versions in own.items():
            if commits[key][-1][0] > snapshot:
                raise WrongOrderError(f"{named(c, t)} overwrote a version that it had not seen")
            written[key] += versions
            commits[key].append((now, len(written[key])))


def _check_read(c: TransactionColumns, j: int, written: Sequence[int]) -> None:
    if c.kind == "list-append":
        right = c.read(j) == written
    else:
        right = c.plain.version[j] == (written[-1] if written else INITIAL)
    if not right:
        raise WrongOrderError(
            f"{read_in_words(c, j)}, which differs from the key's value at that point of the order"
        )


class _Read(NamedTuple):
    """A read of data that other transactions wrote. `seen` is the number of the key's writers visible to the read."""

    op: int
    key: int
    seen: int


class _Versions:
    """Checks a version order against Adya's isolation levels, and against the models that require atomic views."""

    def __init__(
        self, c: TransactionColumns, model: Model, commits: Sequence[int], writer_of: Mapping[int, int]
    ) -> None:
        self.c = c
        self.model = model
        self.writer_of = writer_of
        self.place = {t: place for place, t in enumerate(commits)}
        # Of each key: its writers, the place of each among them, the last value of each, all they wrote,
        # and how much of it there was after each.
        self.writers: dict[int, list[int]] = defaultdict(list)
        self.number: dict[tuple[int, int], int] = {}
        self.written: dict[int, list[int]] = defaultdict(list)
        self.sizes: dict[int, dict[int, int]] = defaultdict(lambda: {0: 0})
        self.last: dict[tuple[int, int], int] = {}
        self.before: dict[int, set[int]] = defaultdict(set)
        for t in commits:
            own: dict[int, list[int]] = defaultdict(list)
            for j in c.micro_ops(t):
                if c.plain.f[j] == WRITE:
                    own[c.plain.key[j]].append(c.plain.version[j])
            for key, versions in own.items():
                self.before[t].update(self.writers[key][-1:])
                self.number[key, t] = len(self.writers[key])
                self.writers[key].append(t)
                self.written[key] += versions
                self.sizes[key][len(self.written[key])] = len(self.writers[key])
                self.last[key, t] = versions[-1]

    def check(self) -> None:
        reads = {t: list(self._reads(t)) for t in self.place if self.c.plain.status[t] == OK}
        for t, seen in reads.items():
            for read in seen:
                self._check_view(t, read, seen)
        if self.model.rule == "causal":
            self._check_causal(reads)

    def _check_causal(self, reads: Mapping[int, Sequence[_Read]]) -> None:
        """Check that no read misses a write in its transaction's causal past."""
        sessions: dict[int, list[int]] = defaultdict(list)
        previous: dict[int, list[int]] = {}
        for t in sorted(self.place):
            session = sessions[self.c.plain.process[t]]
            previous[t] = session[-1:]
            if t in reads:
                session.append(t)
        for session in sessions.values():
            self._check_session(session, previous, reads)

    def _check_session(
        self, session: Sequence[int], previous: Mapping[int, list[int]], reads: Mapping[int, Sequence[_Read]]
    ) -> None:
        """Check that no read of one session misses a write in its causal past.

        The causal past only grows within a session, so each transaction in it is visited once. The traversal goes no
        further back than the earliest write that one of the session's reads missed.
        """
        c = self.c
        missed = (w for t in session for r in reads[t] for w in self.writers[r.key][r.seen : r.seen + 1])
        first = min(map(self.place.__getitem__, missed), default=len(self.place))
        # Of each key: how many writers a read must see, and how many of a list's were walked.
        due: dict[int, int] = defaultdict(int)
        walked: dict[int, int] = defaultdict(int)
        reached: set[int] = set()

        def causes(t: int) -> Iterator[int]:
            yield from previous[t]
            for _, key, seen in reads.get(t, ()):
                yield from self.writers[key][
                    walked[key] if c.kind == "list-append" else max(seen - 1, 0) : seen
                ]
                walked[key] = max(walked[key], seen)

        for t in session:
            waiting = list(causes(t))
            while waiting:
                cause = waiting.pop()
                if cause not in reached and self.place[cause] >= first:
                    reached.add(cause)
                    waiting += causes(cause)
                    for key in map(c.plain.key.__getitem__, c.micro_ops(cause)):
                        due[key] = max(due[key], self.number.get((key, cause), -1) + 1)
            if any(read.seen < due[read.key] for read in reads[t]):
                raise WrongOrderError(f"{named(c, t)} missed a write that causally precedes it")

    def _reads(self, t: int) -> Iterator[_Read]:
        c = self.c
        own: dict[int, list[int]] = defaultdict(list)
        for j in c.micro_ops(t):
            key = c.plain.key[j]
            if c.plain.f[j] == WRITE:
                own[key].append(c.plain.version[j])
                continue
            seen = self._seen(j, key, own[key])
            if seen is None or (seen and self.place[self.writers[key][seen - 1]] > self.place[t]):
                raise WrongOrderError(f"{read_in_words(c, j)}, which no transaction before it had committed")
            if seen and self.model.includes("read-committed"):
                self.before[t].add(self.writers[key][seen - 1])
            if c.kind == "list-append" or not own[key]:
                yield _Read(j, key, seen)

    def _seen(self, j: int, key: int, own: list[int]) -> int | None:
        """Return how many of the key's writers the read `j` saw; None if the version order cannot explain it."""
        c = self.c
        dirty = not self.model.includes("read-committed")
        if c.kind == "list-append":
            elements = c.read(j)
            if dirty:
                elements = [version for version in elements if version in self.written[key]]
            size = len(elements) - len(own)
            if size < 0 or elements != self.written[key][:size] + own:
                return 0 if dirty and elements == self.written[key][: len(elements)] else None
            return 0 if dirty else self.sizes[key].get(size)
        version = c.plain.version[j]
        if own or dirty:
            return 0 if not own or version == own[-1] else None
        writer = self.writer_of.get(j, INITIAL)
        if version != self.last.get((key, writer), INITIAL):
            return None
        return 0 if writer == INITIAL else self.number[key, writer] + 1

    def _check_view(self, t: int, read: _Read, reads: Collection[_Read]) -> None:
        """Raise WrongOrderError if `read` missed a write that the model requires transaction `t` to see."""
        c = self.c
        model = self.model
        writers = self.writers[read.key]
        missed = next(iter(writers[read.seen : read.seen + 1]), t)
        following = (
            c.plain.f[i] for i in range(read.op + 1, c.plain.first[t + 1]) if c.plain.key[i] == read.key
        )
        if model.includes("cursor-stability") and next(following, READ) == WRITE and missed != t:
            raise WrongOrderError(f"{named(c, t)} overwrote a version that it had not seen")
        if model.includes("read-atomic") and any(
            each.key == read.key and each.seen != read.seen for each in reads
        ):
            raise WrongOrderError(f"{named(c, t)} saw two different versions of the same key")
        if model.includes("monotonic-atomic-view"):
            for other in reads:
                if other.seen and (model.includes("read-atomic") or other.op < read.op):
                    writer = self.writers[other.key][other.seen - 1]
                    if writer != t and self.number.get((read.key, writer), -1) >= read.seen:
                        raise WrongOrderError(
                            f"{named(c, t)} saw one write of a transaction, but missed another of its writes"
                        )
        if model.includes("consistent-view") and missed != t and self._follows(t, missed):
            raise WrongOrderError(f"{named(c, t)} missed a write of a transaction that it depends on")

    def _follows(self, t: int, missed: int) -> bool:
        """Return whether a path of ww and wr dependencies leads from the transaction `missed` to transaction `t`."""
        first = self.place[missed]
        reached = {t}
        waiting = [t]
        while waiting and missed not in reached:
            for before in self.before[waiting.pop()]:
                if before not in reached and self.place[before] >= first:
                    reached.add(before)
                    waiting.append(before)
        return missed in reached
