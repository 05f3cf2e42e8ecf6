"""Says what a run assumed about the client's `delete` and `remove`."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from crosswind.checkers.history import History
from crosswind.checkers.verdict import Verdict


def about_deletes(history: History, verdicts: Sequence[Verdict]) -> Iterator[str]:
    """Yield a warning for a method that was not used, and for one that may explain a violation without faults."""
    times = [
        it.time_ns for verdict in verdicts for it in verdict.anomalies if it.ops and it.time_ns is not None
    ]
    for workload, deletes in history.facts.get("deletes", {}).items():
        method = deletes["method"]
        remedy = f"if it has another purpose, rename it or set `{method} = None` in Client"
        if deletes.get("unfit"):
            yield f"{workload} did not try deletes, since {deletes['why_not']}; {remedy}"
        elif "why_not" not in deletes and times and all(min(times) < it.inject_ns for it in history.faults()):
            yield f"{workload} used Client.{method} as a delete, which must be done when it returns; {remedy}"
