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
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import accumulate, pairwise
from typing import Any

from crosswind.checkers.classics.calls import identity, named, precedes
from crosswind.checkers.classics.log_cycles import Polled, uncommitted_polls
from crosswind.checkers.classics.log_groups import Groups
from crosswind.checkers.history import Call, History, HistoryError, Op, order
from crosswind.checkers.op import is_list
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count

NAME = "log"
_MOVES = ("assign", "subscribe")
_IGNORED = ("crash", "debug-topic-partitions")
_RECORDS = ("send", "poll", "txn")


def log(history: History, *, at_least_once: bool = False, competing_consumers: bool = False) -> Verdict:
    """Judge a history of sends and polls. Raises HistoryError for an operation that this module does not describe.

    at_least_once:       whether a record may be stored twice and polls may go back, as after a retry or a rebalance
    competing_consumers: whether a group's members compete for single records, instead of being assigned whole logs
    """
    logs: dict[str, _Log] = {}
    anomalies: list[Anomaly] = []
    delivery = "at-least-once" if at_least_once else history.facts.get("delivery")
    compete = competing_consumers or bool(history.facts.get("competing_consumers"))
    at_least_once = delivery == "at-least-once"
    groups = Groups(delivery, compete=compete)
    seen_somewhere = {
        (str(key), identity(value))
        for call in history.calls()
        for poll in _polls(call)
        for key, records in poll
        for _, value in records
    }
    for call in history.calls():
        _read_sends(logs, call, seen_somewhere)
    anomalies += _read_polls(history, logs, groups, repeats=at_least_once)
    anomalies += uncommitted_polls(list(_polled(history, logs)))
    crashed = [call for call in history.calls() if call.type == "info" and _was_to_poll(call)]
    missing = 0
    for one in logs.values():
        polled = one.polled_at()
        was_passed = one.passed()
        highest = max(polled, default=-1)
        for name, offset in one.missing(highest):
            if crashed and offset > one.replayed and not was_passed(offset):
                missing += 1
            else:
                anomalies.append(one.lost(name, offset, highest, polled[highest]))
        certain = list(one.overtaken(highest, one.replayed if crashed else highest))
        anomalies += certain
        missing += len(list(one.overtaken(highest, highest))) - len(certain)
        anomalies += one.sent_back(repeats=at_least_once)
        anomalies += one.conflicts(repeats=at_least_once)
        anomalies += one.skipped(polled)
        anomalies += groups.judge(str(one.key), one.records())
    seen = sum(len(one.polled) for one in logs.values())
    sent = sum(len(one.done) for one in logs.values())
    unpolled = sum(one.unpolled() for one in logs.values())
    tail = (
        f"no poll got as far as {count(unpolled, 'stored record')}, so a loss would not show; poll to the end"
    )
    return conclude(
        NAME,
        f"{count(seen, 'record')} of {count(len(logs), 'log')} polled, in order and without gaps{groups.summary}",
        anomalies=anomalies,
        unknown=[
            *(
                f"{one.shown[name]!r} was sent to log {one.key!r} twice; every record needs a value of its own"
                for one in logs.values()
                for name in one.repeated
            ),
            *([_open(missing, crashed)] if missing else []),
        ],
        vacuous=[] if seen else ["no record was ever polled"],
        evidence={
            "logs": len(logs),
            "acknowledged": sent,
            "polled": seen,
            "unpolled": unpolled,
            **groups.evidence,
        },
        warnings=[*([tail] if unpolled and seen and not (anomalies or missing) else []), *groups.warnings],
    )


@dataclass(slots=True)
class _Log:
    """The records of one key's log. Values are indexed by their `identity`.

    sent:     for each value that may have been sent, the invocation of its send
    refused:  for each value whose send failed or was aborted, the invocation of that send
    errors:   the reasons why those sends failed
    stored:   the offsets of the records that are certainly in the log; None if the client did not learn the offset
    done:     the completions of acknowledged sends
    repeated: the values that were sent more than once
    polled:   for each value, the first poll that returned it
    at:       {offset: {value: the send or poll that reported this value at this offset}}
    shown:    the original value for each identity
    gaps:     the places where a process' polls skipped offsets: (offset before, offset after, the two operations)
    replayed: the highest offset reached by a process that started polling at offset 0
    """

    key: Any
    sent: dict[Hashable, Op] = field(default_factory=dict)
    refused: dict[Hashable, Op] = field(default_factory=dict)
    errors: dict[Hashable, str] = field(default_factory=dict)
    stored: dict[Hashable, int | None] = field(default_factory=dict)
    done: dict[Hashable, Op] = field(default_factory=dict)
    repeated: set[Hashable] = field(default_factory=set)
    polled: dict[Hashable, Op] = field(default_factory=dict)
    at: dict[int, dict[Hashable, Op]] = field(default_factory=lambda: defaultdict(dict))
    shown: dict[Hashable, Any] = field(default_factory=dict)
    gaps: list[tuple[int, int, Op, Op]] = field(default_factory=list)
    replayed: int = -1

    def poll(
        self,
        call: Call,
        records: list[tuple[int, Any]],
        position: dict[str, tuple[int, Op]],
        *,
        repeats: bool,
        in_order: bool = True,
        gapless: bool = True,
    ) -> Iterator[Anomaly]:
        op = call.invoke
        key = str(self.key)
        for at, (offset, value) in enumerate(records):
            name = identity(value)
            self.shown[name] = value
            self.at[offset].setdefault(name, op)
            last, before = position.get(key, (offset - 1, op))
            # A poll may start further back. Within a poll, only a record that was delivered can come again.
            if in_order and offset <= last and not (repeats and (at == 0 or name in self.polled)):
                after = f"offset {last}" + ("" if before is op else f", which {named(before)} had returned")
                if before.f == "assign":
                    after = f"{named(before)} had asked for offset {last + 1}"
                yield self._anomaly(
                    "reordered", f"{named(op)} returned offset {offset} after {after}", before, op
                )
            elif gapless and offset > last + 1:
                self.gaps.append((last, offset, before, op))
            position[key] = offset, op
            if name not in self.polled:
                self.polled[name] = op
                yield from self._unexpected(call, name, value)

    def _unexpected(self, call: Call, name: Hashable, value: Any) -> Iterator[Anomaly]:
        op = call.invoke
        sent = self.sent.get(name)
        refused = self.refused.get(name)
        told = f"{named(op)} returned {value!r}"
        if sent is None and refused is not None:
            why = f" ({self.errors[name]})" if name in self.errors else ""
            yield self._anomaly(
                "unexpected", f"{told}, but {named(refused)} is recorded as failed{why}", refused, op
            )
        elif sent is None:
            yield self._anomaly("unexpected", f"{told}, which no send brought", op)
        elif call.completion is not None and precedes(call.completion, sent):
            yield self._anomaly("unexpected", f"{told} before {named(sent)} sent it", op, sent)

    def missing(self, highest: int) -> Iterator[tuple[Hashable, int]]:
        """Yield the identity and offset of each stored record up to offset `highest` that no poll returned."""
        for name, offset in self.stored.items():
            if name not in self.polled and offset is not None and offset <= highest:
                yield name, offset

    def overtaken(self, highest: int, up_to: int) -> Iterator[Anomaly]:
        """Yield a `lost` anomaly for each record that was never polled, although a later record was polled.

        This check is for lost records whose offset is unknown or is above `highest`.

        highest: the highest offset that was polled
        up_to:   a later record proves a loss only if its offset is at most this value
        """
        last = max(
            (name for offset, name, *_ in self.records() if offset <= up_to and name in self.sent),
            key=lambda name: order(self.sent[name]),
            default=None,
        )
        if last is None:
            return
        later = self.sent[last]
        poll = self.polled[last]
        for name, done in self.done.items():
            offset = self.stored[name]
            if (offset is None or offset > highest) and name not in self.polled and precedes(done, later):
                message = (
                    f"{named(self.sent[name])} of {self.shown[name]!r} was acknowledged before {named(later)} began,"
                    f" but no successful poll returned it, though {named(poll)} returned the later record"
                )
                yield self._anomaly("lost", message, self.sent[name], later, poll)

    def passed(self) -> Callable[[int], bool]:
        """Return a function that takes an offset and returns whether the polls of some process skipped that offset."""
        gaps = sorted((last, following) for last, following, *_ in self.gaps)
        furthest = [-1, *accumulate((following for _, following in gaps), max)]
        return lambda offset: furthest[bisect_left(gaps, (offset, -1))] > offset

    def lost(self, name: Hashable, offset: int, highest: int, by: Op) -> Anomaly:
        send = self.sent[name]
        where = f"{named(send)} of {self.shown[name]!r} was acknowledged at offset {offset}"
        if name not in self.done:
            where = (
                f"{named(send)} crashed but happened, as another of its records was polled; {self.shown[name]!r} is"
                f" at offset {offset}"
            )
        message = (
            f"{where}, but no successful poll returned it, though {named(by)} got as far as offset {highest}"
        )
        return self._anomaly("lost", message, send, by)

    def sent_back(self, *, repeats: bool) -> Iterator[Anomaly]:
        """Yield a `reordered` anomaly for each record that got a smaller offset than an earlier record.

        Record A is earlier than B if A was acknowledged before B was sent, or if one operation sent A before B.
        With `repeats`, the second case is allowed, because a retried send may change the order.
        """
        told = [
            (offset, name)
            for name, offset in self.stored.items()
            if offset is not None and name in self.done and name not in self.repeated
        ]
        for (first, one), (offset, name) in pairwise(() if repeats else told):
            if offset < first and self.sent[one] is self.sent[name]:
                message = (
                    f"{named(self.sent[name])} sent {self.shown[one]!r} before {self.shown[name]!r}, but they got the"
                    f" offsets {first} and {offset}"
                )
                yield self._anomaly("reordered", message, self.sent[name])
        ended = sorted(told, key=lambda one: order(self.done[one[1]]))
        at = 0
        highest: tuple[int, Hashable] = (-1, None)
        for offset, name in sorted(told, key=lambda one: order(self.sent[one[1]])):
            while at < len(ended) and precedes(self.done[ended[at][1]], self.sent[name]):
                highest = max(highest, ended[at], key=lambda one: one[0])
                at += 1
            if offset < highest[0]:
                before = self.sent[highest[1]]
                send = self.sent[name]
                message = (
                    f"{named(send)} got offset {offset}, although {named(before)} had been acknowledged at offset"
                    f" {highest[0]} before it began"
                )
                yield self._anomaly("reordered", message, before, send)

    def conflicts(self, *, repeats: bool) -> Iterator[Anomaly]:
        places: dict[Hashable, list[int]] = defaultdict(list)
        for offset, told in sorted(self.at.items()):
            if len(told) > 1:
                (one, by), (other, also) = list(told.items())[:2]
                message = (
                    f"offset {offset} holds {self.shown[one]!r} by {named(by)} and {self.shown[other]!r} by"
                    f" {named(also)}"
                )
                yield self._anomaly("conflict", message, by, also)
            for name in told:
                places[name].append(offset)
        for name, offsets in places.items():
            if len(offsets) > 1 and not repeats and name not in self.repeated:
                ops = [self.at[offset][name] for offset in offsets[:2]]
                message = f"{self.shown[name]!r} is at offset {offsets[0]} and at offset {offsets[1]}"
                yield self._anomaly("conflict", message, *ops)

    def skipped(self, polled: dict[int, Op]) -> Iterator[Anomaly]:
        """Yield an anomaly for each poll that skipped a record which another poll returned.

        polled: the result of `polled_at`
        """
        offsets = sorted(polled)
        for last, offset, before, op in self.gaps:
            between = offsets[bisect_right(offsets, last) : bisect_left(offsets, offset)]
            by = polled[between[0]] if between else op
            if by is not op:
                after = f"offset {last}" + ("" if before is op else f" of {named(before)}")
                if before.f == "assign":
                    after = f"{named(before)} had asked for offset {last + 1}"
                message = (
                    f"{named(op)} went on at offset {offset} after {after}, without offset {between[0]}, which"
                    f" {named(by)} returned"
                )
                yield self._anomaly("skipped", message, before, by, op)

    def records(self) -> Iterator[tuple[int, Hashable, Any, Op]]:
        """Yield the offset, the identity and the value of each polled record, and a poll that returned it."""
        for offset, told in self.at.items():
            for name in told:
                if name in self.polled:
                    yield offset, name, self.shown[name], self.polled[name]

    def unpolled(self) -> int:
        return sum(name not in self.polled for name in self.stored)

    def polled_at(self) -> dict[int, Op]:
        """Return a dict from each offset that was polled to a poll that returned it."""
        return {offset: by for offset, _, _, by in self.records()}

    def _anomaly(self, kind: str, message: str, *ops: Op) -> Anomaly:
        indices = tuple(sorted({op.index for op in ops}))
        return Anomaly(kind, f"log {self.key!r}: {message}", indices, time_ns=max(op.time_ns for op in ops))


def _read_polls(
    history: History, logs: dict[str, _Log], groups: Groups, *, repeats: bool
) -> Iterator[Anomaly]:
    """Record the results of all polls in `logs` and `groups`, and yield the anomalies that single polls show."""
    # Of each process, the offset of each log that it polled last, and the operation that did.
    positions: dict[Any, dict[str, tuple[int, Op]]] = defaultdict(dict)
    subscribed: set[Any] = set()
    of_members: list[tuple[str, Call]] = []
    from_start: dict[Any, Collection[str]] = {}  # the logs that a process was assigned from offset 0
    for call in sorted(history.calls(), key=lambda call: order(call.completion or call.invoke)):
        process = call.invoke.process
        if call.invoke.f in _MOVES and call.type != "fail":
            (subscribed.add if call.invoke.f == "subscribe" else subscribed.discard)(process)
            starts = _starts(call.invoke)
            positions[process] = {key: (offset - 1, call.invoke) for key, offset in starts.items()}
            from_start[process] = {key for key, offset in starts.items() if offset == 0}
            groups.move(call.invoke)
        elif call.type != "fail" and call.invoke.f in _RECORDS and (group := groups.of(process)) is not None:
            of_members.append((group, call))
        for poll in _polls(call):
            if process in subscribed:
                positions.pop(process, None)
            competes = groups.compete and process in subscribed
            in_order = not (competes and groups.may_redeliver)
            for key, records in poll:
                one = logs.setdefault(str(key), _Log(key))
                yield from one.poll(
                    call,
                    records,
                    positions[process],
                    repeats=repeats,
                    in_order=in_order,
                    gapless=not competes,
                )
                if records and str(key) in from_start.get(process, ()):
                    one.replayed = max(one.replayed, records[-1][0])
    for group, call in of_members:
        outcome = _outcome(call, logs)
        if outcome != "fail":
            groups.polled(group, call, _answered(call), is_certain=outcome == "ok")


def _polled(history: History, logs: dict[str, _Log]) -> Iterator[Polled]:
    """Yield the records that committed transactions polled. Include only stored records that were sent exactly once."""
    calls = {call.invoke.index: call for call in history.calls()}
    senders = {
        (key, name): calls[one.sent[name].index]
        for key, one in logs.items()
        for name in one.stored
        if name not in one.repeated
    }
    stored = {call.invoke.index for call in senders.values()}
    for index, call in calls.items():
        polls = list(_polls(call))
        if call.type == "info" and index in stored and call.completion is not None:
            with suppress(HistoryError):  # a client that crashed need not record what it had polled
                polls = list(_polls_of(call.completion))
        for poll in polls:
            for key, records in poll:
                for _, value in records:
                    sender = senders.get((str(key), identity(value)))
                    if sender is not None:
                        yield Polled(sender, call, key, value)


def _starts(move: Op) -> dict[str, int]:
    """Return the start offset for each key that an `assign` operation specifies; {} if it specifies none."""
    said = move.value if move.f == "assign" and isinstance(move.value, dict) else {}
    return {str(key): offset for key, offset in said.items() if type(offset) is int}


def _outcome(call: Call, logs: dict[str, _Log]) -> str:
    """Return a call's outcome ("ok", "fail" or "info"), deducing it for a crashed call where possible.

    A crashed call committed if its records were polled. It did not commit if a consumer that started at offset 0
    passed their offsets without receiving them.
    """
    sends = list(_attempted(call)) if call.type == "info" else []
    if any(identity(value) in logs[str(key)].stored for key, value, _ in sends):
        return "ok"
    if any(offset is not None and offset <= logs[str(key)].replayed for key, _, offset in sends):
        return "fail"
    return call.type


def _answered(call: Call) -> list[tuple[Any, list[tuple[int, Any]]]] | None:
    """Return the (key, records) pairs of all polls in a call; None if the call crashed without recording them."""
    if call.type == "ok":
        return [answer for poll in _polls(call) for answer in poll]
    if not _was_to_poll(call):
        return []
    if call.completion is not None:
        with suppress(HistoryError):
            polls = list(_polls_of(call.completion))
            if len(polls) == sum(micro[0] == "poll" for micro in _micro_operations(call.invoke)):
                return [answer for poll in polls for answer in poll]
    return None


def _open(missing: int, crashed: list[Call]) -> str:
    return (
        f"no poll returned {count(missing, 'acknowledged record')}, though polls got further; a poll that crashed,"
        f" such as {named(crashed[0].invoke)}, may have returned them, or they are lost"
    )


def _was_to_poll(call: Call) -> bool:
    return call.invoke.f in _RECORDS and any(m[0] == "poll" for m in _micro_operations(call.invoke))


def _read_sends(logs: dict[str, _Log], call: Call, seen: Collection[tuple[str, Hashable]]) -> None:
    """Record in `logs` every record that a call sent or tried to send. Raises HistoryError.

    seen: the key and value of every record that any poll returned
    """
    if call.invoke.f in (*_MOVES, *_IGNORED):
        return
    if call.invoke.f not in _RECORDS:
        known = ", ".join((*_RECORDS, *_MOVES, *_IGNORED))
        raise HistoryError(
            f"op {call.invoke.index}: {NAME} has no operation {call.invoke.f}; it supports {known}"
        )
    sends = list(_acknowledged(call) if call.type == "ok" else _attempted(call))
    is_stored = call.type == "ok" or (
        call.type == "info" and any((str(key), identity(value)) in seen for key, value, _ in sends)
    )
    for key, value, offset in sends:
        one = logs.setdefault(str(key), _Log(key))
        name = identity(value)
        one.shown[name] = value
        if call.type == "fail":
            one.refused[name] = call.invoke
            if call.completion is not None and call.completion.error:
                one.errors[name] = call.completion.error
            continue
        if name in one.sent:
            one.repeated.add(name)
        one.sent.setdefault(name, call.invoke)
        if is_stored:
            one.stored[name] = offset
            if call.completion is not None and call.type == "ok":
                one.done[name] = call.completion
            if offset is not None:
                one.at[offset].setdefault(name, call.invoke)


def _acknowledged(call: Call) -> Iterator[tuple[Any, Any, int | None]]:
    """Yield the key, value and offset of each record that an acknowledged call sent. Raises HistoryError."""
    done = call.completion
    assert done is not None  # it is ok
    # Some clients record the records only with the answer, which then stands for both.
    told = call.invoke.value not in (None, done.value)
    asked = [[key, value] for key, value, _ in _attempted(call)] if told else None
    for _, key, answer in _sends(done):
        if not (is_list(answer) and len(answer) == 2 and isinstance(answer[0], int | None)):
            raise HistoryError(f"op {done.index}: a send returned {answer!r:.60}; expected [offset, value]")
        offset, value = answer
        if asked is not None and [key, value] not in asked:
            raise HistoryError(
                f"op {done.index}: reports a send of {value!r:.60},"
                f" but its invocation (op {call.invoke.index}) has no such send"
            )
        yield key, value, offset


def _attempted(call: Call) -> Iterator[tuple[Any, Any, int | None]]:
    """Yield the key, value and offset of each record that a call tried to send. Raises HistoryError.

    The offset is None unless the call crashed after it had learned the offset.
    """
    told = call.completion.value if call.type == "info" and call.completion is not None else None
    offsets = {
        (str(micro[1]), identity(micro[2][1])): micro[2][0]
        for micro in (told if isinstance(told, list) else [])
        if isinstance(micro, list) and len(micro) == 3 and _is_record(micro[2])
    }
    for _, key, value in _sends(call.invoke):
        yield key, value, offsets.get((str(key), identity(value)))


def _sends(op: Op) -> list[list[Any]]:
    sends = [micro for micro in _micro_operations(op) if micro[0] == "send"]
    for micro in sends:
        if len(micro) != 3:
            raise _unknown(op, micro)
    return sends


def _polls(call: Call) -> Iterator[list[tuple[Any, list[tuple[int, Any]]]]]:
    """Yield a list of (key, records) pairs for each poll in an acknowledged call. Raises HistoryError."""
    if call.invoke.f in _RECORDS and call.completion is not None and call.type == "ok":
        yield from _polls_of(call.completion)


def _polls_of(done: Op) -> Iterator[list[tuple[Any, list[tuple[int, Any]]]]]:
    for micro in _micro_operations(done):
        if micro[0] == "poll" and len(micro) > 1 and micro[1] is not None:
            if not isinstance(micro[1], dict):
                raise _unknown(done, micro)
            yield [(key, _records(done, records)) for key, records in micro[1].items()]


def _records(op: Op, records: Any) -> list[tuple[int, Any]]:
    if not is_list(records):
        raise HistoryError(
            f"op {op.index}: poll returned {records!r:.60}; expected a list of [offset, value]"
        )
    for record in records:
        if not _is_record(record):
            raise HistoryError(f"op {op.index}: poll returned {record!r:.60}; expected [offset, value]")
    return [(offset, value) for offset, value in records]


def _is_record(value: Any) -> bool:
    """Return whether a value is [offset, value]."""
    return is_list(value) and len(value) == 2 and isinstance(value[0], int)


def _micro_operations(op: Op) -> list[list[Any]]:
    micros = op.value
    if is_list(micros) and all(is_list(m) and m and m[0] in ("send", "poll") for m in micros):
        return list(micros)
    raise _unknown(op, micros)


def _unknown(op: Op, found: Any) -> HistoryError:
    return HistoryError(
        f'op {op.index}: {found!r:.60}; expected a list of ["send", key, value] and'
        ' ["poll", {key: [[offset, value]]}]'
    )
