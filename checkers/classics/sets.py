"""Collects the elements of a set and the operations that added them. Both set checkers use this module."""

from __future__ import annotations

from collections.abc import Container, Hashable, Iterable
from dataclasses import dataclass
from typing import Any

from crosswind.checkers.classics.calls import acknowledged, failure, identity, is_recorded, named, precedes
from crosswind.checkers.classics.final_reads import marked
from crosswind.checkers.history import Call, History, Op
from crosswind.checkers.verdict import Anomaly

# A broadcast of Maelstrom and of Gossip Glomers is an add.
ADDS = frozenset({"add", "broadcast"})
REMOVES = "elements are removed, which only the model set can judge; all others are as they should be"


@dataclass(slots=True)
class Added:
    """An element that a client tried to add to a set.

    invoke:       the invocation of its first add that did not fail
    acknowledged: the first successful completion of one of its adds
    refused:      the completion of one of its adds that failed
    """

    value: Any
    invoke: Op | None = None
    acknowledged: Op | None = None
    refused: Op | None = None


def answered_reads(history: History) -> list[tuple[Op, Op]]:
    """Return the invocation and completion of each read whose result was recorded.

    A final read of nil counts as a read of the empty set.
    """
    final_indices = marked(history)
    reads = acknowledged(history.calls(), "read")
    return [
        (read, completion)
        for read, completion in reads
        if read.index in final_indices or is_recorded(history, completion)
    ]


def removed(calls: Iterable[Call]) -> frozenset[Hashable]:
    """Return the `identity` keys of the elements that may have been removed from the set."""
    return frozenset(
        identity(call.invoke.value) for call in calls if call.invoke.f == "remove" and call.type != "fail"
    )


def added(calls: Iterable[Call], gone: Container[Hashable]) -> dict[Hashable, Added]:
    """Return the elements that clients tried to add, as a dict keyed by `identity`. Omit the keys in `gone`.

    The calls must be in order of invocation.
    """
    elements: dict[Hashable, Added] = {}
    for call in calls:
        value = call.invoke.value
        if call.invoke.f not in ADDS or identity(value) in gone:
            continue
        element = elements.setdefault(identity(value), Added(value))
        if call.type == "fail":
            element.refused = call.completion
            continue
        if element.invoke is None:
            element.invoke = call.invoke
        # An element may be added several times. Keep the earliest acknowledgement: from then on, reads must show it.
        acknowledgement = call.completion if call.type == "ok" else None
        if acknowledgement is not None and (
            element.acknowledged is None or precedes(acknowledgement, element.acknowledged)
        ):
            element.acknowledged = acknowledgement
    return elements


def unexpected(value: Any, element: Added | None, read: Op, done: Op) -> Anomaly | None:
    """Return an anomaly if the read returned `value` before any add could have inserted it; otherwise None.

    read, done: the read's invocation and completion
    """
    if element is None or (element.invoke is None and element.refused is None):
        reason = "which no operation added"
        add = None
    elif element.invoke is None:
        assert element.refused is not None  # Otherwise the first branch would have been taken.
        reason = f"whose add is recorded as failed{failure(element.refused)}"
        add = element.refused
    elif precedes(done, element.invoke):
        reason = f"which was only added later, by {named(element.invoke)}"
        add = element.invoke
    else:
        return None
    message = f"{named(read)} shows element {value!r}, {reason}"
    ops = tuple(sorted(op.index for op in (add, read) if op is not None))
    return Anomaly("unexpected-element", message, ops, time_ns=read.time_ns)
