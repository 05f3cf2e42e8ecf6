"""Searches the nodes' logs for error patterns in a scripted test. `crosswind.run` uses the checker `logs` instead."""

from __future__ import annotations

from crosswind.checkers.runs.logs import judge_logs
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.clusters.user.base import Described
from crosswind.system.spelling import warn


class LogChecks:
    """The log checks of one cluster. They do nothing if the system's class declares no logs."""

    def __init__(self, cluster: object) -> None:
        self._logs = cluster.logs if isinstance(cluster, Described) and cluster.logs.facts() else None
        self._reported_times_ns: set[int | None] = set()

    async def matches(self, *, ended: bool = False) -> list[str]:
        """Return a message for each node's first log line that matches a pattern. Skip matches returned before."""
        verdict = await self._verdict(ended)
        anomalies = verdict.anomalies if verdict else ()
        new_anomalies = [anomaly for anomaly in anomalies if anomaly.time_ns not in self._reported_times_ns]
        self._reported_times_ns |= {anomaly.time_ns for anomaly in new_anomalies}
        return [anomaly.message for anomaly in new_anomalies]

    async def doubt(self) -> str:
        """Return why the logs could not be searched, or "" if they could. Emit warnings for smaller problems."""
        verdict = await self._verdict(ended=True)
        if verdict is None:
            return ""
        warn(verdict.warnings)
        return verdict.summary if verdict.valid in (Validity.UNKNOWN, Validity.VACUOUS) else ""

    async def text(self, node: str) -> str:
        """Return the lines of a node's log files."""
        return await self._logs.text(node) if self._logs else ""

    async def _verdict(self, ended: bool) -> Verdict | None:
        if self._logs is None:
            return None
        await self._logs.read(ended=ended)
        return judge_logs(self._logs.facts()["logs"])
