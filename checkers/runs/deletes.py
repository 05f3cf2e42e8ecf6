"""Warnings about how a run used the client's `delete` and `remove` methods."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from crosswind.checkers.history import History
from crosswind.checkers.shared import prefix_of
from crosswind.checkers.verdict import Verdict

# The anomalies that result if a method deletes too little, too much or too late.
_SYMPTOMS = ("stale-read", "reads-go-back", "lost-element", "revived-element")


def about_deletes(history: History, verdicts: Sequence[Verdict]) -> Iterator[str]:
    """Yield warnings about the client's `delete` or `remove` method.

    One warning says that the method was not used because it did not behave like a delete. The other says that the
    method may explain a violation that occurred before any fault.
    """
    for workload, deletes in history.facts.get("deletes", {}).items():
        method = deletes["method"]
        remedy = f"if it has another purpose, rename it or set `{method} = None` in Client"
        if deletes.get("unfit"):
            yield f"{workload} did not try deletes, since {deletes['why_not']}; {remedy}"
        elif "why_not" not in deletes and _failed_before_faults(history, verdicts, workload):
            yield f"{workload} used Client.{method} as a delete, which must be done when it returns; {remedy}"


def delete_methods(history: History) -> list[str]:
    """Return the client's methods that have deleted data in the test before the run. The history lacks that test."""
    return [
        deletes["method"] for deletes in history.facts.get("deletes", {}).values() if "why_not" not in deletes
    ]


def why_no_deletes(history: History) -> dict[str, str]:
    """Return {a workload that can delete: why it deleted nothing, or "" if it did}."""
    from crosswind.checkers.online.stored import table_of  # with numpy

    successes = table_of(history).functions("ok")
    reasons = {}
    for workload, deletes in history.facts.get("deletes", {}).items():
        method = deletes["method"]
        has_deleted = successes[method] or successes[prefix_of(workload) + method]
        reasons[workload] = "" if has_deleted else deletes.get("why_not", f"no {method} succeeded")
    return reasons


def _failed_before_faults(history: History, verdicts: Sequence[Verdict], workload: str) -> bool:
    for verdict in verdicts:
        if verdict.workload not in ("", workload):
            continue
        for anomaly in verdict.anomalies:
            anomaly_ns = anomaly.time_ns or 0
            if anomaly.kind in _SYMPTOMS and all(anomaly_ns < fault.inject_ns for fault in history.faults()):
                return True
    return False
