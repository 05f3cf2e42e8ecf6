"""Chooses the messages that explain a stale read or differing replicas.

The clients' answers or the nodes' states prove these anomalies. The messages only show what the node knew by then.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from crosswind._raft_messages import AppendEntries, InstallSnapshot, Message
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.run_facts import ReplicaDifference
from crosswind.checkers.runs.replicas import KIND as REPLICAS_DIFFER
from crosswind.checkers.verdict import Anomaly
from crosswind.reports import words
from crosswind.reports.measure import Measured
from crosswind.reports.raft.lessons import STALE_READS
from crosswind.reports.raft.sequence import Step, message_step
from crosswind.reports.rows import calls_named

_VALUE_WIDTH = 40


class Background(NamedTuple):
    """The node that is suspected, the time in which it went wrong, and the steps that the anomaly does not list."""

    node: str
    since_ns: int
    until_ns: int
    steps: Sequence[Step] = ()


def background_of(measured: Measured, anomaly: Anomaly, recording: Recording) -> Background | None:
    """Return the background of a stale read or of differing replicas, and None for any other anomaly."""
    if anomaly.kind in STALE_READS:
        return _of_stale_read(measured, anomaly, recording)
    replicas = measured.history.facts.get("replicas")
    if anomaly.kind == REPLICAS_DIFFER and replicas and (difference := replicas.get("difference")):
        return _of_difference(measured, difference, recording)
    return None


def _of_stale_read(measured: Measured, anomaly: Anomaly, recording: Recording) -> Background | None:
    """Show the last AppendEntries that the answering node sent or got, and the first of any later term."""
    calls = [call for call in calls_named(measured, anomaly) if call.type == "ok"]
    read = max(calls, key=lambda call: call.invoke.time_ns, default=None)
    if read is None or read.completion is None or not read.completion.node:
        return None
    node = read.completion.node
    until_ns = read.completion.time_ns

    appends = [
        message
        for message, _ in recording.messages
        if isinstance(message.body, AppendEntries) and message.seen_ns <= until_ns
    ]
    # Proxies tell when they have passed a message on. A sniffer does not.
    knows_passing = any(message.passed_ns for message in appends)

    def is_known_to_node(message: Message) -> bool:
        has_arrived = not knows_passing or 0 < (message.passed_ns or 0) <= until_ns
        return message.sender == node or (message.receiver == node and has_arrived)

    shown = list(filter(is_known_to_node, appends))[-1:]
    known_term = max((message.body.term for message in shown), default=0)
    shown += [message for message in appends if message.body.term > known_term][:1]
    since_ns = min(call.invoke.time_ns for call in calls)
    return Background(node, since_ns, until_ns, [message_step(measured, message) for message in shown])


def _of_difference(measured: Measured, difference: ReplicaDifference, recording: Recording) -> Background:
    """Show the states, and the last entries or snapshot that the node with the rarest state got before."""
    sides = difference["sides"]
    group_sizes = Counter(side["group"] for side in sides)
    suspect = min(sides, key=lambda side: (group_sizes[side["group"]], -side["restarts"], -side["time_ns"]))
    node = suspect["node"]
    since_ns = suspect["agreed_ns"] or 0

    steps = []
    if since_ns:
        steps.append(Step(since_ns, measured.at(since_ns), "answer", (node,), "its state still agrees"))
    transfers = [
        message
        for message, _ in recording.messages
        if node in (message.sender, message.receiver)
        and message.seen_ns <= suspect["time_ns"]
        and _carries_data(message)
    ]
    steps += [message_step(measured, message) for message in transfers[-1:]]
    for side in sides:
        text = f"state of index {difference['index']}: {words.shorten(side['value'], _VALUE_WIDTH)}"
        steps.append(Step(side["time_ns"], measured.at(side["time_ns"]), "answer", (side["node"],), text))
    return Background(node, since_ns, suspect["time_ns"], steps)


def _carries_data(message: Message) -> bool:
    body = message.body
    return isinstance(body, InstallSnapshot) or (isinstance(body, AppendEntries) and bool(body.entries))
