"""A run's sql.jsonl, which has a line [index of an invocation, its statements] for each operation of the SQL client."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Sequence
from dataclasses import replace

from crosswind.checkers.verdict import Anomaly, Verdict
from crosswind.reports.stored.record import Run

STATEMENTS = "sql.jsonl"
_MAX_OPERATIONS = 8


def with_statements(run: Run, verdicts: Sequence[Verdict]) -> list[Verdict]:
    """Add the statements of the anomalies' operations to the evidence of their verdicts."""
    ops_by_verdict = [
        {op for anomaly in verdict.anomalies for op in anomaly.ops[:_MAX_OPERATIONS]} for verdict in verdicts
    ]
    if not any(ops_by_verdict):
        return list(verdicts)
    sql_by_verdict: list[dict[str, list[str]]] = [{} for _ in verdicts]
    # Most runs have no such file, and a killed run may have torn its last line.
    with contextlib.suppress(OSError, ValueError, TypeError), (run.path / STATEMENTS).open("rb") as lines:
        for index, statements in map(json.loads, lines):
            for ops, sql in zip(ops_by_verdict, sql_by_verdict, strict=True):
                if index in ops:
                    sql[str(index)] = list(map(str, statements))
    return [
        replace(verdict, evidence=verdict.evidence | {"sql": sql}) if sql else verdict
        for verdict, sql in zip(verdicts, sql_by_verdict, strict=True)
    ]


def statements_of(verdict: Verdict, anomaly: Anomaly) -> list[str]:
    """Return a line with the statements of each of an anomaly's operations."""
    sql = verdict.evidence.get("sql") or {}
    return [f"#{op}: {'; '.join(sql[str(op)])}".replace("*/;", "*/") for op in anomaly.ops if str(op) in sql]
