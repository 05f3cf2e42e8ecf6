"""Spans of time: each node's roles and terms, the faults on it, and the workers' states."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise
from typing import Any

from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.runs.leaderships import Leadership, observed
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
    known = {str(worker) for state in history.worker_states for worker in state.get("workers", {})}
    return list(history.facts.get("workers") or sorted(known))


def leaderships(history: History) -> list[Leadership]:
    """Return one record for each time that a node became leader, sorted by time.

    The records come from the event logs. If there are no event logs, they come from the harness' observations.
    """
    if not history.events:
        return observed(history)
    return [
        Leadership(event["time_ns"], str(event.get("node")), event["term"])
        for event in all_events(history)
        if event.get("event") == "role" and event.get("role") == "leader" and "term" in event
    ]


def leader_changes(history: History) -> int:
    """Count the leader changes of a run. The initial leader, or the initial leaders of all shards, do not count."""
    won = leaderships(history)
    return sum(it.time_ns > won[0].time_ns for it in won)


def role_spans(measured: Measured, node: str) -> list[Span]:
    """Return the time spans of a node's roles, in order, until the end of the run. Downtime has the state `down`.

    If there are no event logs, the roles come from the harness' observations.
    """
    if not measured.history.events:
        return _seen_roles(measured, node)
    spans: list[Span] = []
    timed = [
        [e for e in boot if isinstance(e.get("time_ns"), int)]
        for boot in measured.history.events.get(node, [])
    ]
    boots = [boot for boot in timed if boot]
    for i, boot in enumerate(boots):
        next_ns = boots[i + 1][0]["time_ns"] if i + 1 < len(boots) else None
        went_ns = _went_down_ns(measured, node, boot, next_ns)
        spans += _roles(boot, measured.end_ns if went_ns is None else went_ns)
        if went_ns is not None:
            spans.append(Span(went_ns, measured.end_ns if next_ns is None else next_ns, "down"))
    return [span for span in spans if span.end_ns > span.start_ns]


def leaders_at(measured: Measured, ns: int) -> list[tuple[str, Span]]:
    """Return (node, time span as leader) for each node that is a leader at time `ns`."""
    return [
        (node, span)
        for node in measured.nodes
        for span in role_spans(measured, node)
        if span.state == "leader" and span.start_ns <= ns < span.end_ns
    ]


def _seen_roles(measured: Measured, node: str) -> list[Span]:
    """Return the time spans of a node's roles, as the harness observed them.

    A node whose process has ended counts as down until it answers again. A paused node keeps its role. Any other
    period in which the node did not answer has no span.
    """
    seen = measured.history.observations
    led = has_leaders(measured.history)  # older runs call nodes followers even without leaders
    roles = {said["time_ns"]: str(said["role"]) if led else "up" for said in seen if said["node"] == node}
    harm = [(window, state_of(window, node)) for window in measured.faults]
    ended = [(w.injected_ns, w.heal_ns or measured.end_ns) for w, state in harm if state == "down"]
    ended += [
        (it["time_ns"], it["time_ns"] + 1)
        for ends in (measured.history.facts.get("exits"), measured.history.facts.get("restarts"))
        for it in ends or []
        if it["node"] == node
    ]
    paused = [(w.injected_ns, fault_end_ns(measured, w)) for w, state in harm if state == "paused"]
    spans: list[Span] = []
    state: str | None = None
    moments = sorted({*(said["time_ns"] for said in seen), *(since for since, _ in ended), measured.end_ns})
    while_down = _within(moments, ended)
    while_paused = _within(moments, paused)
    for at_ns, later_ns in pairwise(moments):
        if at_ns in while_down:
            state = "down"
        elif at_ns in roles:
            state = roles[at_ns]
        elif state != "down" and at_ns not in while_paused:
            state = None
        if state is not None and spans and (spans[-1].end_ns, spans[-1].state) == (at_ns, state):
            spans[-1] = Span(spans[-1].start_ns, later_ns, state)
        elif state is not None:
            spans.append(Span(at_ns, later_ns, state))
    return spans


def _within(moments: list[int], spans: list[tuple[int, int]]) -> set[int]:
    """Return the times in `moments` that fall within one of the spans. `moments` must be sorted."""
    return {
        ns
        for since, until in spans
        for ns in moments[bisect_left(moments, since) : bisect_left(moments, until)]
    }


def _roles(boot: list[_Event], end_ns: int) -> Iterator[Span]:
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


def _went_down_ns(measured: Measured, node: str, boot: list[_Event], next_ns: int | None) -> int | None:
    """Return when the process that logged the events in `boot` ended; None if it ran until the end of the run.

    A killed process logs nothing, so use the time of the fault or exit that the harness recorded. If there is no such
    record but the node started again, use the time of the last event in `boot`.
    """
    ends = [w.inject_ns for w in measured.faults if state_of(w, node) == "down"]
    ends += [exit_["time_ns"] for exit_ in measured.history.facts.get("exits") or [] if exit_["node"] == node]
    ends = [ns for ns in ends if boot[0]["time_ns"] <= ns and (next_ns is None or ns < next_ns)]
    if ends:
        # A kill takes a moment: the last event may come after it was asked for.
        return int(max(min(ends), boot[-1]["time_ns"]))
    return None if next_ns is None else int(boot[-1]["time_ns"])


def state_of(window: FaultWindow, node: str) -> str | None:
    """Return a process' state during a fault, according to the fault's evidence.

    The state is "down", "paused", or "touched" for any other effect. Return None if the fault did not hit the process.
    """
    facts = _facts_of(window.evidence, node)
    if any(said.get("gone") for said in facts):
        return "down"
    if any(said.get("state") == "T" for said in facts):
        return "paused"
    return "touched" if node in window.nodes else None


def _facts_of(evidence: dict[str, Any], node: str) -> list[dict[str, Any]]:
    """Return the entries for `node` in a fault's evidence, from the top-level dict and the dicts directly in it."""
    places = [evidence, *(place for place in evidence.values() if isinstance(place, dict))]
    return [place[node] for place in places if isinstance(place.get(node), dict)]


def fault_spans(measured: Measured, node: str) -> list[Span]:
    """Return the spans during which faults hit a process."""
    states = [(window, state_of(window, node)) for window in measured.faults]
    return [
        Span(window.injected_ns, fault_end_ns(measured, window), state)
        for window, state in states
        if state is not None
    ]


def version_spans(measured: Measured, node: str) -> list[tuple[Span, bool]]:
    """Return (time span, whether the version is the newest) for each version that a node ran.

    A version gets a question mark if the node was not proven to run it.
    """
    said = (measured.history.facts.get("versions") or {}).get(node)
    if not said:
        return []
    changes = [(measured.start_ns, str(said["first"]))]
    changes += [
        (it.time_ns, it.version + ("?" if not it.is_proven else ""))
        for it in moves(measured.faults)
        if it.node == node
    ]
    return [
        (Span(since_ns, until_ns, version), version == said["newest"])
        for (since_ns, version), (until_ns, _) in pairwise([*changes, (measured.end_ns, "")])
    ]


def fault_end_ns(measured: Measured, window: FaultWindow) -> int:
    """Return when a fault was healed, or the run's end if it never was."""
    return window.healed_ns or measured.end_ns


def worker_spans(measured: Measured, worker: str) -> list[Span]:
    """Return a worker's states as the leader reported them, in order of time."""
    spans: list[Span] = []
    for answer in measured.history.worker_states:
        said = answer.get("workers", {}).get(worker)
        if said is None or (spans and spans[-1].state == said):
            continue
        if spans:
            spans[-1] = Span(spans[-1].start_ns, answer["time_ns"], spans[-1].state)
        spans.append(Span(answer["time_ns"], measured.end_ns, str(said)))
    return spans
