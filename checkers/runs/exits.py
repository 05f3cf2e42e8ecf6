"""Checks that no process ended unexpectedly. A node that exits by itself has detected an internal error."""

from __future__ import annotations

from crosswind.checkers.history import History
from crosswind.checkers.verdict import Anomaly, Verdict, conclude

NAME = "exits"


def exits(history: History) -> Verdict:
    ended = history.facts.get("exits")
    anomalies = [
        Anomaly(
            "unexpected-exit",
            f"{end['node']} ended with exit code {end['code']}, though the run did not stop it"
            + (f"; it said: {end['why']}" if end.get("why") else "; see the end of its log"),
            time_ns=end["time_ns"],
        )
        for end in ended or ()
    ]
    starts = history.facts.get("starts") or {}
    return conclude(
        NAME,
        f"{sum(starts.values())} processes were started; none ended unexpectedly",
        anomalies=anomalies,
        unknown=["the run did not record which processes ended"] if ended is None else [],
        vacuous=[] if starts else ["no process was started"],
        evidence={"starts": dict(starts)},
    )
