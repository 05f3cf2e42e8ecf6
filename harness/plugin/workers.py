"""Spreads the default tests of a class with `raft` over the workers of pytest-xdist."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence

from xdist.scheduler import LoadScheduling
from xdist.workermanage import WorkerController

from crosswind.clusters.machine.usage import read_machine
from crosswind.harness.adapters.system import UserSystem
from crosswind.harness.planning.default_tests import DefaultTest

# A test mostly waits for the nodes' timers, so several share a core, and more if those timers are slow. Further workers
# would only wait for their admission (admission.py), and each costs its start.
_WORKERS_PER_CORE = 2.5
# A worker with its supervisor and three small nodes needs about this much memory.
_WORKER_BYTES = 280_000_000
_MAX_BYTES = 4_000_000_000
# Containers take much CPU to start, and a Compose file may have many besides the nodes.
_COMPOSE_WORKERS_PER_CORE = 2.0
_COMPOSE_WORKER_BYTES = 700_000_000


def auto_worker_count(tests: Sequence[DefaultTest], keyword: str) -> int:
    """Return the number for `-n auto` on this machine. keyword: the value of -k

    Busy cores count too. Other programs may soon end, and until then the admission lets fewer tests begin.
    """
    machine = read_machine()
    return worker_count(tests, machine.cores, machine.free_bytes, keyword)


def worker_count(tests: Sequence[DefaultTest], cores: float, free_bytes: float, keyword: str = "") -> int:
    """Return how many workers these cores and this memory keep up with; 0 means that pytest needs none."""
    if re.fullmatch(r"[\w-]+", keyword):
        # Only pytest can evaluate an expression, but one word is the usual case, and an idle worker costs its start.
        tests = [
            test for test in tests if keyword.lower() in f"{test.name} {test.topic} {test.plan.id}".lower()
        ]
    count = min([len(tests), *(_clusters_that_fit(test, cores, free_bytes) for test in tests)])
    return count if count > 1 else 0


def _clusters_that_fit(test: DefaultTest, cores: float, free_bytes: float) -> int:
    system = test.plan.subject
    assert isinstance(system, UserSystem)
    usable_bytes = min(_MAX_BYTES, free_bytes / 2)
    if system.description.way == "compose":
        return min(round(_COMPOSE_WORKERS_PER_CORE * cores), int(usable_bytes / _COMPOSE_WORKER_BYTES))
    if test.plan.ssh or not system.description.is_local:
        return 1  # All tests would share the same machines.
    # Slow timers save less than their share of CPU, because starts, clients and verdicts cost the same.
    by_cores = round(_WORKERS_PER_CORE * cores * math.cbrt(system.pace))
    return min(by_cores, int(usable_bytes / _WORKER_BYTES))


class InOrder(LoadScheduling):  # type: ignore[misc]
    """Deals the tests out one by one, so that they begin in their order, and few wait behind a long one."""

    collection: list[str] | None

    def schedule(self) -> None:
        if self.collection is None:
            first, *others = self.node2collection.values()
            if any(other != first for other in others):
                super().schedule()  # It reports the difference, and runs nothing.
                return
            self.collection = list(first)
            self.pending[:] = range(len(self.collection))
            for node in self.nodes:
                self._deal(node, 1)
        for node in self.nodes:
            self.check_schedule(node)

    def check_schedule(self, node: WorkerController, duration: float = 0) -> None:
        if node.shutting_down:
            return
        # A worker begins a test only once it knows the next one, or that there is none.
        self._deal(node, max(0, 2 - len(self.node2pending[node])))
        if not self.pending:
            node.shutdown()

    def _deal(self, node: WorkerController, count: int) -> None:
        if indices := self.pending[:count]:
            del self.pending[:count]
            self.node2pending[node].extend(indices)
            node.send_runtest_some(indices)
