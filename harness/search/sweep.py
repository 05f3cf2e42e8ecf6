"""Sweeps: run the simulator with many seeds, and count the results."""

from __future__ import annotations

import gc
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Executor
from dataclasses import dataclass, field
from functools import partial
from random import Random
from typing import Any

from crosswind.harness.planning.plan import SIMULATOR, Plan
from crosswind.harness.search.loop import drive
from crosswind.harness.search.probe import OutOfTimeError, Probe, probe
from crosswind.system.orchestrator.mutants import Mutant

WORKLOADS = ("append", "register")
NEMESES = ("swarm",)
RATE = 8.0
CONCURRENCY = 5
# This share of the seeds has five voters. The others have three.
FIVE_VOTERS = 0.15
# After this many operations of one kind, one of them must have succeeded.
MANY = 100
# The most seeds in one task.
CHUNK = 10
# A planted bug changes the whole process, and Dask may run several tasks in one.
_PROCESS_LOCK = threading.Lock()


@dataclass(frozen=True, slots=True)
class Campaign:
    """The options of a sweep.

    first, seeds: the first seed and the number of seeds. workloads: assigned to the seeds round-robin
    nodes: the number of voting nodes. None means 3, or 5 for some seeds. limit_s: the wall-clock limit, or None
    count_all: continue after the first violation. inside: check the nodes at every step, not only the clients' history
    """

    first: int = 1
    seeds: int = 1000
    workloads: tuple[str, ...] = WORKLOADS
    nemeses: tuple[str, ...] = NEMESES
    mutant: str | None = None
    nodes: int | None = None
    rate: float = RATE
    concurrency: int = CONCURRENCY
    limit_s: float | None = None
    count_all: bool = False
    inside: bool = True

    def plan(self, seed: int) -> Plan:
        """Return the plan of this seed's run. Raises PlanError."""
        drawn_nodes = 5 if Random(f"{seed}/nodes").random() < FIVE_VOTERS else 3
        return Plan(
            self.workloads[seed % len(self.workloads)],
            self.nemeses,
            seed,
            SIMULATOR,
            rate=self.rate,
            concurrency=self.concurrency,
            nodes=self.nodes or drawn_nodes,
            mutant=self.mutant,
        )


def workloads_for(mutant: Mutant | None) -> tuple[str, ...]:
    """Return the workloads that can show a planted bug, or the usual ones if there is none."""
    if mutant is None or mutant.workload in WORKLOADS:
        return WORKLOADS
    return (mutant.workload,)


@dataclass
class Tally:
    """The results of a sweep so far.

    wall_s: the elapsed wall-clock time. workloads: the workloads of the runs that could have revealed a violation
    """

    probes: int = 0
    simulated_s: float = 0.0
    cpu_s: float = 0.0
    operations: int = 0
    vacuous: Counter[str] = field(default_factory=Counter)
    invoked: Counter[str] = field(default_factory=Counter)
    ok: Counter[str] = field(default_factory=Counter)
    found: list[Probe] = field(default_factory=list)
    wall_s: float = 0.0
    workloads: set[str] = field(default_factory=set)
    situations: Counter[str] = field(default_factory=Counter)
    figures: Counter[str] = field(default_factory=Counter)
    checkers: Counter[str] = field(default_factory=Counter)

    def add(self, one: Probe) -> None:
        self.probes += 1
        self.simulated_s += one.simulated_s
        self.cpu_s += one.cpu_s
        self.operations += one.operations
        self.invoked.update(one.invoked)
        self.ok.update(one.ok)
        self.figures.update(one.figures)
        if not one.vacuous:
            self.situations.update(one.situations)
            self.checkers.update(one.checkers)
            self.workloads.add(one.plan.workload)
        if one.findings:
            self.found.append(one)
        elif one.vacuous:
            self.vacuous[one.vacuous] += 1

    @property
    def by_checker(self) -> dict[str, int]:
        """Return {checker: runs in which it found a violation}."""
        counts: Counter[str] = Counter()
        for failed_run in self.found:
            counts.update({finding.by for finding in failed_run.findings})
        return dict(sorted(counts.items()))

    @property
    def never_ok(self) -> dict[str, int]:
        """Return {kind of operation: number of calls} for the kinds that were called often but never succeeded."""
        return {f: calls for f, calls in sorted(self.invoked.items()) if calls >= MANY and not self.ok[f]}

    @property
    def showed_nothing(self) -> bool:
        """Return whether the sweep proves nothing: every run was vacuous, or one kind of operation never succeeded."""
        return self.vacuous.total() == self.probes or bool(self.never_ok)

    @property
    def first_failing_seed(self) -> int | None:
        return min((failed_run.plan.seed for failed_run in self.found), default=None)

    def to_json(self) -> dict[str, Any]:
        return {
            "seeds": self.probes,
            "violations": self.by_checker,
            "vacuous": self.vacuous.total(),
            "never_ok": self.never_ok,
            "simulated_s": round(self.simulated_s, 1),
            "cpu_s": round(self.cpu_s, 2),
            "wall_s": round(self.wall_s, 2),
            "operations": self.operations,
            "first_failing_seed": self.first_failing_seed,
        }


def sweep(
    campaign: Campaign,
    executor: Executor,
    at_a_time: int,
    show: Callable[[Tally], None] = lambda tally: None,
) -> Tally:
    """Run seed after seed until one shows a violation (unless count_all), or the seeds or the time run out.

    at_a_time: tasks to keep in flight. show: called with the tally after each task
    Raises ExecutorError if a process ends before its task is done.
    """
    until_s = None if campaign.limit_s is None else time.time() + campaign.limit_s
    search = _Sweep(campaign, show)
    drive(search, partial(probe_all, campaign, until_s=until_s), executor, at_a_time)
    return search.tally


class _Sweep:
    """A search (loop.py) whose tasks are ranges of seeds."""

    def __init__(self, campaign: Campaign, show: Callable[[Tally], None]) -> None:
        self._campaign = campaign
        self._show = show
        self._chunks = _chunks(campaign)
        self._began_s = time.monotonic()
        self.tally = Tally()

    def next_task(self) -> range | None:
        campaign = self._campaign
        tally = self.tally
        out_of_time = campaign.limit_s is not None and tally.wall_s > campaign.limit_s
        if out_of_time or (tally.found and not campaign.count_all):
            return None
        return next(self._chunks, None)

    def take(self, task: range, result: list[Probe]) -> None:
        for run in result:
            self.tally.add(run)
        self.tally.wall_s = time.monotonic() - self._began_s
        self._show(self.tally)

    def tick(self) -> bool:
        return True  # The tasks watch the time limit themselves.

    def lost(self, tasks: list[range]) -> str:
        return (
            f"a process ended while it ran one of the seeds {tasks[0][0]} to {tasks[-1][-1]}; was it killed,"
            " perhaps for lack of memory? Sweep these seeds again with --jobs=1"
        )


def probe_all(campaign: Campaign, seeds: Sequence[int], until_s: float | None = None) -> list[Probe]:
    """Run the seeds in order. Stop at the first violation, unless `campaign.count_all` is set.

    until_s: the wall-clock time (time.time()) at which to stop. A run that is interrupted then does not count
    """
    probes: list[Probe] = []
    with _PROCESS_LOCK:
        gc.disable()  # The collector would scan everything that the process holds, again and again.
        try:
            for seed in seeds:
                probes.append(probe(campaign.plan(seed), inside=campaign.inside, until_s=until_s))
                if probes[-1].findings and not campaign.count_all:
                    break
        except OutOfTimeError:
            pass
        finally:
            gc.collect()
            gc.freeze()  # Later collections then skip the objects that have survived this one.
            gc.enable()
    return probes


def _chunks(campaign: Campaign) -> Iterator[range]:
    """Yield the seeds in groups, small ones first, so that a bug that shows at once is reported at once."""
    start = campaign.first
    end = campaign.first + campaign.seeds
    size = 1
    while start < end:
        yield range(start, min(start + size, end))
        start += size
        size = min(2 * size, CHUNK)
