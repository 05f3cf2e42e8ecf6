"""Tells which operations of a run tried to change data, whatever its workloads are."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from crosswind.checkers.history import History, Op
from crosswind.checkers.shared import prefix_of

if TYPE_CHECKING:
    from crosswind.checkers.online.table import CallTable, Rows

_TRANSACTION = "txn"
# The operations by which the built-in workloads change data. A stored run has only their names.
WRITE_OPERATIONS = frozenset(
    {"acquire", "add", "append", "cas", "delete", "enqueue", "generate", "publish", "release", "remove"}
    | {"send", "submit", "transfer", "write", _TRANSACTION}
)
# What the models define as reads.
_READ_OPERATIONS = frozenset({"read", "get"})
_READ_STEPS = ("r", "poll")


class WriteAttempt(NamedTuple):
    """One operation that tried to change data.

    op:           the index of its invocation
    completed_ns: when its client stopped waiting, with any outcome; None if it never did
    succeeded:    whether it ended as `ok`. A healthy system also refuses writes, such as that of a lock that is taken
    node:         the node that answered, or that got the request, if that is known
    """

    op: int
    invoked_ns: int
    completed_ns: int | None
    succeeded: bool
    node: str | None


def write_attempts(history: History) -> Sequence[WriteAttempt]:
    """Return the writes of all workloads in order of invocation, without loading a long run. Raises HistoryError."""
    import numpy as np

    from crosswind.checkers.online.stored import table_of

    chunks = list(write_rows(history))
    if not chunks:
        return []
    rows = np.concatenate(chunks)
    return _Attempts(rows[np.lexsort((rows["invoke"], rows["start_ns"]))], table_of(history))


def write_rows(history: History) -> Iterator[Rows]:
    """Yield the writes among the rows of `table_of(history)`, chunk by chunk."""
    import numpy as np

    from crosswind.checkers.online.stored import streamed, table_of

    table = table_of(history)
    functions = _write_functions(history, table)
    is_write_kind = np.array([f in functions for f, _, _ in table.kinds], bool)

    # Only its value tells whether a transaction writes, and the table has no values.
    transactions = {f for f in functions if f.rpartition("/")[2] == _TRANSACTION}
    ops = streamed(history) if transactions else ()
    read_only = np.fromiter((op.index for op in ops if op.f in transactions and _only_reads(op)), np.int64)

    for rows in table.chunks():
        yield rows[is_write_kind[rows["kind"]] & ~np.isin(rows["invoke"], read_only)]


def _write_functions(history: History, table: CallTable) -> set[str]:
    """Return the names of the operations that may change data, as the history spells them."""
    facts = history.facts
    if not facts.get("own_workload"):
        prefixes = ["", *map(prefix_of, facts.get("workloads") or ())]
        return {prefix + f for prefix in prefixes for f in WRITE_OPERATIONS}

    # A user's workload does not declare its writes. It declares its local operations, and its final reads.
    functions = set(table.functions()) - set(facts.get("local", ())) - _READ_OPERATIONS
    phases = facts.get("phases") or {}
    if "final" not in phases or "end" not in phases:
        return functions
    final_kinds = table.kinds_within([(phases["final"], phases["end"])])
    final_reads = {f for (f, _, _), calls in final_kinds.items() if calls}
    # One method may do both.
    return (functions - final_reads) or functions


def _only_reads(op: Op) -> bool:
    if op.type != "invoke" or not isinstance(op.value, (list, tuple)):
        return False
    return all(isinstance(step, (list, tuple)) and step and step[0] in _READ_STEPS for step in op.value)


class _Attempts(Sequence[WriteAttempt]):
    """Writes that are kept as rows of a table, which take a fraction of the memory of objects."""

    def __init__(self, rows: Rows, table: CallTable) -> None:
        self._rows = rows
        self._table = table

    def __len__(self) -> int:
        return len(self._rows)

    def __getitem__(self, at: Any) -> Any:
        if isinstance(at, slice):
            return _Attempts(self._rows[at], self._table)
        (attempt,) = _Attempts(self._rows[[at]], self._table)
        return attempt

    def __iter__(self) -> Iterator[WriteAttempt]:
        from crosswind.checkers.online.table import CHUNK_ROWS, OPEN

        for first in range(0, len(self), CHUNK_ROWS):
            for op, _, start_ns, end_ns, kind in self._rows[first : first + CHUNK_ROWS].tolist():
                _, outcome, node = self._table.kinds[kind]
                yield WriteAttempt(op, start_ns, None if end_ns == OPEN else end_ns, outcome == "ok", node)
