"""Operations that are recorded as failed although they may have happened.

:fail says that an operation certainly did not happen. After a timeout the outcome is unknown, so a timeout recorded
as a failure makes a correct system look wrong.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Any

from crosswind.checkers.history import History, Op

# The error of a transaction starts with this if its commit was never requested. It has failed, whatever ended it.
NOT_COMMITTED = "not committed: "
_UNCERTAIN = re.compile(
    rf"\A(?!{NOT_COMMITTED}).*?(?:time[ds]?[-_ ]?out|deadline|connection.(?:reset|closed|lost)|broken.pipe)",
    re.IGNORECASE | re.DOTALL,
)


def with_timeouts_open(history: History) -> tuple[History, list[str]] | None:
    """Return the history with each timeout changed from fail to info, and the names of these operations.

    Return None if no timeout was recorded as a failure.
    """
    # First check quickly, on the columns, whether there is any such failure.
    # Old clients write the error in place of the value.
    rows = zip(*map(history.column, ("type", "value", "error")), strict=True)
    errors = (value if error is None else error for kind, value, error in rows if kind == "fail")
    distinct_errors = {error for error in errors if type(error) is str}
    if not any(map(_UNCERTAIN.search, distinct_errors)):
        return None

    # A process must not continue after an info. So when a timeout becomes an info, the later operations of its process
    # get a new process number. `successors` maps the original process to its current number.
    successors: dict[Any, int] = {}
    first_free_process = 1 + max((op.process for op in history.ops if isinstance(op.process, int)), default=0)
    last_invocations: dict[Any, Op] = {}
    ops: list[Op] = []
    timeout_names: list[str] = []
    for op in history.ops:
        if op.type == "invoke":
            last_invocations[op.process] = op
        process = successors.get(op.process, op.process)
        error = op.value if op.error is None else op.error
        if op.type == "fail" and type(error) is str and _UNCERTAIN.search(error):
            ops.append(replace(op, process=process, type="info"))
            # Each timeout so far has used up one new process number.
            successors[op.process] = first_free_process + len(timeout_names)
            timeout_names.append(f"{op.f} #{last_invocations.get(op.process, op).index}")
        elif process != op.process:
            ops.append(replace(op, process=process))
        else:
            ops.append(op)
    return (replace(history, ops=ops), timeout_names) if timeout_names else None
