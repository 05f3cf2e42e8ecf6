"""Recognises the requests that pass at once, because a service sends them by itself."""

from __future__ import annotations

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.scripted.schedule.stage import Stage
from crosswind.harness.scripted.schedule.trace import Trace


class Passing:
    """Applies `Stage.background` to the requests of one call of `together`."""

    def __init__(self, stage: Stage, trace: Trace) -> None:
        self._stage = stage
        self._trace = trace
        # {the number of a request: whether it is background traffic}
        self._decisions: dict[int, bool] = {}
        # {connection: whether its current transaction contains a step of an actor}
        self._transaction_has_step: dict[int, bool] = {}

    def is_background(self, report: RequestReport) -> bool:
        """Tell whether a request is no step. It is classified when it is first reported, and keeps that answer."""
        number = report["number"]
        if report["is_step"] and number not in self._decisions:
            self._decisions[number] = self._classify(report)
        return self._decisions.get(number, False)

    def _classify(self, report: RequestReport) -> bool:
        """Return True for a background statement, and for the end of a transaction that had only such statements."""
        stage = self._stage
        if not stage.background or report["source"] in stage.workers:
            return False
        connection = report["connection"]
        if report["label"].startswith(("COMMIT", "ROLLBACK")):
            has_step = self._transaction_has_step.pop(connection, True)
            return not has_step

        role = stage.roles.get(report["source"], "")
        if (role, report["statement"]) not in stage.background:
            self._transaction_has_step[connection] = True
            return False
        self._transaction_has_step.setdefault(connection, False)
        self._trace.passed.add((role, stage.hide(report["label"])))
        return True
