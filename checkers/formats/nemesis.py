"""Infers when the faults of a Jepsen test started and ended, from the names of its nemesis operations.

Jepsen records only the names of these operations, not their meaning: :start-partition and :stop-partition, :kill and
:start, :pause and :resume, or any others that a test defines. An operation whose name begins with a word such as stop,
heal or resume ends faults. Any other operation starts a fault.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby
from typing import Any, NamedTuple

_ENDS = frozenset(
    {"stop", "heal", "resume", "recover", "reset", "restart", "restore", "end", "undo", "clear"}
)
# {name of an operation that ends a fault without naming it: the fault that it ends}
_PARTNERS = {"resume": "pause", "start": "kill"}
_HARMLESS = frozenset({"check", "log", "sleep", "noop", "wait"})


class NemesisOp(NamedTuple):
    """The name of a nemesis operation, and its time in the history."""

    f: str
    time_ns: int


def faults(ops: Iterable[NemesisOp]) -> list[dict[str, Any]]:
    """Return each fault's name (f) and duration (from_ns, until_ns). until_ns is None if the fault never ended.

    Jepsen writes two lines for each nemesis operation. A fault lasts from the second line of the operation that starts
    it to the first line of the operation that ends it.
    """
    all_faults: list[dict[str, Any]] = []
    # Consecutive lines with the same name are taken as one operation.
    for f, lines in groupby(ops, key=lambda op: op.f):
        times = [op.time_ns for op in lines]
        active_faults = [fault for fault in all_faults if fault["until_ns"] is None]
        # In "stop-partition", the action is "stop" and the target is "partition".
        action, _, target = f.partition("-")
        # Some operations do not name the fault that they end: "resume" ends "pause", for example (see _PARTNERS).
        partners = [fault for fault in active_faults if fault["f"] == _PARTNERS.get(f)]

        if action in _ENDS or partners:
            # The operation ends the faults that _PARTNERS gives for it. If none of those is active, it ends the faults
            # that have the same target, and if there are none of those either, it ends all active faults.
            same_target = [fault for fault in active_faults if fault["f"].partition("-")[2] == target]
            for fault in partners or same_target or active_faults:
                fault["until_ns"] = times[0]
        elif action not in _HARMLESS:
            from_ns = times[1] if len(times) > 1 else times[0]
            all_faults.append({"f": f, "from_ns": from_ns, "until_ns": None})
    return all_faults
