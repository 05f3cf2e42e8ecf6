"""The workloads, faults and node counts that a hunt draws from, and the combinations that it has dropped."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence, Set
from functools import cached_property
from itertools import combinations, product
from typing import Any

from msgspec.structs import asdict, replace

from crosswind.clusters.user.backends.running import RunningCluster
from crosswind.harness.adapters.backends import backend_of, supported
from crosswind.harness.adapters.system import UserSystem
from crosswind.harness.defaults import NODES
from crosswind.harness.errors import PlanError
from crosswind.harness.planning import machines
from crosswind.harness.planning.default_tests import DefaultTests, default_tests
from crosswind.harness.planning.faults import load_user_faults
from crosswind.harness.planning.network import HOSTS, PROXIES
from crosswind.harness.planning.plan import Plan, subject
from crosswind.harness.planning.shapes import applies
from crosswind.nemesis import NEMESES, does_of, having
from crosswind.nemesis.disk.power_off import PowerOff
from crosswind.nemesis.does import Does, declared
from crosswind.nemesis.nemesis import Aimed
from crosswind.nemesis.network.partition import Partition
from crosswind.nemesis.network.splits import MIN_NODES
from crosswind.nemesis.operator.maintenance import Maintenance
from crosswind.nemesis.pairs import AFTER, DURING, Pair, kinds_in, ways
from crosswind.nemesis.process.cloud import Cloud
from crosswind.nemesis.process.kill import Kill
from crosswind.nemesis.process.pause import Pause
from crosswind.nemesis.process.stop import Stop
from crosswind.reports.hunt.journal import (
    BACKGROUND,
    LARGE_VALUES,
    LONG_FAULTS,
    SHAPE_FIELDS,
    Mix,
    Options,
    Outcome,
)
from crosswind.reports.hunt.names import NO_FAULT, harms
from crosswind.system import ORCHESTRATOR
from crosswind.system.loading import FAULT, WORKLOAD, Kind, LoadError, is_own, load, name_of
from crosswind.workloads import MULTI_KEY, TRANSACTIONAL, WORKLOADS
from crosswind.workloads.deleting import Deleting

# These hit parts that no user's system has, or need the orchestrator's own network.
OF_THE_ORCHESTRATOR = tuple(
    name
    for name, nemesis in NEMESES.items()
    if "services" in declared(nemesis).harms or nemesis.needs & {"trigger", "corrupt"}
)
CALM = (NO_FAULT,)
DISKS = "faults of disks"
# In --without and not_promised, this stands for all pairs of faults.
ALL_PAIRS = "pairs"
# A bridge and a ring of majorities need so many nodes, and so do some bugs of elections.
LARGE_CLUSTER = MIN_NODES
# A scenario takes about this long at a pace of 1. With a higher guess, a hunt would stop beginning them too early.
_SCENARIO_S = 4.0
_WITHOUT = "left out by --without"
_UNPROMISED = "the system's class has it in not_promised"


def plan_of(options: Options, mix: Mix, **more: Any) -> Plan:
    """Return the plan of one run. Raises PlanError."""
    if options.consistency and not TRANSACTIONAL.isdisjoint(mix.workloads):
        more["consistency"] = ",".join(options.consistency)
    more |= asdict(mix) | {"may_skip": mix.takes_turns}
    del more["test"]
    more |= dict.fromkeys(more.pop("not_given"))
    if more.pop("runs_to_end"):
        more["fail_fast"] = False
    return Plan(
        system=options.system, checks=options.checks, network=options.network, ssh=options.ssh, **more
    )


def _expected_load_s(plan: Plan) -> float:
    if plan.has_time_limit:
        return plan.time_limit_s
    is_scenario = all(declared(fault).is_scenario for fault in plan.faults().values())
    return _SCENARIO_S * max(1.0, plan.pace) if is_scenario else plan.length_s


def _mix_of_test(name: str, plan: Plan) -> Mix:
    return Mix(
        plan.workload,
        plan.nemeses,
        plan.nodes,
        plan.seed,
        time_limit_s=_expected_load_s(plan),
        rate=plan.rate,
        concurrency=plan.concurrency,
        back_to_back=plan.back_to_back,
        test=name,
        not_given=plan.not_given,
    )


def has_keys(workload: str) -> bool:
    return applies("keys", [workload])


def fitted(mix: Mix) -> Mix:
    """Return the mix without the load options, such as large values, that do not apply to its workloads or faults."""
    unfit = [shape for shape, field in SHAPE_FIELDS.items() if not applies(field, mix.workloads)]
    return mix.without(*unfit, *([LONG_FAULTS] if mix.nemeses == CALM else []))


class Space:
    """Everything that a hunt may try. Raises PlanError if the options ask for something that cannot run.

    workloads, faults, nodes: the available choices, under the names that a plan uses
    alone:    {(fault, node count): a plan with only this fault}, for each valid combination
    needs:    the capabilities that each plan in `alone` needs
    asked_pairs: the pairs of faults that --nemesis names. unwanted_pairs: {excluded pair, or ALL_PAIRS: reason}
    left_out: {name: reason} for each choice that the system supports, but that the hunt does not try
    groups:   one --ssh value for each cluster that can run at the same time; [] without --ssh
    known_workloads, known_faults, known_nodes: all choices, including those that cannot be tried
    """

    def __init__(self, options: Options) -> None:
        system = None if options.system == ORCHESTRATOR else subject(options.system)
        if not isinstance(system, UserSystem):
            raise PlanError(f"--system={ORCHESTRATOR}: a hunt cannot test this system; use `crosswind sweep`")
        self.options = options
        self.system = system
        self.left_out: dict[str, str] = {}
        self.alone: dict[tuple[str, int], Plan] = {}
        # Each of these sets holds the parts of a mix, as `_parts` returns them.
        self._working_parts: set[frozenset[str]] = set()
        self._failed_parts: dict[frozenset[str], str] = {}  # {the parts of a dropped run: why}
        self._dropped_parts: set[frozenset[str]] = set()
        # Pairs of workloads that must not share a run.
        self._incompatible_workloads: set[frozenset[str]] = set()
        self._unfit: dict[str, str] = {}  # {a fault, aimed at a role that it cannot hit: why}

        user_workloads = self._user_defined(WORKLOAD)
        user_faults = self._user_defined(FAULT)
        self._check_names([*user_workloads, *user_faults])
        self._requested_faults = kinds_in(options.nemeses)

        # Node counts, pairs of faults and workloads. The system's layout decides how many nodes a cluster really has.
        wanted_nodes = [NODES, LARGE_CLUSTER] if system.has_replicas else [NODES]
        if not system.always_records_raft:  # A single node sends no messages, so its run would be vacuous.
            wanted_nodes.append(1)
        usual_nodes = [len(system.layout(count).roles) for count in wanted_nodes]
        self.nodes = self._node_counts(options.nodes or usual_nodes)
        self._has_default_nodes = not options.nodes and usual_nodes[0] != LARGE_CLUSTER
        self._leave_out_large_cluster()
        self.asked_pairs = list(filter(None, map(Pair.parse, options.nemeses)))
        unpromised = dict.fromkeys(system.options.not_promised, _UNPROMISED)
        exclusions = unpromised | dict.fromkeys(options.without, _WITHOUT)
        self.unwanted_pairs = {
            name: reason for name, reason in exclusions.items() if name == ALL_PAIRS or Pair.parse(name)
        }
        included_workloads = [name for name in options.include if _is_workload(name)]
        workloads = options.workloads or system.workloads + user_workloads
        self.workloads = self._usable_workloads([*workloads, *included_workloads])
        self.groups = machines.groups(options.ssh, max(self.nodes)) if options.ssh else []
        self._check_groups(self._plan_of(NO_FAULT, max(self.nodes)))

        # Faults. Unless the user names some, these are all that the system supports. Those that only mix other faults
        # are left out, since the hunt does its own mixing.
        self._supported = self._supported_on(self._plan_of(NO_FAULT).network)
        faults = list(self._requested_faults)
        if not faults:
            faults = [name for name in self._supported if not does_of(name).mixes] + user_faults
        faults += [name for name in options.include if name not in included_workloads]
        for fault in self._without_excluded([NO_FAULT, *faults]):
            self._add_fault(fault)
        self.needs = {key: plan.needs for key, plan in self.alone.items()}
        self._with_disks = {key for key, plan in self.alone.items() if plan.needs_disks}
        self.faults = list(dict.fromkeys(fault for fault, _ in self.alone))

        # All choices, for the coverage report.
        self.known_workloads = list(
            dict.fromkeys([*self.workloads, *user_workloads, *included_workloads, *WORKLOADS])
        )
        self.known_faults = self._all_faults([*faults, *user_faults, *NEMESES])
        self.known_nodes = list(dict.fromkeys([*self.nodes, *usual_nodes]))

        # Planning a requested pair raises PlanError, with the reason, if the pair cannot run.
        for pair in self.asked_pairs:
            self._plan_of(str(pair), max(self.nodes))

    def is_optional(self, nodes: int) -> bool:
        """Return whether the hunt uses this node count only if the machine holds it."""
        return nodes == LARGE_CLUSTER and self._has_default_nodes

    def _leave_out_large_cluster(self) -> None:
        """Remove the optional node count if it is clear before any run that it does not suit."""
        if not any(map(self.is_optional, self.nodes)):
            return
        if NODES not in self.nodes:
            reason = f"nodes={NODES} is left out, and so are larger clusters"
        elif self.options.ssh:
            reason = "with --ssh, it must be named in --nodes"
        else:
            return
        self.left_out[f"nodes={LARGE_CLUSTER}"] = reason
        self.nodes = self._node_counts([count for count in self.nodes if count != LARGE_CLUSTER])

    def _all_faults(self, other_faults: Sequence[str]) -> list[str]:
        """Return the hunt's faults, followed by `other_faults`. Leave out "kill" if "kill:api" stands for it."""
        planned_faults = [*self.faults, *self._unfit]
        planned_nemeses = {Aimed.parse(fault).name for fault in planned_faults if not is_own(fault)}
        unplanned_faults = [fault for fault in other_faults if fault not in planned_nemeses]
        return [fault for fault in dict.fromkeys(planned_faults + unplanned_faults) if fault != NO_FAULT]

    @cached_property
    def scenarios(self) -> dict[str, Does]:
        """Return {fault: its declaration} for the hunt's Raft scenarios, both built-in and user-defined."""
        return {
            fault: declared(nemesis)
            for (fault, _), plan in self.alone.items()
            for nemesis in plan.faults().values()
            if declared(nemesis).is_scenario
        }

    @property
    def _can_see_catching_up(self) -> bool:
        return self.system.declares_raft or self.system.declares_state

    def runs_alone(self, fault: str) -> bool:
        """Return whether a fault is a single scenario, which shares its cluster with no other fault."""
        return fault in self.scenarios and not self.scenarios[fault].mixes

    @cached_property
    def tests(self) -> list[Mix]:
        """Return the default tests of a class with `raft` that the options allow, and one for each other scenario.

        The hunt's own first run stands for the test without faults. It is as long, and has more clients.
        """
        if not self.system.declares_raft:
            return []
        options = self.options
        usual_workloads = dict(self.system.usual_runs(options.workloads, (), self.nodes[0]))
        workloads = [name for name in usual_workloads if name in self.workloads] or self.workloads[:1]
        defaults = DefaultTests()
        if self.system.always_records_raft:
            defaults = default_tests(
                options.system, options.seed, workloads=workloads, network=options.network
            )
        tests = [
            _mix_of_test(test.name, test.plan)
            for test in defaults.tests
            if test.plan.nemeses != CALM and (test.plan.nemeses[0], test.plan.nodes) in self.alone
        ]
        tested_faults = {test.nemeses[0] for test in tests}
        other_tests = []
        for fault, nodes in self.alone:
            if self.runs_alone(fault) and fault not in tested_faults:
                tested_faults.add(fault)
                mix = Mix(workloads[0], (fault,), nodes, options.seed, not_given=("time_limit_s", "rate"))
                other_tests.append(_mix_of_test(name_of(fault), plan_of(options, mix)))
        # A user's scenarios go first, since a short hunt ends within the default tests.
        return other_tests + tests

    @cached_property
    def pairs(self) -> dict[int, list[Pair]]:
        """Return {node count: every variant of every pair of faults that the hunt may try}."""
        return {nodes: self._pairs_on(nodes) for nodes in self.nodes}

    def _pairs_on(self, nodes: int) -> list[Pair]:
        """Return every variant of every pair of faults that the hunt may try on this number of nodes."""
        plans = {
            fault: plan for (fault, count), plan in self.alone.items() if count == nodes and fault != NO_FAULT
        }
        # A plan may name a fault differently from the hunt, and `ways` below needs the plan's names.
        names_in_plans = {fault: plan.fault_words[0] for fault, plan in plans.items()}
        nemeses = {name: nemesis for plan in plans.values() for name, nemesis in plan.faults().items()}

        pairs = [pair for pair in self.asked_pairs if pair.first in plans and pair.second in plans]
        if ALL_PAIRS not in self.unwanted_pairs:
            # A fault that the user has named only within a pair joins no other pair.
            named_only_in_pairs = set(self._requested_faults) - set(self.options.nemeses)
            faults = [
                fault for fault in plans if fault not in named_only_in_pairs and not self.runs_alone(fault)
            ]
            pairs += [
                Pair(first, second, when) for first, second, when in product(faults, faults, (DURING, AFTER))
            ]

        # `ways` gives the possible variants of a pair. Each says in `on` which node the second fault hits.
        roles = self.system.layout(nodes).roles
        variants = []
        for pair in pairs:
            for variant in ways(pair.renamed(names_in_plans), nemeses, roles):
                variants.append(pair._replace(on=variant.on))
        unwanted_pairs = set(map(Pair.parse, self.unwanted_pairs))
        # An unwanted pair that names no node (`on` is "") excludes all of its variants.
        return [
            pair
            for pair in dict.fromkeys(variants)
            if unwanted_pairs.isdisjoint((pair, pair._replace(on="")))
        ]

    def why_not(self, word: str) -> str:
        """Return why the hunt never chooses a workload, fault, load variation or "nodes=N", or "" if it may."""
        if why := self.left_out.get(word) or self._unfit.get(word) or self.why_needless(word):
            return why
        if word == LARGE_VALUES and not self.system.max_value_bytes:
            return "Client declares no max_value_bytes"
        node_counts = [f"nodes={count}" for count in self.nodes]
        if word in (*self.workloads, *self.faults, *SHAPE_FIELDS, *node_counts):
            return ""

        if word in WORKLOADS and word not in self.system.workloads:
            return "Client lacks their methods"
        if word in NEMESES and word not in self._supported:
            # Another network may support the fault. With --ssh, there is no other network to suggest.
            other_networks = () if self.groups else (HOSTS, PROXIES)
            networks = [network for network in other_networks if word in self._supported_on(network)]
            unsupported = "the system's class does not support them"
            return f"they need --network={networks[0]}" if networks else unsupported
        return f"not named in {_flag_for(word)}"

    def why_needless(self, word: str) -> str:
        """Return why skipping a workload, fault or load variation is no gap in coverage, or "" if it is a gap."""
        if self.is_asked(word):
            return ""
        if word == BACKGROUND:
            if self.has_background:
                return ""
            return "no maintenance action of this hunt can run beside other faults"
        if word in SHAPE_FIELDS:
            has_faults = len(self.faults) > 1  # One of them is NO_FAULT.
            can_apply = has_faults if word == LONG_FAULTS else applies(SHAPE_FIELDS[word], self.workloads)
            return "" if can_apply else "no workload or fault of this hunt takes it"
        return self._why_of_no_use(word)

    def _why_of_no_use(self, word: str) -> str:
        """Return why no hunt of this system would choose a workload or fault, or "" if one might."""
        if word in NEMESES and does_of(word).mixes:
            return "it only mixes other faults"
        if does_of(word).is_scenario and not self.system.declares_raft:
            return "only for a class with `raft`"
        if word == Cloud.name:
            return "" if self.system.description.has_clouds else "only for a class with `clouds`"
        # The orchestrator is Crosswind's built-in system. Only it has targets other than nodes, and only it offers the
        # capabilities that some workloads list in `needs`.
        hits_other_than_nodes = word in NEMESES and NEMESES[word].on != "nodes"
        is_orchestrator_fault = word in OF_THE_ORCHESTRATOR or hits_other_than_nodes
        is_orchestrator_workload = word in WORKLOADS and WORKLOADS[word].needs
        return "only for the orchestrator" if is_orchestrator_fault or is_orchestrator_workload else ""

    def why_dropped(self, mix: Mix) -> str:
        """Return the `left_out` key that explains why this mix is excluded, or "" if no part of the mix was dropped."""
        parts = self._parts(mix)
        return min((_joined(dropped) for dropped in self._dropped_parts if dropped <= parts), default="")

    @property
    def deleting(self) -> list[str]:
        """Return the workloads that can delete data and whose delete method the client implements."""
        return [
            name
            for name, kind in WORKLOADS.items()
            if issubclass(kind, Deleting) and kind.delete_method in self.system.methods
        ]

    @property
    def transactional(self) -> list[str]:
        """Return the workloads with transactions over several keys. Those that show the most come first."""
        return [workload for workload in MULTI_KEY if workload in self.workloads]

    @property
    def is_sharded(self) -> bool:
        """Return whether transactions commit across nodes that have no replicas."""
        return bool(self.transactional) and not self.system.has_replicas and max(self.nodes) > 1

    @cached_property
    def has_background(self) -> bool:
        """Return whether maintenance can run in the background of other faults."""
        return {NO_FAULT, Maintenance.name} < set(self.faults) and bool(self.system.background_actions)

    @property
    def is_shared(self) -> bool:
        """Return whether all runs would use the same nodes."""
        return self.system.backend is RunningCluster or bool(self.system.description.external)

    @property
    def has_worked(self) -> bool:
        return bool(self._working_parts)

    def allows(self, mix: Mix) -> bool:
        """Return whether each fault fits the node count, and no part of the mix was dropped."""
        return all((fault, mix.nodes) in self.alone for fault in mix.nemeses) and not self.why_dropped(mix)

    def can_share(self, one: str, other: str) -> bool:
        """Return whether two workloads may run on one cluster."""
        return (
            not is_own(one)
            and not is_own(other)
            and frozenset((one, other)) not in self._incompatible_workloads
        )

    def has_served(self, mix: Mix) -> bool:
        """Return whether the system has served any workload with these nodes and disks."""
        return self._has_worked(self._parts(mix) - set(mix.workloads))

    def is_proven(self, mix: Mix) -> bool:
        """Return whether the system has served this workload with these nodes and disks."""
        return self._has_worked(self._parts(mix))

    def learn(self, outcome: Outcome) -> None:
        """Record whether a run with this combination of workloads, node count and disks was able to start its load.

        If the run could not start, later runs avoid the parts of the combination that have never worked. If each part
        has worked before, later runs avoid only this combination.
        """
        mix = outcome.attempt.mix
        parts = self._parts(mix)
        # A failure before the load is treated like a dropped run, unless this combination has worked before.
        fails_early = outcome.failure is not None and outcome.reached != "load" and not self.is_proven(mix)
        if outcome.ending == "dropped" or fails_early:
            # Decide which workloads are to blame. If the cluster did not start, and has never served any workload with
            # these nodes and disks, then no workload is to blame.
            suspects = outcome.culprits or mix.workloads
            if outcome.reached == "start" and not self.has_served(mix):
                suspects = ()
            if len(suspects) > 1:
                # Separate runs of these workloads will show which one is to blame.
                self._incompatible_workloads.update(map(frozenset, combinations(suspects, 2)))
                return
            why = outcome.failure.name if outcome.failure else outcome.why
            # The failed combination consists of the run's node count and disks, and only the suspected workloads.
            nodes_and_disks = parts.difference(mix.workloads)
            self._failed_parts[nodes_and_disks.union(suspects)] = f"dropped: {why}"
        elif outcome.reached == "load":
            self._working_parts.add(parts)
        self._blame()

    def _blame(self) -> None:
        """Recompute which workloads, node counts and disk settings are excluded, from all runs so far.

        A later run may show that a part which was blamed for an earlier failure does work.
        """
        # Withdraw the earlier exclusions. A part is a workload, "nodes=N", or DISKS for a run with faulty disks.
        for dropped in self._dropped_parts:
            del self.left_out[_joined(dropped)]

        # For each failed run, blame the parts that have never worked. If all have, blame their combination.
        reasons: dict[frozenset[str], str] = {}
        for parts, why in self._failed_parts.items():
            if not self._has_worked(parts):
                unproven_parts = frozenset(part for part in parts if not self._has_worked(frozenset([part])))
                reasons[unproven_parts or parts] = why

        # A mix is excluded if it contains any dropped set of parts. So a set that contains a smaller one is not needed.
        self._dropped_parts = {parts for parts in reasons if not any(other < parts for other in reasons)}
        self.left_out |= {
            _joined(parts): why for parts, why in reasons.items() if parts in self._dropped_parts
        }

    def _has_worked(self, parts: frozenset[str]) -> bool:
        """Return whether each of the workloads among the parts has worked with all the other parts."""
        workloads = parts.intersection(self.workloads)
        with_one_workload = [(parts - workloads) | {workload} for workload in workloads] or [parts]
        return all(
            any(combination <= worked for worked in self._working_parts) for combination in with_one_workload
        )

    def _parts(self, mix: Mix) -> frozenset[str]:
        """Return the parts of a mix that matter before the first fault: workloads, node count and faulty disks."""
        disks = (DISKS for fault in mix.nemeses if (fault, mix.nodes) in self._with_disks)
        return frozenset([*mix.workloads, f"nodes={mix.nodes}", *disks])

    def _user_defined(self, kind: Kind) -> list[str]:
        """Return a "FILE:NAME" reference for each workload or fault that is defined in the system's file."""
        file = self.options.system.partition(":")[0]
        module = sys.modules.get(f"crosswind_system_{name_of(file)}") if is_own(file) else None
        if module is None:
            return []
        return [
            f"{file}:{name}"
            for name, value in vars(module).items()
            if getattr(value, "__module__", None) == module.__name__ and kind.fits(value) and name[0] != "_"
        ]

    def _check_names(self, user_references: Sequence[str]) -> None:
        """Raise PlanError if --without, not_promised or --include names something that does not exist."""
        names = [*WORKLOADS, *NEMESES, *map(name_of, user_references)]
        valid_names = {*names, *user_references}
        names_by_option = {
            "--without": self.options.without,
            "not_promised": self.system.options.not_promised,
            "--include": [Aimed.parse(name).name for name in self.options.include if not is_own(name)],
        }
        for option, given_names in names_by_option.items():
            for name in given_names:
                if name in valid_names:
                    continue
                # The options that exclude something also take node counts and pairs of faults.
                if option != "--include":
                    is_node_count = re.fullmatch(r"nodes=\d+", name)
                    # `kinds_in` gives the two faults of a pair such as "kill-during-clock", and both must exist.
                    is_pair = name == ALL_PAIRS or set(kinds_in([name])) <= valid_names
                    if is_node_count or is_pair:
                        continue
                raise PlanError(
                    f"{option}: {name!r} is not a workload or fault; there are: {', '.join(names)}"
                )

    def is_asked(self, word: str) -> bool:
        """Return whether a flag names this workload, fault or "nodes=N"."""
        options = self.options
        counts = (f"nodes={count}" for count in options.nodes)
        return word in (NO_FAULT, *options.workloads, *self._requested_faults, *options.include, *counts)

    def _without_excluded(self, names: Sequence[str]) -> list[str]:
        """Return `names` without the excluded workloads and faults, and without faults that include an excluded one.

        Record in `left_out` why each is excluded.
        """
        unpromised = set(self.system.options.not_promised)
        for name in names:
            if self.is_asked(name):
                continue
            if _exclusion_names(name) & set(self.options.without):
                self.left_out[name] = _WITHOUT
            # A fault that the system does not promise to survive is left out too, unless --include names it.
            elif _exclusion_names(name) & (unpromised - set(self.options.include)):
                self.left_out[name] = _UNPROMISED
            elif does_of(name).is_scenario and self.system.description.has_optional_raft:
                self.left_out[name] = "`pytest -m nemesis` plays them; add one with --include"
            elif name in NEMESES and "catch-up" in NEMESES[name].needs and not self._can_see_catching_up:
                self.left_out[name] = "without `raft` or `state` it shows little; add it with --include"
            elif does_of(name).opt_in:
                self.left_out[name] = "few systems promise to survive it; add it with --include"
        return [name for name in dict.fromkeys(names) if name not in self.left_out]

    def _supported_on(self, network: str | None) -> list[str]:
        return supported(backend_of(self.system.description, network), self.system.description)

    def _plan_of(self, fault: str, nodes: int | None = None) -> Plan:
        return plan_of(self.options, Mix(self.workloads[0], (fault,), nodes or self.nodes[0]))

    def _check_groups(self, plan: Plan) -> Plan:
        """Return the plan if each group of machines can carry it out. Raises PlanError."""
        for group in self.groups:
            mix = Mix(plan.workload, plan.nemeses, plan.nodes)
            self.system.check_machine(plan_of(replace(self.options, ssh=group), mix))
        return plan

    def _node_counts(self, counts: Sequence[int]) -> list[int]:
        if names := self._without_excluded([f"nodes={count}" for count in counts]):
            return [int(name.removeprefix("nodes=")) for name in names]
        raise PlanError("all node counts are excluded from this hunt; specify one with --nodes")

    def _usable_workloads(self, workloads: Sequence[str]) -> list[str]:
        """Return the workloads that can be planned, and record why the others cannot. Raises PlanError."""
        usable_workloads = []
        refusals = []
        for workload in self._without_excluded(workloads):
            try:
                plans = [plan_of(self.options, Mix(workload, CALM, nodes)) for nodes in self.nodes]
            except PlanError as error:
                if self.is_asked(workload):
                    raise
                refusals.append(error)
                self.left_out[workload] = str(error)
            else:
                self.system.check_machine(plans[0])
                # A plan may have another node count than was requested, if the system decides that.
                self.nodes = list(dict.fromkeys(plan.nodes for plan in plans))
                usable_workloads.append(workload)
        if usable_workloads:
            return usable_workloads
        if refusals:
            raise refusals[0]
        remedy = "give Client the methods of one, or name your own with --workload=FILE.py:Name"
        raise PlanError(f"--system={self.options.system}: no workload is left; {remedy}")

    def _add_fault(self, fault: str) -> None:
        """Add a fault to the choices, for each node count that supports it.

        If the fault cannot hit all roles, add a targeted fault, such as "kill:api", for each role that it can hit.
        """
        choices_before = len(self.alone)
        refusals: dict[str, PlanError] = {}
        for nodes in self.nodes:
            # Try the fault without an aim first, and then aimed at each role. A user-defined fault is never aimed here.
            roles = () if is_own(fault) else dict.fromkeys(self.system.layout(nodes).roles.values())
            for name in (fault, *(f"{fault}:{role}" for role in roles)):
                try:
                    self.alone[name, nodes] = self._check_groups(self._plan_of(name, nodes))
                except PlanError as error:
                    refusals.setdefault(name, error)
                if (fault, nodes) in self.alone:
                    break  # The fault can hit all roles.

        added_faults = {name for name, _ in self.alone}
        if len(self.alone) == choices_before:
            # No form of the fault can run on any node count. That is an error only if the user named the fault.
            if self.is_asked(fault):
                raise refusals[fault]
            too_few = fault in NEMESES and self.system.nemesis(fault).min_nodes > max(self.nodes)
            self.left_out[fault] = "too few nodes" if too_few else refusals[fault].reason
        elif fault not in added_faults:
            # Only targeted faults were added. Record why the other roles cannot be hit.
            for name in sorted(refusals.keys() - {fault, *added_faults}):
                self._unfit[name] = refusals[name].reason


def _joined(parts: frozenset[str]) -> str:
    return " with ".join(sorted(parts))


def _exclusion_names(name: str) -> set[str]:
    """Return the names by which a user can exclude a workload or fault.

    These are its own name and the names of the faults that it includes.
    """
    if name not in NEMESES:
        return {name, name_of(name), *_included_by_user_scenario(name)}
    needs = NEMESES[name].needs
    names = {name, *harms([name])}
    names.update(mixer for mixer in having("mixes") if name.startswith(mixer))
    # A fault includes a kill or a partition if it needs all of their capabilities. Only a stop never does.
    if name != Stop.name:
        names.update(nemesis.name for nemesis in (Kill, Partition) if nemesis.needs <= needs)
    if does_of(name).is_scenario:
        names |= _included_by_scenario(needs)
    return names


def _included_by_user_scenario(name: str) -> set[str]:
    """Return the faults that a user's scenario includes, or nothing if the name is not that of a scenario."""
    try:
        faults = load_user_faults([name]).values()
    except PlanError:  # It is a workload, or its plan will report the error.
        return set()
    return {
        included
        for fault in faults
        if declared(fault).is_scenario
        for included in _included_by_scenario(fault.needs)
    }


def _included_by_scenario(needs: Set[str]) -> set[str]:
    # A scenario keeps nodes apart and pauses them. It needs a disk only to cut the power.
    names = {Partition.name, Pause.name}
    if Kill.needs <= needs:
        names.add(Kill.name)
    if "disk" in needs:
        names.add(PowerOff.name)
    return names


def _flag_for(name: str) -> str:
    """Return the flag that selects a node count, a workload or a fault."""
    if name.startswith("nodes="):
        return "--nodes"
    return "--workload" if _is_workload(name) else "--nemesis"


def _is_workload(name: str) -> bool:
    try:
        return name in WORKLOADS or load(name, WORKLOAD) is not None
    except LoadError:
        return False
