"""Long fork: two reads see two writes in opposite orders.

Snapshot isolation forbids this anomaly, and parallel snapshot isolation allows it (Sovran et al., "Transactional
storage for geo-replicated systems", 2011, §3).

This follows Jepsen's long-fork test. Each key is written once, by a transaction [["w", key, value]]. It is read
together with the other keys of its group, by a transaction [["r", key, value or nil] …].

Take two reads of the same keys. If the writes take effect in a single order, one read must see all writes that the
other read sees. If each read has seen a write that the other has not, no such order exists.

A read of a value that no transaction wrote is an anomaly too.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from crosswind.checkers.classics.calls import acknowledged, failure, identity, named
from crosswind.checkers.history import Call, History, HistoryError, Op
from crosswind.checkers.op import is_list
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count

NAME = "long-fork"
Group = frozenset[Hashable]


def long_fork(history: History) -> Verdict:
    """Look for long forks among the reads that read exactly the same keys.

    In a long fork, one read sees write A but not write B, and another read sees B but not A.

    Raises HistoryError for an operation that is not a list of "r" and "w" micro-operations.
    """
    calls = list(history.calls())
    writes = _Writes.of(calls)
    # Operations may have any name. A read is any acknowledged transaction that has only "r" micro-operations.
    reads = []
    for f in {call.invoke.f for call in calls}:
        reads += [read for read in _reads(acknowledged(calls, f)) if read.keys]
    reads.sort(key=lambda read: read.op.index)

    # Reads can be compared only if they read the same keys, and each of those was written at most once.
    rewritten_keys = {key for key, ops in writes.by_key.items() if len(ops) > 1}
    groups: dict[Group, list[_Read]] = {}
    for read in reads:
        if len(read.keys) > 1 and rewritten_keys.isdisjoint(read.keys):
            groups.setdefault(read.group, []).append(read)
    judged_groups = [members for members in groups.values() if len(members) > 1]
    judged_reads = [read for members in judged_groups for read in members]

    anomalies: list[Anomaly] = []
    for members in judged_groups:
        anomalies += _forks(members, writes.by_key)
    # A read must not see a (key, value) that no transaction can have written.
    for read in reads:
        for key, value in read.seen.items() - writes.possible:
            anomalies.append(_unexpected(read, key, writes.failed.get((key, value))))

    unknown = []
    if rewritten_keys:
        unknown.append(f"reads of {count(len(rewritten_keys), 'key')} with several writes cannot be compared")
    vacuous = []
    if not judged_reads:
        vacuous.append("no two reads of the same keys were answered")
    elif not any(read.seen for read in judged_reads):
        vacuous.append("no read of a group of keys saw a write")
    return conclude(
        NAME,
        f"{count(len(judged_reads), 'read')} of {count(len(judged_groups), 'group')} of keys; each group's"
        " writes were seen in one order",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=vacuous,
        evidence={
            "reads": len(reads),
            "groups": len(groups),
            "group_sizes": sorted({len(group) for group in groups}),
            # An early read saw none of the writes of its keys, and a late read saw all of them.
            "early_reads": sum(not read.seen for read in reads),
            "late_reads": sum(len(read.seen) == len(read.keys) for read in reads),
        },
    )


@dataclass(frozen=True, slots=True)
class _Writes:
    """The writes of a history. Keys and values are given by their `identity`.

    by_key:   the invocations of the writes that did not fail
    possible: (key, value) of those writes
    failed:   the completion of each failed write, by (key, value)
    """

    by_key: dict[Hashable, list[Op]]
    possible: set[tuple[Hashable, Hashable]]
    failed: dict[tuple[Hashable, Hashable], Op]

    @classmethod
    def of(cls, calls: Sequence[Call]) -> _Writes:
        writes = cls(by_key={}, possible=set(), failed={})
        for call in calls:
            for kind, key, value in _micro_ops(call.invoke):
                if kind != "w":
                    continue
                if call.type == "fail" and call.completion is not None:
                    writes.failed[identity(key), identity(value)] = call.completion
                else:
                    writes.by_key.setdefault(identity(key), []).append(call.invoke)
                    writes.possible.add((identity(key), identity(value)))
        return writes


@dataclass(frozen=True, slots=True)
class _Read:
    """A read of one group of keys.

    keys: maps the `identity` of each key to the original key in the history
    seen: the values of the keys that had been written
    """

    op: Op
    keys: dict[Hashable, Any]
    seen: dict[Hashable, Hashable]

    @property
    def group(self) -> Group:
        return frozenset(self.keys)


def _unexpected(read: _Read, key: Hashable, refused: Op | None) -> Anomaly:
    why = "that no transaction wrote"
    if refused is not None:
        why = f"whose write is recorded as failed{failure(refused)}"
    message = f"{named(read.op)} saw a value of key {read.keys[key]!r} {why}"
    return Anomaly("unexpected-value", message, (read.op.index,), time_ns=read.op.time_ns)


def _reads(pairs: Iterator[tuple[Op, Op]]) -> Iterator[_Read]:
    for invoke, completion in pairs:
        steps = list(_micro_ops(completion))
        if all(kind == "r" for kind, _, _ in steps):
            keys = {identity(key): key for _, key, _ in steps}
            seen = {identity(key): identity(value) for _, key, value in steps if value is not None}
            yield _Read(invoke, keys, seen)


def _micro_ops(op: Op) -> Iterator[tuple[str, Any, Any]]:
    steps = op.value if isinstance(op.value, list | tuple) else [None]
    for step in steps:
        if not is_list(step) or len(step) != 3 or step[0] not in ("r", "w"):
            raise HistoryError(
                f"op {op.index}: {op.f} has {op.value!r:.60} where long-fork expects a transaction, a list of"
                ' ["r", key, value or null] and ["w", key, value]'
            )
        yield step[0], step[1], step[2]


def _forks(members: Sequence[_Read], writers: dict[Hashable, list[Op]]) -> Iterator[Anomaly]:
    """Yield the long forks among the reads of one group of keys.

    The reads are sorted by how many writes they saw. Without a fork, each has seen all writes that the previous one
    saw, so it is enough to compare neighbours.
    """
    # {the keys whose writes a read saw: the first such read}
    distinct_reads: dict[frozenset[Hashable], _Read] = {}
    for read in members:
        distinct_reads.setdefault(frozenset(read.seen), read)
    for fewer_keys, more_keys in pairwise(sorted(distinct_reads, key=len)):
        if not fewer_keys <= more_keys:
            first_key = min(fewer_keys - more_keys, key=repr)
            second_key = min(more_keys - fewer_keys, key=repr)
            yield _fork(distinct_reads[fewer_keys], first_key, distinct_reads[more_keys], second_key, writers)


def _fork(
    first: _Read, first_key: Hashable, second: _Read, second_key: Hashable, writers: dict[Hashable, list[Op]]
) -> Anomaly:
    """Return the anomaly for two reads of the same keys that saw two writes in opposite orders.

    `first` saw the write of `first_key` but not that of `second_key`. For `second`, it is the other way round.
    """
    writes = [*writers.get(first_key, ()), *writers.get(second_key, ())]
    written_by = f" (written by {named(writes[0])} and {named(writes[1])})" if len(writes) == 2 else ""
    first_name = repr(first.keys[first_key])
    second_name = repr(first.keys[second_key])
    message = (
        f"{named(first.op)} saw the write of key {first_name} but not that of key {second_name},"
        f" {named(second.op)} saw that of {second_name} but not that of {first_name}{written_by};"
        " no order of the two writes explains both"
    )
    ops = tuple(sorted(op.index for op in (*writes, first.op, second.op)))
    return Anomaly("long-fork", message, ops, time_ns=max(first.op.time_ns, second.op.time_ns))
