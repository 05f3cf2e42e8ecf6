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
from crosswind.checkers.history import History, HistoryError, Op
from crosswind.checkers.op import is_list
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count

NAME = "long-fork"
Group = frozenset[Hashable]


def long_fork(history: History) -> Verdict:
    """Look for long forks among the reads that read exactly the same keys.

    Raises HistoryError for an operation that is not a list of "r" and "w" micro-operations.
    """
    calls = list(history.calls())
    writers: dict[Hashable, list[Op]] = {}
    written: set[tuple[Hashable, Hashable]] = set()
    refused: dict[tuple[Hashable, Hashable], Op] = {}
    for call in calls:
        for kind, key, value in _micro_ops(call.invoke):
            if kind == "w" and call.type == "fail" and call.completion is not None:
                refused[identity(key), identity(value)] = call.completion
            elif kind == "w":
                writers.setdefault(identity(key), []).append(call.invoke)
                written.add((identity(key), identity(value)))
    reads = [
        read
        for f in {call.invoke.f for call in calls}
        for read in _reads(acknowledged(calls, f))
        if read.keys
    ]
    reads.sort(key=lambda read: read.op.index)
    changed = {key for key, ops in writers.items() if len(ops) > 1}
    groups: dict[Group, list[_Read]] = {}
    for read in reads:
        if len(read.keys) > 1 and not changed.intersection(read.keys):
            groups.setdefault(read.group, []).append(read)
    judged = {group: members for group, members in groups.items() if len(members) > 1}
    forks = [fork for members in judged.values() for fork in _forks(members, writers)]
    forks += [
        _unexpected(read, seen, refused.get(seen)) for read in reads for seen in read.seen.items() - written
    ]
    vacuous = []
    if not judged:
        vacuous.append("no two reads of the same keys were answered")
    elif not any(read.seen for members in judged.values() for read in members):
        vacuous.append("no read of a group of keys saw a write")
    return conclude(
        NAME,
        f"{count(sum(map(len, judged.values())), 'read')} of {count(len(judged), 'group')} of keys; each group's"
        " writes were seen in one order",
        anomalies=forks,
        unknown=[f"reads of {count(len(changed), 'key')} with several writes cannot be compared"]
        if changed
        else [],
        vacuous=vacuous,
        evidence={
            "reads": len(reads),
            "groups": len(groups),
            "group_sizes": sorted({len(group) for group in groups}),
            "early_reads": sum(not read.seen for read in reads),
            "late_reads": sum(len(read.seen) == len(read.keys) for read in reads),
        },
    )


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


def _unexpected(read: _Read, seen: tuple[Hashable, Hashable], refused: Op | None) -> Anomaly:
    why = "that no transaction wrote"
    if refused is not None:
        why = f"whose write is recorded as failed{failure(refused)}"
    message = f"{named(read.op)} saw a value of key {read.keys[seen[0]]!r} {why}"
    return Anomaly("unexpected-value", message, (read.op.index,), time_ns=read.op.time_ns)


def _reads(pairs: Iterator[tuple[Op, Op]]) -> Iterator[_Read]:
    for invoke, done in pairs:
        steps = list(_micro_ops(done))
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
    different: dict[frozenset[Hashable], _Read] = {}
    for read in members:
        different.setdefault(frozenset(read.seen), read)
    for (few, one), (many, other) in pairwise(sorted(different.items(), key=lambda item: len(item[0]))):
        if not few <= many:
            yield _fork(one, min(few - many, key=repr), other, min(many - few, key=repr), writers)


def _fork(
    one: _Read, mine: Hashable, other: _Read, its: Hashable, writers: dict[Hashable, list[Op]]
) -> Anomaly:
    by = [op for key in (mine, its) for op in writers.get(key, ())]
    written = f" (written by {named(by[0])} and {named(by[1])})" if len(by) == 2 else ""
    a = one.keys[mine]
    b = one.keys[its]
    message = (
        f"{named(one.op)} saw the write of key {a!r} but not that of key {b!r}, {named(other.op)} saw that of"
        f" {b!r} but not that of {a!r}{written}; no order of the two writes explains both"
    )
    ops = tuple(sorted(op.index for op in (*by, one.op, other.op)))
    return Anomaly("long-fork", message, ops, time_ns=max(one.op.time_ns, other.op.time_ns))
