"""The steps that lead to a violation: its messages and operations, and the faults and restarts between them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Literal, NamedTuple

from crosswind._raft_messages import Message
from crosswind.checkers.history import FaultWindow
from crosswind.checkers.raft.messages.proof import as_events, messages_of
from crosswind.checkers.verdict import Anomaly
from crosswind.reports import words
from crosswind.reports.measure import Measured
from crosswind.reports.rows import call_row, calls_named
from crosswind.reports.spans import fault_end_ns, state_of

NOTATION = "7@2 is the entry with index 7 and term 2"
_MAX_FAULT_STEPS = 4


class Step(NamedTuple):
    """One step. The `nodes` of a message are its sender and its receiver, and otherwise those that it concerns."""

    time_ns: int
    at: str
    kind: Literal["message", "answer", "fault"]
    nodes: tuple[str, ...]
    text: str


def message_step(measured: Measured, message: Message, time_ns: int | None = None) -> Step:
    """Return a message as a step. time_ns: by default, when it was sent"""
    (event,) = as_events(message)
    time_ns = time_ns or message.seen_ns
    return Step(time_ns, measured.at(time_ns), "message", (message.sender, message.receiver), event["text"])


def steps_of(measured: Measured, anomaly: Anomaly, further_steps: Sequence[Step] = ()) -> list[Step]:
    """Return an anomaly's steps in order of time."""
    steps = []
    for event in messages_of(anomaly):
        time_ns = event["time_ns"]
        steps.append(
            Step(time_ns, measured.at(time_ns), "message", (event["node"], event["to"]), event["text"])
        )
    for call in calls_named(measured, anomaly):
        answer = call.completion or call.invoke
        row = call_row(measured, call)
        nodes = (answer.node,) if answer.node else ()
        text = f"answers {row.name}: {words.shorten(row.what, 44)}"
        steps.append(Step(answer.time_ns, measured.at(answer.time_ns), "answer", nodes, text))
    steps += [step for step in further_steps if step not in steps]
    if not steps:
        return []

    first_ns = min(step.time_ns for step in steps)
    last_ns = max(step.time_ns for step in steps)
    faults = [
        Step(time_ns, measured.at(time_ns), "fault", nodes, text)
        for time_ns, nodes, text in sorted(_fault_events(measured, first_ns))
        if time_ns <= last_ns
    ]
    if len(faults) > _MAX_FAULT_STEPS:
        # The first fault after a promise, and the last before its breach, explain the most.
        half = _MAX_FAULT_STEPS // 2
        omitted = faults[half:-half]
        faults[half:-half] = [
            omitted[0]._replace(nodes=(), text=f"({len(omitted)} more in the table of faults)")
        ]
    return sorted(steps + faults, key=lambda step: step.time_ns)


def as_lines(steps: Sequence[Step]) -> list[str]:
    """Format steps in three columns: the time, the nodes, and what happened."""
    rows = []
    for step in steps:
        if step.kind == "message" or len(step.nodes) <= 1:
            rows.append((step.at, " → ".join(step.nodes), step.text))
        else:
            rows.append((step.at, "", f"{step.text} ({', '.join(step.nodes)})"))
    time_width = max((len(at) for at, _, _ in rows), default=0)
    name_width = max((len(name) for _, name, _ in rows), default=0)
    return [words.visible(f"{at:>{time_width}}  {name:<{name_width}}  {text}") for at, name, text in rows]


def _fault_events(measured: Measured, since_ns: int) -> Iterator[tuple[int, tuple[str, ...], str]]:
    """Yield the time, the nodes and a text for the start and the end of each fault that lasted until `since_ns`."""
    for fault in measured.faults:
        if fault_end_ns(measured, fault) < since_ns:
            continue
        if fault.does.is_scenario:
            yield from _scenario_events(fault, since_ns)
            continue
        yield fault.inject_ns, fault.nodes, f"fault: {fault.nemesis}"
        if fault.heal_ns is not None:
            ended_nodes = tuple(node for node in fault.nodes if state_of(fault, node) == "down")
            text = "restart" if ended_nodes else f"end of {fault.nemesis}"
            yield fault.heal_ns, ended_nodes or fault.nodes, text
    facts = measured.history.facts
    for node_exit in (*facts.get("exits", ()), *facts.get("restarts", ())):
        if node_exit["time_ns"] >= since_ns:
            yield node_exit["time_ns"], (node_exit["node"],), "the process ends"


def _scenario_events(fault: FaultWindow, since_ns: int) -> Iterator[tuple[int, tuple[str, ...], str]]:
    yield fault.inject_ns, (), f"scenario: {fault.target}"
    if "held" in fault.evidence:  # A test of liveness names each of its faults.
        for held in fault.evidence["held"][1:]:
            if held["until_ns"] >= since_ns:
                yield held["from_ns"], (), held["since"]
        return
    for restart in fault.evidence.get("restarts", ()):
        if restart["time_ns"] >= since_ns:
            yield restart["time_ns"], (restart["node"],), f"restart after {restart['after']}"
