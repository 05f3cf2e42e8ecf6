"""Latency: how many operations there were and how long they took, overall and during each fault.

The checker `latency` compares the latencies with a limit. It also counts crashed operations. The time that the client
waited for such an operation is a lower bound on its latency.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from crosswind.checkers.history import Call, FaultWindow, History, OpType
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import NS_PER_S

NAME = "latency"
OUTCOMES: tuple[OpType, ...] = ("ok", "fail", "info")


@dataclass(frozen=True, slots=True)
class Latency:
    """The count and the latencies of all operations with the same function and the same outcome.

    during: the fault during which the operations started, such as "partition (step 3)"; None for the whole run
    per_s:  operations per second; None if all operations have the same timestamp
    p50_ms … max_ms: the latencies of the operations that returned; None if none returned. For a crashed operation,
            the latency is the time that its client waited
    """

    f: str
    outcome: OpType
    during: str | None
    calls: int
    per_s: float | None
    p50_ms: float | None
    p95_ms: float | None
    p99_ms: float | None
    max_ms: float | None


def latencies(history: History) -> list[Latency]:
    """Return latency statistics for each function and outcome: first for the whole run, then for each fault."""
    calls = list(history.calls())
    if not calls:
        return []
    start_ns, end_ns = _span(history)
    rows = list(_rows(None, calls, end_ns - start_ns))
    for fault in history.faults():
        until_ns = end_ns if fault.healed_ns is None else fault.healed_ns
        calls_during_fault = [call for call in calls if fault.inject_ns <= call.invoke.time_ns < until_ns]
        rows += _rows(_name(fault), calls_during_fault, until_ns - fault.inject_ns)
    return rows


def latency(history: History, *, bound_ms: float, share: float = 0.99) -> Verdict:
    """Check that, for each function, the fraction `share` of its operations succeeded within `bound_ms`.

    Failed operations are ignored. A crashed operation took at least as long as its client waited, and may never have
    been answered. The verdict is unknown if it depends on crashed operations whose clients gave up before the limit.
    """
    calls = list(history.calls())
    _, end_ns = _span(history) if calls else (0, 0)
    anomalies = []
    unknown = []
    worst_ms = 0.0
    functions = sorted({call.invoke.f for call in calls if call.type != "fail"})
    for f in functions:
        calls_of_f = [call for call in calls if call.invoke.f == f and call.type != "fail"]
        # The true quantile is between two bounds. The lower bound assumes that each crashed operation was answered
        # just when its client gave up. The upper bound assumes that no crashed operation was ever answered.
        at_least_ms = _quantile_ms(calls_of_f, share, lambda call: _took_ns(call, end_ns))
        at_most_ms = _quantile_ms(
            calls_of_f, share, lambda call: _took_ns(call, end_ns) if call.type == "ok" else math.inf
        )

        worst_ms = max(worst_ms, at_least_ms)
        name = f"p{share * 100:g} of {len(calls_of_f)} {f} operations"
        if at_least_ms > bound_ms:
            slow_calls = [call for call in calls_of_f if _took_ns(call, end_ns) / 1e6 > bound_ms]
            message = f"{name} is {at_least_ms:.1f} ms, over {bound_ms:g} ms; {len(slow_calls)} took longer than that"
            max_ops_listed = 20
            ops = tuple(call.invoke.index for call in slow_calls[:max_ops_listed])
            anomalies.append(Anomaly("too-slow", message, ops, time_ns=slow_calls[0].invoke.time_ns))
        elif at_most_ms > bound_ms:
            crashed_count = sum(call.type == "info" for call in calls_of_f)
            unknown.append(
                f"{name} depends on {crashed_count} that crashed before the bound of {bound_ms:g} ms"
            )
    return conclude(
        NAME,
        f"p{share * 100:g} of each of {len(functions)} functions is at most {worst_ms:.1f} ms",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=[] if functions else ["no operation was acknowledged"],
        evidence={"bound_ms": bound_ms, "share": share, "worst_ms": round(worst_ms, 3)},
    )


def quantile(ordered: Sequence[float], share: float) -> float:
    """Return a quantile of a sorted, non-empty list by the nearest-rank method.

    That is the smallest value that is greater than or equal to at least the fraction `share` of the values.
    """
    return ordered[max(0, math.ceil(len(ordered) * share) - 1)]


def _span(history: History) -> tuple[int, int]:
    times = [op.time_ns for op in history.ops]
    return min(times), max(times)


def _rows(during: str | None, calls: Sequence[Call], duration_ns: int) -> Iterator[Latency]:
    for f in sorted({call.invoke.f for call in calls}):
        for outcome in OUTCOMES:
            matching_calls = [call for call in calls if call.invoke.f == f and call.type == outcome]
            if matching_calls:
                yield _row(f, outcome, during, matching_calls, duration_ns)


def _row(f: str, outcome: OpType, during: str | None, calls: Sequence[Call], duration_ns: int) -> Latency:
    """Return the rate and the latency quantiles of `calls`, which have the same function `f` and the same outcome."""
    latencies_ns = sorted(
        call.completion.time_ns - call.invoke.time_ns for call in calls if call.completion is not None
    )

    def quantile_ms(share: float) -> float | None:
        return round(quantile(latencies_ns, share) / 1e6, 3) if latencies_ns else None

    return Latency(
        f,
        outcome,
        during,
        calls=len(calls),
        per_s=round(len(calls) * NS_PER_S / duration_ns, 3) if duration_ns > 0 else None,
        p50_ms=quantile_ms(0.5),
        p95_ms=quantile_ms(0.95),
        p99_ms=quantile_ms(0.99),
        max_ms=quantile_ms(1.0),
    )


def _name(fault: FaultWindow) -> str:
    return f"{fault.nemesis} (step {fault.step})"


def _took_ns(call: Call, end_ns: int) -> int:
    """Return the duration of a call; one that never returned lasts until the end of the history."""
    return (call.completion.time_ns if call.completion is not None else end_ns) - call.invoke.time_ns


def _quantile_ms(calls: Iterable[Call], share: float, took_ns: Callable[[Call], float]) -> float:
    return quantile(sorted(map(took_ns, calls)), share) / 1e6
