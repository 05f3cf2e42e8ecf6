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

_LOSS_KINDS = ("lost", "lost-element", "lost-append", "lost-write", "lost-cas")
_MAX_FAULTS_NAMED = 3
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
    # The calls that the anomaly names, in order of index. Without timestamps, there can be no time span.
    calls = calls_named(measured, anomaly) if measured.timed else []
    if anomaly.kind not in _LOSS_KINDS:
        # A stale read shows a loss too, if a crash came between the write and the read.
        calls = calls[-2:]
        if anomaly.kind != "stale-read" or not _spans_crash(measured, calls):
            return None
    if not calls:
        return None

    # The first call wrote the data, and the last one lacks it. Look for the last read between them that still had it.
    write = calls[0]
    lacking_call = calls[-1]
    last_read = None
    if checker == "set-full":
        # This checker lists the add, the last read with the element if there is one, and a read without it.
        lacking_call = measured.by_index.get(anomaly.ops[-1], lacking_call)
        listed_read = measured.by_index.get(anomaly.ops[1]) if len(anomaly.ops) > 2 else None
        if listed_read is not None and listed_read.invoke.time_ns <= lacking_call.invoke.time_ns:
            last_read = listed_read
    elif len(calls) == 2 and lacking_call.invoke.f == "read":
        last_read = _last_read_with(measured, write, lacking_call)

    completion = lacking_call.completion
    end_ns = measured.end_ns if completion is None else completion.time_ns
    if last_read is not None:
        return Loss(last_read.invoke.time_ns, end_ns, "last seen", written_ns=write.invoke.time_ns)
    # Without such a read, the span begins at the write.
    if lacking_call.invoke.f == write.invoke.f:
        # The anomaly names no read that lacks the data, as for an element that never left a queue. So the data may
        # have been lost at any time until the end of the run.
        end_ns = measured.end_ns
    return Loss(write.invoke.time_ns, end_ns, "deleted" if write.invoke.f == "delete" else "written")


def _spans_crash(measured: Measured, calls: list[Call]) -> bool:
    """Return whether the calls are a write and a later read with a node crash between them.

    Only runs of a user-defined system count.
    """
    if "system" not in measured.history.facts or len(calls) < 2:
        return False
    write, read = (call.invoke for call in calls)
    if write.f not in ("write", "cas", "delete") or read.f != "read":
        return False
    # A crash is a fault that can destroy unsynced data.
    return any(
        "unsynced" in fault.does.harms and write.time_ns <= fault.inject_ns <= read.time_ns
        for fault in measured.faults
    )


def cause_since_ns(measured: Measured, loss: Loss) -> int:
    """Return the time from which a report looks for the cause of a data loss.

    This is the last read of the data if a fault began between that read and the loss. Otherwise it is the write.
    """
    fault_began = any(loss.start_ns <= fault.inject_ns <= loss.end_ns for fault in measured.faults)
    return loss.start_ns if fault_began or loss.written_ns is None else loss.written_ns


def _last_read_with(measured: Measured, write: Call, lacking_read: Call) -> Call | None:
    """Return the last read that shows a written value or element, and starts before the read that lacks it."""
    function = write.invoke.f
    arguments = write.invoke.value
    if function not in ("append", "write", "cas") or not isinstance(arguments, list) or len(arguments) != 2:
        return None
    written_key, written_value = arguments
    if function == "cas" and isinstance(written_value, list):
        written_value = written_value[-1]  # A compare-and-set has the old value and the new one.

    for call in reversed(measured.calls):
        is_good_read = call.invoke.f == "read" and call.type == "ok"
        if is_good_read and call.invoke.time_ns <= lacking_read.invoke.time_ns:
            # A read returns [key, list of elements] or [key, value of the register].
            match call.completion and call.completion.value:
                case [key, list(elements)] if key == written_key and written_value in elements:
                    return call
                case [key, value] if (
                    key == written_key and value == written_value and call is not lacking_read
                ):
                    return call
    return None


def leaders(measured: Measured, ns: int) -> str:
    """Describe which nodes were leaders at time `ns`. Return "" if the system has no leaders, or none were recorded."""
    history = measured.history
    if not has_leaders(history) or not (history.events or history.observations):
        return ""
    descriptions = []
    for node, span in leaders_at(measured, ns):
        term = "" if span.term is None else f"term {span.term}, "
        descriptions.append(f"{node} ({term}for {words.duration(ns - span.start_ns)})")
    return f"leader{'s' if len(descriptions) > 1 else ''}: {', '.join(descriptions) or 'none'}"


def faults_at(measured: Measured, ns: int) -> str:
    """Describe the faults that were active at time `ns`. If there were none, describe the most recent fault."""
    active_faults = _overlapping(measured, ns, ns)
    descriptions = "; ".join(_describe_fault(measured, fault) for fault in active_faults)
    return f"active faults: {descriptions or _describe_no_fault(measured, ns)}"


def faults_between(measured: Measured, start_ns: int, end_ns: int) -> str:
    """Describe the faults that were active within a span. If there were none, describe the most recent fault."""
    descriptions = _describe_faults(measured, _overlapping(measured, start_ns, end_ns), start_ns)
    return f"faults: {descriptions or _describe_no_fault(measured, start_ns)}"


def faults_during(measured: Measured, loss: Loss) -> str:
    """Name the faults that may have caused a loss, the earliest first, and the failovers since the write."""
    written_ns = loss.start_ns if loss.written_ns is None else loss.written_ns
    # The later faults were active within the span of the loss. The earlier ones came between the write and that span.
    later_faults = _overlapping(measured, loss.start_ns, loss.end_ns)
    earlier_faults = [
        fault
        for fault in _overlapping(measured, written_ns, loss.end_ns)
        if fault_end_ns(measured, fault) < loss.start_ns
    ]
    # `loss.since` names the last proof that the data was there, such as "last seen" or "written".
    since_proof = f"since it was {loss.since} at {measured.at(loss.start_ns)}"
    since_write = f"since it was written at {measured.at(written_ns)}"
    failover_text = _describe_failovers(measured, written_ns, loss.end_ns)
    earlier_text = _describe_faults(measured, earlier_faults, written_ns)
    later_text = _describe_faults(measured, later_faults, loss.start_ns)
    if earlier_faults and not later_faults:
        return f"faults {since_write}: {earlier_text}{failover_text}; none {since_proof}"

    text = f"faults {since_proof}: {later_text or _describe_no_fault(measured, loss.start_ns)}"
    if earlier_faults:
        text += f"; {since_write} also: {earlier_text}"
    return text + failover_text


def _describe_failovers(measured: Measured, start_ns: int, end_ns: int) -> str:
    history = measured.history
    if not history.events:
        end_ns += _SEEN_WITHIN_NS
    all_failovers = failovers(history, leaderships(history))
    elections = [failover for failover in all_failovers if start_ns <= failover.time_ns <= end_ns]
    if not elections:
        return ""
    first, *others = elections
    more = f", and {len(others):,} more" if others else ""
    return f"; failover to {words.visible(first.node)} at {measured.at(first.time_ns)}{more}"


def _describe_faults(measured: Measured, faults: list[FaultWindow], since_ns: int) -> str:
    descriptions = [
        f"{_describe_fault(measured, fault)} {_when(measured, fault, since_ns)}"
        for fault in faults[:_MAX_FAULTS_NAMED]
    ]
    if len(faults) > len(descriptions):
        descriptions.append(f"and {len(faults) - len(descriptions):,} more")
    return "; ".join(descriptions)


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


def _describe_no_fault(measured: Measured, ns: int) -> str:
    ended_faults = [fault for fault in measured.faults if fault_end_ns(measured, fault) < ns]
    if not ended_faults:
        return "none"
    last_fault = max(ended_faults, key=lambda fault: fault_end_ns(measured, fault))
    since_ns = ns - fault_end_ns(measured, last_fault)
    return f"none, {words.duration(since_ns)} after {_describe_fault(measured, last_fault)}"


def _describe_fault(measured: Measured, fault: FaultWindow) -> str:
    hits_only_some_nodes = fault.nodes and not set(fault.nodes) >= set(measured.nodes)
    details = f" on {', '.join(fault.nodes)}" if hits_only_some_nodes else ""
    for pair, missing_proof in made_pairs(measured.history):
        if pair["second"] == fault.step and not missing_proof:
            first_nemesis = next(other.nemesis for other in measured.faults if other.step == pair["first"])
            when = "during" if pair["when"] == "during" else "in the recovery from"
            details += f", begun {when} {first_nemesis}"
    if fault.does.at_points and "point" in fault.evidence:
        return points.describe(fault) + words.visible(details)
    if fault.does.is_scenario and fault.nemesis.endswith(fault.target):
        return words.visible(fault.nemesis + details)
    return words.visible(f"{fault.nemesis} {fault.target}".strip() + details)
