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
    seen = history.facts.get("invariants")
    if not isinstance(seen, dict):
        return conclude(NAME, "", vacuous=["no watchdog ran in this cluster"])
    anomalies = [
        Anomaly(
            said["kind"], said["message"], _operations(history, said), _events(history, said), said["time_ns"]
        )
        for said in seen.get("violations", ())
    ]
    commits = seen.get("commits", 0)
    steps = seen.get("steps", 0)
    return conclude(
        NAME,
        f"Raft's safety rules held at each of {steps} events and {commits} commits, on every disk",
        anomalies=anomalies,
        vacuous=[] if commits else ["no entry was committed"],
        evidence={"steps": steps, "commits": commits},
    )


def _events(history: History, said: dict[str, Any]) -> tuple[events.Event, ...]:
    """Return the events to show with a violation that the watchdog reported.

    These are the events that the node wrote at the time of the violation. If there are none, return the node's latest
    earlier boot or role change. If the violation names no node, return the latest earlier commit of any node.
    """
    time_ns = said["time_ns"]
    node = said.get("node")
    if not node:
        commits = [event for event in events.timeline(history) if event["event"] == "commit"]
        return tuple([event for event in commits if event["time_ns"] <= time_ns][-1:])
    before = [event for event in events.stream(history, node) if event["time_ns"] <= time_ns]
    roles = [event for event in before if event["event"] in ("boot", "role")]
    return tuple(event for event in before if event["time_ns"] == time_ns) or tuple(roles[-1:])


def _operations(history: History, said: dict[str, Any]) -> tuple[int, ...]:
    """Return the indices of the reads that a "stale-answer" violation refers to; () for other violations.

    A read matches if it was in flight at the violation's node and time, and its log index appears in the message.
    """
    if said["kind"] != "stale-answer":
        return ()
    found = []
    with contextlib.suppress(HistoryError):  # the violation stands, whatever the clients recorded
        for call in history.calls():
            done = call.completion
            if call.invoke.f != "read" or done is None or done.node != said.get("node"):
                continue
            during = call.invoke.time_ns <= said["time_ns"] <= done.time_ns
            if during and f" entry {done.witness}," in said["message"]:
                found.append(call.invoke.index)
    return tuple(found)
