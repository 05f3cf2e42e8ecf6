"""Append-only logs with offsets, such as the partitions of Kafka or Redpanda.

This follows Jepsen's Kafka workload. An operation is a list of micro-operations: all `send`, all `poll`, or a `txn`
with both. ["send", key, value] is acknowledged as ["send", key, [offset, value]], where the offset is nil if the client
did not learn it. ["poll"] is acknowledged as ["poll", {key: [[offset, value] …]}]. The values of a log must be unique.
Every operation is a transaction: if one record of a crashed operation was polled, all of its records were stored.

A poll continues where the process' previous poll of that log ended, unless the process has run an `assign` since.
An `assign` with the value {key: offset} also sets the offset at which the next poll begins.

After a `subscribe`, the system may assign other logs to the process at any time, even within a transaction. So the
order of that process' records is checked only within each poll. A `subscribe` with the value {"group": name} joins a
consumer group (log_groups.py). The members of a group may compete for single records. In that case, the order within
a poll is checked only if records are never redelivered.

The checker reports these anomalies:

  lost        an acknowledged record was never polled, although polls of its key reached its offset or a higher one.
              A crashed poll may have returned the record. So if a poll crashed, the loss is certain only if one
              process polled the records before and after it
  conflict    one offset has two values, or one value has two offsets: the log has more than one version, or stored
              a record twice
  reordered   a poll returned offsets that do not increase, or went back before the process' previous poll. Or record B
              has a smaller offset than an earlier record A. A is earlier if it was acknowledged before B was sent,
              or if one operation sent A before B
  skipped     a process' polls jumped over a record that other polls returned
  unexpected  a polled record was never sent, its send is recorded as failed, or it was polled before it was sent
  precommitted-read, G1c, G1c-realtime
              a transaction polled its own send, or transactions polled each other's sends in a cycle (log_cycles.py)

Offsets may have gaps, since transactions use up offsets too. Records above the highest polled offset may simply not
have been polled yet. The evidence counts them as `unpolled`, and the verdict has a warning. If the client did not learn
a record's offset, the record still precedes all records that were sent after its acknowledgement.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Hashable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import Any, NamedTuple

from crosswind.checkers.classics.calls import identity, named, precedes
from crosswind.checkers.classics.log_cycles import Polled, uncommitted_polls
from crosswind.checkers.classics.log_groups import Groups
from crosswind.checkers.classics.log_operations import (
    RECORD_FUNCTIONS,
    acknowledged_polls,
    acknowledged_sends,
    attempted_sends,
    includes_poll,
    poll_results,
    polls_of,
    start_offsets_of,
)
from crosswind.checkers.history import Call, History, HistoryError, Op, OperationError, order
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count

NAME = "log"
_ASSIGNMENT_FUNCTIONS = ("assign", "subscribe")
_IGNORED_FUNCTIONS = ("crash", "debug-topic-partitions")


def log(history: History, *, at_least_once: bool = False, competing_consumers: bool = False) -> Verdict:
    """Judge a history of sends and polls. Raises HistoryError for an operation that this module does not describe.

    at_least_once:       whether a record may be stored twice and polls may go back, as after a retry or a rebalance
    competing_consumers: whether a group's members compete for single records, instead of being assigned whole logs
    """
    delivery = "at-least-once" if at_least_once else history.facts.get("delivery")
    allows_repeats = delivery == "at-least-once"
    consumers_compete = competing_consumers or bool(history.facts.get("competing_consumers"))
    groups = Groups(delivery, compete=consumers_compete)

    # Collect what was sent to each log, and what was polled from it.
    logs: dict[str, _Log] = {}
    # The polled values are needed before the sends are read, because a crashed send counts as stored if one of its
    # records was polled.
    polled_values = _polled_values(history)
    for call in history.calls():
        _read_sends(logs, call, polled_values)
    anomalies = list(_read_polls(history, logs, groups, allows_repeats=allows_repeats))
    anomalies += uncommitted_polls(list(_committed_polls(history, logs)))

    crashed_polls = [call for call in history.calls() if call.type == "info" and includes_poll(call)]
    maybe_lost_count = 0
    for key_log in logs.values():
        losses, inconclusive_count = key_log.losses(has_crashed_polls=bool(crashed_polls))
        maybe_lost_count += inconclusive_count
        anomalies += losses
        anomalies += key_log.reordered_sends(allows_repeats=allows_repeats)
        anomalies += key_log.conflicts(allows_repeats=allows_repeats)
        anomalies += key_log.skipped()
        anomalies += groups.judge(str(key_log.key), key_log.records())

    unknown = _repeated_values(logs)
    if maybe_lost_count:
        unknown.append(_describe_maybe_lost(maybe_lost_count, crashed_polls))

    polled_count = sum(len(key_log.polled) for key_log in logs.values())
    unpolled_count = sum(key_log.unpolled_count() for key_log in logs.values())
    warnings = []
    if unpolled_count and polled_count and not anomalies and not maybe_lost_count:
        warnings.append(
            f"no poll got as far as {count(unpolled_count, 'stored record')}, so a loss would not show; poll to the end"
        )
    warnings += groups.warnings

    return conclude(
        NAME,
        f"{count(polled_count, 'record')} of {count(len(logs), 'log')} polled, in order and without gaps"
        + groups.summary,
        anomalies=anomalies,
        unknown=unknown,
        vacuous=[] if polled_count else ["no record was ever polled"],
        evidence={
            "logs": len(logs),
            "acknowledged": sum(len(key_log.acknowledged) for key_log in logs.values()),
            "polled": polled_count,
            "unpolled": unpolled_count,
            **groups.evidence,
        },
        warnings=warnings,
    )


class _Gap(NamedTuple):
    """A jump in the offsets that one process polled. `previous_op` is the poll or the `assign` before the jump."""

    previous_offset: int
    offset: int
    previous_op: Op
    op: Op


@dataclass(slots=True)
class _Log:
    """The records of one key's log. A `value_id` is the `identity` of a value, by which the fields are indexed.

    sent:         for each value that may have been sent, the invocation of its send
    refused:      for each value whose send failed or was aborted, the invocation of that send
    errors:       the reasons why those sends failed
    stored:       the offsets of the records that are certainly in the log; None if the client did not learn the offset
    acknowledged: the completions of acknowledged sends
    repeated:     the values that were sent more than once
    polled:       for each value, the first poll that returned it
    reports:      {offset: {value: the send or poll that reported this value at this offset}}
    values:       the original value for each identity
    gaps:         the places where a process' polls skipped offsets
    replayed:     the highest offset reached by a process that started polling at offset 0
    """

    key: Any
    sent: dict[Hashable, Op] = field(default_factory=dict)
    refused: dict[Hashable, Op] = field(default_factory=dict)
    errors: dict[Hashable, str] = field(default_factory=dict)
    stored: dict[Hashable, int | None] = field(default_factory=dict)
    acknowledged: dict[Hashable, Op] = field(default_factory=dict)
    repeated: set[Hashable] = field(default_factory=set)
    polled: dict[Hashable, Op] = field(default_factory=dict)
    reports: dict[int, dict[Hashable, Op]] = field(default_factory=lambda: defaultdict(dict))
    values: dict[Hashable, Any] = field(default_factory=dict)
    gaps: list[_Gap] = field(default_factory=list)
    replayed: int = -1

    def note_send(self, call: Call, value: Any, offset: int | None, *, is_stored: bool) -> None:
        """Record that a call sent or tried to send a value.

        offset:    where the log has put the value, or None if the call did not report that
        is_stored: whether the value is certainly in the log
        """
        value_id = identity(value)
        self.values[value_id] = value
        if call.type == "fail":
            self.refused[value_id] = call.invoke
            if call.completion is not None and call.completion.error:
                self.errors[value_id] = call.completion.error
            return

        if value_id in self.sent:
            self.repeated.add(value_id)
        else:
            self.sent[value_id] = call.invoke
        if is_stored:
            self.stored[value_id] = offset
            if call.completion is not None and call.type == "ok":
                self.acknowledged[value_id] = call.completion
            if offset is not None:
                # For each offset, keep the first operation that reported each value there. Two values are a conflict.
                self.reports[offset].setdefault(value_id, call.invoke)

    def note_poll(
        self,
        call: Call,
        records: list[tuple[int, Any]],
        positions: dict[str, tuple[int, Op]],
        *,
        allows_repeats: bool,
        in_order: bool = True,
        gapless: bool = True,
    ) -> Iterator[Anomaly]:
        """Record the (offset, value) pairs that one poll returned from this log, and yield the anomalies among them.

        positions: {key of a log: (the offset that the process polled last, the operation that did)}; this is updated
        in_order:  whether the offsets must increase
        gapless:   whether the process must get every record
        """
        op = call.invoke
        key = str(self.key)
        for position_in_poll, (offset, value) in enumerate(records):
            value_id = identity(value)
            self.values[value_id] = value
            self.reports[offset].setdefault(value_id, op)

            # If the process has no position yet, it may start anywhere.
            previous_offset, previous_op = positions.get(key, (offset - 1, op))
            # If repeats are allowed, the first record of a poll may have any earlier offset. A later record of the poll
            # may go back only if it is a redelivery, that is, if some poll has already returned it.
            may_go_back = allows_repeats and (position_in_poll == 0 or value_id in self.polled)
            if in_order and offset <= previous_offset and not may_go_back:
                yield self._reordered_poll(op, offset, previous_op, previous_offset)
            elif gapless and offset > previous_offset + 1:
                self.gaps.append(_Gap(previous_offset, offset, previous_op, op))
            positions[key] = offset, op

            if value_id not in self.polled:
                self.polled[value_id] = op
                yield from self._unexpected(call, value_id, value)

    def _reordered_poll(self, op: Op, offset: int, previous_op: Op, previous_offset: int) -> Anomaly:
        if previous_op.f == "assign":
            earlier = f"{named(previous_op)} had asked for offset {previous_offset + 1}"
        elif previous_op is op:
            earlier = f"offset {previous_offset}"
        else:
            earlier = f"offset {previous_offset}, which {named(previous_op)} had returned"
        return self._anomaly(
            "reordered", f"{named(op)} returned offset {offset} after {earlier}", previous_op, op
        )

    def _unexpected(self, call: Call, value_id: Hashable, value: Any) -> Iterator[Anomaly]:
        """Yield an anomaly if no send can explain that `call` polled this value."""
        poll = call.invoke
        send = self.sent.get(value_id)
        failed_send = self.refused.get(value_id)
        result = f"{named(poll)} returned {value!r}"
        if send is None and failed_send is not None:
            error = f" ({self.errors[value_id]})" if value_id in self.errors else ""
            message = f"{result}, but {named(failed_send)} is recorded as failed{error}"
            yield self._anomaly("unexpected", message, failed_send, poll)
        elif send is None:
            yield self._anomaly("unexpected", f"{result}, which no send brought", poll)
        elif call.completion is not None and precedes(call.completion, send):
            yield self._anomaly("unexpected", f"{result} before {named(send)} sent it", poll, send)

    def losses(self, *, has_crashed_polls: bool) -> tuple[list[Anomaly], int]:
        """Return the `lost` anomalies, and the count of other missing records that a crashed poll may have received."""
        polls = self._polls_by_offset()
        highest_offset = max(polls, default=-1)
        was_jumped_over = self._gap_test()
        anomalies = []
        inconclusive_count = 0

        # First the missing records whose offsets the polls have reached.
        for value_id, offset in self.stored.items():
            if value_id in self.polled or offset is None or not polls or offset > highest_offset:
                continue
            # A crashed poll may have received the record. That cannot explain its absence if a process has read the
            # log from offset 0 past it (up to `self.replayed`), or if a successful poll has jumped over it.
            if has_crashed_polls and offset > self.replayed and not was_jumped_over(offset):
                inconclusive_count += 1
            else:
                anomalies.append(self._lost(value_id, offset, highest_offset, polls[highest_offset]))

        # Then the missing records whose offset is unknown or beyond all polls. Such a record is lost if it was
        # overtaken: a record that was sent after it has been polled. If a poll has crashed, the later record is proof
        # only if it lies in the part of the log that one process has read from offset 0.
        trusted_offset = self.replayed if has_crashed_polls else highest_offset
        all_overtaken = list(self._overtaken(highest_offset, up_to=highest_offset))
        certainly_overtaken = list(self._overtaken(highest_offset, up_to=trusted_offset))
        anomalies += certainly_overtaken
        inconclusive_count += len(all_overtaken) - len(certainly_overtaken)
        return anomalies, inconclusive_count

    def _overtaken(self, highest_offset: int, up_to: int) -> Iterator[Anomaly]:
        """Yield a `lost` anomaly for each record that was never polled, although a later record was polled.

        This check is for lost records whose offset is unknown or is above `highest_offset`.

        highest_offset: the highest offset that was polled
        up_to:          a later record proves a loss only if its offset is at most this value
        """
        polled_ids = [
            value_id for offset, value_id, _, _ in self.records() if offset <= up_to and value_id in self.sent
        ]
        if not polled_ids:
            return
        # A record that was acknowledged before any polled record was sent was also acknowledged before the last of
        # those sends. So it is enough to compare each record with the polled record that was sent last.
        last_sent_id = max(polled_ids, key=lambda value_id: order(self.sent[value_id]))
        later_send = self.sent[last_sent_id]
        poll = self.polled[last_sent_id]

        for value_id, acknowledgement in self.acknowledged.items():
            offset = self.stored[value_id]
            is_beyond_polls = offset is None or offset > highest_offset
            if is_beyond_polls and value_id not in self.polled and precedes(acknowledgement, later_send):
                send = self.sent[value_id]
                message = (
                    f"{named(send)} of {self.values[value_id]!r} was acknowledged before {named(later_send)} began,"
                    f" but no successful poll returned it, though {named(poll)} returned the later record"
                )
                yield self._anomaly("lost", message, send, later_send, poll)

    def _gap_test(self) -> Callable[[int], bool]:
        """Return a function that takes an offset and returns whether the polls of some process skipped that offset."""
        gaps = sorted((gap.previous_offset, gap.offset) for gap in self.gaps)
        starts = [start for start, _ in gaps]
        # For each number n, the furthest end of the first n gaps.
        furthest_ends = [-1, *accumulate((end for _, end in gaps), max)]

        def is_in_gap(offset: int) -> bool:
            earlier_gap_count = bisect_left(starts, offset)
            return furthest_ends[earlier_gap_count] > offset

        return is_in_gap

    def _lost(self, value_id: Hashable, offset: int, highest_offset: int, furthest_poll: Op) -> Anomaly:
        """Return the anomaly for a stored record that no poll returned, though `furthest_poll` reached its offset."""
        send = self.sent[value_id]
        value = self.values[value_id]
        if value_id in self.acknowledged:
            proof = f"{named(send)} of {value!r} was acknowledged at offset {offset}"
        else:
            proof = (
                f"{named(send)} crashed but happened, as another of its records was polled; {value!r} is"
                f" at offset {offset}"
            )
        message = (
            f"{proof}, but no successful poll returned it, though {named(furthest_poll)} got as far as"
            f" offset {highest_offset}"
        )
        return self._anomaly("lost", message, send, furthest_poll)

    def reordered_sends(self, *, allows_repeats: bool) -> Iterator[Anomaly]:
        """Yield a `reordered` anomaly for each record that got a smaller offset than an earlier record.

        Record A is earlier than B if A was acknowledged before B was sent, or if one operation sent A before B.
        With `allows_repeats`, the second case is allowed, because a retried send may change the order.
        """
        offsets = {
            value_id: offset
            for value_id, offset in self.stored.items()
            if offset is not None and value_id in self.acknowledged and value_id not in self.repeated
        }
        if not allows_repeats:
            yield from self._reordered_within_operations(offsets)
        yield from self._reordered_in_real_time(offsets)

    def _reordered_within_operations(self, offsets: dict[Hashable, int]) -> Iterator[Anomaly]:
        """Compare neighbours in `offsets`, where the values of one operation are in the order of their sends."""
        for (first_id, first_offset), (second_id, second_offset) in pairwise(offsets.items()):
            send = self.sent[second_id]
            if second_offset < first_offset and self.sent[first_id] is send:
                message = (
                    f"{named(send)} sent {self.values[first_id]!r} before {self.values[second_id]!r}, but they got the"
                    f" offsets {first_offset} and {second_offset}"
                )
                yield self._anomaly("reordered", message, send)

    def _reordered_in_real_time(self, offsets: dict[Hashable, int]) -> Iterator[Anomaly]:
        """Compare the offset of each send with the highest one that was acknowledged before the send began."""
        by_invocation = sorted(offsets, key=lambda value_id: order(self.sent[value_id]))
        by_completion = deque(sorted(offsets, key=lambda value_id: order(self.acknowledged[value_id])))
        highest_offset = -1
        highest_id: Hashable = None
        for value_id in by_invocation:
            send = self.sent[value_id]
            while by_completion and precedes(self.acknowledged[by_completion[0]], send):
                completed_id = by_completion.popleft()
                if offsets[completed_id] > highest_offset:
                    highest_offset = offsets[completed_id]
                    highest_id = completed_id
            if offsets[value_id] < highest_offset:
                earlier_send = self.sent[highest_id]
                message = (
                    f"{named(send)} got offset {offsets[value_id]}, although {named(earlier_send)} had been"
                    f" acknowledged at offset {highest_offset} before it began"
                )
                yield self._anomaly("reordered", message, earlier_send, send)

    def conflicts(self, *, allows_repeats: bool) -> Iterator[Anomaly]:
        """Yield an anomaly for each offset with two values, and for each value with two offsets."""
        offsets_by_value: dict[Hashable, list[int]] = defaultdict(list)
        for offset, reports in sorted(self.reports.items()):
            if len(reports) > 1:
                (first_id, first_op), (second_id, second_op), *_ = reports.items()
                message = (
                    f"offset {offset} holds {self.values[first_id]!r} by {named(first_op)} and"
                    f" {self.values[second_id]!r} by {named(second_op)}"
                )
                yield self._anomaly("conflict", message, first_op, second_op)
            for value_id in reports:
                offsets_by_value[value_id].append(offset)

        for value_id, offsets in offsets_by_value.items():
            if len(offsets) > 1 and not allows_repeats and value_id not in self.repeated:
                ops = [self.reports[offset][value_id] for offset in offsets[:2]]
                message = f"{self.values[value_id]!r} is at offset {offsets[0]} and at offset {offsets[1]}"
                yield self._anomaly("conflict", message, *ops)

    def skipped(self) -> Iterator[Anomaly]:
        """Yield an anomaly for each poll that skipped a record which another poll returned."""
        if not self.gaps:
            return
        polls = self._polls_by_offset()
        offsets = sorted(polls)
        for previous_offset, offset, previous_op, op in self.gaps:
            offsets_in_gap = offsets[bisect_right(offsets, previous_offset) : bisect_left(offsets, offset)]
            if not offsets_in_gap:
                continue
            skipped_offset = offsets_in_gap[0]
            other_poll = polls[skipped_offset]
            if other_poll is op:
                # This poll did return the record, only out of order. So it has not skipped it.
                continue

            if previous_op.f == "assign":
                position_before_gap = f"{named(previous_op)} had asked for offset {previous_offset + 1}"
            elif previous_op is op:
                position_before_gap = f"offset {previous_offset}"
            else:
                position_before_gap = f"offset {previous_offset} of {named(previous_op)}"
            message = (
                f"{named(op)} went on at offset {offset} after {position_before_gap},"
                f" without offset {skipped_offset}, which {named(other_poll)} returned"
            )
            yield self._anomaly("skipped", message, previous_op, other_poll, op)

    def records(self) -> Iterator[tuple[int, Hashable, Any, Op]]:
        """Yield the offset, the identity and the value of each polled record, and a poll that returned it."""
        for offset, reports in self.reports.items():
            for value_id in reports:
                if value_id in self.polled:
                    yield offset, value_id, self.values[value_id], self.polled[value_id]

    def unpolled_count(self) -> int:
        return sum(value_id not in self.polled for value_id in self.stored)

    def _polls_by_offset(self) -> dict[int, Op]:
        """Return a dict from each offset that was polled to a poll that returned it."""
        return {offset: poll for offset, _, _, poll in self.records()}

    def _anomaly(self, kind: str, message: str, *ops: Op) -> Anomaly:
        indices = tuple(sorted({op.index for op in ops}))
        return Anomaly(kind, f"log {self.key!r}: {message}", indices, time_ns=max(op.time_ns for op in ops))


def _polled_values(history: History) -> set[tuple[str, Hashable]]:
    """Return the key and the value's identity of every record that an acknowledged poll returned."""
    values = set()
    for call in history.calls():
        for poll in acknowledged_polls(call):
            for key, records in poll:
                for _, value in records:
                    values.add((str(key), identity(value)))
    return values


def _repeated_values(logs: dict[str, _Log]) -> list[str]:
    """Return a message for each value that was sent twice, and therefore cannot be judged."""
    messages = []
    for key_log in logs.values():
        for value_id in key_log.repeated:
            value = key_log.values[value_id]
            messages.append(
                f"{value!r} was sent to log {key_log.key!r} twice; every record needs a value of its own"
            )
    return messages


def _read_polls(
    history: History, logs: dict[str, _Log], groups: Groups, *, allows_repeats: bool
) -> Iterator[Anomaly]:
    """Record the results of all polls in `logs` and `groups`, and yield the anomalies that single polls show."""
    # {process: {key of a log: (the offset that it polled last, the operation that did)}}
    positions: dict[Any, dict[str, tuple[int, Op]]] = defaultdict(dict)
    # {process: the keys of the logs that it was assigned from offset 0}
    replayed_keys: dict[Any, Collection[str]] = {}
    subscribers: set[Any] = set()
    # (group, call) for the calls of the members of consumer groups.
    member_calls: list[tuple[str, Call]] = []

    for call in sorted(history.calls(), key=lambda call: order(call.completion or call.invoke)):
        if call.type == "fail":
            continue
        process = call.invoke.process
        if call.invoke.f in _ASSIGNMENT_FUNCTIONS:
            if call.invoke.f == "subscribe":
                subscribers.add(process)
            else:
                subscribers.discard(process)
            starts = start_offsets_of(call.invoke)
            # A position is the offset that was polled last, so it is one below the offset that must come next.
            positions[process] = {key: (offset - 1, call.invoke) for key, offset in starts.items()}
            replayed_keys[process] = {key for key, offset in starts.items() if offset == 0}
            # Record that the process has joined a consumer group, or has left its group.
            groups.move(call.invoke)
            continue

        group = groups.of(process)
        if call.invoke.f in RECORD_FUNCTIONS and group is not None:
            member_calls.append((group, call))
        # If subscribers compete for single records, each subscriber gets only some of the records, so gaps are normal.
        # If records may also be redelivered, an old record can arrive after a newer record.
        competes = groups.compete and process in subscribers
        in_order = not (competes and groups.may_redeliver)
        for poll in acknowledged_polls(call):
            if process in subscribers:
                # A rebalance may have moved the subscriber since its last poll.
                positions.pop(process, None)
            for key, records in poll:
                key_log = logs.setdefault(str(key), _Log(key))
                yield from key_log.note_poll(
                    call,
                    records,
                    positions[process],
                    allows_repeats=allows_repeats,
                    in_order=in_order,
                    gapless=not competes,
                )
                if records and str(key) in replayed_keys.get(process, ()):
                    # This process has read the log from its start, so it has seen every record up to here.
                    last_offset, _ = records[-1]
                    key_log.replayed = max(key_log.replayed, last_offset)

    # Whether a crashed call has committed can be deduced only now that all polls are known.
    _note_member_calls(member_calls, logs, groups)


def _note_member_calls(member_calls: list[tuple[str, Call]], logs: dict[str, _Log], groups: Groups) -> None:
    for group, call in member_calls:
        outcome = _outcome(call, logs)
        if outcome != "fail":
            groups.polled(group, call, poll_results(call), is_certain=outcome == "ok")


def _committed_polls(history: History, logs: dict[str, _Log]) -> Iterator[Polled]:
    """Yield the records that committed transactions polled. Include only stored records that were sent exactly once."""
    calls = {call.invoke.index: call for call in history.calls()}
    # {(key, identity of the value): the call that sent the record}
    senders = {}
    for log_key, key_log in logs.items():
        for value_id in key_log.stored:
            if value_id not in key_log.repeated:
                senders[log_key, value_id] = calls[key_log.sent[value_id].index]
    committed_indices = {call.invoke.index for call in senders.values()}

    for index, call in calls.items():
        polls = list(acknowledged_polls(call))
        # A crashed call whose records are stored has committed, so its polls count too.
        if call.type == "info" and index in committed_indices and call.completion is not None:
            with suppress(HistoryError):  # A client that crashed need not record what it had polled.
                polls = list(polls_of(call.completion))
        for poll in polls:
            for key, records in poll:
                for _, value in records:
                    sender = senders.get((str(key), identity(value)))
                    if sender is not None:
                        yield Polled(sender, call, key, value)


def _outcome(call: Call, logs: dict[str, _Log]) -> str:
    """Return a call's outcome ("ok", "fail" or "info"), deducing it for a crashed call where possible.

    A crashed call committed if its records were polled. It did not commit if a consumer that started at offset 0
    passed their offsets without receiving them.
    """
    sends = list(attempted_sends(call)) if call.type == "info" else []
    if any(identity(value) in logs[str(key)].stored for key, value, _ in sends):
        return "ok"
    if any(offset is not None and offset <= logs[str(key)].replayed for key, _, offset in sends):
        return "fail"
    return call.type


def _describe_maybe_lost(record_count: int, crashed_polls: list[Call]) -> str:
    return (
        f"no poll returned {count(record_count, 'acknowledged record')}, though polls got further; a poll that crashed,"
        f" such as {named(crashed_polls[0].invoke)}, may have returned them, or they are lost"
    )


def _read_sends(logs: dict[str, _Log], call: Call, polled_values: Collection[tuple[str, Hashable]]) -> None:
    """Record in `logs` every record that a call sent or tried to send. Raises HistoryError.

    polled_values: the key and value of every record that any poll returned
    """
    if call.invoke.f in (*_ASSIGNMENT_FUNCTIONS, *_IGNORED_FUNCTIONS):
        return
    if call.invoke.f not in RECORD_FUNCTIONS:
        supported = ", ".join((*RECORD_FUNCTIONS, *_ASSIGNMENT_FUNCTIONS, *_IGNORED_FUNCTIONS))
        raise OperationError(
            call.invoke.index, f"{NAME} has no operation {call.invoke.f}; it supports {supported}"
        )

    sends = list(acknowledged_sends(call) if call.type == "ok" else attempted_sends(call))
    if call.type == "info":
        # A call is a transaction: if one of its records was polled, all of them are stored.
        is_stored = any((str(key), identity(value)) in polled_values for key, value, _ in sends)
    else:
        is_stored = call.type == "ok"
    for key, value, offset in sends:
        key_log = logs.setdefault(str(key), _Log(key))
        key_log.note_send(call, value, offset, is_stored=is_stored)
