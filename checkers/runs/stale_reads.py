"""Judges a system whose reads may be stale, with the checkers that otherwise demand fresh reads.

A stale read returns a state that the object had at some earlier time. So does a fresh read that has been running since
the run began. The checkers therefore get a history in which each read begins with the run. Writes keep their times,
and must still take effect in one order. A read must still return a value that was written before it ended.

The final reads keep their times too. The harness repeats them while they lack a write, for up to `catch_up_s`, and
marks only the last ones as final. A write that these lack is lost.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from crosswind.checkers.classics.counter_bounds import NAME as COUNTER_BOUNDS
from crosswind.checkers.classics.counter_bounds import counter_bounds
from crosswind.checkers.classics.final_reads import marked
from crosswind.checkers.history import Call, History, in_order
from crosswind.checkers.linearizability import NAME as LINEARIZABILITY
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.op import NamedProcess, Op
from crosswind.checkers.verdict import Anomaly, Validity, Verdict, conclude

LINEARIZABLE_WRITES = "linearizable-writes"
LOST = "lost-write"
# The checkers of the workloads whose reads must otherwise be fresh.
OF_FRESH_READS: dict[str, Callable[[History], Verdict]] = {
    LINEARIZABILITY: linearizability,
    COUNTER_BOUNDS: counter_bounds,
}
# The anomalies of a read that returns too old a state.
TOO_OLD = ("stale-read", "reads-go-back", "two-values-at-once", "lost-append", "below-bounds")


def may_be_stale(history: History) -> bool:
    """Return whether the run allowed stale reads."""
    return history.facts.get("stale_reads", False)


def with_stale_reads(name: str, history: History) -> Verdict:
    """Return the verdict of one of OF_FRESH_READS on a history whose reads may be stale."""
    verdict = OF_FRESH_READS[name](with_early_reads(history))
    if name == LINEARIZABILITY:
        name = LINEARIZABLE_WRITES  # A pass does not show that the history is linearizable.

    if verdict.valid is Validity.NO:
        start_times_ns = {call.invoke.index: call.invoke.time_ns for call in history.calls()}
        final_reads = marked(history)
        anomalies = [
            _as_loss(_with_real_time(anomaly, start_times_ns), final_reads) for anomaly in verdict.anomalies
        ]
        return conclude(name, "", anomalies=anomalies, warnings=verdict.warnings)
    if verdict.valid is not Validity.YES:
        return replace(verdict, checker=name)
    return conclude(
        name,
        f"stale reads were allowed, and the final reads lack no write: {verdict.summary}",
        vacuous=[] if marked(history) else ["reads may be stale, and no final read could show a lost write"],
        evidence=verdict.evidence,
        warnings=verdict.warnings,
    )


def rejects_final_reads(name: str, history: History) -> bool:
    """Return whether one of OF_FRESH_READS finds a violation that later final reads might not show."""
    final_reads = marked(history)
    anomalies = OF_FRESH_READS[name](with_early_reads(history)).anomalies
    return any(not final_reads.isdisjoint(anomaly.ops) for anomaly in anomalies)


def with_early_reads(history: History) -> History:
    """Return the history in which each read but the final ones begins with the run.

    Of the reads with one result, only the first to end remains. An order that explains it explains the others.
    """
    final_reads = marked(history)
    calls = list(history.calls())
    ops = list(history.nemesis_ops)
    first_by_result: dict[str, tuple[Op, Op]] = {}
    for call in sorted(calls, key=_end_ns):
        if call.invoke.f != "read" or call.invoke.index in final_reads:
            ops += filter(None, (call.invoke, call.completion))
        elif call.completion is not None and call.type == "ok":
            first_by_result.setdefault(repr(call.completion.value), (call.invoke, call.completion))

    start_ns = min((call.invoke.time_ns for call in calls), default=0)
    for invoke, completion in first_by_result.values():
        # A process has one operation at a time, so the read gets its own. Messages still show the real process.
        process = NamedProcess(-1 - invoke.index, str(invoke.process))
        ops.append(replace(invoke, process=process, time_ns=start_ns))
        ops.append(replace(completion, process=process))
    return replace(history, ops=in_order(ops))


def _end_ns(call: Call) -> int:
    return (call.completion or call.invoke).time_ns


def _with_real_time(anomaly: Anomaly, start_times_ns: dict[int, int]) -> Anomaly:
    """Date an anomaly by the real start of its last operation, since a read was moved to the run's start."""
    times_ns = (start_times_ns[index] for index in anomaly.ops if index in start_times_ns)
    return replace(anomaly, time_ns=max(times_ns, default=anomaly.time_ns))


def _as_loss(anomaly: Anomaly, final_reads: frozenset[int]) -> Anomaly:
    """Report a final read that is too old as a lost write. Return any other anomaly unchanged."""
    if anomaly.kind not in TOO_OLD or final_reads.isdisjoint(anomaly.ops):
        return anomaly
    message = f"{anomaly.message}, and this was a final read, after the time to catch up"
    return replace(anomaly, kind=LOST, message=message)
