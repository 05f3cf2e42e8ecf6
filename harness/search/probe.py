"""Makes one simulated run and judges it in memory, without saving it. Used by sweeps, mutant searches and shrinking."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import cast

from crosswind._records import NodeStatus
from crosswind.checkers.history import NEMESIS, History
from crosswind.checkers.jobs.verdict import jobs
from crosswind.checkers.linearizability import linearizability
from crosswind.checkers.raft.invariants import NAME as INVARIANTS
from crosswind.checkers.raft.situations import situations
from crosswind.checkers.raft.watchdog import Watchdog
from crosswind.checkers.raft.workers import workers
from crosswind.checkers.runs.calm import still_harmed
from crosswind.checkers.verdict import Validity, Verdict, worst
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.machine.loop import HaltedError, RestlessError, StandstillError, StormError
from crosswind.clusters.orchestrator.simulation.knobs import Tuning
from crosswind.clusters.orchestrator.simulator import SimCluster
from crosswind.harness import simulation
from crosswind.harness.adapters.orchestrator import WORKERS_DEADLINE_S
from crosswind.harness.planning.plan import Plan
from crosswind.harness.trial import Progress, Trial
from crosswind.nemesis.nemesis import Step
from crosswind.reports.spans import leader_changes

LEAST_OPERATIONS = 5


class OutOfTimeError(Exception):
    """The wall-clock time for this run is over; it was stopped without a verdict."""


@dataclass(frozen=True, slots=True)
class SimulatedViolation:
    """A violation that a simulated run has shown.

    by:   the name of the checker that found it, or "recovery". It is "progress" if the run did not terminate
    kind: the kind of violation, such as "leader-incomplete"
    """

    by: str
    kind: str
    message: str
    time_ns: int | None = None


@dataclass(frozen=True, slots=True)
class Probe:
    """The result of one simulated run.

    vacuous: the reason why the run could not have revealed a violation, or "" if it could have
    invoked, ok: the number of invoked operations and of successful operations, by kind of operation
    situations, figures: the counts of hard situations, and those of a run's table. Both need the nodes' events
    checkers: those whose guarantees held, if the run has no finding
    """

    plan: Plan
    findings: tuple[SimulatedViolation, ...]
    vacuous: str
    trace_hash: int
    simulated_s: float
    cpu_s: float
    operations: int
    schedule: tuple[Step, ...]
    invoked: Mapping[str, int]
    ok: Mapping[str, int]
    situations: Mapping[str, int] = field(default_factory=dict)
    figures: Mapping[str, int] = field(default_factory=dict)
    checkers: tuple[str, ...] = ()

    @property
    def kinds(self) -> frozenset[str]:
        return frozenset(finding.kind for finding in self.findings)


def probe(
    plan: Plan,
    *,
    schedule: Sequence[Step] | None = None,
    tuning: Tuning | None = None,
    inside: bool = True,
    to_the_end: bool = False,
    until_s: float | None = None,
    with_events: bool = False,
) -> Probe:
    """Run a plan in the simulator. Raises OutOfTimeError if the run is stopped at `until_s`.

    schedule, tuning: override the values that the plan would generate from its seed
    inside: check the nodes at every step, not only the clients' history
    to_the_end: continue after the first violation
    until_s: the wall-clock time (time.time()) at which to stop the run
    with_events: keep the nodes' event logs in memory, and count the run's situations in them
    """
    began_s = time.process_time()
    clock = VirtualClock()
    steps = simulation.schedule_of(plan) if schedule is None else schedule
    out_of_time = False

    def stop_if_out_of_time(_: Progress) -> None:
        nonlocal out_of_time
        if until_s is not None and time.time() > until_s and not out_of_time:
            out_of_time = True
            _abandon(trial, clock)

    trial = Trial(plan, clock, stop_if_out_of_time, steps)
    chosen_tuning = tuning or simulation.tuning(plan, steps)
    cluster = simulation.cluster_of(
        plan, clock, replace(chosen_tuning, inside=inside), keeps_events=with_events
    )
    # With `inside`, the cluster has a Watchdog, which checks Raft's invariants at each step of the simulation.
    watchdog = cluster.watching
    if isinstance(watchdog, Watchdog) and not to_the_end:
        watchdog.on_violation = partial(_abandon, trial, clock)

    findings: list[SimulatedViolation] = []
    try:
        with contextlib.suppress(HaltedError):  # `_abandon` has halted the loop.
            simulation.run_in_simulator(trial, cluster, None)
    except Exception as error:
        finding = _non_termination(error)
        if finding is None:
            raise
        trial.abandoned = True
        findings.append(finding)

    if isinstance(watchdog, Watchdog):
        findings += (
            SimulatedViolation(INVARIANTS, violation.kind, violation.message, violation.time_ns)
            for violation in watchdog.violations
        )
    # A violation counts even if the time ran out. But an abandoned run has no complete history to judge.
    if out_of_time and not findings:
        raise OutOfTimeError
    history = _history(trial, cluster)
    verdicts = []
    if not trial.abandoned:
        verdicts = _judge(plan, history)
        findings += _client_findings(trial, verdicts)

    ops = trial.recorder.ops
    return Probe(
        plan=plan,
        findings=tuple(findings),
        vacuous="" if findings else _why_vacuous(trial, verdicts),
        trace_hash=cluster.trace_hash,
        simulated_s=clock.now_ns() / 1e9,
        cpu_s=time.process_time() - began_s,
        operations=trial.recorder.counts.total(),
        schedule=tuple(trial.schedule),
        invoked=Counter(op.f for op in ops if op.type == "invoke" and op.process != NEMESIS),
        ok=Counter(op.f for op in ops if op.type == "ok"),
        situations=situations(history, verdicts),
        figures=_figures(trial, history) if with_events else {},
        checkers=(
            *(verdict.checker for verdict in verdicts if verdict.valid is Validity.YES),
            "recovery",
            *([INVARIANTS] if inside else []),
        ),
    )


def _non_termination(error: BaseException) -> SimulatedViolation | None:
    """Return a finding if `error` means that the simulation would never end. Otherwise return None."""
    if isinstance(error, BaseExceptionGroup):
        return next(filter(None, map(_non_termination, error.exceptions)), None)
    if isinstance(error, StormError):
        return SimulatedViolation(
            "progress", "message-storm", f"{error}: each message leads to more messages"
        )
    if isinstance(error, (RestlessError, StandstillError, simulation.EndlessError)):
        return SimulatedViolation("progress", "no-end", str(error))
    return None


def _abandon(trial: Trial, clock: VirtualClock) -> None:
    trial.abandoned = True
    clock.loop.halt()


def _history(trial: Trial, cluster: SimCluster) -> History:
    """Return what the run's directory would hold."""
    watch = trial.watch
    return History(
        ops=trial.recorder.ops,
        facts=trial.facts,
        events={node: cluster.peer(node).events for node in cluster.nodes} if cluster.keeps_events else {},
        observations=watch.observations if watch is not None else (),
        worker_states=watch.worker_states if watch is not None else (),
    )


def _figures(trial: Trial, history: History) -> dict[str, int]:
    return {**trial.recorder.outcomes, "leader_changes": leader_changes(history)}


def _judge(plan: Plan, history: History) -> list[Verdict]:
    """Judge what could be seen from outside the nodes."""
    verdicts = [jobs(history) if plan.has_jobs else linearizability(history)]
    if any(nemesis.on == "workers" for nemesis in plan.faults().values()):
        verdicts.append(workers(history))
    return verdicts


def _client_findings(trial: Trial, verdicts: Sequence[Verdict]) -> list[SimulatedViolation]:
    """Return the violations that clients could see: a failure to recover, or a history that a checker rejects.

    If a fault could not be healed, no recovery is expected. The history is checked even then.
    """
    findings = [] if still_harmed(History(facts=trial.facts)) else _recovery_findings(trial)
    for verdict in verdicts:
        findings += (
            SimulatedViolation(verdict.checker, anomaly.kind, anomaly.message, anomaly.time_ns)
            for anomaly in verdict.anomalies
        )
        if verdict.valid is Validity.UNKNOWN:
            findings.append(SimulatedViolation(verdict.checker, "undecided", verdict.summary))
    return findings


def _recovery_findings(trial: Trial) -> list[SimulatedViolation]:
    """Return a finding for each way in which the cluster failed to recover after the last fault."""
    problems = []  # (kind, message)
    facts = trial.facts
    if stall := facts.get("stalled"):
        problems.append(("no-progress", stall))
    elif not facts.get("recovered"):
        problems.append(("no-recovery", "no command was acknowledged after the last fault was healed"))
    reads = facts.get("final_reads", {"wanted": 0, "answered": 0})
    if reads["answered"] < reads["wanted"]:
        problems.append(
            ("no-final-reads", f"only {reads['answered']} of {reads['wanted']} final reads were answered")
        )
    if facts.get("recovered") and not facts.get("settled"):
        problems.append(("not-settled", "not every node caught up after the last fault was healed"))
    if not facts.get("workers_online", True):
        offline = ", ".join(_offline_workers(trial)) or "every worker"
        deadline = f"{WORKERS_DEADLINE_S:g} s of the last fault's end"
        problems.append(
            ("workers-offline", f"the leader did not take {offline} for online within {deadline}")
        )

    explanation = _describe_lagging_nodes(trial) if problems else ""
    return [SimulatedViolation("recovery", kind, message + explanation) for kind, message in problems]


def _offline_workers(trial: Trial) -> list[str]:
    """Return the workers that were not online in the leader's latest report."""
    states = trial.watch.worker_states if trial.watch is not None else []
    last_report = states[-1]["workers"] if states else {}
    return [worker for worker in trial.facts["workers"] if last_report.get(worker) != "online"]


def _describe_lagging_nodes(trial: Trial) -> str:
    """Describe the nodes that lag behind or do not answer. For each node that exited, add its first error."""
    answers = trial.watch.status if trial.watch is not None else {}
    status = {node: cast(NodeStatus, answer) for node, answer in answers.items()}
    committed = max((int(answer["commit_index"]) for answer in status.values()), default=0)
    # The exits are reversed so that each node's first exit is the one that stays in the dict.
    first_exits = {node_exit["node"]: node_exit for node_exit in reversed(trial.facts["exits"])}

    descriptions = []
    for node in trial.facts["nodes"]:
        if node not in status:
            description = f"{node} does not answer"
        elif int(status[node]["applied_index"]) < committed:
            description = f"{node} has applied {status[node]['applied_index']} of {committed} entries"
        else:
            continue
        if node in first_exits:
            first_exit = first_exits[node]
            description += f"; it stopped at {first_exit['time_ns'] / 1e9:.3f} s: {first_exit['why']}"
        descriptions.append(description)

    if not descriptions:
        return ""
    return ": " + "; ".join(descriptions)


def _why_vacuous(trial: Trial, verdicts: Sequence[Verdict]) -> str:
    """Return why the run could not have shown a violation, or "" if it could have.

    The reasons are that a fault did not end, that too few operations succeeded, or that no fault took effect.
    """
    if unhealed_faults := still_harmed(History(facts=trial.facts)):
        return unhealed_faults[0]
    if trial.recorder.counts["ok"] < LEAST_OPERATIONS:
        return f"only {trial.recorder.counts['ok']} operations were acknowledged"
    if trial.plan.has_jobs and worst(verdicts) is Validity.VACUOUS:
        return "no job succeeded, or no fault met a running task"
    if not trial.schedule:
        return "" if trial.plan.nemeses == ("none",) else "no fault was drawn"

    # The record of a completed heal has the final word on whether its fault took effect.
    completed_heals = (
        op
        for op in trial.recorder.ops
        if op.process == NEMESIS and op.type == "info" and op.value["action"] == "heal"
    )
    has_effective_fault = any(heal.value.get("took_effect") for heal in completed_heals)
    return "" if has_effective_fault else "no fault took effect"
