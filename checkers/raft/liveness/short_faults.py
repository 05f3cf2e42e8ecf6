"""Gives evidence from Raft's messages to the checker `progress`, which otherwise sees only the clients."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind._raft_messages import AppendEntries, RequestVote
from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.raft.availability import Stalls
from crosswind.checkers.raft.liveness.causes import why_no_write
from crosswind.checkers.raft.liveness.findings import with_cause
from crosswind.checkers.raft.liveness.periods import Period, limit_ns, periods_of, voters_of
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.verdict import Anomaly


def explained(history: History, anomalies: Sequence[Anomaly]) -> list[Anomaly]:
    """Return the anomalies with a cause for `no-recovery`, or without that anomaly if `availability` reports it."""
    if not _is_recorded_raft(history) or [anomaly.kind for anomaly in anomalies] != ["no-recovery"]:
        return list(anomalies)
    if any(stall.kind == "no-recovery" for stall in Stalls(history).anomalies):
        return []
    phases = history.facts["phases"]
    return [
        with_cause(anomalies[0], why_no_write(history, voters_of(history), phases["heal"], phases["end"]))
    ]


def advice_after(history: History, faults: Sequence[FaultWindow]) -> str | None:
    """Say what kept a Raft from serving during these faults, if it had time enough. Longer faults would not help."""
    if not _is_recorded_raft(history):
        return None
    outages = [period for period in periods_of(history) if period.fault in faults and not period.partial_cut]
    longest = max(outages, key=lambda period: period.end_ns - period.start_ns, default=None)
    if longest is None or not _had_time_enough(history, longest):
        return None
    cause = why_no_write(history, longest.present, longest.start_ns, longest.end_ns)
    if longest.end_ns - longest.start_ns > limit_ns(history):
        return f"The nodes had more than catch_up_s: {cause.text}"
    return (
        f"A node of this run needed less than half that time to stand or to lead, so they seem stuck: {cause.text}."
        " To decide that, use --nemesis=raft-liveness, which holds each fault for catch_up_s"
    )


def _is_recorded_raft(history: History) -> bool:
    return history.raft is not None and "liveness" in history.facts and "end" in history.facts["phases"]


def _had_time_enough(history: History, outage: Period) -> bool:
    """Return whether an outage lasted twice as long as these nodes need to stand for election."""
    assert history.raft
    length_ns = outage.end_ns - outage.start_ns
    # The first election of a run includes the start of the processes, so an election timeout is usually no longer.
    delays_ns = [
        _first_request_after(history.raft, since_ns, nodes)
        for since_ns, nodes in (
            (history.facts["phases"]["start"], voters_of(history)),
            (outage.start_ns, outage.present),
        )
    ]
    return length_ns > limit_ns(history) or any(
        delay_ns is not None and 2 * delay_ns <= length_ns for delay_ns in delays_ns
    )


def _first_request_after(recording: Recording, since_ns: int, nodes: Sequence[str]) -> int | None:
    """Return how long it took until one of these nodes stood or led, or None if none did."""
    for message, _ in recording.with_pre_votes:
        if (
            message.seen_ns >= since_ns
            and message.sender in nodes
            and isinstance(message.body, RequestVote | AppendEntries)
        ):
            return message.seen_ns - since_ns
    return None
