"""Spans of time: each node's roles and terms, the faults on it, and the workers' states."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.raft.messages.roles import Sign
from crosswind.checkers.runs.leaderships import Leadership, count_changes, elected
from crosswind.checkers.runs.progress import has_leaders
from crosswind.checkers.runs.upgrades import moves
from crosswind.reports.measure import Measured, all_events

_Event = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Span:
    """An interval from start_ns to end_ns in which a node or worker was in one state.

    state: a node's state is "follower", "candidate", "leader", "up" or "down".
           The state of a fault on a node is "paused" or "touched".
           A worker's state is the one that the leader reported for it
    term:  the node's term, if it has one
    """

    start_ns: int
    end_ns: int
    state: str
    term: int | None = None


def nodes_of(history: History) -> list[str]:
    """Return the control-plane nodes in their recorded order. If none are recorded, use those with an event log."""
    return list(history.facts.get("nodes") or sorted(history.events))


def workers_of(history: History) -> list[str]:
    """Return the workers in their recorded order. If none are recorded, use the workers that the leader reported."""
    reported_workers = {str(worker) for state in history.worker_states for worker in state.get("workers", {})}
    return list(history.facts.get("workers") or sorted(reported_workers))


def leaderships(history: History) -> list[Leadership]:
    """Return one record for each time that a node became leader, sorted by time.

    The records come from the event logs. Without those they come from Raft's messages, or else from the harness' polls.
    """
    if not history.events:
        return elected(history)
    return [
        Leadership(event["time_ns"], str(event.get("node")), event["term"])
        for event in all_events(history)
        if event.get("event") == "role" and event.get("role") == "leader" and "term" in event
    ]


def leader_changes(history: History) -> int:
    """Count the leader changes of a run. The initial leader, or the initial leaders of all shards, do not count."""
    return count_changes(leaderships(history))


def role_spans(measured: Measured, node: str) -> list[Span]:
    """Return the time spans of a node's roles, in order, until the end of the run. Downtime has the state `down`.

    If there are no event logs, the roles come from Raft's messages, or else from the harness' observations.
    """
    if not measured.history.events:
        recording = measured.history.raft
        if recording and node in recording.signs:
            return _recorded_role_spans(measured, node, recording.signs[node])
        return _observed_role_spans(measured, node)

    # Each boot is the list of the events that one process of the node has logged.
    boots = []
    for events in measured.history.events.get(node, []):
        if timed_events := [event for event in events if isinstance(event.get("time_ns"), int)]:
            boots.append(timed_events)

    spans: list[Span] = []
    for index, boot in enumerate(boots):
        next_boot_ns = boots[index + 1][0]["time_ns"] if index + 1 < len(boots) else None
        down_ns = _went_down_ns(measured, node, boot, next_boot_ns)
        spans += _role_spans_of_boot(boot, measured.end_ns if down_ns is None else down_ns)
        if down_ns is not None:
            spans.append(Span(down_ns, measured.end_ns if next_boot_ns is None else next_boot_ns, "down"))
    return [span for span in spans if span.end_ns > span.start_ns]


def leaders_at(measured: Measured, ns: int) -> list[tuple[str, Span]]:
    """Return (node, time span as leader) for each node that is a leader at time `ns`."""
    return [
        (node, span)
        for node in measured.nodes
        for span in role_spans(measured, node)
        if span.state == "leader" and span.start_ns <= ns < span.end_ns
    ]


def _recorded_role_spans(measured: Measured, node: str, signs: list[Sign]) -> list[Span]:
    """Return the time spans of a node's roles and terms. Each lasts until a message shows another, or the node ends."""
    down_intervals = _down_intervals(measured, node)
    while_down = _within([sign.time_ns for sign in signs], down_intervals)
    signs = [sign for sign in signs if sign.time_ns not in while_down]
    signs += [Sign(since_ns, 0, "down") for since_ns, _ in down_intervals]
    signs += [
        Sign(fault.healed_ns, 0, "follower")
        for fault in measured.faults
        if fault.healed_ns and state_of(fault, node) == "down"
    ]

    changes = [Sign(measured.start_ns, 0, None)]
    for sign in sorted(signs, key=lambda sign: sign.time_ns):
        current = changes[-1]
        # Within a term, a node only moves on to follower or leader. Any other sign is a late message.
        moves_on = current.role != "leader" and sign.role not in (None, current.role, "candidate")
        if sign.role == "down" or sign.term > current.term or (sign.term == current.term and moves_on):
            changes.append(sign._replace(role=sign.role or "follower"))
    return [
        Span(change.time_ns, following.time_ns, change.role, change.term or None)
        for change, following in pairwise([*changes, Sign(measured.end_ns, 0, None)])
        if change.role and following.time_ns > change.time_ns
    ]


def _observed_role_spans(measured: Measured, node: str) -> list[Span]:
    """Return the time spans of a node's roles, as the harness observed them.

    A node whose process has ended counts as down until it answers again. A paused node keeps its role. Any other
    period in which the node did not answer has no span.
    """
    observations = measured.history.observations
    # Runs of earlier releases recorded the role "follower" even in a system without leaders. Such a node is just "up".
    has_roles = has_leaders(measured.history)
    role_at = {
        observation["time_ns"]: str(observation["role"]) if has_roles else "up"
        for observation in observations
        if observation["node"] == node
    }
    down_intervals = _down_intervals(measured, node)
    paused_intervals = [
        (fault.injected_ns, fault_end_ns(measured, fault))
        for fault in measured.faults
        if state_of(fault, node) == "paused"
    ]
    # The state can change when the harness polls the nodes, and when the node goes down.
    poll_times_ns = {observation["time_ns"] for observation in observations}
    moments = sorted({*poll_times_ns, *(since_ns for since_ns, _ in down_intervals), measured.end_ns})
    while_down = _within(moments, down_intervals)
    while_paused = _within(moments, paused_intervals)

    spans: list[Span] = []
    state: str | None = None
    for at_ns, next_ns in pairwise(moments):
        if at_ns in while_down:
            state = "down"
        elif at_ns in role_at:
            state = role_at[at_ns]
        elif state != "down" and at_ns not in while_paused:
            # The node did not answer, so its role is unknown. If it is down or paused, it keeps its previous state.
            state = None
        if state is None:
            continue
        continues_last_span = spans and (spans[-1].end_ns, spans[-1].state) == (at_ns, state)
        if continues_last_span:
            spans[-1] = Span(spans[-1].start_ns, next_ns, state)
        else:
            spans.append(Span(at_ns, next_ns, state))
    return spans


def _down_intervals(measured: Measured, node: str) -> list[tuple[int, int]]:
    """Return (start, end) for each time that a node was certainly down. An exit without a fault lasts 1 ns."""
    intervals = [
        (fault.injected_ns, fault.heal_ns or measured.end_ns)
        for fault in measured.faults
        if state_of(fault, node) == "down"
    ]
    intervals += _held_intervals(measured, node, "down")
    metadata = measured.history.facts
    for node_exit in (*(metadata.get("exits") or []), *(metadata.get("restarts") or [])):
        if node_exit["node"] == node:
            intervals.append((node_exit["time_ns"], node_exit["time_ns"] + 1))
    return intervals


def _held_intervals(measured: Measured, node: str, state: str) -> list[tuple[int, int]]:
    """Return (start, end) for each time in which a test of liveness kept a node "down" or "paused"."""
    return [
        (held["from_ns"], held["until_ns"])
        for fault in measured.faults
        if fault.does.is_scenario
        for held in fault.evidence.get("held", ())
        if held["silent"].get(node) == state
    ]


def _within(moments: list[int], spans: list[tuple[int, int]]) -> set[int]:
    """Return the times in `moments` that fall within one of the spans. `moments` must be sorted."""
    return {
        ns
        for since, until in spans
        for ns in moments[bisect_left(moments, since) : bisect_left(moments, until)]
    }


def _role_spans_of_boot(boot: list[_Event], end_ns: int) -> Iterator[Span]:
    """Yield a span for each role and term of one process, from its first event until `end_ns`."""
    since_ns = boot[0]["time_ns"]
    role = "follower"
    term = boot[0].get("term")
    for event in boot:
        if event.get("event") not in ("role", "term"):
            continue
        new_role = event.get("role", role) if event["event"] == "role" else role
        if (new_role, event.get("term")) != (role, term):
            yield Span(since_ns, min(event["time_ns"], end_ns), role, term)
            since_ns = event["time_ns"]
            role = new_role
            term = event.get("term")
    yield Span(since_ns, end_ns, role, term)


def _went_down_ns(measured: Measured, node: str, boot: list[_Event], next_boot_ns: int | None) -> int | None:
    """Return when the process that logged the events in `boot` ended; None if it ran until the end of the run.

    A killed process logs nothing, so use the time of the fault or exit that the harness recorded. If there is no such
    record but the node started again, use the time of the last event in `boot`.
    """
    ends_ns = [fault.inject_ns for fault in measured.faults if state_of(fault, node) == "down"]
    ends_ns += [
        node_exit["time_ns"]
        for node_exit in measured.history.facts.get("exits") or []
        if node_exit["node"] == node
    ]
    ends_ns = [
        ns for ns in ends_ns if boot[0]["time_ns"] <= ns and (next_boot_ns is None or ns < next_boot_ns)
    ]
    if ends_ns:
        # A kill takes a moment, so the process may have logged its last event after the fault began.
        return int(max(min(ends_ns), boot[-1]["time_ns"]))
    return None if next_boot_ns is None else int(boot[-1]["time_ns"])


def state_of(window: FaultWindow, node: str) -> str | None:
    """Return a process' state during a fault, according to the fault's evidence.

    The state is "down", "paused", or "touched" for any other effect. Return None if the fault did not hit the process.
    """
    entries = _evidence_about(window.evidence, node)
    if any(entry.get("gone") for entry in entries):
        return "down"
    if any(entry.get("state") == "T" for entry in entries):  # Linux calls a stopped process "T".
        return "paused"
    return "touched" if node in window.nodes else None


def _evidence_about(evidence: dict[str, Any], node: str) -> list[dict[str, Any]]:
    """Return the entries for `node` in a fault's evidence, from the top-level dict and the dicts directly in it."""
    sections = [evidence, *(section for section in evidence.values() if isinstance(section, dict))]
    return [section[node] for section in sections if isinstance(section.get(node), dict)]


def fault_spans(measured: Measured, node: str) -> list[Span]:
    """Return the spans during which faults hit a process."""
    states = [(window, state_of(window, node)) for window in measured.faults]
    pauses = [Span(*interval, "paused") for interval in _held_intervals(measured, node, "paused")]
    return pauses + [
        Span(window.injected_ns, fault_end_ns(measured, window), state)
        for window, state in states
        if state is not None
    ]


def version_spans(measured: Measured, node: str) -> list[tuple[Span, bool]]:
    """Return (time span, whether the version is the newest) for each version that a node ran.

    A version gets a question mark if the node was not proven to run it.
    """
    versions = (measured.history.facts.get("versions") or {}).get(node)
    if not versions:
        return []
    changes = [(measured.start_ns, str(versions["first"]))]
    changes += [
        (move.time_ns, move.version + ("?" if not move.is_proven else ""))
        for move in moves(measured.faults)
        if move.node == node
    ]
    return [
        (Span(since_ns, until_ns, version), version == versions["newest"])
        for (since_ns, version), (until_ns, _) in pairwise([*changes, (measured.end_ns, "")])
    ]


def fault_end_ns(measured: Measured, window: FaultWindow) -> int:
    """Return when a fault was healed, or the run's end if it never was."""
    return window.healed_ns or measured.end_ns


def worker_spans(measured: Measured, worker: str) -> list[Span]:
    """Return a worker's states as the leader reported them, in order of time."""
    spans: list[Span] = []
    for report in measured.history.worker_states:
        state = report.get("workers", {}).get(worker)
        if state is None or (spans and spans[-1].state == state):
            continue
        if spans:
            spans[-1] = Span(spans[-1].start_ns, report["time_ns"], spans[-1].state)
        spans.append(Span(report["time_ns"], measured.end_ns, str(state)))
    return spans
