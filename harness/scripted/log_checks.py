"""The log files and patterns of a scripted test's cluster. A run has the checker `logs` instead."""

from __future__ import annotations

from crosswind.checkers.runs.logs import judge_logs
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.clusters.user.base import Described
from crosswind.system.spelling import warn


class LogChecks:
    """The checks of one cluster. They do nothing if its class names no logs."""

    def __init__(self, cluster: object) -> None:
        self._logs = cluster.logs if isinstance(cluster, Described) and cluster.logs.facts() else None
        self._told: set[int | None] = set()

    async def matches(self, *, ended: bool = False) -> list[str]:
        """Return a sentence for each line that is the first of its node to match a pattern; each only once."""
        verdict = await self._verdict(ended)
        new = [it for it in (verdict.anomalies if verdict else ()) if it.time_ns not in self._told]
        self._told |= {it.time_ns for it in new}
        return [it.message for it in new]

    async def doubt(self) -> str:
        """Return why the patterns could not be looked for, or "". Warn of lesser gaps."""
        if (verdict := await self._verdict(ended=True)) is None:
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
