"""Selects the operations to list in the report of a long run. The other operations are only in the history file."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from operator import attrgetter

import numpy as np

from crosswind.checkers.history import Call, History, in_order
from crosswind.checkers.online.stored import StoredOps, calls_at
from crosswind.checkers.shared import part_of
from crosswind.checkers.verdict import Verdict

# Calls listed at each end of the run, and around the operations of each verdict's first anomalies.
AT_ENDS = 2_000
AROUND = 400
_MAX_ANOMALIES = 3
_MAX_OPS = 4


def listed_calls(ops: StoredOps, verdicts: Sequence[Verdict]) -> list[Call]:
    """Select the operations that the report of a long run lists.

    These are the operations of all anomalies and of their keys, the operations around the first anomalies, and the
    first and last operations of the run.
    """
    table = ops.table
    # Collect the history indices of the operations that must be listed. The digest's `suspects` are the indices of all
    # invocations on keys that are not linearizable.
    named_indices = set(ops.digest.suspects)
    # The operations whose neighbours are listed too.
    central_indices: list[int] = []
    for verdict in verdicts:
        for anomaly in verdict.anomalies:
            cited_in_message = map(int, re.findall(r"#(\d{1,15})\b", anomaly.message))  # Such as "#856".
            named_indices.update(anomaly.ops, cited_in_message)
        for anomaly in verdict.anomalies[:_MAX_ANOMALIES]:
            central_indices += anomaly.ops[-_MAX_OPS:]

    # Each part is an array of rows of the table of calls. `table.part` takes the first row and the number of rows.
    parts = [table.part(0, AT_ENDS), table.part(max(0, len(table) - AT_ENDS), AT_ENDS)]
    if named_indices:
        named_array = np.array(list(named_indices))
        for rows in table.chunks():
            is_named = np.isin(rows["invoke"], named_array) | np.isin(rows["completion"], named_array)
            parts.append(rows[is_named])
        for position in table.positions(lambda rows: np.isin(rows["invoke"], central_indices)):
            parts.append(table.part(max(0, position - AROUND // 2), AROUND))

    index_pairs = sorted({pair for rows in parts for pair in rows[["invoke", "completion"]].tolist()})
    return sorted(
        calls_at(ops.file, ops.folder, index_pairs), key=attrgetter("invoke.time_ns", "invoke.index")
    )


def explained(history: History, verdict: Verdict) -> History:
    """Return the part of the history that a report needs to explain a verdict.

    For a long run, this has only the operations that `listed_calls` selects.
    """
    if verdict.workload:
        return part_of(history, verdict.workload)
    if not isinstance(history.ops, StoredOps):
        return history
    calls = listed_calls(history.ops, [verdict])
    return replace(history, ops=in_order(op for call in calls for op in (call.invoke, call.completion) if op))
