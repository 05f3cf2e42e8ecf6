"""The cluster on which a runner makes its trials."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Iterable, Iterator

from crosswind._log import waiting_for
from crosswind.applications.explore.running.evidence import log_lines
from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.explore.running.traffic import Traffic
from crosswind.applications.results.result import Point, Trial
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.addresses import Pair
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App
from crosswind.harness.scripted.blocks import Block
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.secrets import Secrets, known
from crosswind.system.description import Description


class Cluster:
    """One running copy of the system at a time, with its traffic.

    labels:    {displayed label: real label} of all exchanges so far
    strangers: (calling role, address) for each call to a server that is not one of the system's roles
    stack:     what must end with the current copy
    was_hit:   whether a fault has hit the current copy
    start_s: how long its start took
    """

    app: App
    traffic: Traffic

    def __init__(self, new_app: Callable[[], contextlib.AbstractContextManager[App]], late_s: float) -> None:
        self._new_app = new_app
        self.late_s = late_s
        self.stack = contextlib.ExitStack()
        self.is_running = self.was_hit = False
        self.start_s = 0.0
        self.labels: dict[str, str] = {}
        self.strangers: dict[Pair, None] = {}

    @timed("starts")
    @waiting_for("the cluster to start")
    def start(self) -> None:
        """Replace the current copy, if there is one, by a fresh one."""
        self.end()
        started_s = time.monotonic()
        self.app = self.stack.enter_context(self._new_app())
        self.is_running = True
        self.start_s = time.monotonic() - started_s
        # The secrets of a Compose file are known only after the start.
        self.hide = (known() if self.is_in_containers else Secrets(self.app.system)).hide
        self.traffic = Traffic(self.app, self.hide, self.labels)
        self.look_for_strangers(closely=not self.labels)  # the first copy has the runs without faults

    def end(self) -> None:
        if self.is_running:
            with contextlib.suppress(ClusterError):  # the end of the cluster reports that
                self.look_for_strangers(closely=False)
        self.is_running = self.was_hit = False
        self.stack.close()

    def look_for_strangers(self, *, closely: bool) -> None:
        calls = self.app.strangers(closely=closely)
        self.strangers |= {(self.app.roles[node], address): None for node, address in calls}

    @property
    def is_in_containers(self) -> bool:
        return not Description.of(self.app.system).is_local

    @property
    def roles(self) -> list[str]:
        return list(dict.fromkeys(self.app.roles.values()))

    def immortal(self) -> set[str]:
        """Return the names that `crash` and `restart` cannot kill: the test's client and the external servers."""
        return {CLIENT, *self.app.external}

    def unseen(self) -> list[str]:
        """Return warnings about traffic that was not recorded in the runs so far."""
        warnings = self.app.bypasses()
        if self.traffic.overflowed:
            warnings.append("a run had more exchanges than the log holds; explore a smaller scenario")
        return warnings

    def logs(self, nodes: Iterable[str]) -> dict[str, list[str]]:
        return {
            node: log_lines(self.app.output(node), self.hide)
            for node in nodes
            if node not in self.app.external
        }

    def expect_roles(self, point: Point) -> None:
        """Raise PlanError if a trial that the user has named has an unknown role."""
        roles = dict.fromkeys([CLIENT, *self.roles, *self.app.names])
        if not {end for fault in point.faults for end in (fault.source, fault.target)} <= roles.keys():
            raise PlanError(f"the trial '{point}' names an unknown role; there are: {', '.join(roles)}")

    @contextlib.contextmanager
    def faults(self, trial: Trial, wait_s: float) -> Iterator[list[Block]]:
        """Arm the faults of a trial during the block, and note in the trial whether they hit. Raises NoEffect.

        wait_s: how long a fault waits for its exchange after the block
        """
        assert trial.point
        faults: list[Block] = []
        try:
            with contextlib.ExitStack() as blocks:
                for point in trial.point.faults:
                    previous_fault = faults[-1] if faults else None
                    fault = self._fault(point, previous_fault, wait_s)
                    faults.append(blocks.enter_context(fault))
                yield faults
        finally:
            trial.hit = any(fault.hit for fault in faults)
            trial.notes += [f"the caller got {fault.error}" for fault in faults if fault.error]
            self.was_hit |= trial.hit

    def _fault(self, point: Point, after: Block | None, wait_s: float) -> Block:
        """Return the block that arms one fault. after: the first fault of a pair, if this is the second"""
        name, arrow, outcome = point.label.rpartition(" -> ")
        # The point's label has its secrets hidden, but the proxy must match the real label. A reply's label has the
        # form "REQUEST -> OUTCOME". If the whole label was never seen, look up the real text of only its request.
        real_label = self.labels.get(point.label) or self.labels.get(name, name) + arrow + outcome
        return self.app.fault(
            point.fault,
            point.source,
            point.target,
            at=real_label,
            exact=True,
            nth=point.nth,
            distinct=point.distinct,
            wait_s=wait_s,
            before=point.before,
            after=after,
            late_s=self.late_s,
        )
