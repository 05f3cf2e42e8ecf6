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
from typing import Any

from crosswind.checkers.classics.calls import identity, named, precedes
from crosswind.checkers.history import Call, Op, order
from crosswind.checkers.verdict import Anomaly
from crosswind.checkers.words import count

# A record's offset, its identity, its value, and a poll that returned it.
Record = tuple[int, Hashable, Any, Op]
Answers = Sequence[tuple[Any, Sequence[tuple[int, Any]]]]  # each key with its offsets and values


@dataclass(slots=True)
class _Group:
    """The records that the members of one consumer group received.

    got:    for each log key and offset, the calls that received the record
    maybe:  for each log key, the offsets that crashed calls received
    values: for each log key, the records in `got` or `maybe`
    blind:  the crashed polls whose result was not recorded
    keys:   the logs to which members have subscribed, according to the history
    """

    got: dict[str, dict[int, list[Call]]] = field(default_factory=lambda: defaultdict(dict))
    maybe: dict[str, set[int]] = field(default_factory=lambda: defaultdict(set))
    values: dict[str, set[Hashable]] = field(default_factory=lambda: defaultdict(set))
    blind: list[Call] = field(default_factory=list)
    keys: set[str] = field(default_factory=set)


class Groups:
    """The consumer groups of one history.

    delivery: the delivery guarantee that the system promises, such as "at-least-once", if there is one
    compete:  whether members compete for single records
    """

    def __init__(self, delivery: str | None, *, compete: bool = False) -> None:
        self.compete = compete
        self.may_redeliver = delivery != "at-most-once"
        self._once = delivery if delivery in ("at-most-once", "exactly-once") else None
        self._may_lose = delivery not in ("at-least-once", "exactly-once")
        self._in_order = delivery != "at-least-once" and not compete
        self._groups: dict[str, _Group] = defaultdict(_Group)
        self._members: dict[Any, str] = {}
        self._got = self._again = self._excused = self._behind = 0

    def move(self, op: Op) -> None:
        """Update the group membership of a process after its `assign` or `subscribe` operation."""
        self._members.pop(op.process, None)
        said = op.value if isinstance(op.value, dict) else {"keys": op.value}
        if op.f == "subscribe" and ("group" in said or self.compete):
            name = self._members[op.process] = str(said.get("group", "unnamed"))
            keys = said.get("keys")
            self._groups[name].keys.update(map(str, keys if isinstance(keys, list | tuple) else ()))

    def of(self, process: Any) -> str | None:
        """Return the group of which a process is a member now."""
        return self._members.get(process)

    def polled(self, name: str, call: Call, answers: Answers | None, *, is_certain: bool) -> None:
        """Record what a member's operation polled.

        answers:    the results of the operation's polls; None if they are unknown
        is_certain: whether the operation has committed
        """
        group = self._groups[name]
        if answers is None:
            group.blind.append(call)
        for key, records in answers or ():
            for offset, value in records:
                group.values[str(key)].add(identity(value))
                if is_certain:
                    group.got[str(key)].setdefault(offset, []).append(call)
                else:
                    group.maybe[str(key)].add(offset)

    def judge(self, key: str, records: Iterable[Record]) -> Iterator[Anomaly]:
        """Yield the consumer groups' anomalies for the log `key`.

        records: all records of that log that any poll returned
        """
        in_order = sorted(records, key=lambda record: record[0]) if self._groups else []
        for name, group in self._groups.items():
            yield from self._skipped(f"log {key}: the group {name!r}", group, key, in_order)
            if self._in_order and not group.blind:
                yield from _reordered(f"log {key}: the group {name!r}", group.got[key], group.maybe[key])
            for offset, (first, *others) in sorted(group.got[key].items()):
                self._got = self._got + 1
                self._again = self._again + bool(others)
                if others and self._once:
                    one = first.invoke
                    other = others[0].invoke
                    message = (
                        f"log {key}: the group {name!r} got offset {offset} in {named(one)} and again in"
                        f" {named(other)}, but delivery is {self._once}"
                    )
                    yield _anomaly("redelivered", message, one, other)

    def _skipped(self, who: str, group: _Group, key: str, records: Sequence[Record]) -> Iterator[Anomaly]:
        got = group.got[key]
        maybe = group.maybe[key]
        values = group.values[key]
        # Each run of records that the group lacks, with the next record that it certainly got.
        runs: list[tuple[list[Record], int]] = []
        pending: list[list[Record]] = []
        for lacks, some in groupby(
            records, lambda it: not (it[0] in got or it[0] in maybe or it[1] in values)
        ):
            if lacks:
                pending.append(list(some))
            elif (following := next((it[0] for it in some if it[0] in got), None)) is not None:
                runs += [(run, following) for run in pending]
                pending = []
        if got or key in group.keys:
            self._behind += sum(map(len, pending))
        blind = sorted(group.blind, key=lambda it: order(it.invoke), reverse=True) if self._may_lose else []
        # How long the last crashed poll may have taken turns with other members, and when it ended.
        taking_until: Op | None = None
        crashed_at: Op | None = None
        before = {later[0]: earlier[0] for earlier, later in pairwise(records)} if blind else {}
        for run, following in sorted(runs, key=lambda it: order(_end(got[it[1]][0]))):
            passed = got[following][0]
            is_excused = taking_until is not None and precedes(passed.invoke, taking_until)
            if crashed_at and (parting := got.get(before.get(run[0][0], -1))):
                # The poll that took the record before this run may have cut the crashed poll's run in two.
                is_excused |= precedes(parting[0].invoke, crashed_at)
            if not is_excused and blind and precedes(blind[-1].invoke, _end(passed)):
                is_excused = True
                crashed = blind.pop()
                if self.compete:
                    crashed_at = _end(crashed)
                    taking_until = max(crashed_at, _end(passed), key=order)
            if is_excused:
                self._excused += len(run)
                continue
            offset, _, value, by = run[0]
            more = f" and {count(len(run) - 1, 'record')} after it" if run[1:] else ""
            message = (
                f"{who} went on at offset {following} in {named(passed.invoke)}, but no member ever got"
                f" {value!r} at offset {offset}{more}; {named(by)} shows that it is in the log"
            )
            if self.compete and self.may_redeliver:
                message += "; if the system delivers it again only later, raise catch_up_s"
            yield _anomaly("group-skipped", message, passed.invoke, by)

    @property
    def summary(self) -> str:
        again = f", {self._again} of them more than once" if self._again else ""
        how = ", in any order" if self.compete else ""
        return f"; consumer groups got {self._got}{how}{again}" if self._groups else ""

    @property
    def evidence(self) -> dict[str, int]:
        return {"polled_by_groups": self._got, "redelivered": self._again} if self._groups else {}

    @property
    def warnings(self) -> list[str]:
        said = (
            f"a group never got {count(self._excused, 'record')}, which polls that crashed may have taken; if the"
            ' system delivers such records again, state delivery = "at-least-once"'
        )
        tail = (
            f"a group never got as far as {count(self._behind, 'record')} that other polls returned, so a skip"
            " would not show; let the group poll to the end"
        )
        return ([said] if self._excused else []) + ([tail] if self._behind else [])


def _reordered(who: str, got: dict[int, list[Call]], maybe: set[int]) -> Iterator[Anomaly]:
    """Yield an anomaly for each record whose first poll started after the group had received a later record."""
    earliest: tuple[Op, int, Op] | None = None  # of higher offsets: a completion, the offset, its invocation
    for offset, calls in sorted(got.items(), reverse=True):
        asked = min((call.invoke for call in calls), key=order)
        if earliest and offset not in maybe and precedes(earliest[0], asked):
            _, later, by = earliest
            message = f"{who} got offset {later} in {named(by)}, and offset {offset} only in {named(asked)}"
            yield _anomaly("reordered", message, asked, by)
        if earliest is None or precedes(_end(calls[0]), earliest[0]):
            earliest = _end(calls[0]), offset, calls[0].invoke


def _end(call: Call) -> Op:
    return call.completion or call.invoke


def _anomaly(kind: str, message: str, *ops: Op) -> Anomaly:
    return Anomaly(kind, message, tuple(sorted({op.index for op in ops})), time_ns=ops[0].time_ns)
