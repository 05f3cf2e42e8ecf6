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
# Names that say nothing of which fault they end, and which one it is.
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
    found: list[dict[str, Any]] = []
    for f, same in groupby(ops, key=lambda op: op.f):
        times = [op.time_ns for op in same]
        active = [fault for fault in found if fault["until_ns"] is None]
        what, _, of = f.partition("-")
        partners = [fault for fault in active if fault["f"] == _PARTNERS.get(f)]
        if what in _ENDS or partners:
            named = partners or [fault for fault in active if fault["f"].partition("-")[2] == of]
            for fault in named or active:
                fault["until_ns"] = times[0]
        elif what not in _HARMLESS:
            found.append({"f": f, "from_ns": times[min(1, len(times) - 1)], "until_ns": None})
    return found
