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
from crosswind.checkers.transactions.order import Graph, Precedence
from crosswind.checkers.verdict import Anomaly, Dependency

# The most steps of a cycle that a message describes.
_MAX_STEPS_SHOWN = 20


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
    # One record is enough for each pair of a sender and a poller.
    first_records: dict[tuple[int, int], Polled] = {}
    for record in polled:
        first_records.setdefault((record.sender.invoke.index, record.poller.invoke.index), record)

    dependencies = []
    for record in first_records.values():
        poll = record.poller.invoke
        poll_end = _returned(record.poller)
        if record.sender.invoke.index == poll.index:
            message = f"log {record.key!r}: {named(poll)} polled {record.value!r}, its own send, before it committed"
            yield Anomaly("precommitted-read", message, (poll.index,), time_ns=poll.time_ns)
        elif poll_end is None or not precedes(poll_end, record.sender.invoke):
            # The sender must commit before the poller. The condition above leaves out a record that was polled before
            # it was sent, because log.py reports that record as `unexpected`.
            dependencies.append(record)

    # There can be a cycle only if some transaction is both a sender and a poller.
    senders = {record.sender.invoke.index for record in dependencies}
    pollers = {record.poller.invoke.index for record in dependencies}
    if senders & pollers:
        yield from _cycles(dependencies)


def _returned(call: Call) -> Op | None:
    return call.completion if call.type == "ok" else None


def _cycles(polled: Sequence[Polled]) -> Iterator[Anomaly]:
    """Yield anomalies for the cycles in the order of commits that the polled records and real time imply."""
    # The transactions are the nodes of the graph, and are numbered in the order of their invocations.
    calls_by_index = {}
    for record in polled:
        calls_by_index[record.sender.invoke.index] = record.sender
        calls_by_index[record.poller.invoke.index] = record.poller
    calls = [calls_by_index[index] for index in sorted(calls_by_index)]
    numbers = {call.invoke.index: number for number, call in enumerate(calls)}

    invocations = [(call.invoke, number) for number, call in enumerate(calls)]
    returns = []
    for number, call in enumerate(calls):
        end = _returned(call)
        if end is not None:
            returns.append((end, number))
    moment_count = len(returns) + 1
    # Only the order of the commits matters, so a transaction needs no separate node for its start.
    nodes_per_transaction = 1
    graph = Graph(len(calls), nodes_per_transaction, moment_count)

    # A sender commits before its poller.
    for record_number, record in enumerate(polled):
        sender = numbers[record.sender.invoke.index]
        poller = numbers[record.poller.invoke.index]
        graph.link(sender, poller, Precedence(sender, poller, WR, read=record_number))

    # Real time is a chain of further nodes, which we call moments. `graph.moment` is the first node of the chain.
    # A transaction that returns gets an edge to a new moment, and a transaction that is invoked gets an edge from the
    # latest moment. So the chain leads from A to B exactly if A returned before B was invoked.
    moment = graph.moment
    for op, number in sorted(invocations + returns, key=lambda event: order(event[0])):
        if op.type == "invoke":
            graph.link(moment, number, None)
        else:
            graph.link(moment, moment + 1, None)
            moment += 1
            # The step's target is not known yet (-1): it is the transaction at which a cycle leaves the chain.
            graph.link(number, moment, Precedence(number, -1, REALTIME))

    # The nodes that a topological sort leaves over include all cycles.
    unsortable = graph.sort(range(len(graph.out)))
    if unsortable:
        for cycle in worst_cycles(graph, unsortable):
            yield _anomaly(cycle.steps, calls, polled)


def _anomaly(steps: Sequence[Precedence], calls: Sequence[Call], polled: Sequence[Polled]) -> Anomaly:
    """Return the anomaly for a cycle of transactions, with a sentence for each of its steps.

    A step's `source` and `target` are positions in `calls`. In a write-read (WR) step, the target polled a record of
    the source, and `read` is the position of that record in `polled`. All other steps come from real time.
    """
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

    explanations = [dependency.why for dependency in cycle]
    if len(explanations) > _MAX_STEPS_SHOWN:
        omission = f"and so on through {len(explanations) - _MAX_STEPS_SHOWN} more"
        explanations = [*explanations[: _MAX_STEPS_SHOWN - 1], omission, explanations[-1]]
    ops = [calls[step.source].invoke for step in steps]
    return Anomaly(
        "G1c-realtime" if any(step.relation == REALTIME for step in steps) else "G1c",
        f"{'; '.join(explanations)}. None of these can have committed first, so a poll returned an uncommitted record",
        tuple(sorted(op.index for op in ops)),
        time_ns=max(op.time_ns for op in ops),
        cycle=tuple(cycle),
    )
