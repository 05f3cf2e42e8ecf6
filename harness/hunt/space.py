"""The workloads, faults and node counts that a hunt draws from, and the combinations that it has dropped."""

from __future__ import annotations

import re
import sys
from collections.abc import Sequence
from functools import cached_property
from itertools import combinations, product
from typing import Any

from msgspec.structs import asdict, replace

from crosswind.clusters.user.backends.running import RunningCluster
from crosswind.harness.adapters.system import UserSystem, backend_of, supported
from crosswind.harness.defaults import NODES
from crosswind.harness.errors import PlanError
from crosswind.harness.planning import machines
from crosswind.harness.planning.network import HOSTS, PROXIES
from crosswind.harness.planning.plan import Plan, subject
from crosswind.harness.planning.shapes import applies
from crosswind.nemesis import NEMESES, does_of, having
from crosswind.nemesis.does import declared
from crosswind.nemesis.nemesis import Aimed
from crosswind.nemesis.network.partition import Partition
from crosswind.nemesis.operator.maintenance import Maintenance
from crosswind.nemesis.pairs import AFTER, DURING, Pair, kinds_in, ways
from crosswind.nemesis.process.kill import Kill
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
    for name, it in NEMESES.items()
    if "services" in declared(it).harms or it.needs & {"trigger", "corrupt"}
)
CALM = (NO_FAULT,)
DISKS = "faults of disks"
# In --without and not_promised, this stands for all pairs of faults.
ALL_PAIRS = "pairs"
_WITHOUT = "left out by --without"
_UNPROMISED = "the system's class has it in not_promised"


def plan_of(options: Options, mix: Mix, **more: Any) -> Plan:
    """Return the plan of one run. Raises PlanError."""
    if options.consistency and not TRANSACTIONAL.isdisjoint(mix.workloads):
        more["consistency"] = ",".join(options.consistency)
    more |= asdict(mix) | {"may_skip": mix.takes_turns}
    return Plan(
        system=options.system, checks=options.checks, network=options.network, ssh=options.ssh, **more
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
        self._worked: set[frozenset[str]] = set()
        self._failed: dict[frozenset[str], str] = {}  # {the parts of a dropped run: why}
        self._dropped: set[frozenset[str]] = set()
        self._apart: set[frozenset[str]] = set()  # workloads that must not share a run
        self._unfit: dict[str, str] = {}  # {a fault, aimed at a role that it cannot hit: why}
        own_workloads = self._own(WORKLOAD)
        own_faults = self._own(FAULT)
        self._check_words([*own_workloads, *own_faults])
        self._named = kinds_in(options.nemeses)
        usual_nodes = [len(system.layout(count).roles) for count in (NODES, 1)]
        self.nodes = self._nodes(options.nodes or usual_nodes)
        self.asked_pairs = list(filter(None, map(Pair.parse, options.nemeses)))
        self.unwanted_pairs = {
            word: why
            for words, why in ((system.options.not_promised, _UNPROMISED), (options.without, _WITHOUT))
            for word in words
            if word == ALL_PAIRS or Pair.parse(word)
        }
        added = [word for word in options.include if _is_workload(word)]
        self.workloads = self._workloads([*(options.workloads or system.workloads + own_workloads), *added])
        self.groups = machines.groups(options.ssh, max(self.nodes)) if options.ssh else []
        self._check_groups(self._plan_of(NO_FAULT, max(self.nodes)))
        self._supported = self._supported_on(self._plan_of(NO_FAULT).network)
        faults = (
            list(self._named) or [name for name in self._supported if not does_of(name).mixes] + own_faults
        )
        faults += [word for word in options.include if word not in added]
        for fault in self._wanted([NO_FAULT, *faults]):
            self._add_fault(fault)
        self.needs = {key: plan.needs for key, plan in self.alone.items()}
        self._with_disks = {key for key, plan in self.alone.items() if plan.needs_disks}
        self.faults = list(dict.fromkeys(fault for fault, _ in self.alone))
        self.known_workloads = list(dict.fromkeys([*self.workloads, *own_workloads, *added, *WORKLOADS]))
        aimed = {Aimed.parse(word).name for word in (*self.faults, *self._unfit) if not is_own(word)}
        others = [word for word in (*faults, *own_faults, *NEMESES) if word not in aimed]
        self.known_faults = [
            it for it in dict.fromkeys([*self.faults, *self._unfit, *others]) if it != NO_FAULT
        ]
        self.known_nodes = list(dict.fromkeys([*self.nodes, *usual_nodes]))
        for pair in self.asked_pairs:  # the plan says why it is refused
            self._plan_of(str(pair), max(self.nodes))

    @cached_property
    def pairs(self) -> dict[int, list[Pair]]:
        """Return {node count: every variant of every pair of faults that the hunt may try}."""
        return {nodes: self._pairs_on(nodes) for nodes in self.nodes}

    def _pairs_on(self, nodes: int) -> list[Pair]:
        plans = {
            fault: plan for (fault, count), plan in self.alone.items() if count == nodes and fault != NO_FAULT
        }
        names = {fault: plan.fault_words[0] for fault, plan in plans.items()}
        faults = {name: it for plan in plans.values() for name, it in plan.faults().items()}
        halves_only = set(self._named) - set(self.options.nemeses)
        kinds = [] if ALL_PAIRS in self.unwanted_pairs else [it for it in plans if it not in halves_only]
        wanted = [
            asked_pair
            for asked_pair in self.asked_pairs
            if asked_pair.first in plans and asked_pair.second in plans
        ]
        wanted += [Pair(*each) for each in product(kinds, kinds, (DURING, AFTER))]
        roles = self.system.layout(nodes).roles
        found = (it._replace(on=way.on) for it in wanted for way in ways(it.renamed(names), faults, roles))
        unwanted = set(map(Pair.parse, self.unwanted_pairs))
        return [it for it in dict.fromkeys(found) if unwanted.isdisjoint((it, it._replace(on="")))]

    def why_not(self, word: str) -> str:
        """Return why the hunt never chooses a workload, fault, load variation or "nodes=N", or "" if it may."""
        if why := self.left_out.get(word) or self._unfit.get(word) or self.why_needless(word):
            return why
        if word == LARGE_VALUES and not self.system.max_value_bytes:
            return "Client declares no max_value_bytes"
        if word in (
            *self.workloads,
            *self.faults,
            *SHAPE_FIELDS,
            *(f"nodes={count}" for count in self.nodes),
        ):
            return ""
        if word in WORKLOADS and word not in self.system.workloads:
            return "Client lacks their methods"
        if word in NEMESES and word not in self._supported:
            fit = [it for it in (HOSTS, PROXIES) if not self.groups and word in self._supported_on(it)]
            return f"they need --network={fit[0]}" if fit else "the system's class does not support them"
        flag = "--nodes" if word.startswith("nodes=") else "--workload" if _is_workload(word) else "--nemesis"
        return f"not named in {flag}"

    def why_needless(self, word: str) -> str:
        """Return why skipping a workload, fault or load variation is no gap in coverage, or "" if it is a gap."""
        if self.is_asked(word):
            return ""
        if word == BACKGROUND:
            return (
                ""
                if self.has_background
                else "no maintenance action of this hunt can run beside other faults"
            )
        if word in SHAPE_FIELDS:
            fits = (
                len(self.faults) > 1 if word == LONG_FAULTS else applies(SHAPE_FIELDS[word], self.workloads)
            )
            return "" if fits else "no workload or fault of this hunt takes it"
        if word in NEMESES and does_of(word).mixes:
            return "it only mixes other faults"
        of_others = word in OF_THE_ORCHESTRATOR or (word in NEMESES and NEMESES[word].on != "nodes")
        return (
            "only for the orchestrator" if of_others or (word in WORKLOADS and WORKLOADS[word].needs) else ""
        )

    def why_dropped(self, mix: Mix) -> str:
        """Return the `left_out` key that explains why this mix is excluded, or "" if no part of the mix was dropped."""
        parts = self._parts(mix)
        return min((_joined(dropped) for dropped in self._dropped if dropped <= parts), default="")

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
        return [it for it in MULTI_KEY if it in self.workloads]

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
        return bool(self._worked)

    def allows(self, mix: Mix) -> bool:
        """Return whether each fault fits the node count, and no part of the mix was dropped."""
        return all((fault, mix.nodes) in self.alone for fault in mix.nemeses) and not self.why_dropped(mix)

    def can_share(self, one: str, other: str) -> bool:
        """Return whether two workloads may run on one cluster."""
        return not is_own(one) and not is_own(other) and frozenset((one, other)) not in self._apart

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
        fails_early = outcome.failure is not None and outcome.reached != "load" and not self.is_proven(mix)
        if outcome.ending == "dropped" or fails_early:
            suspects = outcome.culprits or mix.workloads
            if outcome.reached == "start" and not self.has_served(mix):
                suspects = ()
            if len(suspects) > 1:  # runs of their own will tell
                self._apart.update(map(frozenset, combinations(suspects, 2)))
                return
            why = outcome.failure.name if outcome.failure else outcome.why
            self._failed[parts.difference(mix.workloads).union(suspects)] = f"dropped: {why}"
        elif outcome.reached == "load":
            self._worked.add(parts)
        self._blame()

    def _blame(self) -> None:
        """Recompute which workloads, node counts and disk settings are excluded, from all runs so far.

        A later run may show that a part which was blamed for an earlier failure does work.
        """
        for dropped in self._dropped:
            del self.left_out[_joined(dropped)]
        blamed = {
            frozenset(part for part in parts if not self._has_worked(frozenset([part]))) or parts: why
            for parts, why in self._failed.items()
            if not self._has_worked(parts)
        }
        self._dropped = {parts for parts in blamed if not any(other < parts for other in blamed)}
        self.left_out |= {_joined(parts): why for parts, why in blamed.items() if parts in self._dropped}

    def _has_worked(self, parts: frozenset[str]) -> bool:
        """Return whether each of the workloads among the parts has worked with all the other parts."""
        workloads = parts.intersection(self.workloads)
        alone = [(parts - workloads) | {workload} for workload in workloads] or [parts]
        return all(any(it <= worked for worked in self._worked) for it in alone)

    def _parts(self, mix: Mix) -> frozenset[str]:
        """Return the parts of a mix that matter before the first fault: workloads, node count and faulty disks."""
        disks = (DISKS for fault in mix.nemeses if (fault, mix.nodes) in self._with_disks)
        return frozenset([*mix.workloads, f"nodes={mix.nodes}", *disks])

    def _own(self, kind: Kind) -> list[str]:
        """Return a "FILE:NAME" reference for each workload or fault that is defined in the system's file."""
        file = self.options.system.partition(":")[0]
        module = sys.modules.get(f"crosswind_system_{name_of(file)}") if is_own(file) else None
        if module is None:
            return []
        return [
            f"{file}:{name}"
            for name, thing in vars(module).items()
            if getattr(thing, "__module__", None) == module.__name__ and kind.fits(thing) and name[0] != "_"
        ]

    def _check_words(self, own: Sequence[str]) -> None:
        names = [*WORKLOADS, *NEMESES, *map(name_of, own)]
        for where, words in (
            ("--without", self.options.without),
            ("not_promised", self.system.options.not_promised),
            ("--include", [Aimed.parse(word).name for word in self.options.include if not is_own(word)]),
        ):
            for word in words:
                is_count = where != "--include" and re.fullmatch(r"nodes=\d+", word)
                is_pair = where != "--include" and (
                    word == ALL_PAIRS or set(kinds_in([word])) <= {*names, *own}
                )
                if word not in (*names, *own) and not is_count and not is_pair:
                    raise PlanError(
                        f"{where}: {word!r} is not a workload or fault; there are: {', '.join(names)}"
                    )

    def is_asked(self, word: str) -> bool:
        """Return whether a flag names this workload, fault or "nodes=N"."""
        options = self.options
        counts = (f"nodes={count}" for count in options.nodes)
        return word in (NO_FAULT, *options.workloads, *self._named, *options.include, *counts)

    def _wanted(self, words: Sequence[str]) -> list[str]:
        """Return `words` without the excluded workloads and faults, and without faults that include an excluded one."""
        unpromised = set(self.system.options.not_promised)
        for word in words:
            if self.is_asked(word):
                continue
            if _names(word) & set(self.options.without):
                self.left_out[word] = _WITHOUT
            elif _names(word) & (unpromised - set(self.options.include)):
                self.left_out[word] = _UNPROMISED
            elif does_of(word).opt_in:
                self.left_out[word] = "few systems promise to survive it; add it with --include"
        return [word for word in dict.fromkeys(words) if word not in self.left_out]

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

    def _nodes(self, counts: Sequence[int]) -> list[int]:
        if wanted := self._wanted([f"nodes={count}" for count in counts]):
            return [int(word.removeprefix("nodes=")) for word in wanted]
        raise PlanError("all node counts are excluded from this hunt; specify one with --nodes")

    def _workloads(self, words: Sequence[str]) -> list[str]:
        usable = []
        refusals = []
        for word in self._wanted(words):
            try:
                plans = [plan_of(self.options, Mix(word, CALM, nodes)) for nodes in self.nodes]
            except PlanError as error:
                if self.is_asked(word):
                    raise
                refusals.append(error)
                self.left_out[word] = str(error)
            else:
                self.system.check_machine(plans[0])
                self.nodes = list(dict.fromkeys(plan.nodes for plan in plans))
                usable.append(word)
        if not usable:
            remedy = "give Client the methods of one, or name your own with --workload=FILE.py:Name"
            raise next(
                iter(refusals), PlanError(f"--system={self.options.system}: no workload is left; {remedy}")
            )
        return usable

    def _add_fault(self, fault: str) -> None:
        """Add a fault to the choices, for each node count that supports it.

        If the fault cannot hit all roles, add a targeted fault, such as "kill:api", for each role that it can hit.
        """
        before = len(self.alone)
        refusals = dict[str, PlanError]()
        for nodes in self.nodes:
            roles = () if is_own(fault) else dict.fromkeys(self.system.layout(nodes).roles.values())
            for word in (fault, *(f"{fault}:{role}" for role in roles)):
                try:
                    self.alone[word, nodes] = self._check_groups(self._plan_of(word, nodes))
                except PlanError as error:
                    refusals.setdefault(word, error)
                if (fault, nodes) in self.alone:
                    break
        if len(self.alone) == before:
            if self.is_asked(fault):
                raise refusals[fault]
            too_few = fault in NEMESES and self.system.nemesis(fault).min_nodes > max(self.nodes)
            self.left_out[fault] = "too few nodes" if too_few else str(refusals[fault]).split(": ", 1)[-1]
        elif fault not in (fitting := {word for word, _ in self.alone}):
            for word in sorted(refusals.keys() - {fault, *fitting}):
                self._unfit[word] = str(refusals[word]).split(": ", 1)[-1]


def _joined(parts: frozenset[str]) -> str:
    return " with ".join(sorted(parts))


def _names(word: str) -> set[str]:
    """Return the names by which a user can exclude a workload or fault.

    These are its own name and the names of the faults that it includes.
    """
    if word not in NEMESES:
        return {word, name_of(word)}
    needs = NEMESES[word].needs
    names = {word, *harms([word]), *(mixer for mixer in having("mixes") if word.startswith(mixer))}
    return names | {it.name for it in (Kill, Partition) if it.needs <= needs and word != Stop.name}


def _is_workload(word: str) -> bool:
    try:
        return word in WORKLOADS or load(word, WORKLOAD) is not None
    except LoadError:
        return False
