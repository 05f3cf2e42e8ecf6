"""Adds to a trace what a run has shown besides its steps: timers, deadlocks, and orders that cannot be tried."""

from __future__ import annotations

import itertools
import re
from collections.abc import Sequence

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.scripted.polling import (
    Request,
)
from crosswind.harness.scripted.schedule.ledger import Ledger
from crosswind.harness.scripted.schedule.stage import Stage
from crosswind.harness.scripted.schedule.trace import Sleeper, Trace


class Remarks:
    """Reads the ledger of one call of `together`, and writes only to the trace."""

    def __init__(self, stage: Stage, ledger: Ledger, trace: Trace) -> None:
        self._stage = stage
        self._ledger = ledger
        self._trace = trace
        # The requests that an actor had under way at once.
        self._parallel: dict[Request, None] = {}

    def note_sleepers(self, unprompted_requests: Sequence[RequestReport]) -> None:
        """Record each request that a node has sent by itself before as a `Sleeper`, or as a chore of a worker."""
        trace = self._trace
        for report in unprompted_requests:
            actor = self._ledger.actor_name(report["source"], 1)
            is_worker = report["source"] in self._stage.workers
            if not self._ledger.next_request(actor):
                trace.sleepers.append(Sleeper(actor, report, is_worker, trace.calls, len(trace.choices)))
            elif is_worker:
                trace.chores.append(report)

    def note_sharing(self) -> None:
        """Add a warning to the trace if two actors have requests held on the same connection.

        One request cannot overtake another on a connection, so some orders cannot be tried.
        """
        first_in_line: dict[int, Request] = {}
        for _, request in sorted(self._ledger.open_requests.items()):
            if request.state != "held":
                continue
            first_request = first_in_line.setdefault(request.facts["connection"], request)
            if first_request.actor != request.actor:
                self._trace.warn(
                    f"actors share a connection ({self._ledger.link(request)}), so no order was tried in which one"
                    " overtakes another there; give each its own"
                )

    def collect_parallel_requests(self, actor: str) -> None:
        """Remember an actor's held requests if they are on several connections, since their order is not varied."""
        held_requests = [
            request
            for request in self._ledger.open_requests.values()
            if request.actor == actor and not request.facts["one_way"] and request.state == "held"
        ]
        connections = {request.facts["connection"] for request in held_requests}
        if len(connections) > 1:
            self._parallel |= dict.fromkeys(held_requests)

    def note_parallel(self) -> None:
        """Warn about requests that an actor sent at once, unless they only read what no actor writes."""
        writes = [request.facts for request in self._ledger.taken if request.facts["writes"]]
        for request in self._parallel:
            if not request.facts["harmless"] or any(_may_see(request.facts, write) for write in writes):
                self._trace.warn(
                    f"{request.actor} had several requests under way at once, whose orders were not tried"
                )

    def note_deadlock(self) -> None:
        """Record a deadlock in the trace, unless the aborted actor later retried the statement successfully."""
        if not self._ledger.deadlock_victim:
            return
        victim, waits = self._ledger.deadlock_victim
        later_requests = itertools.dropwhile(lambda request: request is not victim, self._ledger.taken)
        has_retried = any(
            request.actor == victim.actor
            and request.facts["label"] == victim.facts["label"]
            and request.facts["outcome"] != "error"
            for request in later_requests
        )
        if not has_retried:
            self._trace.deadlock = f"deadlock: {waits}; the server aborted {victim.actor}"


def _may_see(read: RequestReport, write: RequestReport) -> bool:
    """Tell whether a read may depend on a write.

    For SQL, the read must mention a table that the write's label names. The read's label names only one table, so its
    full statement is searched too, which includes the joined tables.
    """
    if read["target"] != write["target"]:
        return False
    if read["protocol"] not in ("postgres", "mysql") or not read["statement"]:
        return True
    tables = re.findall(r"(\w+)\W*(?:,|$)", write["label"].lower())
    return not set(tables).isdisjoint(re.findall(r"\w+", f"{read['label']} {read['statement']}".lower()))
