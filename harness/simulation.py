"""Runs a `Trial` in the simulator, which uses virtual time and can check the nodes' internal state."""

from __future__ import annotations

import contextlib
import os
import shlex
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import cast

from crosswind.checkers.raft.watchdog import Watchdog
from crosswind.checkers.run_facts import RunFacts
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.orchestrator import sites
from crosswind.clusters.orchestrator.simulation.knobs import Knobs, Tuning, drawn
from crosswind.clusters.orchestrator.simulator import SimCluster
from crosswind.harness import worker_faults
from crosswind.harness.planning.plan import Plan
from crosswind.harness.trial import Trial
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.schedule import Schedule, draw
from crosswind.nemesis.swarm import OF_DISKS
from crosswind.system.orchestrator.mutants import planted
from crosswind.workloads.jobs import Jobs

# CPU seconds after which one event counts as an endless loop.
ENDLESS_S = 10.0
# A run ends if a simulated second has more events than these allow. A correct cluster needs about a tenth of that.
EVENTS = 5_000
EVENTS_PER_OPERATION = 50
# With the nemesis `swarm`, every seed that is a multiple of this number gets a cluster with workers.
WORKERS_EVERY = 8


class EndlessError(Exception):
    """The simulation is stuck in a loop."""


def schedule_of(plan: Plan) -> Schedule:
    """Return the plan's fault schedule, read from its file or else generated from its seed. Raises ScheduleError."""
    if plan.schedule is not None:
        return plan.steps
    workers = sites.WORKERS if _has_worker_faults(plan) else ()
    nodes = sites.control_plane(plan.nodes)
    steps = draw(
        plan.fault_words,
        plan.seed,
        nodes,
        workers,
        plan.length_s,
        capabilities=SimCluster.capabilities,
        known=plan.faults(),
    )
    return tuple(map(worker_faults.adapted, steps))


def tuning(plan: Plan, schedule: Sequence[Step] | None = None, *, inside: bool = True) -> Tuning:
    """Return the simulator's settings for a plan: random with the nemesis `swarm`, else the same as in real clusters.

    schedule: the run's faults. If None, the plan's schedule is used
    """
    if "swarm" not in plan.nemeses:
        return Tuning(_with_options(Knobs(), plan), inside=inside)
    steps = schedule_of(plan) if schedule is None else schedule
    knobs = drawn(plan.seed, sites.control_plane(plan.nodes))
    if any(step.nemesis in OF_DISKS for step in steps):
        knobs = replace(knobs, shell=True)
    has_workers = _has_worker_faults(plan) or plan.has_jobs or plan.seed % WORKERS_EVERY == 0
    return Tuning(_with_options(knobs, plan), workers=has_workers, inside=inside)


def _with_options(knobs: Knobs, plan: Plan) -> Knobs:
    """Override the settings for which the plan has a value."""
    return replace(knobs, snapshot_entries=plan.snapshot_entries or knobs.snapshot_entries)


def _has_worker_faults(plan: Plan) -> bool:
    if any(fault.aim in worker_faults.AIMS for fault in plan.aimed_faults.values()):
        return True
    return any(nemesis.on == "workers" for nemesis in plan.faults().values())


def cluster_of(plan: Plan, clock: VirtualClock, tuned: Tuning, *, keeps_events: bool) -> SimCluster:
    """Make the plan's cluster. keeps_events: whether nodes keep event logs, which a run directory needs."""
    return SimCluster(
        plan.seed,
        nodes=plan.nodes,
        distances=plan.distances,
        knobs=tuned.knobs,
        keeps_events=keeps_events,
        watch=Watchdog if tuned.inside else None,
        workers=tuned.workers or plan.has_jobs,
        jobs=plan.has_jobs,
        drills=tuned.drills,
        clock=clock,
    )


def simulate(trial: Trial, logs: Path, tuned: Tuning | None) -> None:
    """Run a trial in a new simulated cluster, and keep its logs. tuned: the settings; None uses those of the plan"""
    tuned = tuned or tuning(trial.plan)
    cluster = cluster_of(trial.plan, cast(VirtualClock, trial.clock), tuned, keeps_events=True)
    try:
        run_in_simulator(trial, cluster, logs)
    finally:
        trial.facts |= facts(cluster, tuned)


def run_in_simulator(trial: Trial, cluster: SimCluster, logs: Path | None) -> None:
    """Run the trial on the cluster's clock, with the plan's bug planted.

    logs: where the nodes' logs go; None: nowhere
    Raises HaltedError if the loop was halted; EndlessError, RestlessError, StandstillError or StormError if
    the run would not end.
    """
    loop = cluster.loop
    rate = trial.plan.least_rate
    # A run with more events than this limit counts as endless. A higher rate needs more events.
    loop.most_events = min(loop.most_events, int(EVENTS + EVENTS_PER_OPERATION * rate))
    trial.keys = cluster.knobs.keys or None
    if trial.plan.has_jobs and not cluster.knobs.varies_jobs:
        trial.create_workload = lambda word, keys: Jobs(keys)
    trial.prepare(cluster)
    with planted(trial.plan.mutant), endless_loops_ended(lambda: loop.now_ns):
        loop.run_until_complete(trial.run(cluster, logs))
        cluster.finish()


@contextlib.contextmanager
def endless_loops_ended(now_ns: Callable[[], int]) -> Iterator[None]:
    """Raise EndlessError inside an event that computes for too long. now_ns: returns the simulated time"""
    if threading.current_thread() is not threading.main_thread():
        yield  # Other threads get no signals.
        return

    # A timer of CPU time fires regularly. If the simulated time is the same twice in a row, one event is stuck.
    last_check_ns = -1

    def check_progress(*_: object) -> None:
        nonlocal last_check_ns
        if now_ns() == last_check_ns:
            raise EndlessError(
                f"stuck in a loop at {last_check_ns / 1e9:.3f} s: one event has used {ENDLESS_S:g} s of CPU time"
            )
        last_check_ns = now_ns()

    previous_handler = signal.signal(signal.SIGVTALRM, check_progress)
    signal.setitimer(signal.ITIMER_VIRTUAL, ENDLESS_S / 2, ENDLESS_S / 2)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, previous_handler)


def replay_command(directory: Path) -> str:
    """Return the command that repeats a stored run step by step, even if its seed alone would give another run."""
    return shlex.join(["crosswind", "replay", os.path.relpath(directory)])


def facts(cluster: SimCluster, tuned: Tuning) -> RunFacts:
    """Return what a simulated run adds to its facts."""
    run_facts: RunFacts = {
        "trace_hash": f"{cluster.trace_hash:016x}",
        "tuning": {"knobs": tuned.knobs.to_json(), "workers": tuned.workers},
        "simulated_s": round(cluster.now_ns() / 1e9, 3),
    }
    watchdog = cluster.watching
    if isinstance(watchdog, Watchdog):
        run_facts["invariants"] = {
            "violations": [violation.to_json() for violation in watchdog.violations],
            "steps": watchdog.steps,
            "commits": watchdog.commits,
        }
    return run_facts
