"""Adapts the orchestrator to the interface that a run needs (harness/trial.py).

The orchestrator can run as local processes, in containers, or in the simulator.
"""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Protocol, cast, runtime_checkable

from crosswind._polling import until
from crosswind._records import NodeStatus
from crosswind.checkers.raft.quorum import TIMER_SLACK_MS
from crosswind.checkers.run_facts import RunFacts
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import object_store, sites
from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.clusters.orchestrator.registry import CLUSTERS
from crosswind.clusters.orchestrator.simulation.knobs import Knobs
from crosswind.clusters.orchestrator.simulator import SimCluster
from crosswind.harness import simulation, worker_faults
from crosswind.harness.clients.load import Load
from crosswind.harness.clock import Clock, now_s
from crosswind.harness.defaults import DEFAULT_NEMESES, DEFAULT_WORKLOADS
from crosswind.harness.errors import PlanError, known
from crosswind.harness.injection.injector import DONE_WITHIN_S
from crosswind.harness.planning.plan import SIMULATOR, Plan
from crosswind.harness.planning.scenarios import check_voters
from crosswind.harness.protocols import Client, Clients, Cluster, Slot
from crosswind.harness.trial import RECOVERY_DEADLINE_S, System, Trial
from crosswind.harness.watch import Watch
from crosswind.nemesis import NEMESES, listed_faults
from crosswind.nemesis.nemesis import Facts, Nemesis, Step
from crosswind.nemesis.raft.scenario import marked
from crosswind.nemesis.schedule import lacking, offers
from crosswind.system.loading import FAULT, is_own, load
from crosswind.system.orchestrator.client import Service
from crosswind.system.orchestrator.job_operations import JobOperations
from crosswind.system.orchestrator.mutants import ALL_MUTANTS, MutantError, resolve
from crosswind.system.orchestrator.operations import Carrier, Operations
from crosswind.workloads import WORKLOADS
from crosswind.workloads.jobs import Jobs
from crosswind.workloads.varied_jobs import VariedJobs
from crosswind.workloads.workload import Workload

# Only older programs read this. harness/plugin/matrix.py has the default runs.
DEFAULT_EXTRAS = (("append", ("workers",)),)
LEADER_DEADLINE_S = 15.0
# As the requirements give it. It is not read from the nodes, since their code is under test.
MAX_ELECTION_TIMEOUT_MS = 600
WORKERS_DEADLINE_S = 20.0
FINAL_READS_DEADLINE_S = 20.0
SETTLE_DEADLINE_S = 10.0
# Each job is a dozen entries or more, so a node that was down has several times as much to fetch.
SETTLE_DEADLINE_WITH_JOBS_S = 30.0
_POLL_S = 0.05
LAST_COMMANDS = 3  # How many writes are sent after the recovery, to make the followers catch up.
# A follower is given 500 ms to apply a command, so a command that is younger when the run ends cannot be judged.
APPLIED_WITHIN_S = 0.6


class Clouds(Cluster, Protocol):
    """A cluster of the orchestrator."""

    @property
    def client_sites(self) -> tuple[str, ...]: ...
    def addresses(self, site: str) -> Mapping[str, str]: ...
    def worker_addresses(self, site: str) -> Mapping[str, str]: ...
    def client(
        self, site: str, *, client_id: str, pinned: str | None, retry: bool, service: Service
    ) -> Carrier: ...


@runtime_checkable
class CanRunJobs(Protocol):
    """A cluster for the workload `jobs`. runs_jobs: whether this run has that workload"""

    runs_jobs: bool

    def job_operations(self, site: str, pinned: str | None) -> Client: ...


class Orchestrator(System[Clouds]):
    pace = 1.0
    least_time_s = 0.0
    step_s = DONE_WITHIN_S

    def __init__(self, word: str) -> None: ...

    def where(self, plan: Plan) -> str:
        return plan.cluster

    def supports(self, plan: Plan) -> str:
        return f"cluster {plan.cluster} supports {listed_faults(supported(plan.cluster))}"

    def usual_runs(
        self, workloads: Sequence[str], nemeses: Sequence[tuple[str, ...]], nodes: int
    ) -> list[tuple[str, tuple[str, ...]]]:
        default_nemeses = [(name,) for name in DEFAULT_NEMESES if NEMESES[name].min_nodes <= nodes]
        return list(itertools.product(workloads or DEFAULT_WORKLOADS, nemeses or default_nemeses))

    def roles(self, plan: Plan) -> Mapping[str, str]:
        known("cluster", plan.cluster, CLUSTERS)
        node_counts = CLUSTERS[plan.cluster].node_counts
        if plan.nodes not in node_counts:
            raise PlanError.about(
                f"--nodes={plan.nodes} --cluster={plan.cluster}",
                f"the control plane of this cluster has"
                f" {' or '.join(map(str, node_counts))} nodes; change --nodes",
            )
        return {node: sites.ROLES[node] for node in sites.control_plane(plan.nodes)}

    def worker_roles(self) -> Mapping[str, str]:
        return {worker: sites.ROLES[worker] for worker in sites.WORKERS}

    def check(self, plan: Plan) -> None:
        """Raise PlanError if the orchestrator cannot run the plan."""
        if plan.client_processes:
            raise PlanError.about(
                f"--client-processes={plan.client_processes}", "only a --system with a Client has this option"
            )
        # A user's scenario needs only Raft's messages, but other code of theirs needs their class.
        user_code = [plan.workload] if is_own(plan.workload) else []
        user_code += [name for name in plan.nemeses if is_own(name) and not marked(load(name, FAULT))]
        if user_code:
            raise PlanError(
                f"{user_code[0]}: your own workloads and faults need your own system; add --system=FILE.py"
            )

        if plan.mutant is not None:
            _check_mutant(plan.mutant, plan.cluster)
        if plan.attach:
            _check_attach(plan)
        _check_workload(plan.workload, plan.cluster)
        _check_aims(plan)
        for name, nemesis in plan.faults().items():
            if plan.nodes < nemesis.min_nodes:
                raise PlanError.about(
                    f"--nemesis={name} --nodes={plan.nodes}",
                    f"{name} needs at least {nemesis.min_nodes} nodes",
                )
            _check_cluster(nemesis, plan.cluster)
        check_voters(plan.faults().values(), plan.nodes)
        # Only some kinds of cluster have disks to check. For the others, that check does nothing.
        check_disks = getattr(CLUSTERS[plan.cluster], "check_disks", lambda: None)
        plan.check_faults(check_disks)

    def check_machine(self, plan: Plan) -> None:
        try:
            CLUSTERS[plan.cluster].check()
        except ClusterError as error:
            remedy = "" if plan.cluster == "local" else "; --cluster=local needs no Docker"
            raise PlanError.about(f"--cluster={plan.cluster}", f"{error}{remedy}") from None
        if plan.needs_store and plan.cluster == "local":
            try:
                object_store.program()
            except ClusterError as error:
                raise PlanError(str(error)) from None

    def workload(self, word: str, keys: int | None) -> Workload:
        return VariedJobs(keys) if word == Jobs.name else WORKLOADS[word](keys)

    def nemesis(self, name: str) -> Nemesis:
        return NEMESES[name]

    def adapt(self, step: Step, cluster: Clouds) -> Step:
        return worker_faults.adapted(step)

    def clock(self, plan: Plan) -> Clock:
        return CLUSTERS[plan.cluster].clock()

    def cluster(self, plan: Plan, scratch: Path) -> Clouds:
        options: Facts = {}
        if plan.attach:
            options["attach"] = True
        elif plan.needs_disks:
            options["disks"] = True
        if plan.has_jobs:
            options["jobs"] = True
        if plan.snapshot_entries is not None:
            options["env"] = {"RAFT_SNAPSHOT_ENTRIES": str(plan.snapshot_entries)}
        if plan.cluster == "local" and plan.nodes > 1:
            options["records_raft"] = True
        return CLUSTERS[plan.cluster](
            plan.seed,
            nodes=plan.nodes,
            distances=plan.distances,
            data_dir=scratch,
            mutant=plan.mutant,
            store=plan.needs_store,
            **options,
        )

    def facts(self, cluster: Clouds) -> RunFacts:
        # Random settings of the simulator may make elections slow or frequent. Its watchdog has limits that fit them.
        if isinstance(cluster, SimCluster) and cluster.knobs != Knobs(
            snapshot_entries=cluster.knobs.snapshot_entries
        ):
            return {}
        return {
            "liveness": {"catch_up_s": LEADER_DEADLINE_S, "pre_vote": True, "check_quorum": True}
        } | self._timing(cluster)

    def _timing(self, cluster: Clouds) -> RunFacts:
        """Return the cluster's timing, if it is known, and if each node needs time to reach a majority."""
        if not isinstance(cluster, LocalCluster) or os.environ.get("RAFT_ELECTION_TIMEOUT_MS"):
            return {}
        round_trips_ms = cluster.majority_round_trips_ms()
        if min(round_trips_ms.values()) <= TIMER_SLACK_MS:
            return {}
        return {
            "timing": {
                "majority_round_trip_ms": round_trips_ms,
                "max_election_timeout_ms": MAX_ELECTION_TIMEOUT_MS,
            }
        }

    def clients(self, cluster: Clouds) -> _Clients:
        return _Clients(cluster)

    def phases_of(self, cluster: Clouds, load: Load, watch: Watch) -> _Phases:
        return _Phases(cluster, load, watch)

    def execute(self, trial: Trial, logs: Path, tuning: Any) -> None:
        if trial.clock.virtual:
            return simulation.simulate(trial, logs, tuning)
        return trial.run_on_this_host(logs)

    def mistake(self, crash: BaseException) -> None:
        return None


def supported(cluster: str) -> list[str]:
    """Return the nemeses that one of the orchestrator's clusters supports."""
    return [name for name, nemesis in NEMESES.items() if not lacking(nemesis, CLUSTERS[cluster].capabilities)]


class _Clients(Clients):
    has_sessions = True

    def __init__(self, cluster: Clouds) -> None:
        self._cluster = cluster

    def sites(self, role: str) -> dict[str, str | None]:
        """Return {client site: the node in the same cloud, or None}."""
        addresses_at = self._cluster.worker_addresses if role else self._cluster.addresses
        nearest_nodes = {}
        for site in self._cluster.client_sites:
            in_same_cloud = (node for node in addresses_at(site) if sites.cloud(node) == sites.cloud(site))
            nearest_nodes[site] = next(in_same_cloud, None)
        return nearest_nodes

    def make(self, slot: Slot, process: int) -> Client:
        if isinstance(self._cluster, CanRunJobs) and self._cluster.runs_jobs:
            return self._cluster.job_operations(slot.site, slot.pinned)
        service: Service = "workers" if slot.role else "control-plane"
        return Operations(
            self._cluster.client(
                slot.site, client_id=f"p{process}", pinned=slot.pinned, retry=slot.retry, service=service
            )
        )


class _Phases:
    """The phases of a run of the orchestrator.

    The nodes are not probed with a roll call, because their event logs show whether they have caught up.
    A wait that times out does not raise an error, since the checkers report what is missing.
    """

    def __init__(self, cluster: Clouds, load: Load, watch: Watch) -> None:
        self._cluster = cluster
        self._load = load
        self._watch = watch

    async def begin(self) -> None:
        await until(lambda: self._watch.leader is not None, LEADER_DEADLINE_S, _POLL_S, what="a leader")
        await self._until_workers_online(0, "the workers to register")

    async def after_step(self) -> None: ...

    async def after_heal(self, began_ns: int, *, recovered: bool) -> RunFacts:
        if not recovered:
            return {}
        online = await self._until_workers_online(began_ns, "the workers to come back")
        return {"workers_online": online}

    async def catch_up(self) -> RunFacts:
        for _ in range(LAST_COMMANDS):
            # Each command is sent twice, so that every run shows whether a repeated command takes effect again.
            await self._load.command(RECOVERY_DEADLINE_S, ask_twice=True)
        return {}

    async def end(self, *, recovered: bool) -> RunFacts:
        """Make the final reads, and wait so that every follower has time to apply the last commands."""
        if not recovered:
            return {}
        apply_deadline_s = now_s() + APPLIED_WITHIN_S
        wanted, answered = await self._load.final_reads(FINAL_READS_DEADLINE_S)
        has_jobs = isinstance(self._load.workload, Jobs)
        settle_deadline_s = SETTLE_DEADLINE_WITH_JOBS_S if has_jobs else SETTLE_DEADLINE_S
        settled = await until(self._settled, settle_deadline_s, _POLL_S, what="all nodes to catch up")
        await asyncio.sleep(max(0.0, apply_deadline_s - now_s()))
        await self._ask_for_final_workers()
        return {"final_reads": {"wanted": wanted, "answered": answered}, "settled": settled}

    async def _ask_for_final_workers(self) -> None:
        """Ask the leader for its workers, until it answers that all are online or their time limit has passed.

        A fault may have left a worker just short of offline, and a busy leader may miss one question. The checker
        could decide neither from a single answer. It still sees every answer before the last.
        """
        asked_ns = self._watch.now_ns()
        await self._watch.ask_for_workers()
        if not self._workers_online(asked_ns):
            await self._until_workers_online(asked_ns, "the workers to come back")

    async def _until_workers_online(self, since_ns: int, what: str) -> bool:
        async def are_online() -> bool:
            # The watch asks only once a second. Waiting for that is free only in the simulator.
            if self._cluster.name != SIMULATOR:
                await self._watch.ask_for_workers()
            return self._workers_online(since_ns)

        return await until(are_online, WORKERS_DEADLINE_S, _POLL_S, what=what)

    def _workers_online(self, since_ns: int) -> bool:
        """Return whether the leader has reported all workers as online since this time."""
        states = self._watch.worker_states
        workers = self._cluster.workers
        if not states or states[-1]["time_ns"] < since_ns:
            return not workers
        return all(states[-1]["workers"].get(worker) == "online" for worker in workers)

    def _settled(self) -> bool:
        """Return whether every node answers and has applied the log up to the highest commit index of any node."""
        statuses = [cast(NodeStatus, status) for status in self._watch.status.values()]
        if len(statuses) < len(self._cluster.nodes):
            return False
        min_applied_index = min(int(status["applied_index"]) for status in statuses)
        max_commit_index = max(int(status["commit_index"]) for status in statuses)
        return min_applied_index >= max_commit_index


def _check_attach(plan: Plan) -> None:
    if plan.cluster != "docker":
        raise PlanError.about(
            f"--attach --cluster={plan.cluster}", "only the docker cluster can be attached to"
        )
    if plan.mutant is not None:
        raise PlanError.about(
            f"--attach --mutant={plan.mutant}",
            "a bug cannot be planted in a cluster that is already running; leave out one of the two flags",
        )
    if plan.needs_disks:
        raise PlanError.about(
            f"--attach --nemesis={','.join(plan.nemeses)}",
            "a running cluster has ordinary disks,"
            " which cannot be made to fail; leave out --attach or the disk faults",
        )


def _check_aims(plan: Plan) -> None:
    for fault, (name, aim) in plan.aimed_faults.items():
        if aim in worker_faults.AIMS and name not in worker_faults.FAULTS:
            raise PlanError.about(
                f"--nemesis={fault}",
                f"only these faults can be aimed at workers: {', '.join(worker_faults.FAULTS)}",
            )


def _check_workload(workload: str, cluster: str) -> None:
    methods = {*dir(Operations), *dir(JobOperations)}
    if missing := sorted(WORKLOADS[workload].methods - methods):
        alternatives = [name for name, other in WORKLOADS.items() if other.methods <= methods]
        raise PlanError.about(
            f"--workload={workload}",
            f"the orchestrator has no {', '.join(missing)}; it supports: {', '.join(alternatives)}",
        )
    if missing := sorted(WORKLOADS[workload].needs - CLUSTERS[cluster].capabilities):
        raise PlanError.about(
            f"--workload={workload} --cluster={cluster}",
            f"{workload} needs a cluster that {offers(missing)}; {cluster} does not",
        )


def _check_mutant(mutant: str, cluster: str) -> None:
    try:
        planted = resolve(mutant)
    except MutantError as error:
        raise PlanError.about(f"--mutant={mutant}", str(error)) from None
    if planted is None:
        known("mutant", mutant, ALL_MUTANTS)
    elif planted.in_workers and cluster == "docker":
        raise PlanError(
            f"--mutant={mutant} --cluster=docker: workers in containers cannot have a planted bug;"
            " use --cluster=local or --cluster=simulator"
        )
    elif planted.only_simulated and cluster != SIMULATOR:
        raise PlanError.about(
            f"--mutant={mutant} --cluster={cluster}",
            "only simulated nodes can have this bug; add --cluster=simulator",
        )


def _check_cluster(nemesis: Nemesis, cluster: str) -> None:
    capabilities = CLUSTERS[cluster].capabilities
    if missing := lacking(nemesis, capabilities):
        suitable_clusters = [name for name in CLUSTERS if not lacking(nemesis, CLUSTERS[name].capabilities)]
        remedy = (
            f"clusters that support it: {', '.join(suitable_clusters)}"
            if suitable_clusters
            else "it works only with --system=…"
        )
        raise PlanError.about(
            f"--nemesis={nemesis.name} --cluster={cluster}",
            f"{nemesis.name} needs a cluster that {offers(missing)};"
            f" {cluster} {offers(sorted(capabilities))}; {remedy}",
        )
