"""Checks the records that consumer groups received. A group starts at offset 0, and its members share its records.

  group-skipped  the group moved past a record that none of its members received
  reordered      the group received a record only after a later one. "at-least-once" delivery allows this
  redelivered    the group received a record twice. Any rebalance may cause this, so it is an anomaly only if the system
                 promises "at-most-once" or "exactly-once" delivery

A record counts as received if the operation that polled it committed. If the outcome of that operation is unknown,
the record may count as received or as not received. A crashed poll without a recorded result may have consumed one
range of consecutive records from each log. But if the system promises "at-least-once" or "exactly-once" delivery,
missing records are an anomaly even after such a poll.

Members may compete for single records, as in NATS JetStream and Redis Streams. The group's records then have no order,
because an unacknowledged record is redelivered after later ones. Other members may also have consumed records from the
middle of a crashed poll's range. Competing members that name no group are treated as one group.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import groupby, pairwise
from typing import Any, NamedTuple

from crosswind.checkers.classics.calls import identity, named, precedes
from crosswind.checkers.history import Call, Op, order
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import count

# A record's offset, its identity, its value, and a poll that returned it.
Record = tuple[int, Hashable, Any, Op]
Answers = Sequence[tuple[Any, Sequence[tuple[int, Any]]]]  # each key with its offsets and values


class _PolledRecord(NamedTuple):
    """A Record with names for its fields."""

    offset: int
    value_id: Hashable
    value: Any
    poll: Op


class _Skip(NamedTuple):
    """A run of records that a group lacks, the next offset that it certainly received, and the first poll of that."""

    records: list[_PolledRecord]
    next_offset: int
    next_poll: Call


@dataclass(slots=True)
class _Group:
    """The records that the members of one consumer group received.

    received:         for each log key and offset, the calls that received the record
    maybe_received:   for each log key, the offsets that crashed calls received
    values:           for each log key, the records in `received` or `maybe_received`
    unrecorded_polls: the crashed polls whose result was not recorded
    keys:             the logs to which members have subscribed, according to the history
    """

    received: dict[str, dict[int, list[Call]]] = field(default_factory=lambda: defaultdict(dict))
    maybe_received: dict[str, set[int]] = field(default_factory=lambda: defaultdict(set))
    values: dict[str, set[Hashable]] = field(default_factory=lambda: defaultdict(set))
    unrecorded_polls: list[Call] = field(default_factory=list)
    keys: set[str] = field(default_factory=set)


class Groups:
    """The consumer groups of one history.

    delivery: the delivery guarantee that the system promises, such as "at-least-once", if there is one
    compete:  whether members compete for single records
    """

    def __init__(self, delivery: str | None, *, compete: bool = False) -> None:
        """Start without any consumer group.

        delivery: what the system promises: "at-most-once", "at-least-once", "exactly-once", or None if that is unknown
        compete:  whether a group's members compete for single records, instead of being assigned whole logs
        """
        self.compete = compete
        self.may_redeliver = delivery != "at-most-once"
        # The name of the guarantee, for messages, if it forbids redelivery.
        self._no_repeats_promise = delivery if delivery in ("at-most-once", "exactly-once") else None
        self._may_lose = delivery not in ("at-least-once", "exactly-once")
        self._in_order = delivery != "at-least-once" and not compete
        self._groups: dict[str, _Group] = defaultdict(_Group)
        # {process: the name of its group}
        self._members: dict[Any, str] = {}

        # `judge` counts the records that groups received, those that they received more than once, those that crashed
        # polls may have taken, and those that they never got as far as.
        self._received_count = 0
        self._redelivered_count = 0
        self._tolerated_count = 0
        self._unreached_count = 0

    def move(self, op: Op) -> None:
        """Update the group membership of a process after its `assign` or `subscribe` operation."""
        self._members.pop(op.process, None)
        subscription = op.value if isinstance(op.value, dict) else {"keys": op.value}
        if op.f == "subscribe" and ("group" in subscription or self.compete):
            name = str(subscription.get("group", "unnamed"))
            self._members[op.process] = name
            group = self._groups[name]
            keys = subscription.get("keys")
            if isinstance(keys, list | tuple):
                group.keys.update(map(str, keys))

    def of(self, process: Any) -> str | None:
        """Return the group of which a process is a member now."""
        return self._members.get(process)

    def polled(self, name: str, call: Call, answers: Answers | None, *, is_certain: bool) -> None:
        """Record what a member's operation polled.

        name:       the name of the member's group
        answers:    the results of the operation's polls; None if they are unknown
        is_certain: whether the operation has certainly committed; if not, its outcome is unknown
        """
        group = self._groups[name]
        if answers is None:
            group.unrecorded_polls.append(call)
        for key, records in answers or ():
            for offset, value in records:
                group.values[str(key)].add(identity(value))
                if is_certain:
                    group.received[str(key)].setdefault(offset, []).append(call)
                else:
                    group.maybe_received[str(key)].add(offset)

    def judge(self, key: str, records: Iterable[Record]) -> Iterator[Anomaly]:
        """Yield the consumer groups' anomalies for the log `key`.

        records: all records of that log that any poll returned
        """
        if not self._groups:
            return
        sorted_records = sorted(map(_PolledRecord._make, records), key=lambda record: record.offset)
        for name, group in self._groups.items():
            label = f"log {key}: the group {name!r}"
            yield from self._skipped(label, group, key, sorted_records)
            if self._in_order and not group.unrecorded_polls:
                yield from _reordered(label, group.received[key], group.maybe_received[key])
            yield from self._redelivered(label, group.received[key])

    def _redelivered(self, label: str, received: dict[int, list[Call]]) -> Iterator[Anomaly]:
        """Count the received records, and yield an anomaly for each that came twice against the system's promise."""
        for offset, calls in sorted(received.items()):
            self._received_count += 1
            if len(calls) == 1:
                continue
            self._redelivered_count += 1
            if self._no_repeats_promise:
                first = calls[0].invoke
                second = calls[1].invoke
                message = (
                    f"{label} got offset {offset} in {named(first)} and again in"
                    f" {named(second)}, but delivery is {self._no_repeats_promise}"
                )
                yield _anomaly("redelivered", message, first, second)

    def _skipped(
        self, label: str, group: _Group, key: str, records: Sequence[_PolledRecord]
    ) -> Iterator[Anomaly]:
        """Yield an anomaly for each run of records that the group moved past, unless a crashed poll can explain it.

        A run is a stretch of consecutive records that no member of the group received. A poll that crashed may have
        taken such a run and committed its offset, without the history showing it.

        label:   how messages name the group and the log
        records: the records of the log `key` that anybody has polled, in order of offset
        """
        received = group.received[key]
        skips, unreached_count = _find_skips(group, key, records)
        # A group that never used this log is not expected to reach its end.
        if received or key in group.keys:
            self._unreached_count += unreached_count

        # Each crashed poll can explain one skip. The list is a stack, from which the earliest crash is taken first.
        unused_crashes = []
        if self._may_lose:
            unused_crashes = sorted(group.unrecorded_polls, key=lambda call: order(call.invoke), reverse=True)
        # {offset of a record: offset of the record before it in the log}
        previous_offsets = {}
        if unused_crashes:
            previous_offsets = {later.offset: earlier.offset for earlier, later in pairwise(records)}
        # If members compete for single records, the records of one crashed poll need not be consecutive, so one crash
        # can explain several skips. The next two variables describe the crashed poll that was used last, and stay None
        # if members do not compete. `crashed_at` is the end of that poll. `taking_turns_until` is the end of the poll
        # that followed the first skip which the crash explained, or `crashed_at` if that is later.
        crashed_at: Op | None = None
        taking_turns_until: Op | None = None

        for skip in sorted(skips, key=lambda skip: order(_end(skip.next_poll))):
            next_poll = skip.next_poll
            # The last crash also explains this run if the poll after the run started before `taking_turns_until`.
            is_tolerated = taking_turns_until is not None and precedes(next_poll.invoke, taking_turns_until)
            if crashed_at and not is_tolerated:
                # Another member may have taken a record while the crashed poll was running, and so have cut the
                # crashed poll's records into two runs. Then the same crash explains this run too.
                no_offset = -1
                offset_before_run = previous_offsets.get(skip.records[0].offset, no_offset)
                polls_before_run = received.get(offset_before_run)
                if polls_before_run:
                    is_tolerated = precedes(polls_before_run[0].invoke, crashed_at)
            # Otherwise use up a new crash, which must have started before the group moved past the run.
            if not is_tolerated and unused_crashes and precedes(unused_crashes[-1].invoke, _end(next_poll)):
                is_tolerated = True
                crashed_poll = unused_crashes.pop()
                if self.compete:
                    crashed_at = _end(crashed_poll)
                    taking_turns_until = max(crashed_at, _end(next_poll), key=order)

            if is_tolerated:
                self._tolerated_count += len(skip.records)
            else:
                yield self._skip_anomaly(label, skip)

    def _skip_anomaly(self, label: str, skip: _Skip) -> Anomaly:
        first, *others = skip.records
        more = f" and {count(len(others), 'record')} after it" if others else ""
        message = (
            f"{label} went on at offset {skip.next_offset} in {named(skip.next_poll.invoke)}, but no member ever got"
            f" {first.value!r} at offset {first.offset}{more}; {named(first.poll)} shows that it is in the log"
        )
        if self.compete and self.may_redeliver:
            message += "; if the system delivers it again only later, raise catch_up_s"
        return _anomaly("group-skipped", message, skip.next_poll.invoke, first.poll)

    @property
    def summary(self) -> str:
        repeats = f", {self._redelivered_count} of them more than once" if self._redelivered_count else ""
        ordering = ", in any order" if self.compete else ""
        return f"; consumer groups got {self._received_count}{ordering}{repeats}" if self._groups else ""

    @property
    def evidence(self) -> dict[str, int]:
        return (
            {"polled_by_groups": self._received_count, "redelivered": self._redelivered_count}
            if self._groups
            else {}
        )

    @property
    def warnings(self) -> list[str]:
        warnings = []
        if self._tolerated_count:
            warnings.append(
                f"a group never got {count(self._tolerated_count, 'record')}, which polls that crashed may have taken;"
                ' if the system delivers such records again, state delivery = "at-least-once"'
            )
        if self._unreached_count:
            warnings.append(
                f"a group never got as far as {count(self._unreached_count, 'record')} that other polls returned,"
                " so a skip would not show; let the group poll to the end"
            )
        return warnings


def _find_skips(group: _Group, key: str, records: Sequence[_PolledRecord]) -> tuple[list[_Skip], int]:
    """Return the runs of records that the group moved past, and how many records at the end it never reached."""
    received = group.received[key]
    maybe_received = group.maybe_received[key]
    values = group.values[key]

    def is_lacking(record: _PolledRecord) -> bool:
        return not (record.offset in received or record.offset in maybe_received or record.value_id in values)

    skips: list[_Skip] = []
    # The runs of lacking records after which the group has not certainly received a record yet.
    open_runs: list[list[_PolledRecord]] = []
    for are_lacking, run in groupby(records, is_lacking):
        if are_lacking:
            open_runs.append(list(run))
            continue
        # Only a record that was certainly received proves that the group has moved past the open runs.
        next_offset = next((record.offset for record in run if record.offset in received), None)
        if next_offset is not None:
            skips += [_Skip(open_run, next_offset, received[next_offset][0]) for open_run in open_runs]
            open_runs = []
    return skips, sum(map(len, open_runs))


def _reordered(label: str, received: dict[int, list[Call]], maybe_received: set[int]) -> Iterator[Anomaly]:
    """Yield an anomaly for each record whose first poll started after the group had received a later record."""
    # The loop goes from the highest offset down. Among the polls that received a higher offset than the current one,
    # `earliest_poll` is the poll that ended first, and `earliest_offset` is the offset that it received.
    earliest_poll: Call | None = None
    earliest_offset = 0
    for offset, calls in sorted(received.items(), reverse=True):
        first_invocation = min((call.invoke for call in calls), key=order)
        # If a crashed poll may have received the record earlier, this may be a redelivery, which proves no disorder.
        if (
            earliest_poll is not None
            and offset not in maybe_received
            and precedes(_end(earliest_poll), first_invocation)
        ):
            message = (
                f"{label} got offset {earliest_offset} in {named(earliest_poll.invoke)},"
                f" and offset {offset} only in {named(first_invocation)}"
            )
            yield _anomaly("reordered", message, first_invocation, earliest_poll.invoke)
        if earliest_poll is None or precedes(_end(calls[0]), _end(earliest_poll)):
            earliest_poll = calls[0]
            earliest_offset = offset


def _end(call: Call) -> Op:
    return call.completion or call.invoke


def _anomaly(kind: str, message: str, *ops: Op) -> Anomaly:
    return Anomaly(kind, message, tuple(sorted({op.index for op in ops})), time_ns=ops[0].time_ns)
