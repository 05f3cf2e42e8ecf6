"""Describes transaction anomalies: their common names, and the consistency models that still hold."""

from __future__ import annotations

from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.linear.operations import Limits
from crosswind.checkers.shared import part_of, workloads_of
from crosswind.checkers.transactions import KINDS
from crosswind.checkers.verdict import Anomaly, Verdict

# CPU time for all weaker models together, and the longest history (invocations and completions) that is tried.
_BUDGET_S = 6.0
_MAX_OPS = 200_000


def name_of(verdict: Verdict, anomaly: Anomaly) -> str:
    """Return the common name of an anomaly of transactions; "" for any other anomaly."""
    if verdict.checker == "phantom" and anomaly.cycle and anomaly.kind.startswith(("G2", "G-")):
        return anomaly.kind if "-item" in anomaly.kind else f"phantom ({anomaly.kind})"
    if verdict.evidence.get("kind") not in KINDS:
        return ""
    from crosswind.checkers.transactions.strongest import common_name

    return common_name(anomaly)


def what_holds(history: History, verdict: Verdict) -> str:
    """Describe the strongest consistency models that a failing history still satisfies; "" if none is proven."""
    kind = verdict.evidence.get("kind", "")
    if kind not in KINDS or not verdict.anomalies or len(history.ops) > _MAX_OPS:
        return ""
    history = part_of(history, verdict.workload) if verdict.workload in workloads_of(history) else history
    from crosswind.checkers.transactions.micro_ops import to_columns
    from crosswind.checkers.transactions.strongest import strongest

    try:
        columns = to_columns(history, kind, verdict.evidence.get("initial"))
    except HistoryError:
        return ""
    # `is_complete` is False if some stronger model could not be decided, and so may hold too.
    models, is_complete = strongest(
        columns, (anomaly.kind for anomaly in verdict.anomalies), Limits.of(_BUDGET_S)
    )
    if not models:
        return ""
    if not is_complete:
        return f"holds at least: {', '.join(models)}"
    return f"strongest {'model that holds' if len(models) == 1 else 'models that hold'}: {', '.join(models)}"
