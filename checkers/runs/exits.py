"""Checks that no process ended unexpectedly. A node that exits by itself has detected an internal error."""

from __future__ import annotations

from crosswind.checkers.history import History
from crosswind.checkers.verdict import Anomaly, Verdict, conclude

NAME = "exits"
KIND = "unexpected-exit"
_BEFORE_OUTPUT = "it said: "


def exits(history: History) -> Verdict:
    """Check that no process ended unless the run stopped it."""
    # The processes that ended unexpectedly; None if the run did not record them.
    ended = history.facts.get("exits")
    anomalies = []
    for process in ended or ():
        message = f"{process['node']} ended with exit code {process['code']}, though the run did not stop it"
        message += f"; {_BEFORE_OUTPUT}{process['why']}" if process.get("why") else "; see the end of its log"
        anomalies.append(Anomaly(KIND, message, time_ns=process["time_ns"]))

    starts = history.facts.get("starts") or {}
    return conclude(
        NAME,
        f"{sum(starts.values())} processes were started; none ended unexpectedly",
        anomalies=anomalies,
        unknown=["the run did not record which processes ended"] if ended is None else [],
        vacuous=[] if starts else ["no process was started"],
        evidence={"starts": dict(starts)},
    )


def last_output_in(anomaly: Anomaly) -> str:
    """Return the last output of the process that an anomaly of this checker is about, or "".

    A stored anomaly has no field for it, so this is the one reader of the message that `exits` writes.
    """
    _, _, last_output = anomaly.message.partition(_BEFORE_OUTPUT)
    return last_output
