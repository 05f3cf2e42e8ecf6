"""Adapts a user's system class (system/interface.py) to the interface that a run needs (harness/trial.py)."""

from __future__ import annotations

import contextlib
import copy
import itertools
import sys
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, cast

from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.transactions import MODELS
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.logs.settings import LogSettings
from crosswind.clusters.machine import host
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.user.actions import actions_of
from crosswind.clusters.user.backends.machines import SshCluster
from crosswind.clusters.user.base import Described
from crosswind.clusters.user.clients.unexpected import UnexpectedErrors
from crosswind.clusters.user.layout import MOST_OF_A_ROLE, Layout
from crosswind.clusters.user.options import Options
from crosswind.clusters.user.versions import Versions, check_versions, upgradable
from crosswind.harness.adapters.backends import (
    backend_of,
    check_installed,
    new_cluster,
    node_names,
    supported,
)
from crosswind.harness.adapters.recording import suits_recording
from crosswind.harness.adapters.user_run import UserClients, UserPhases
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.load_phases import AroundLoad
from crosswind.harness.clients.replicas import Replicas
from crosswind.harness.clock import Clock
from crosswind.harness.defaults import DEFAULT_NEMESES, DEFAULT_WORKLOADS, NODES
from crosswind.harness.errors import PlanError, RehearsalError, known
from crosswind.harness.planning import machines
from crosswind.harness.planning.clouds import clouds_of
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
from crosswind.harness.planning.scenarios import check_voters
from crosswind.harness.trial import System
from crosswind.harness.watch import Watch
from crosswind.nemesis import NEMESES, does_of, listed_faults
from crosswind.nemesis.does import declared
from crosswind.nemesis.nemesis import AT_CLIENTS, Nemesis, Step
from crosswind.nemesis.operator.maintenance import Maintenance, in_background
from crosswind.nemesis.operator.upgrade import Upgrade
from crosswind.nemesis.process.cloud import Cloud
from crosswind.nemesis.raft.cluster import VOTERS
from crosswind.nemesis.targets import aimed_at
from crosswind.reports.secrets import learn
from crosswind.system import SYSTEMS
from crosswind.system.description import Description
from crosswind.system.loading import WORKLOAD, LoadError, fresh, is_own, load, name_of
from crosswind.system.program_client.client import is_program
from crosswind.system.program_client.process import ProgramError
from crosswind.system.sql import variations
from crosswind.system.sql.client import mistake_in
from crosswind.system.sql.schema_changes import SCHEMA_CHANGES
from crosswind.workloads import TRANSACTIONAL, WORKLOADS
from crosswind.workloads.answers import ShapeError, expect_returns
from crosswind.workloads.jobs import Jobs
from crosswind.workloads.log import Logs
from crosswind.workloads.own import OwnWorkload
from crosswind.workloads.watch import Watches
from crosswind.workloads.workload import Workload

# Fault lengths are made for a system that has a new leader within this time (nemesis/bursts.py).
USUAL_FAILOVER_S = 0.6
REHEARSAL_DEADLINE_S = 15.0
# Faults that need one of these capabilities act on a node's process, its disk or its clock.
OF_PROCESSES = frozenset({"kill", "pause", "clock", "power", "disk", "disk-files", "throttle"})
# {a fault's target: its replacement in a system without leaders}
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


class UserSystem(System[Described]):
    """A user-defined system as a system under test. Raises PlanError if its class lacks something.

    word:   the value of --system
    system: the system class, or an instance of it
    """

    least_time_s = 8.0  # This leaves room for three faults.
    step_s = 0.1

    def __init__(self, word: str) -> None:
        """Load and check the system. `word` is the value of --system, such as "mydb.py:MyDb". Raises PlanError."""
        self.word = word
        file, _, class_name = word.partition(":")
        self.name = "-".join(part for part in (Path(file).stem, class_name) if part)
        self._layouts: dict[int, Layout] = {}
        self._is_checked = False

        try:
            self.system = load(word)
        except LoadError as error:
            raise PlanError(str(error)) from error.__cause__
        learn(self.system)  # Reports must hide the secrets in the system's attributes.
        self.description = Description.of(self.system)
        with self._as_plan_error():
            self.options = Options.of(self.description)
        self.backend = backend_of(self.description)
        self.has_networks = self.description.is_local

        max_value_bytes = self.description.max_value_bytes
        if not isinstance(max_value_bytes, int):
            raise PlanError.about(
                f"--system={word}", f"Client.max_value_bytes is {max_value_bytes!r}; expected a whole number"
            )
        self.max_value_bytes = max_value_bytes

        has_replicas = self.description.has_replicas
        if isinstance(has_replicas, str):
            raise PlanError.about(
                f"--system={word}", f"has_replicas is {has_replicas!r}; expected True or False"
            )
        self.has_replicas = bool(has_replicas)
        self.declares_raft = self.description.raft is not None
        self.always_records_raft = self.declares_raft and not self.description.has_optional_raft
        self.stall_limit_s = self.options.catch_up_s if self.always_records_raft else 0.0
        self.declares_state = self.description.state is not None
        self.not_promised = self.options.not_promised

        self.has_sql = self.description.has_sql
        if self.has_sql and (mistake := mistake_in(self.description.Client)):
            raise PlanError.about(f"--system={word}", mistake)

    @property
    def pace(self) -> float:
        return max(1.0, (self.options.failover_s or 0) / USUAL_FAILOVER_S)

    @cached_property
    def methods(self) -> frozenset[str]:
        return self.description.client_methods

    @cached_property
    def workloads(self) -> list[str]:
        """Return the built-in workloads for which the system's client has all the methods."""
        return [
            name
            for name, workload in WORKLOADS.items()
            if self.methods >= workload.methods and not workload.needs
        ]

    @cached_property
    def nemeses(self) -> list[str]:
        """Return the built-in faults that can be injected into this system."""
        return self._nemeses_on(HOSTS if wanted(self.description, None) in (HOSTS, AUTO) else None)

    @property
    def background_actions(self) -> list[str]:
        with self._as_plan_error():
            return in_background(actions_of(self.description)) if self.description.has_actions else []

    def _nemeses_on(self, network: str | None) -> list[str]:
        return supported(backend_of(self.description, network), self.description)

    def offers_disks(self, plan: Plan) -> bool:
        return self.description.is_local and plan.ssh is None

    def layout(self, nodes: int) -> Layout:
        """Return the layout of the system's nodes. `nodes` is their number, unless the class lists its own nodes."""
        if nodes not in self._layouts:
            with self._as_plan_error():
                layout = self.backend.layout_of(self.description, node_names(self.description, nodes))
                self.backend.raft_of(self.description, layout)  # This checks the class's `raft`.
            self._layouts[nodes] = layout
        return self._layouts[nodes]

    def sql_variations(self, plan: Plan) -> tuple[str, ...]:
        """Return the variations that the SQL client uses in a run."""
        if plan.sql_variations is not None:
            return variations.parsed(plan.sql_variations)
        return variations.drawn(plan.seed, self.description.Client.variations) if self.has_sql else ()

    def where(self, plan: Plan) -> str:
        return self.name

    def supports(self, plan: Plan) -> str:
        return f"{self.name} supports {listed_faults(self._nemeses_on(plan.network))}"

    def usual_runs(
        self, workloads: Sequence[str], nemeses: Sequence[tuple[str, ...]], nodes: int
    ) -> list[tuple[str, tuple[str, ...]]]:
        """Return (workload, nemeses) for each run. If no workloads or no nemeses are given, use the defaults."""
        if not nemeses:
            node_count = len(self.layout(nodes).roles)
            nemeses = [
                (name,)
                for name in DEFAULT_NEMESES
                if name in self.nemeses and NEMESES[name].min_nodes <= node_count
            ]
        if not nemeses:
            # The system supports no default fault. Ask for the first one anyway, so that the check of its plan
            # raises an error that explains why.
            nemeses = [DEFAULT_NEMESES[:1]]

        if not workloads:
            workloads = [name for name in self.workloads if name in DEFAULT_WORKLOADS] or self.workloads
        if not workloads:
            raise PlanError.about(
                f"--system={self.word}",
                f"Client lacks the methods that the built-in workloads need; add them,"
                " or name your own workload with"
                f" --workload=FILE.py:Name{self.description.hint(CLIENT_METHODS)}",
            )
        return list(itertools.product(workloads, nemeses))

    def roles(self, plan: Plan) -> Mapping[str, str]:
        """Return {node: role}. Raise PlanError if the number of nodes does not suit the system or the faults."""
        if not self._is_checked:  # This takes a while for a Compose file, and a suite has dozens of plans.
            with self._as_plan_error():
                self.backend.check(self.description)
            self._is_checked = True
        roles = self.layout(plan.nodes).roles
        min_nodes = max(nemesis.min_nodes for nemesis in plan.faults().values())

        # A class that lists its `nodes`, or has roles (`parts`), fixes the number of nodes. Otherwise --nodes sets it.
        has_fixed_nodes = self.description.nodes is not None or self.description.parts
        if has_fixed_nodes:
            noun = "nodes" if len(roles) > 1 else "node"
            actual_nodes = f"the system has {len(roles)} {noun}: {', '.join(roles)}"
            if "nodes" not in plan.not_given and plan.nodes != len(roles):
                raise PlanError.about(
                    f"--nodes={plan.nodes} --system={self.word}", f"{actual_nodes}; leave out --nodes"
                )
            if len(roles) < min_nodes:
                raise PlanError(
                    f"--nemesis={','.join(plan.nemeses)} needs {min_nodes} nodes or more, but {actual_nodes}"
                )
        elif not min_nodes <= plan.nodes <= MOST_OF_A_ROLE:
            raise PlanError.about(
                f"--nodes={plan.nodes} --nemesis={','.join(plan.nemeses)}",
                f"expected from {min_nodes} to {MOST_OF_A_ROLE} nodes",
            )
        return roles

    def network(self, plan: Plan) -> str | None:
        """Return the run's network backend, or None if the system provides its own network. Raises PlanError."""
        if plan.ssh is not None:
            if plan.network not in (None, AUTO, SSH):
                raise PlanError.about(
                    f"--network={plan.network} --ssh={plan.ssh}",
                    "SSH machines have their own network; give only one of the two flags",
                )
            machines.check_plan(plan.ssh, self.description, plan.nodes)
            return SSH

        with_own_code = not plan.loadable or any(map(is_own, (plan.workload, *plan.nemeses, *plan.checks)))
        # `wanted` returns the network that the options and the system's class ask for, which may still be "auto".
        network = wanted(self.description, plan.network, with_own_code=with_own_code)
        if network not in (HOSTS, AUTO):
            return network

        # Use hosts unless something prevents that. In that case "auto" falls back to proxies, and "hosts" is an error.
        obstacle = refusal(self.description) or _why_not_copyable(plan)
        if obstacle and network == HOSTS:
            raise PlanError.about(f"--network=hosts --system={self.word}", obstacle)
        return PROXIES if obstacle else HOSTS

    def check(self, plan: Plan) -> None:
        """Raise PlanError if this system cannot run the plan."""
        with self._as_plan_error():
            if plan.ssh is None:
                check_installed(self.description)
            self.options.check_exceptions()
            for role in set(self.layout(plan.nodes).roles.values()):
                LogSettings.of(self.description, role)  # This raises an error for invalid settings.
            for workload in plan.workloads:
                self._check_workload(workload, plan)

        if plan.value_bytes > self.max_value_bytes:
            raise PlanError(
                f"--value-bytes={plan.value_bytes} --system={self.word}:"
                f" Client.max_value_bytes is {self.max_value_bytes}; raise it if the client's read,"
                " write and cas accept strings of this size"
            )
        self._check_clouds(plan)
        self._check_scenarios(plan)
        self._check_faults_supported(plan)
        self._check_aims(plan)
        if plan.client_processes and is_program(self.description.Client):
            raise PlanError.about(
                f"--client-processes={plan.client_processes}",
                "a ProgramClient has processes of its own; leave this out",
            )
        if plan.client_processes and not getattr(self.word, "loadable", True):
            raise PlanError.about(
                f"--client-processes={plan.client_processes}",
                f"other processes cannot load {name_of(self.word)};"
                " pass a class from the top level of a file",
            )
        for option, default in (("cluster", "local"), ("mutant", None), ("attach", False)):
            value = getattr(plan, option)
            if value != default:
                raise PlanError.about(
                    f"--{option}={value} --system={self.word}", "only the orchestrator has this option"
                )

        backend = backend_of(self.description, plan.network)
        # Only some backends have disks to check. For the others, that check does nothing.
        check_disks = getattr(backend, "check_disks", lambda: None)
        plan.check_faults(check_disks)

    def _check_clouds(self, plan: Plan) -> None:
        if plan.round_trip_ms is not None and not backend_of(self.description, plan.network).has_distances:
            raise PlanError.about(
                f"--round-trip-ms={plan.round_trip_ms} --system={self.word}",
                "other machines, and a system that is already running, keep their distances; use --nemesis=latency",
            )
        with self._as_plan_error():
            clouds_of(self.description, self.layout(plan.nodes).roles, plan.round_trip_ms)

    def _check_scenarios(self, plan: Plan) -> None:
        """Raise PlanError if the plan has a scenario, and the messages of three voters cannot be held."""
        scenarios = [fault for fault in plan.faults().values() if declared(fault).is_scenario]
        if not scenarios:
            return
        option = f"--nemesis={scenarios[0].name} --system={self.word}"
        raft = self.backend.raft_of(self.description, self.layout(plan.nodes))
        if raft is None:
            raise PlanError.about(
                option, "a scenario needs Raft's messages; add `raft = crosswind.Raft()` to the class"
            )
        if "raft" not in backend_of(self.description, plan.network).offers(self.description):
            raise PlanError.about(
                option,
                "a scenario must hold messages back, so it needs local processes or a Compose file",
            )
        # Only the messages show which roles vote. If one role may be all voters, the scenario checks their number.
        role_sizes = Counter(raft.roles.get(node) for node in raft.voters).values()
        if raft.raft.voters is not None or VOTERS not in role_sizes:
            check_voters(scenarios, len(raft.voters))

    def _check_faults_supported(self, plan: Plan) -> None:
        """Raise PlanError for a built-in fault that the system does not support on the plan's network."""
        supported_faults = self._nemeses_on(plan.network)
        for name in plan.faults():
            if name not in NEMESES or name in supported_faults:
                continue
            if name == Cloud.name and name not in self.backend.unfit:  # It runs on request; see `supported`.
                continue
            if "elections" in NEMESES[name].needs and not self.description.has_leaders:
                condition = " without the method `leads`"
            elif "state" in NEMESES[name].needs and not self.declares_state:
                raise PlanError.about(
                    f"--nemesis={name} --system={self.word}", "not supported without the method `state`"
                )
            elif name in self._nemeses_on(HOSTS):
                condition = " without --network=hosts"
            else:
                condition = ""
            raise PlanError.about(
                f"--nemesis={name} --system={self.word}",
                f"not supported{condition}; supported: {listed_faults(supported_faults)}",
            )

    def check_machine(self, plan: Plan) -> None:
        with self._as_plan_error():
            host.check_limits()
        if plan.ssh is not None:
            roles = list(self.layout(plan.nodes).roles.values())
            machines.check_machines(plan.ssh, self.description, roles, plan.needs)

    def _check_aims(self, plan: Plan) -> None:
        """Raise PlanError if a process, disk or clock fault could hit a server that Crosswind did not start."""
        for role in self.description.external:
            for fault, (name, aim) in plan.aimed_faults.items():
                acts_on_processes = name in NEMESES and NEMESES[name].needs & OF_PROCESSES
                # A fault without an aim may hit any node. Only an upgrade keeps to the nodes that have versions.
                may_hit_role = aim == role or (aim == "" and name != Upgrade.name)
                if acts_on_processes and may_hit_role:
                    raise PlanError.about(
                        f"--nemesis={fault}",
                        f"role {role} is External, so this fault cannot hit it;"
                        f" aim at another role, as in {name}:ROLE",
                    )

    def _check_workload(self, name: str, plan: Plan) -> None:
        """Raise PlanError if the system cannot run a workload, or if nothing would judge it."""
        if name in TRANSACTIONAL and self.options.consistency is not None:
            for model in self.options.consistency.split(","):
                known("consistency", model.strip(), list(MODELS))

        if is_own(name):
            user_workload = load(name, WORKLOAD)
            if not (hasattr(user_workload, "check") or hasattr(user_workload, "model") or plan.checks):
                raise PlanError.about(
                    f"--workload={name}",
                    "nothing would judge this workload; give it a method `check`, or a `model`",
                )
        elif name not in self.workloads:
            # `needs` lists what a workload requires beyond a client's methods. Only the orchestrator offers that.
            if WORKLOADS[name].needs:
                reason = "it tests only the orchestrator"
            else:
                missing_methods = sorted(WORKLOADS[name].methods - self.methods)
                reason = f"Client has no method {' and no method '.join(missing_methods)}"
            alternatives = ", ".join(self.workloads) or "none; see `crosswind new` for an example"
            raise PlanError.about(
                f"--workload={name} --system={self.word}",
                f"not supported, since {reason}; supported: {alternatives}"
                + self.description.hint(CLIENT_METHODS),
            )

    def workload(self, word: str, keys: int | None) -> Workload:
        if is_own(word):
            return OwnWorkload(name_of(word), fresh(word, WORKLOAD), self.methods)
        workload = WORKLOADS[word](keys, without=WORKLOADS[word].optional - self.methods)
        if isinstance(workload, Watches | Logs | Jobs):
            workload.catch_up_s = self.options.catch_up_s
        if isinstance(workload, Logs):
            workload.competing_consumers = self.options.competing_consumers
        return workload

    def nemesis(self, name: str) -> Nemesis:
        """Return the built-in nemesis with this name, adapted to the system."""
        if name == Maintenance.name:
            return self._maintenance()
        if name == Upgrade.name:
            return self._upgrade()
        if not does_of(name).also_alone:
            return NEMESES[name]

        # This fault also makes sense for a single node. The registry's object is shared, so only a copy is changed.
        nemesis = copy.copy(NEMESES[name])
        vars(nemesis)["min_nodes"] = 1
        return nemesis

    def _maintenance(self) -> Maintenance:
        with self._as_plan_error():
            actions = actions_of(self.description)
        restarting_actions = [
            action for action, (_, parameters) in actions.items() if "restart" in parameters
        ]

        # Schema changes go through the SQL client, so they can run only on the roles that serve clients.
        layout = self.layout(NODES)
        served_roles = {layout.roles[node] for node in layout.served}
        schema_changes = SCHEMA_CHANGES if self.has_sql else ()
        return Maintenance(list(actions), restarting_actions, dict.fromkeys(schema_changes, served_roles))

    def _upgrade(self) -> Upgrade:
        with self._as_plan_error():
            check_versions(self.description)
        versions_by_role = upgradable(self.description)
        max_versions = max(map(len, versions_by_role.values()))

        # Use the setting `can_downgrade` of the first role that allows downgrades, or False if no role does.
        downgrade_settings = (self.description.for_role(role).can_downgrade for role in versions_by_role)
        can_downgrade = next(filter(None, downgrade_settings), False)

        upgradable_nodes = None
        if self.description.parts:
            upgradable_nodes = sum(role in versions_by_role for role in self.layout(NODES).roles.values())
        return Upgrade(max_versions, can_downgrade, upgradable_nodes)

    def adapt(self, step: Step, cluster: Described) -> Step:
        """Point a step at a random node instead of the leader, if none of its nodes can lead."""
        if any(map(cluster.can_lead, aimed_at(cluster, step.aim))):
            return step
        options = dict(step.options)
        # The option "of" also says whose node a fault hits, such as the leader's.
        if "of" in options:
            options["of"] = "one"
        return replace(step, target=UNLED.get(step.target, step.target), options=options)

    def candidates(self, cluster: Described) -> list[str]:
        return list(filter(cluster.can_lead, cluster.nodes))

    def clock(self, plan: Plan) -> Clock:
        return HostClock()

    def cluster(self, plan: Plan, scratch: Path, **how: Any) -> Described:
        """Create the plan's cluster. `how` holds further keyword arguments for the cluster's class."""
        if plan.needs_disks:
            how["disks"] = True
        if plan.ssh:
            how["machines"] = machines.named(plan.ssh)
            how["needs"] = plan.needs
        if self.description.way == "compose" and "raft" in plan.needs:
            how["relays"] = True
        how["round_trip_ms"] = plan.round_trip_ms
        has_client_faults = bool(plan.needs & AT_CLIENTS)
        description = self.description if suits_recording(plan) else self.description.without_optional_raft()
        cluster = new_cluster(
            description, plan.network, plan.seed, plan.nodes, scratch, clients=has_client_faults, **how
        )
        # Only a run that upgrades the nodes begins with an old version.
        if isinstance(cluster, Versions) and "versions" not in plan.needs:
            cluster.use_newest()
        return cluster

    def facts(self, cluster: Described) -> RunFacts:
        """Return the details of the system that are saved with the run, for the checkers and the report."""
        facts: RunFacts = {
            "system": str(self.word),
            "roles": dict(cluster.roles),
            "equal_nodes": cluster.layout.equal,
            "failover_s": self.options.failover_s,
            "has_leaders": cluster.has_leader,
            "has_replicas": self.has_replicas,
            "has_program_client": is_program(self.description.Client),
            "delivery": cluster.options.delivery,
            "competing_consumers": cluster.options.competing_consumers,
            "consistency": cluster.options.consistency,
            "misspelled": misspelled(cluster.description),
        }
        if raft := cluster.description.raft:
            facts["liveness"] = {
                "catch_up_s": self.options.catch_up_s,
                "pre_vote": raft.pre_vote,
                "check_quorum": raft.check_quorum,
            }
        if cluster.options.stale_reads:
            facts["stale_reads"] = True
        if isinstance(cluster, Versions):
            facts |= cast(RunFacts, cluster.version_facts())
        return facts

    def log_facts(self, cluster: Described) -> RunFacts:
        machine_facts = {"machines": cluster.machines()} if isinstance(cluster, SshCluster) else {}
        facts = cast(RunFacts, cluster.logs.facts() | machine_facts)
        if cluster.started_ns is not None:
            facts["started_ns"] = cluster.started_ns
        if cluster.measured_round_trips_ms:
            facts["clouds"] = dict(cluster.zones)
            facts["round_trips_ms"] = cluster.measured_round_trips_ms
            if harmless := cluster.description.harmless:
                facts["undelayed"] = [harmless] if isinstance(harmless, str) else list(harmless)
        return facts

    def clients(self, cluster: Described) -> UserClients:
        return UserClients(self.word, self.description, cluster)

    def phases_of(self, cluster: Described, load: Load, watch: Watch) -> UserPhases:
        answered_methods = {name for workload_load in load.loads for name in workload_load.workload.answers}
        expect_returns(self.description.Client, answered_methods)
        if self.has_sql:
            sql_variations = self.sql_variations(load.plan)
            load.facts["sql_variations"] = variations.joined(sql_variations)
            cast(UserClients, load.clients).sql = load.plan.seed, sql_variations

        # A driver needs a while to find its servers again, so a fault also explains the errors soon after it.
        unexpected_errors = UnexpectedErrors(lambda: load.had_fault_within(cluster.options.catch_up_s))
        cast(UserClients, load.clients).unexpected_errors = unexpected_errors
        load.facts["unexpected_errors"] = unexpected_errors.counts
        return UserPhases(
            cluster,
            AroundLoad(cluster, load, watch),
            REHEARSAL_DEADLINE_S * self.pace,
            unexpected_errors,
            load.plan.budget,
            Replicas(cluster, load),
        )

    def mistake(self, crash: BaseException) -> BaseException:
        """Return the error with its traceback shortened to begin in the user's code.

        If no user code was involved, an error whose message explains the problem gets no traceback at all.
        """
        if isinstance(crash, ProgramError):
            return ClusterError(str(crash))
        frame = crash.__traceback__
        while frame is not None and not _is_user_module(frame.tb_frame.f_globals):
            frame = frame.tb_next
        explains_itself = isinstance(crash, (ClusterError, RehearsalError, ShapeError))
        if frame is not None or explains_itself:
            return crash.with_traceback(frame)
        return crash

    @contextlib.contextmanager
    def _as_plan_error(self) -> Iterator[None]:
        """Turn the errors that the system's class causes in the `with` block into a PlanError."""
        try:
            yield
        except LoadError as error:
            raise PlanError(str(error)) from error.__cause__
        except ClusterError as error:
            raise PlanError.about(f"--system={self.word}", f"{error}{self.description.hint()}") from None


def _why_not_copyable(plan: Plan) -> str:
    """Return why a plan's objects cannot be copied into the child process that runs among the hosts, or ""."""
    from crosswind.harness.on_hosts import uncopyable

    if has_own_host() or can_move_test():  # The objects then stay in their process.
        return ""
    for reference in plan.references:
        if reason := uncopyable(reference):
            return f"{name_of(reference)} cannot be copied into a process among the hosts ({reason}); {USE_SHELL}"
    return ""


def misspelled(system: Any) -> list[str]:
    """Return a warning for each attribute of a system, its client or its roles that looks like a misspelled name."""
    return Description.of(system).misspelled(CLIENT_METHODS)


def _is_user_module(module: Mapping[str, Any]) -> bool:
    """Return whether a module is outside both the harness and the standard library. module: its globals

    The systems that come with Crosswind count as users' code.
    """
    package, _, submodule = str(module.get("__name__")).partition(".")
    if package == "crosswind":
        return submodule.removeprefix("system.") in (*SYSTEMS, "example")
    return package not in sys.stdlib_module_names


subject = UserSystem  # The name that earlier releases had for it.
