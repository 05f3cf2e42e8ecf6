"""Collects what the checks of liveness find. A slow host, or doubt about the members, leaves a finding undecided."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from crosswind.checkers.history import History
from crosswind.checkers.host import TOO_SLOW, Met
from crosswind.checkers.raft.liveness.causes.cause import Cause
from crosswind.checkers.verdict import Anomaly

# Each explanation reads the whole recording, and later stalls mostly repeat the first.
_MAX_EXPLAINED = 3


class Findings:
    """The anomalies of one check, its reasons for an unknown verdict, and its warnings."""

    def __init__(self, history: History) -> None:
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.warnings: list[str] = []
        self._history = history

    def add(
        self,
        timeliness: Met,
        anomaly: Anomaly,
        explain: Callable[[], Cause],
        *,
        must_vote: Sequence[str] = (),
    ) -> None:
        """Record a missed limit. must_vote: the nodes that the finding takes for voters"""
        recording = self._history.raft
        if timeliness is not Met.LATE:
            # The cause lets a reader tell a starved cluster from one that sends the same snapshot again and again.
            if len(self.unknown) < _MAX_EXPLAINED:
                anomaly = with_cause(anomaly, explain())
            self.unknown.append(f"{TOO_SLOW}: {anomaly.message}")
        elif must_vote and recording and not recording.setup.fixed_members:
            self.unknown.append(f"{anomaly.message}; but the system may have changed its members")
        elif len(self.anomalies) < _MAX_EXPLAINED:
            self.anomalies.append(with_cause(anomaly, explain()))
        else:
            self.anomalies.append(anomaly)


def with_cause(anomaly: Anomaly, cause: Cause) -> Anomaly:
    """Return the anomaly with a sentence about its cause, and with the messages that show it."""
    return replace(anomaly, message=f"{anomaly.message}. Cause: {cause.text}", events=cause.as_events())
