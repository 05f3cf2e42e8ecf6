"""Describes which nodes were leaders and which faults were active at the time of an anomaly."""

from __future__ import annotations

from dataclasses import dataclass

from crosswind.checkers.history import Call, FaultWindow
from crosswind.checkers.runs.leaderships import failovers
from crosswind.checkers.runs.pairs import made_pairs
from crosswind.checkers.runs.progress import has_leaders
from crosswind.checkers.verdict import Anomaly
from crosswind.reports import points, words
from crosswind.reports.measure import Measured
from crosswind.reports.rows import calls_named
from crosswind.reports.spans import fault_end_ns, leaders_at, leaderships

_LOST = ("lost", "lost-element", "lost-append", "lost-write", "lost-cas")
_FAULTS_NAMED = 3
# Clients may reach a new leader before the harness has polled it.
_SEEN_WITHIN_NS = 1_000_000_000


@dataclass(frozen=True, slots=True)
class Loss:
    """The time span in which data was lost.

    since:      what happened to the data at the start of the span: "last seen" or "written"
    written_ns: the time at which the write of the data began; set only if the data was read afterwards. The fault that
        caused the loss may be earlier than that read, since a node with the only copy can keep returning the data
    """

    start_ns: int
    end_ns: int
    since: str
    written_ns: int | None = None


def loss_of(measured: Measured, checker: str, anomaly: Anomaly) -> Loss | None:
    """Return the time span in which an anomaly's data was lost, or None if no data was lost.

    The span runs from the last operation that shows the data to the operation that misses it.
    """
    calls = calls_named(measured, anomaly) if measured.timed else []
    if anomaly.kind not in _LOST:
        calls = calls[-2:] if anomaly.kind == "stale-read" and _spans_crash(measured, calls[-2:]) else []
    if not calls:
        return None
    proof = calls[0]
    lacking = calls[-1]
    since = "deleted" if proof.invoke.f == "delete" else "written"
    if (
        checker == "set-full"
    ):  # it lists the add, the last read with the element if any, and a read without it
        lacking = measured.by_index.get(anomaly.ops[-1], lacking)
        shown = measured.by_index.get(anomaly.ops[1]) if len(anomaly.ops) > 2 else None
        if shown is not None and shown.invoke.time_ns <= lacking.invoke.time_ns:
            proof = shown
            since = "last seen"
    elif (
        len(calls) == 2
        and lacking.invoke.f == "read"
        and (shown := _last_read_with(measured, proof, lacking))
    ):
        proof = shown
        since = "last seen"
    # An element that never leaves a queue has no operation that lacks it.
    done = lacking.completion if lacking.invoke.f != calls[0].invoke.f or since == "last seen" else None
    written_ns = calls[0].invoke.time_ns if since == "last seen" else None
    return Loss(proof.invoke.time_ns, measured.end_ns if done is None else done.time_ns, since, written_ns)


def _spans_crash(measured: Measured, calls: list[Call]) -> bool:
    """Return whether the calls are a write and a later read with a node crash between them.

    Only runs of a user-defined system count.
    """
    if "system" not in measured.history.facts or len(calls) < 2:
        return False
    write, read = (call.invoke for call in calls)
    return (write.f in ("write", "cas", "delete") and read.f == "read") and any(
        "unsynced" in fault.does.harms and write.time_ns <= fault.inject_ns <= read.time_ns
        for fault in measured.faults
    )


def cause_since_ns(measured: Measured, loss: Loss) -> int:
    """Return the time from which a report looks for the cause of a data loss.

    This is the last read of the data if a fault began between that read and the loss. Otherwise it is the write.
    """
    began = any(loss.start_ns <= fault.inject_ns <= loss.end_ns for fault in measured.faults)
    return loss.start_ns if began or loss.written_ns is None else loss.written_ns


def _last_read_with(measured: Measured, write: Call, lacking: Call) -> Call | None:
    """Return the last read that shows a written value or element, and starts before the read that lacks it."""
    f = write.invoke.f
    asked = write.invoke.value
    if f not in ("append", "write", "cas") or not isinstance(asked, list) or len(asked) != 2:
        return None
    written = asked[1][-1] if f == "cas" and isinstance(asked[1], list) else asked[1]
    for call in reversed(measured.calls):
        if call.invoke.f == "read" and call.type == "ok" and call.invoke.time_ns <= lacking.invoke.time_ns:
            match call.completion and call.completion.value:
                case [key, list(elements)] if key == asked[0] and written in elements:
                    return call
                case [key, value] if key == asked[0] and value == written and call is not lacking:
                    return call
    return None


def leaders(measured: Measured, ns: int) -> str:
    """Describe which nodes were leaders at time `ns`. Return "" if the system has no leaders, or none were recorded."""
    history = measured.history
    if not has_leaders(history) or not (history.events or history.observations):
        return ""
    found = [
        f"{node} ({'' if span.term is None else f'term {span.term}, '}for {words.duration(ns - span.start_ns)})"
        for node, span in leaders_at(measured, ns)
    ]
    return f"leader{'s' if len(found) > 1 else ''}: {', '.join(found) or 'none'}"


def faults_at(measured: Measured, ns: int) -> str:
    """Describe the faults that were active at time `ns`. If there were none, describe the most recent fault."""
    active = _overlapping(measured, ns, ns)
    return f"active faults: {'; '.join(_fault(measured, it) for it in active) or _none(measured, ns)}"


def faults_during(measured: Measured, loss: Loss) -> str:
    """Name the faults that may have caused a loss, the earliest first, and the failovers since the write."""
    written_ns = loss.start_ns if loss.written_ns is None else loss.written_ns
    later = _overlapping(measured, loss.start_ns, loss.end_ns)
    earlier = [
        it
        for it in _overlapping(measured, written_ns, loss.end_ns)
        if fault_end_ns(measured, it) < loss.start_ns
    ]
    since_proof = f"since it was {loss.since} at {measured.at(loss.start_ns)}"
    since_write = f"since it was written at {measured.at(written_ns)}"
    led = _failovers(measured, written_ns, loss.end_ns)
    if earlier and not later:
        return f"faults {since_write}: {_faults(measured, earlier, written_ns)}{led}; none {since_proof}"
    said = _faults(measured, later, loss.start_ns) or _none(measured, loss.start_ns)
    also = f"; {since_write} also: {_faults(measured, earlier, written_ns)}" if earlier else ""
    return f"faults {since_proof}: {said}{also}{led}"


def _failovers(measured: Measured, start_ns: int, end_ns: int) -> str:
    history = measured.history
    end_ns += 0 if history.events else _SEEN_WITHIN_NS
    won = [it for it in failovers(history, leaderships(history)) if start_ns <= it.time_ns <= end_ns]
    if not won:
        return ""
    more = f", and {len(won) - 1:,} more" if won[1:] else ""
    return f"; failover to {words.visible(won[0].node)} at {measured.at(won[0].time_ns)}{more}"


def _faults(measured: Measured, faults: list[FaultWindow], since_ns: int) -> str:
    named = [f"{_fault(measured, it)} {_when(measured, it, since_ns)}" for it in faults[:_FAULTS_NAMED]]
    if len(faults) > len(named):
        named.append(f"and {len(faults) - len(named):,} more")
    return "; ".join(named)


def _when(measured: Measured, fault: FaultWindow, since_ns: int) -> str:
    if fault.inject_ns < since_ns:
        return f"until {measured.at(fault_end_ns(measured, fault))}"
    return f"at {measured.at(fault.inject_ns)}"


def _overlapping(measured: Measured, start_ns: int, end_ns: int) -> list[FaultWindow]:
    return [
        fault
        for fault in measured.faults
        if fault.inject_ns <= end_ns and start_ns <= fault_end_ns(measured, fault)
    ]


def _none(measured: Measured, ns: int) -> str:
    over = [fault for fault in measured.faults if fault_end_ns(measured, fault) < ns]
    if not over:
        return "none"
    last = max(over, key=lambda fault: fault_end_ns(measured, fault))
    return f"none, {words.duration(ns - fault_end_ns(measured, last))} after {_fault(measured, last)}"


def _fault(measured: Measured, fault: FaultWindow) -> str:
    some = fault.nodes and not set(fault.nodes) >= set(measured.nodes)
    on = f" on {', '.join(fault.nodes)}" if some else ""
    for pair, lacking in made_pairs(measured.history):
        if pair["second"] == fault.step and not lacking:
            first = next(it.nemesis for it in measured.faults if it.step == pair["first"])
            on += f", begun {'during' if pair['when'] == 'during' else 'in the recovery from'} {first}"
    if fault.does.at_points and "point" in fault.evidence:
        return points.describe(fault) + words.visible(on)
    return words.visible(f"{fault.nemesis} {fault.target}".strip() + on)
