"""Adapts a user's system class (system/interface.py) to the interface that a run needs (harness/trial.py)."""

from __future__ import annotations

import contextlib
import copy
import itertools
import sys
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from statistics import fmean
from typing import Any, cast

from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.transactions import MODELS
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.logs.settings import LogSettings
from crosswind.clusters.machine import host
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.user.actions import actions_of
from crosswind.clusters.user.backends.compose import ComposeCluster
from crosswind.clusters.user.backends.hosts import HostsCluster
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.clusters.user.backends.machines import SshCluster
from crosswind.clusters.user.backends.running import RunningCluster
from crosswind.clusters.user.base import Described
from crosswind.clusters.user.clients.client import is_async
from crosswind.clusters.user.layout import MOST_OF_A_ROLE, Layout
from crosswind.clusters.user.options import Options
from crosswind.clusters.user.versions import Versions, check_versions, upgradable
from crosswind.harness.clients.client_processes import ClientProcesses
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.load_phases import AroundLoad
from crosswind.harness.clock import Clock
from crosswind.harness.defaults import DEFAULT_NEMESES, DEFAULT_WORKLOADS, NODES
from crosswind.harness.errors import PlanError, RehearsalError, known
from crosswind.harness.planning import machines
from crosswind.harness.planning.network import (
    AUTO,
    HOSTS,
    PROXIES,
    SSH,
    USE_SHELL,
    can_move_test,
    has_own_host,
    refusal,
    wanted,
)
from crosswind.harness.planning.plan import Plan
from crosswind.harness.protocols import Client, Clients, Slot
from crosswind.harness.trial import System
from crosswind.harness.watch import Watch
from crosswind.nemesis import NEMESES, does_of
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import AT_CLIENTS, Nemesis, Step
from crosswind.nemesis.operator.maintenance import Maintenance, in_background
from crosswind.nemesis.operator.upgrade import Upgrade
from crosswind.nemesis.schedule import lacking
from crosswind.nemesis.targets import aimed_at
from crosswind.reports.secrets import learn, learn_settings
from crosswind.system import SYSTEMS
from crosswind.system.description import Description
from crosswind.system.loading import WORKLOAD, LoadError, fresh, is_own, load, name_of
from crosswind.system.sql import variations
from crosswind.system.sql.client import mistake_in
from crosswind.system.sql.schema_changes import SCHEMA_CHANGES
from crosswind.workloads import TRANSACTIONAL, WORKLOADS
from crosswind.workloads.answers import ShapeError, expect_returns
from crosswind.workloads.log import Logs
from crosswind.workloads.own import OwnWorkload
from crosswind.workloads.watch import Watches
from crosswind.workloads.workload import Workload

Backend = type[SystemCluster] | type[ComposeCluster] | type[RunningCluster]
# {attribute of a system's class: the cluster that it runs in}; a class with only `roles` has the first
CLUSTERS: dict[str, Backend] = {"start": SystemCluster, "compose": ComposeCluster, "nodes": RunningCluster}
# Fault lengths are made for a system that has a new leader within this time (nemesis/bursts.py).
USUAL_FAILOVER_S = 0.6
REHEARSAL_DEADLINE_S = 15.0
OF_PROCESSES = frozenset({"kill", "pause", "clock", "power", "disk", "disk-files", "throttle"})
# {a target: the same for nodes without leaders}
UNLED = {
    "leader": "one",
    "follower": "one",
    "isolate-leader": "isolate-random",
    "jump-leader": "jump-one",
    "strobe-leader": "strobe-one",
}
CLIENT_METHODS = sorted(
    {"close", "peek"}.union(
        *(workload.methods | workload.optional for workload in WORKLOADS.values() if not workload.needs)
    )
)


class Subject(System[Described]):
    """A user-defined system as a system under test. Raises PlanError if its class lacks something.

    word:   the value of --system
    system: the system class, or an instance of it
    """

    least_time_s = 8.0  # room for three faults
    step_s = 0.1

    def __init__(self, word: str) -> None:
        self.word = word
        file, _, name = word.partition(":")
        self.name = "-".join(filter(None, (Path(file).stem, name)))
        self._layouts: dict[int, Layout] = {}
        try:
            self.system = load(word)
        except LoadError as error:
            raise PlanError(str(error)) from error.__cause__
        learn(self.system)
        self.description = Description.of(self.system)
        with self._refusing():
            self.options = Options.of(self.description)
        self.backend = backend_of(self.description)
        self.has_networks = self.description.is_local
        most = self.description.max_value_bytes
        if not isinstance(most, int):
            raise PlanError(f"--system={word}: Client.max_value_bytes is {most!r}; expected a whole number")
        self.max_value_bytes = most
        replicas = self.description.has_replicas
        if isinstance(replicas, str):
            raise PlanError(f"--system={word}: has_replicas is {replicas!r}; expected True or False")
        self.has_replicas = bool(replicas)
        self.has_sql = self.description.has_sql
        if self.has_sql and (mistake := mistake_in(self.description.Client)):
            raise PlanError(f"--system={word}: {mistake}")

    @property
    def pace(self) -> float:
        return max(1.0, (self.options.failover_s or 0) / USUAL_FAILOVER_S)

    @cached_property
    def methods(self) -> frozenset[str]:
        return self.description.client_methods

    @cached_property
    def workloads(self) -> list[str]:
        """Return the built-in workloads for which the system's client has all the methods."""
        return [name for name, kind in WORKLOADS.items() if self.methods >= kind.methods and not kind.needs]

    @cached_property
    def nemeses(self) -> list[str]:
        """Return the built-in faults that can be injected into this system."""
        return self._nemeses_on(HOSTS if wanted(self.description, None) in (HOSTS, AUTO) else None)

    @property
    def background_actions(self) -> list[str]:
        with self._refusing():
            return in_background(actions_of(self.description)) if self.description.has_actions else []

    def _nemeses_on(self, network: str | None) -> list[str]:
        return supported(backend_of(self.description, network), self.description)

    def layout(self, nodes: int) -> Layout:
        """Return the layout of the system's nodes. `nodes` is their number, unless the class lists its own nodes."""
        if nodes not in self._layouts:
            with self._refusing():
                self._layouts[nodes] = self.backend.layout_of(
                    self.description, _names(self.description, nodes)
                )
        return self._layouts[nodes]

    def sql_variations(self, plan: Plan) -> tuple[str, ...]:
        """Return the variations that the SQL client uses in a run."""
        if plan.sql_variations is not None:
            return variations.parsed(plan.sql_variations)
        return variations.drawn(plan.seed, self.description.Client.variations) if self.has_sql else ()

    def where(self, plan: Plan) -> str:
        return self.name

    def supports(self, plan: Plan) -> str:
        return f"{self.name} supports {', '.join(self._nemeses_on(plan.network))}"

    def usual_runs(
        self, workloads: Sequence[str], nemeses: Sequence[tuple[str, ...]], nodes: int
    ) -> list[tuple[str, tuple[str, ...]]]:
        count = len(self.layout(nodes).roles)
        usual = [
            (name,) for name in DEFAULT_NEMESES if name in self.nemeses and NEMESES[name].min_nodes <= count
        ]
        workloads = (
            workloads or [name for name in self.workloads if name in DEFAULT_WORKLOADS] or self.workloads
        )
        if not workloads:
            raise PlanError(
                f"--system={self.word}: Client lacks the methods that the built-in workloads need; add them,"
                " or name your own workload with"
                f" --workload=FILE.py:Name{self.description.hint(CLIENT_METHODS)}"
            )
        return list(itertools.product(workloads, nemeses or usual or [DEFAULT_NEMESES[:1]]))

    def roles(self, plan: Plan) -> Mapping[str, str]:
        with self._refusing():
            self.backend.check(self.description)
        roles = self.layout(plan.nodes).roles
        least = max(nemesis.min_nodes for nemesis in plan.faults().values())
        if self.description.nodes is not None or self.description.parts:
            has = f"the system has {len(roles)} node{('s' if len(roles) > 1 else '')}: {', '.join(roles)}"
            if "nodes" not in plan.not_given and plan.nodes != len(roles):
                raise PlanError(f"--nodes={plan.nodes} --system={self.word}: {has}; leave out --nodes")
            if len(roles) < least:
                raise PlanError(f"--nemesis={','.join(plan.nemeses)} needs {least} nodes or more, but {has}")
        elif not least <= plan.nodes <= MOST_OF_A_ROLE:
            raise PlanError(
                f"--nodes={plan.nodes} --nemesis={','.join(plan.nemeses)}: expected from {least} to"
                f" {MOST_OF_A_ROLE} nodes"
            )
        return roles

    def network(self, plan: Plan) -> str | None:
        if plan.ssh is not None:
            if plan.network not in (None, AUTO, SSH):
                raise PlanError(
                    f"--network={plan.network} --ssh={plan.ssh}: SSH machines have their own network;"
                    " give only one of the two flags"
                )
            machines.check_plan(plan.ssh, self.description, plan.nodes)
            return SSH
        with_own_code = not plan.loadable or any(map(is_own, (plan.workload, *plan.nemeses, *plan.checks)))
        network = wanted(self.description, plan.network, with_own_code=with_own_code)
        if network not in (HOSTS, AUTO):
            return network
        why = refusal(self.description) or _immovable(plan)
        if why and network == HOSTS:
            raise PlanError(f"--network=hosts --system={self.word}: {why}")
        return PROXIES if why else HOSTS

    def check(self, plan: Plan) -> None:
        with self._refusing():
            if plan.ssh is None:
                check_installed(self.description)
            self.options.check_exceptions()
            for role in set(self.layout(plan.nodes).roles.values()):
                LogSettings.of(self.description, role)
            for word in plan.workloads:
                self._check_workload(word, plan)
        if plan.value_bytes > self.max_value_bytes:
            raise PlanError(
                f"--value-bytes={plan.value_bytes} --system={self.word}:"
                f" Client.max_value_bytes is {self.max_value_bytes}; raise it if the client's read,"
                " write and cas accept strings of this size"
            )
        able = self._nemeses_on(plan.network)
        for name in plan.faults():
            if name in NEMESES and name not in able:
                how = " without --network=hosts" if name in self._nemeses_on(HOSTS) else ""
                if "elections" in NEMESES[name].needs and not self.description.has_leaders:
                    how = " without the method `leads`"
                raise PlanError(
                    f"--nemesis={name} --system={self.word}: not supported{how}; supported: {', '.join(able)}"
                )
        self._check_aims(plan)
        if plan.client_processes and not getattr(self.word, "loadable", True):
            raise PlanError(
                f"--client-processes={plan.client_processes}: other processes cannot load {name_of(self.word)};"
                " pass a class from the top level of a file"
            )
        for flag, only in (("cluster", "local"), ("mutant", None), ("attach", False)):
            value = getattr(plan, flag)
            if value != only:
                raise PlanError(
                    f"--{flag}={value} --system={self.word}: only the orchestrator has this option"
                )
        backend = backend_of(self.description, plan.network)
        plan.check_faults(getattr(backend, "check_disks", lambda: None))

    def check_machine(self, plan: Plan) -> None:
        with self._refusing():
            host.check_limits()
        if plan.ssh is not None:
            roles = list(self.layout(plan.nodes).roles.values())
            machines.check_machines(plan.ssh, self.description, roles, plan.needs)

    def _check_aims(self, plan: Plan) -> None:
        """Raise PlanError if a process, disk or clock fault could hit a server that Crosswind did not start."""
        for role, (word, (name, aim)) in itertools.product(
            self.description.external, plan.aimed_faults.items()
        ):
            aims = (role,) if name == Upgrade.name else ("", role)  # it moves only nodes that have versions
            if name in NEMESES and NEMESES[name].needs & OF_PROCESSES and aim in aims:
                raise PlanError(
                    f"--nemesis={word}: role {role} is External, so this fault cannot hit it;"
                    f" aim at another role, as in {name}:ROLE"
                )

    def _check_workload(self, word: str, plan: Plan) -> None:
        if word in TRANSACTIONAL and self.options.consistency is not None:
            for name in self.options.consistency.split(","):
                known("consistency", name.strip(), list(MODELS))
        if is_own(word):
            own = load(word, WORKLOAD)
            if not (hasattr(own, "check") or hasattr(own, "model") or plan.checks):
                raise PlanError(
                    f"--workload={word}: nothing would judge this workload; give it a method `check`,"
                    " or a `model`"
                )
        elif word not in self.workloads:
            missing = " and no method ".join(sorted(WORKLOADS[word].methods - self.methods))
            why = (
                "it tests only the orchestrator"
                if WORKLOADS[word].needs
                else f"Client has no method {missing}"
            )
            able = ", ".join(self.workloads) or "none; see `crosswind new` for an example"
            raise PlanError(
                f"--workload={word} --system={self.word}: not supported, since {why}; supported: {able}"
                + self.description.hint(CLIENT_METHODS)
            )

    def workload(self, word: str, keys: int | None) -> Workload:
        if is_own(word):
            return OwnWorkload(name_of(word), fresh(word, WORKLOAD), self.methods)
        workload = WORKLOADS[word](keys, without=WORKLOADS[word].optional - self.methods)
        if isinstance(workload, Watches | Logs):
            workload.catch_up_s = self.options.catch_up_s
        if isinstance(workload, Logs):
            workload.competing_consumers = self.options.competing_consumers
        return workload

    def nemesis(self, name: str) -> Nemesis:
        if name == Maintenance.name:
            with self._refusing():
                actions = actions_of(self.description)
            layout = self.layout(NODES)
            served = {layout.roles[node] for node in layout.served}
            restarting = [it for it, (_, takes) in actions.items() if "restart" in takes]
            return Maintenance(
                list(actions), restarting, dict.fromkeys(SCHEMA_CHANGES if self.has_sql else (), served)
            )
        if name == Upgrade.name:
            return self._upgrade()
        if not does_of(name).also_alone:
            return NEMESES[name]
        alone = copy.copy(NEMESES[name])
        vars(alone)["min_nodes"] = 1
        return alone

    def _upgrade(self) -> Upgrade:
        with self._refusing():
            check_versions(self.description)
        roles = upgradable(self.description)
        parts = self.description.parts
        ways_back = (self.description.for_role(role).can_downgrade for role in roles)
        nodes = sum(role in roles for role in self.layout(NODES).roles.values()) if parts else None
        return Upgrade(max(map(len, roles.values())), next(filter(None, ways_back), False), nodes)

    def adapt(self, step: Step, cluster: Described) -> Step:
        if any(map(cluster.can_lead, aimed_at(cluster, step.aim))):
            return step
        options = {**step.options, **({"of": "one"} if "of" in step.options else {})}
        return replace(step, target=UNLED.get(step.target, step.target), options=options)

    def candidates(self, cluster: Described) -> list[str]:
        return list(filter(cluster.can_lead, cluster.nodes))

    def clock(self, plan: Plan) -> Clock:
        return HostClock()

    def cluster(self, plan: Plan, scratch: Path, **how: Any) -> Described:
        how |= {"disks": True} if plan.needs_disks else {}
        how |= {"machines": machines.named(plan.ssh), "needs": plan.needs} if plan.ssh else {}
        clients = bool(plan.needs & AT_CLIENTS)
        cluster = new_cluster(
            self.description, plan.network, plan.seed, plan.nodes, scratch, clients=clients, **how
        )
        if isinstance(cluster, Versions) and "versions" not in plan.needs:
            cluster.use_newest()
        return cluster

    def facts(self, cluster: Described) -> RunFacts:
        facts: RunFacts = {
            "system": str(self.word),
            "roles": dict(cluster.roles),
            "equal_nodes": cluster.layout.equal,
            "failover_s": self.options.failover_s,
            "has_leaders": cluster.has_leader,
            "has_replicas": self.has_replicas,
            "delivery": cluster.options.delivery,
            "competing_consumers": cluster.options.competing_consumers,
            "consistency": cluster.options.consistency,
            "misspelled": misspelled(cluster.description),
        }
        return facts | cast(RunFacts, cluster.version_facts() if isinstance(cluster, Versions) else {})

    def log_facts(self, cluster: Described) -> RunFacts:
        machines = {"machines": cluster.machines()} if isinstance(cluster, SshCluster) else {}
        return cast(RunFacts, cluster.logs.facts() | machines)

    def clients(self, cluster: Described) -> _Clients:
        return _Clients(self, cluster)

    def phases_of(self, cluster: Described, load: Load, watch: Watch) -> _Phases:
        expect_returns(self.description.Client, {name for it in load.loads for name in it.workload.answers})
        if self.has_sql:
            chosen = self.sql_variations(load.plan)
            load.facts["sql_variations"] = variations.joined(chosen)
            cast(_Clients, load.clients).sql = load.plan.seed, chosen
        return _Phases(cluster, AroundLoad(cluster, load, watch), self.pace)

    def mistake(self, crash: BaseException) -> BaseException:
        """Return the error with its traceback shortened to begin in the user's code.

        If no user code was involved, an error whose message explains the problem gets no traceback at all.
        """
        frame = crash.__traceback__
        while frame is not None and not _is_users(frame.tb_frame.f_globals):
            frame = frame.tb_next
        is_told = isinstance(crash, (ClusterError, RehearsalError, ShapeError))
        return crash.with_traceback(frame) if frame or is_told else crash

    @contextlib.contextmanager
    def _refusing(self) -> Iterator[None]:
        try:
            yield
        except LoadError as error:
            raise PlanError(str(error)) from error.__cause__
        except ClusterError as error:
            raise PlanError(f"--system={self.word}: {error}{self.description.hint()}") from None


class _Clients(Clients):
    has_sessions = False
    sql: tuple[int, tuple[str, ...]] | None = None  # the seed and the variations of the SQL client

    def __init__(self, subject: Subject, cluster: Described) -> None:
        self._word = subject.word
        self._cluster = cluster
        self.blocking = not is_async(subject.description.Client)
        self._processes: ClientProcesses | None = None

    @contextlib.asynccontextmanager
    async def in_processes(self, count: int) -> AsyncIterator[None]:
        with contextlib.ExitStack() as stack:
            if count:
                self._processes = ClientProcesses(self._word, count)
                self.blocking = True
                stack.callback(self._processes.close)
                await self._processes.start()
            yield

    def cpu_s(self) -> float:
        return fmean(self._processes.cpu_s) if self._processes else 0.0

    def sites(self, role: str) -> dict[str, str | None]:
        return {node: node for node in self._cluster.layout.served}

    def make(self, slot: Slot, process: int) -> Client:
        client = self._cluster.client(slot.site, client_id=f"p{process}", pinned=slot.pinned)
        client.extend_timeouts(slot.extra_s)
        if self.sql is not None:
            client.use_sql(f"{self.sql[0]}/sql/{process}", self.sql[1])
        if self._processes is not None:
            client.construct_with(self._processes.client)
        return client


class _Phases:
    def __init__(self, cluster: Described, around: AroundLoad, pace: float) -> None:
        self._cluster = cluster
        self._around = around
        self._pace = pace

    async def begin(self) -> None:
        await self._around.begin(REHEARSAL_DEADLINE_S * self._pace)

    async def after_step(self) -> None:
        await self._cluster.recover(lambda: in_force(self._cluster).silenced)

    async def after_heal(self, began_ns: int, *, recovered: bool) -> RunFacts:
        return cast(RunFacts, await self._cluster.traffic())

    async def catch_up(self) -> RunFacts:
        await self._around.catch_up()
        facts: RunFacts = {"unsettled": await self._cluster.unsettled()}
        if last := await self._cluster.last_members():
            facts["last_members"] = last
        return facts

    async def end(self, *, recovered: bool) -> RunFacts:
        return await self._around.end() if recovered else {}


def _immovable(plan: Plan) -> str:
    """Return why a plan's objects cannot be copied into the process on the clients' host; "" if they can."""
    from crosswind.harness.on_hosts import uncopyable

    for word in () if has_own_host() or can_move_test() else plan.references:
        if why := uncopyable(word):
            return f"{name_of(word)} cannot be copied into a process among the hosts ({why}); {USE_SHELL}"
    return ""


def backend_of(system: Any, network: str | None = None) -> Backend:
    """Return the kind of cluster that a system's class asks for."""
    system = Description.of(system)
    if system.is_local and network in (HOSTS, SSH):
        return HostsCluster if network == HOSTS else SshCluster
    return CLUSTERS.get(system.way, SystemCluster)


def new_cluster(
    system: Description, network: str | None, seed: int, nodes: int, directory: Path, **how: Any
) -> Described:
    """Create the cluster for a run or a scripted test. `how` holds keyword arguments for SystemCluster."""
    backend = backend_of(system, network)
    if not system.is_local:  # its clients have no links
        how = {name: value for name, value in how.items() if name not in ("clients", "scripted", "decrypt")}
    cluster = backend(system, seed, _names(system, nodes), data_dir=directory, **how)
    cluster.on_start = learn_settings
    return cluster


def _names(system: Description, nodes: int) -> tuple[str, ...]:
    """Return the node names that the system lists, or else `nodes` default names such as "node-1"."""
    if isinstance(system.nodes, int):
        raise PlanError(
            f"nodes is {system.nodes!r}; expected their names. To choose their number, use --nodes"
        )
    usual = (f"node-{number + 1}" for number in range(max(1, min(nodes, MOST_OF_A_ROLE))))
    return tuple(usual if system.nodes is None else system.nodes)


def supported(backend: Backend, system: Any) -> list[str]:
    """Return the nemeses that a kind of cluster supports for a system."""
    offered = backend.offers(system)
    return [
        name
        for name, nemesis in NEMESES.items()
        if nemesis.on == "nodes" and not lacking(nemesis, offered) and name not in backend.unfit
    ]


def check_installed(system: Any) -> None:
    """Raise ClusterError, with the remedy, if something is missing that the system or one of its roles requires."""
    if missing := Description.of(system).not_installed():
        raise ClusterError(
            f"not installed: {', '.join(missing)}; to install: {' && '.join(dict.fromkeys(missing.values()))}"
        )


def misspelled(system: Any) -> list[str]:
    """Return a warning for each attribute of a system, its client or its roles that looks like a misspelled name."""
    return Description.of(system).misspelled(CLIENT_METHODS)


def _is_users(module: Mapping[str, Any]) -> bool:
    """Return whether a module is outside both the harness and the standard library. module: its globals"""
    package, _, rest = str(module.get("__name__")).partition(".")
    if package == "crosswind":
        return rest.removeprefix("system.") in (*SYSTEMS, "example")
    return package not in sys.stdlib_module_names


subject = Subject
