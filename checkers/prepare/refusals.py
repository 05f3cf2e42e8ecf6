"""Operations that are recorded as failed although they may have happened.

:fail says that an operation certainly did not happen. After a timeout the outcome is unknown, so a timeout recorded
as a failure makes a correct system look wrong.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

from crosswind.checkers.history import History, Op

# Begins the error of a transaction whose commit was never asked for. It has failed, whatever broke it off.
NOT_COMMITTED = "not committed: "
_UNCERTAIN = re.compile(
    rf"\A(?!{NOT_COMMITTED}).*?(?:time[ds]?[-_ ]?out|deadline|connection.(?:reset|closed|lost)|broken.pipe)",
    re.IGNORECASE | re.DOTALL,
)


def with_timeouts_open(history: History) -> tuple[History, list[str]] | None:
    """Return the history with each timeout changed from fail to info, and the names of these operations.

    Return None if no timeout was recorded as a failure.
    """
    rows = zip(*map(history.column, ("type", "value", "error")), strict=True)
    failures = (value if error is None else error for kind, value, error in rows if kind == "fail")
    if not any(map(_UNCERTAIN.search, {told for told in failures if type(told) is str})):
        return None
    ops: list[Op] = []
    # An info retires its process: what the process does next is done by another one.
    successor: dict[Any, int] = {}
    free = 1 + max((op.process for op in history.ops if isinstance(op.process, int)), default=0)
    invoked: dict[Any, Op] = {}
    changed: list[str] = []
    for op in history.ops:
        process = successor.get(op.process, op.process)
        kind = op.type
        if kind == "invoke":
            invoked[op.process] = op
        # Old clients put the error in the value's place.
        told = op.value if op.error is None else op.error
        if kind == "fail" and type(told) is str and _UNCERTAIN.search(told):
            kind = "info"
            successor[op.process] = free + len(changed)
            changed.append(f"{op.f} #{invoked.get(op.process, op).index}")
        ops.append(
            op if process == op.process and kind == op.type else replace(op, process=process, type=kind)
        )
    return (replace(history, ops=ops), changed) if changed else None
