"""Reports the violations that were recorded by the watchdog of a simulated cluster (checkers/raft/watchdog.py)."""

from __future__ import annotations

import contextlib
from typing import Any

from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.raft import events
from crosswind.checkers.verdict import Anomaly, Verdict, conclude

NAME = "invariants"


def invariants(history: History) -> Verdict:
    """Return the watchdog's verdict; vacuous if there was no watchdog, or if no entry was committed."""
    watchdog_report = history.facts.get("invariants")
    if not isinstance(watchdog_report, dict):
        return conclude(NAME, "", vacuous=["no watchdog ran in this cluster"])
    anomalies = [
        Anomaly(
            violation["kind"],
            violation["message"],
            _operations(history, violation),
            _events(history, violation),
            violation["time_ns"],
        )
        for violation in watchdog_report.get("violations", ())
    ]
    commits = watchdog_report.get("commits", 0)
    steps = watchdog_report.get("steps", 0)
    return conclude(
        NAME,
        f"Raft's safety rules held at each of {steps} events and {commits} commits, on every disk",
        anomalies=anomalies,
        vacuous=[] if commits else ["no entry was committed"],
        evidence={"steps": steps, "commits": commits},
    )


def _events(history: History, violation: dict[str, Any]) -> tuple[events.Event, ...]:
    """Return the events to show with a violation that the watchdog reported.

    These are the events that the node wrote at the time of the violation. If there are none, return the node's latest
    earlier boot or role change. If the violation names no node, return the latest earlier commit of any node.
    """
    time_ns = violation["time_ns"]
    node = violation.get("node")
    if not node:
        commits = [event for event in events.timeline(history) if event["event"] == "commit"]
        earlier_commits = [event for event in commits if event["time_ns"] <= time_ns]
        return tuple(earlier_commits[-1:])

    earlier_events = [event for event in events.stream(history, node) if event["time_ns"] <= time_ns]
    simultaneous_events = [event for event in earlier_events if event["time_ns"] == time_ns]
    if simultaneous_events:
        return tuple(simultaneous_events)
    role_changes = [event for event in earlier_events if event["event"] in ("boot", "role")]
    return tuple(role_changes[-1:])


def _operations(history: History, violation: dict[str, Any]) -> tuple[int, ...]:
    """Return the indices of the reads that a "stale-answer" violation refers to; () for other violations.

    A read matches if it was in flight at the violation's node and time, and its log index appears in the message.
    """
    if violation["kind"] != "stale-answer":
        return ()
    indices = []
    with contextlib.suppress(HistoryError):  # the violation stands, whatever the clients recorded
        for call in history.calls():
            completion = call.completion
            if call.invoke.f != "read" or completion is None or completion.node != violation.get("node"):
                continue
            was_in_flight = call.invoke.time_ns <= violation["time_ns"] <= completion.time_ns
            # A stored violation has no field for the read's log index, so only its message can tell.
            if was_in_flight and f" entry {completion.witness}," in violation["message"]:
                indices.append(call.invoke.index)
    return tuple(indices)
