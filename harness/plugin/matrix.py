"""The default matrix: what `pytest -m nemesis` runs on the orchestrator if no flag names a workload or a fault.

The simulator finds most bugs within seconds, so its sweeps come first. The real runs then test what the simulator
replaces: gRPC, threads, files, processes and the object store. benchmarks/matrix measures each change to this file.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

from crosswind.clusters.disks.of_nodes import HasDisks
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import object_store
from crosswind.clusters.orchestrator.registry import CLUSTERS
from crosswind.harness.adapters.orchestrator import supported
from crosswind.harness.planning.plan import DISK_CAPABILITIES, SIMULATOR, Plan
from crosswind.harness.plugin.selection import Selection
from crosswind.harness.search.drills import Drills
from crosswind.harness.search.short_sweep import ShortSweep
from crosswind.harness.search.sweep import Campaign
from crosswind.nemesis import NEMESES
from crosswind.nemesis.nemesis import Aimed
from crosswind.nemesis.raft.cluster import VOTERS
from crosswind.nemesis.raft.fault import QUICK_SCENARIOS
from crosswind.nemesis.raft.liveness.player import EACH_LIVENESS_TEST, QUICK_LIVENESS_TESTS
from crosswind.system.orchestrator.mutants import resolve

# {a field of Plan: the value that the user has given}. These values override those of the matrix.
Options = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class DefaultRun:
    """One run of the matrix. Its fields are those of a `Plan`. Without a time limit, its faults decide its length."""

    workload: str
    nemeses: tuple[str, ...]
    time_limit_s: float | None
    snapshot_entries: int


# A follower that gets a snapshot need not repair its log. So frequent snapshots would hide the bugs of that repair, and
# the runs differ in how often they take one.
# Two faults share a run only if neither can take away the proof of the other: a cut link, for example, has no latency.
# The longest runs come first, so that two workers end at about the same time.
RUNS = (
    DefaultRun("append", ("power-off",), 22, 20),
    DefaultRun("append", ("partition", "workers"), 30, 250),
    DefaultRun("jobs", ("kill", "kill:worker"), 12, 40),
    DefaultRun("register", ("churn",), 16, 600),
    DefaultRun("register", ("pause", "bit-rot"), 16, 600),
    DefaultRun("register", ("stop",), 8, 5),
)
# On local processes, delays have found nothing that the other runs miss. In containers they also test the gateway.
RUNS_IN_CONTAINERS = (*RUNS, DefaultRun("register", ("latency",), 12, 100))
# Scenarios bring about what random faults seldom do. All of them would take a minute, so this run has the quick ones.
SCENARIOS_RUN = DefaultRun("append", (QUICK_SCENARIOS.name,), None, 600)
# This time limit gives each of the three tests one turn. A test takes as long as it needs.
LIVENESS_RUN = DefaultRun("register", (QUICK_LIVENESS_TESTS.name,), 8, 100)
# This fault takes the place of one that the cluster or the machine does not allow.
FALLBACK = "kill"

RAFT_SEEDS = 48
JOB_SEEDS = 8
# One seed in this many has the load and the timing of a real run, at which clients see stale reads. It costs as much as
# three others.
FULL_LOAD_EVERY = 12
# One seed in this many stops workers for long enough that the leader must notice.
WORKERS_EVERY = 12
# With these, a simulated run plays its test of liveness once, and has little load around it.
LIVENESS_SETTINGS: Options = {"time_limit_s": 3, "rate": 20, "concurrency": 3, "snapshot_entries": 100}
# The sweeps of neighbouring seeds share no run.
SEEDS_APART = 1000


def add_matrix(selection: Selection, options: Options) -> None:
    """Add the default sweeps and runs. Raises PlanError."""
    mutant = resolve(options["mutant"]) if "mutant" in options else None
    if mutant is not None and mutant.only_simulated and "cluster" not in options:
        _add_sweeps(selection, options)
        selection.left_out.append(f"the real runs: only simulated nodes can have the bug {mutant.name}")
        return

    # Making a plan checks the options, and fills in their defaults.
    base = Plan("append", ("none",), **options)
    if "cluster" not in options or base.cluster == SIMULATOR:
        _add_sweeps(selection, options)
    runs = list(RUNS_IN_CONTAINERS if base.cluster == "docker" else RUNS)
    if obstacle := _obstacle_to_scenarios(base):
        selection.left_out.append(f"the scenarios: {obstacle}")
    else:
        runs += [SCENARIOS_RUN, LIVENESS_RUN]
    for offset, run in enumerate(runs):
        _add_run(selection, run, replace(base, seed=base.seed + offset), options)


def _add_sweeps(selection: Selection, options: Options) -> None:
    base = Plan("append", ("none",), **{**options, "cluster": SIMULATOR})
    if base.nodes < NEMESES["swarm"].min_nodes:
        selection.left_out.append("the sweeps and their drills: the sweeps' faults need three nodes")
        return
    if base.checks:
        selection.left_out.append("your own checks, in the sweeps: they judge only stored runs")

    first_seed = base.seed * SEEDS_APART % 2**62
    swept_plans: list[Plan] = []
    for name, plan_of, count in (("raft", _raft_plan, RAFT_SEEDS), ("jobs", _jobs_plan, JOB_SEEDS)):
        seeds = range(first_seed, first_seed + count)
        plans = tuple(replace(plan_of(seed), **{**options, "seed": seed}) for seed in seeds)
        selection.sweeps.append(ShortSweep(f"{name}-sweep-{base.variant}", plans))
        swept_plans += plans

    liveness_plans = (
        Plan(
            "register",
            (test.name,),
            **{**LIVENESS_SETTINGS, **options, "cluster": SIMULATOR, "seed": first_seed + offset},
        )
        for offset, test in enumerate(EACH_LIVENESS_TEST)
    )
    selection.sweeps.append(ShortSweep(f"liveness-sweep-{base.variant}", tuple(liveness_plans)))

    command = ["pytest", "-m", "nemesis", "-k", "drills", f"--seed={base.seed}"]
    if base.mutant is not None:
        command.append(f"--mutant={base.mutant}")
    selection.drills.append(Drills(f"drills-{base.variant}", tuple(swept_plans), shlex.join(command)))


def _add_run(selection: Selection, run: DefaultRun, base: Plan, options: Options) -> None:
    if run.workload == "jobs" and base.cluster == "local" and not object_store.is_usable():
        selection.left_out.append(
            "jobs on real processes: no object store is installed, so jobs run only in the simulator;"
            " put `minio` on the PATH, or install the extra s3"
        )
        return

    nemeses = []
    for fault in run.nemeses:
        if obstacle := _obstacle(fault, base):
            selection.left_out.append(f"{fault}: {obstacle}")
            nemeses.append(FALLBACK)
        else:
            nemeses.append(fault)

    settings: dict[str, Any] = {}
    if run.time_limit_s is not None:
        settings["time_limit_s"] = run.time_limit_s
    if base.attach:
        selection.left_out.append("frequent snapshots: a running cluster keeps its settings")
    elif base.cluster != "local" or not os.environ.get("RAFT_SNAPSHOT_ENTRIES"):
        # Only local processes inherit that variable.
        settings["snapshot_entries"] = run.snapshot_entries
    settings |= {**options, "seed": base.seed}
    selection.plans.append(Plan(run.workload, tuple(dict.fromkeys(nemeses)), **settings))


def _obstacle(fault: str, base: Plan) -> str | None:
    """Return why the cluster of `base` cannot have a fault on this machine, or None if it can."""
    nemesis = NEMESES[Aimed.parse(fault).name]
    if nemesis.name not in supported(base.cluster):
        return f"the cluster {base.cluster} does not support it"
    if base.nodes < nemesis.min_nodes:
        return f"it needs {nemesis.min_nodes} nodes"

    cluster = CLUSTERS[base.cluster]
    if nemesis.needs & DISK_CAPABILITIES and issubclass(cluster, HasDisks):
        if base.attach:
            return "a running cluster has ordinary disks"
        try:
            cluster.check_disks()
        except ClusterError as error:
            return str(error)
    return None


def _obstacle_to_scenarios(base: Plan) -> str | None:
    """Return why no scenario can be played on the cluster of `base`, or None if they can."""
    if base.nodes != VOTERS:
        return f"they need exactly {VOTERS} nodes"
    if base.cluster == "local" and os.environ.get("TLS_DIR"):
        return "encrypted messages cannot be read"
    if QUICK_SCENARIOS.name not in supported(base.cluster):
        return f"the cluster {base.cluster} cannot hold single messages"
    return None


def _raft_plan(seed: int) -> Plan:
    plan = Campaign().plan(seed)
    turn, position = divmod(seed, FULL_LOAD_EVERY)
    if position == FULL_LOAD_EVERY - 1:
        workload = ("append", "register")[turn % 2]
        return Plan(workload, ("partition", "kill"), seed, SIMULATOR, snapshot_entries=100)
    if seed % WORKERS_EVERY == WORKERS_EVERY // 2:
        # After a pause, a node leads again with what it knew before. After a kill, it has only its log.
        outage = ("pause", "kill")[seed // WORKERS_EVERY % 2]
        return replace(plan, nemeses=("workers", outage), rate=2.0, snapshot_entries=25)
    return plan


def _jobs_plan(seed: int) -> Plan:
    return Campaign(workloads=("jobs",)).plan(seed)
