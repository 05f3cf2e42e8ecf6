"""Finds log transactions that polled uncommitted records.

A poll must return only committed records. So a record's sender commits before any transaction that polls the record,
and no transaction polls its own records. Also, if A returns before B starts, then A commits before B.

Offsets do not imply a commit order, because Kafka interleaves the sends of open transactions. Jepsen's Kafka checker
therefore allows cycles with write-write dependencies, and this module does not look for them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from crosswind.checkers.classics.calls import named, precedes
from crosswind.checkers.history import Call, Op, order
from crosswind.checkers.transactions.codes import REALTIME, WR
from crosswind.checkers.transactions.cycles import worst_cycles
from crosswind.checkers.transactions.order import Graph, Step
from crosswind.checkers.verdict import Anomaly, Dependency

# Steps of a long cycle that are told.
_STEPS = 20


class Polled(NamedTuple):
    """A record, with the committed transaction that sent it and the one that polled it."""

    sender: Call
    poller: Call
    key: Any
    value: Any

    def __str__(self) -> str:
        sender = named(self.sender.invoke)
        poller = named(self.poller.invoke)
        return f"{poller} polled {self.value!r} from log {self.key!r}, which {sender} sent"


def uncommitted_polls(polled: Sequence[Polled]) -> Iterator[Anomaly]:
    """Yield anomalies for transactions that polled their own records, and for a shortest cycle among transactions."""
    between: dict[tuple[int, int], Polled] = {}
    for one in polled:
        between.setdefault((one.sender.invoke.index, one.poller.invoke.index), one)
    others = []
    for one in between.values():
        op = one.poller.invoke
        end = _returned(one.poller)
        if one.sender.invoke.index == op.index:
            message = f"log {one.key!r}: {named(op)} polled {one.value!r}, its own send, before it committed"
            yield Anomaly("precommitted-read", message, (op.index,), time_ns=op.time_ns)
        elif end is None or not precedes(end, one.sender.invoke):  # or else the record is `unexpected`
            others.append(one)
    if {one.sender.invoke.index for one in others} & {one.poller.invoke.index for one in others}:
        yield from _cycles(others)


def _returned(call: Call) -> Op | None:
    return call.completion if call.type == "ok" else None


def _cycles(polled: Sequence[Polled]) -> Iterator[Anomaly]:
    by_index = {call.invoke.index: call for one in polled for call in (one.sender, one.poller)}
    calls = [by_index[index] for index in sorted(by_index)]
    number = {call.invoke.index: t for t, call in enumerate(calls)}
    events = [(call.invoke, t) for t, call in enumerate(calls)]
    events += [(end, t) for t, call in enumerate(calls) if (end := _returned(call)) is not None]
    graph = Graph(len(calls), 1, len(events) - len(calls) + 1)
    for at, one in enumerate(polled):
        sender = number[one.sender.invoke.index]
        poller = number[one.poller.invoke.index]
        graph.link(sender, poller, Step(sender, poller, WR, read=at))
    moment = graph.moment
    for op, t in sorted(events, key=lambda event: order(event[0])):
        if op.type == "invoke":
            graph.link(moment, t, None)
        else:
            graph.link(moment, moment + 1, None)
            moment += 1
            graph.link(t, moment, Step(t, -1, REALTIME))
    if stuck := graph.sort(range(len(graph.out))):
        for cycle in worst_cycles(graph, stuck):
            yield _anomaly(cycle.steps, calls, polled)


def _anomaly(steps: Sequence[Step], calls: Sequence[Call], polled: Sequence[Polled]) -> Anomaly:
    cycle = []
    for step in steps:
        source = calls[step.source].invoke
        target = calls[step.target].invoke
        if step.relation == WR:
            relation = f"wr {polled[step.read].key}"
            why = str(polled[step.read])
        else:
            relation = "realtime"
            why = f"{named(source)} returned before {named(target)} was invoked"
        cycle.append(Dependency(source.index, target.index, relation, why))
    told = [each.why for each in cycle]
    if len(told) > _STEPS:
        told[_STEPS - 1 : -1] = [f"and so on through {len(told) - _STEPS} more"]
    ops = [calls[step.source].invoke for step in steps]
    return Anomaly(
        "G1c-realtime" if any(step.relation == REALTIME for step in steps) else "G1c",
        f"{'; '.join(told)}. None of these can have committed first, so a poll returned an uncommitted record",
        tuple(sorted(op.index for op in ops)),
        time_ns=max(op.time_ns for op in ops),
        cycle=tuple(cycle),
    )
