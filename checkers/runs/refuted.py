"""Finds faults that were reported as effective, although the system's own traffic shows that they were not."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.released_faults import SILENCING
from crosswind.checkers.words import count


def refuted(history: History) -> Iterator[str]:
    """Yield a message for each fault that was reported as effective, although the run shows that it was not.

    Only runs of user-defined systems are checked.
    """
    if "system" not in history.facts:
        return
    faults = list(history.faults())
    # A bypass is traffic between nodes that avoided the links which the harness controls. It refutes faults of links,
    # and the distance that those links have.
    distance = "the distance between the clouds" if history.facts.get("round_trips_ms") else None
    claim = next((fault.nemesis for fault in faults if "links" in fault.does.harms), distance)
    if claim:
        for bypass in history.facts.get("bypasses", ()):
            yield f"{claim} is not proven: {bypass}"
    yield from _only_at_clients(faults)

    # A span is a period in which a fault should have silenced some nodes. Older runs did not store their spans.
    proven_by_step = {fault.step: fault for fault in faults if fault.took_effect}
    for span in history.facts.get("silences", _released_spans(faults)):
        fault = proven_by_step.get(span["step"])
        if fault is None:
            continue
        if refutation := _served_meanwhile(history, fault, span, faults):
            del proven_by_step[span["step"]]  # one reason for each fault is enough
            yield refutation


def unconfirmed(history: History, faults: Sequence[FaultWindow]) -> Iterator[str]:
    """Yield a warning for each kind of fault whose effect cannot be cross-checked against the clients' operations.

    The cross-check needs "silences": the spans of time in which a fault should have kept some nodes from answering.
    """
    facts = history.facts
    # Only runs of user-defined systems are checked, and earlier releases stored no spans.
    if "system" not in facts or "silences" not in facts:
        return

    kinds_by_step = {fault.step: fault.word for fault in faults if fault.took_effect}
    silencing_kinds = {
        kinds_by_step[span["step"]] for span in facts["silences"] if span["step"] in kinds_by_step
    }
    # A user-defined fault that does not declare its effects has no span either.
    undeclared_kinds = {fault.word for fault in faults if fault.took_effect and "unknown" in fault.does.harms}
    for kind in sorted(undeclared_kinds.intersection(facts.get("own_faults", ())) - silencing_kinds):
        yield (
            f"only its own proof shows that {kind} had an effect; declare its `does`, with outage=True if it"
            " silences a node, so that the operations can confirm that"
        )

    # A success during a span refutes the fault only if a silenced node must have served the operation. We know that
    # only if clients stay with their own node, or if the span covers all nodes.
    silenced_all = any(set(span["nodes"]) >= set(facts["nodes"]) for span in facts["silences"])
    if silencing_kinds and not silenced_all and not facts.get("clients_stay"):
        yield (
            f"it was not checked that {', '.join(sorted(silencing_kinds))} hit the process that serves, since clients"
            " may turn to other nodes than their own; a fault of all nodes at once would show that"
        )


def _released_spans(faults: Sequence[FaultWindow]) -> Iterator[Mapping[str, Any]]:
    """Yield the periods in which faults had paused or stopped nodes, for older runs that did not record them."""
    for fault in faults:
        if state := SILENCING.get(fault.nemesis):
            yield {
                "step": fault.step,
                "nodes": fault.nodes,
                "state": state,
                "from_ns": fault.injected_ns,
                "until_ns": fault.heal_ns,
            }


def cuts_clients(fault: FaultWindow) -> bool:
    """Return whether a fault separates a node from the clients, rather than from its peers."""
    return "links" in fault.does.harms and "clients" in fault.target


def _only_at_clients(faults: Sequence[FaultWindow]) -> Iterator[str]:
    """Yield a message for each kind of fault that took effect between clients and nodes, but never between nodes."""
    for kind in sorted({fault.word for fault in faults if fault.took_effect and cuts_clients(fault)}):
        between_nodes = [fault for fault in faults if fault.word == kind and not cuts_clients(fault)]
        if between_nodes and not any(fault.took_effect for fault in between_nodes):
            yield f"{kind} is proven only between clients and nodes; between nodes: {between_nodes[0].summary}"


def _silent_until_ns(span: Mapping[str, Any], faults: Sequence[FaultWindow]) -> float:
    """Return the end of a period in which nodes were paused or down.

    If another fault could have restarted these nodes earlier, return that time instead. Maintenance actions are
    ignored, since they restart only nodes that no fault has paused or stopped.
    """
    # Maintenance actions are the faults without `harms`. A fault or a span without an end lasts for ever.
    restarts_ns = [
        other.inject_ns
        for other in faults
        if other.step != span["step"]
        and (other.healed_ns or math.inf) > span["from_ns"]
        and set(other.nodes) & set(span["nodes"])
        and other.does.restarts
        and other.does.harms
    ]
    return float(min([span.get("until_ns") or math.inf, *restarts_ns]))


def _served_meanwhile(
    history: History, fault: FaultWindow, span: Mapping[str, Any], faults: Sequence[FaultWindow]
) -> str:
    """Return a message if operations succeeded at nodes that the fault should have paused or stopped; otherwise "".

    If clients follow redirects, any node may have served them. Their operations then count only if the fault hit all
    nodes.

    span: the period in which the fault should have kept `span["nodes"]` from answering
    """
    from crosswind.checkers.online.stored import table_of  # with numpy

    hint = ""
    nodes = None  # all of them
    hit_all_nodes = set(span["nodes"]) >= set(history.facts["nodes"])
    if not hit_all_nodes:
        # The empty tuple matches no node, so that nothing is counted if clients may have turned to other nodes.
        nodes = span["nodes"] if history.facts.get("clients_stay") else ()
        hint = "; a client that turns to another node must keep that node in self.node"

    # A client answers the "local" functions by itself, so their success shows nothing about the nodes.
    ignored_functions = list(history.facts.get("local", ()))
    if not history.facts.get("own_workload"):
        # A poll of the workload `watch` returns events that may have arrived before the fault.
        ignored_functions += ["poll", "watch/poll"]

    until_ns = _silent_until_ns(span, faults)
    served, first, node = table_of(history).served_within(span["from_ns"], until_ns, nodes, ignored_functions)
    if not served:
        return ""
    return (
        f"{fault.nemesis} (step {fault.step}) is not proven: {count(served, 'operation')} began and"
        f" succeeded while {node} was {span['state']}, first #{first}."
        f" The fault missed the process that serves{hint}"
    )
