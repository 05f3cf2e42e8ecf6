"""The statistics of a hunt: what its runs have tried, and how they ended. The rest of the planner only reads them."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Sequence

from crosswind.harness.hunt.pair_choice import PairChooser
from crosswind.harness.hunt.planner.costs import (
    Costs,
)
from crosswind.harness.hunt.planner.shallow import ShallowBugs
from crosswind.harness.hunt.space import ALL_PAIRS, CALM, Space
from crosswind.nemesis import does_of
from crosswind.nemesis.leader.rotate import Rotate
from crosswind.nemesis.operator.maintenance import Maintenance
from crosswind.nemesis.process.clock import Clock
from crosswind.reports.hunt.journal import (
    Mix,
    Outcome,
)
from crosswind.reports.hunt.names import NO_FAULT, Name, harms

CRASH_POINT = "crash-point"
# (fault, node count): a fault, and the size of the cluster on which a run may inject it.
Candidate = tuple[str, int]
# A workload, fault or load variation that is still untried goes first in up to this many runs.
ASKED_TRIES = 3
# The most kinds of fault, and the most workloads, in one run. Each run without a verdict halves that for its parts.
MOST_KINDS = 12
MOST_WORKLOADS = 3


class Tally:
    """Counts the runs of a hunt as they begin and end."""

    def __init__(self, space: Space) -> None:
        self.space = space
        self.costs = Costs(space)
        self.running_mixes: list[Mix] = []
        self.pair_chooser = PairChooser(space)
        self.shallow_bugs = ShallowBugs(space)

        # The runs that have begun. The keys are (fault, node count) and (type of run, node count).
        self.deep_runs = Counter[Candidate]()
        self.runs_by_type = Counter[tuple[str, int]]()
        # The runs of each workload, fault and load variation, and of each (workload, fault, node count).
        self.uses = Counter[str]()
        self.combination_runs = Counter[tuple[str, str, int]]()
        self._workloads_of_broad_runs: set[str] = set()
        # The runs of each default test, and the tests that have shown too little.
        self.test_runs = Counter[str]()
        self.vacuous_tests: set[str] = set()

        # The number of deep runs with faults that found a violation.
        self.deep_finds = 0
        # The failures by (name, workload, node count).
        self.failures = Counter[tuple[Name, str, int]]()
        # The runs whose failures are counted, each with whether the planner has drawn it.
        self._failed_runs: list[tuple[Outcome, bool]] = []
        # The runs in which a family of faults had no effect.
        self.runs_without_effect = Counter[str]()
        # For each workload and fault, how many of its runs in a row had no verdict.
        self.inconclusive_runs = Counter[str]()
        # The workloads, faults and load variations that a run has really tested.
        self.tried: set[str] = set()
        self.effective_in_pairs: set[str] = set()
        # The scenarios that the system's design makes impossible.
        self.ruled_out: set[str] = set()
        # The deep runs that have been given a second chance after an unknown verdict.
        self._retried: set[Candidate] = set()

        # Whether a broad run has ended, and has shown how long a fault's turn takes.
        self.has_calibrated = False

        # {fault: what the names of findings call this fault}
        self.name_in_findings = {
            fault: harms(plan.fault_words)[0] for (fault, _), plan in space.alone.items()
        }
        # The faults of the findings that the user has declared as known, with --known.
        self.known_faults = {
            fault for pattern in space.options.exclude for fault in Name.parse(pattern).faults
        }
        # {the name of a finding: the faults that most likely caused it}
        self._blamed_faults: dict[Name, set[str]] = defaultdict(set)
        # Faults that are known to fail would end broad runs early, and take the blame for other bugs.
        self._masking_faults = set(self.known_faults)

    def count(self, mix: Mix) -> None:
        """Note that a run with this mix has begun."""
        self.running_mixes.append(mix)
        self._add_runs(mix, 1)
        self.pair_chooser.count(mix)
        if type_of(mix, self.space.scenarios) == "broad":
            self._workloads_of_broad_runs.update(mix.workloads)

    def replace(self, planned: Mix, actual: Mix) -> None:
        """Note that a run without faults has followed another mix than was planned."""
        self.running_mixes.remove(planned)
        self._add_runs(planned, -1)
        self.count(actual)

    def _add_runs(self, mix: Mix, runs: int) -> None:
        self.runs_by_type[type_of(mix, self.space.scenarios), mix.nodes] += runs
        if type_of(mix, self.space.scenarios) == "deep":
            self.deep_runs[mix.nemeses[0], mix.nodes] += runs
        if mix.test:
            self.test_runs[mix.test] += runs
        for name in (*mix.workloads, *single_faults(mix), *mix.shapes):
            self.uses[name] += runs
        for workload in mix.workloads:
            for fault in mix.nemeses:
                self.combination_runs[workload, fault, mix.nodes] += runs

    def learn(self, outcome: Outcome) -> None:
        """Update the weights of later choices from the outcome of a run.

        Later runs avoid the cause of a failure, since it would mask other bugs. They also avoid faults without effect.
        """
        mix = outcome.attempt.mix
        # The planner has drawn the run, unless the run repeats, shrinks or rechecks an earlier one.
        is_drawn = (
            mix in self.running_mixes and outcome.attempt.purpose == "search" and not outcome.attempt.rechecks
        )
        self.costs.learn(outcome, is_drawn=is_drawn)
        if is_drawn:
            self.running_mixes.remove(mix)
            self._learn_from_drawn(outcome)

        if outcome.is_judged or outcome.failure:
            self.tried.update(mix.workloads)
            if mix.turns:
                # A fault within a pair hits only one node, so it still has to be tried alone.
                self.effective_in_pairs.update(outcome.faults_tried)
            elif not (mix.nemeses == (Rotate.name,) and self.space.is_optional(mix.nodes)):
                # On five nodes `rotate` begins with another target, so it still needs its turn on the usual cluster.
                self.tried.update(outcome.faults_tried)
            if outcome.is_judged:
                self.tried.update(mix.shapes)
        if outcome.ending == "excluded" and len(single_faults(mix)) == 1:
            # A known finding ended the run. Another run of this fault would only show that finding again.
            self.tried.update(mix.nemeses)

        blames_maintenance = any(suspects_maintenance(failure.name) for failure in outcome.failures)
        if is_drawn and mix.background_maintenance and blames_maintenance:
            # Later runs have no maintenance in the background, so this failure cannot mask other bugs in them.
            # But it may have masked one in this run, so the run's faults get another turn.
            self.tried.difference_update(outcome.faults_tried)
        if outcome.failures:
            self.shallow_bugs.learn(outcome)
            self._failed_runs.append((outcome, is_drawn))
            self._forget_runs_ended_by_stale_reads()
            self._count_failures()

    def _forget_runs_ended_by_stale_reads(self) -> None:
        """Give another turn to the faults of the runs that showed only stale reads which need no fault."""
        for outcome, is_drawn in list(self._failed_runs):
            if not all(self.shallow_bugs.explains(outcome, failure) for failure in outcome.failures):
                continue
            self._failed_runs.remove((outcome, is_drawn))
            mix = outcome.attempt.mix
            if is_drawn and mix.nemeses != CALM:
                self._add_runs(mix, -1)
                self.tried.difference_update(single_faults(mix))

    def _count_failures(self) -> None:
        """Count all failures anew, because a later run may show that an earlier failure needed no fault."""
        self.failures.clear()
        self._blamed_faults.clear()
        for outcome, is_drawn in self._failed_runs:
            self._count_failures_of(outcome, is_drawn=is_drawn)
        self._clear_bystanders()

    def _count_failures_of(self, outcome: Outcome, *, is_drawn: bool) -> None:
        mix = outcome.attempt.mix
        for failure in outcome.failures:
            if self.shallow_bugs.explains(outcome, failure):
                continue  # It cannot end a later run, so there is nothing to avoid.
            key = failure.name, outcome.workload_of(failure), mix.nodes
            # A run that was not drawn repeats or shrinks an earlier failure. It counts only failures that are new.
            if is_drawn or not self.failures[key]:
                self.failures[key] += 1
            if mix.background_maintenance and suspects_maintenance(failure.name):
                continue
            # `failure.blamed` is the number of the step that most likely caused the failure.
            blamed_nemeses = (
                step["nemesis"] for step in failure.schedule if step["number"] == failure.blamed
            )
            self._blamed_faults[failure.name].update(harms(blamed_nemeses))

    def _clear_bystanders(self) -> None:
        """Forget each failure that also occurred with only some of its faults.

        The remaining faults were not the cause, so later runs may choose them again.
        """
        names = {name for name, _, _ in self.failures}
        for key in list(self.failures):
            name, workload, _ = key
            if any(len(other.faults) < len(name.faults) and other.covers(name, workload) for other in names):
                del self.failures[key]
                self._blamed_faults.pop(name, None)
        self._masking_faults = self.known_faults.union(*self._blamed_faults.values())

    def _learn_from_drawn(self, outcome: Outcome) -> None:
        """Learn from a run that the planner has chosen, as opposed to one that repeats or shrinks a failure."""
        mix = outcome.attempt.mix
        run_type = type_of(mix, self.space.scenarios)
        self.pair_chooser.learn(outcome)
        if run_type == "broad":
            self.has_calibrated = True
        if run_type == "deep" and outcome.ending == "no" and mix.nemeses != CALM:
            self.deep_finds += 1
        if outcome.ending == "vacuous" and mix.test:
            self.vacuous_tests.add(mix.test)
        if outcome.ending == "skipped":
            self.ruled_out.update(mix.nemeses)
            self.tried.update(mix.nemeses)
        # A fault may have had no effect only because the machine stalled, or because of the other fault in its pair.
        # So neither a stalled run nor a pair run counts against a fault.
        if not outcome.stall_s and not mix.turns:
            self._count_faults_without_effect(outcome)
        self._count_inconclusive(outcome)

        # A deep run with an unknown verdict gets a second chance: the first such run does not count as a try.
        candidate = mix.nemeses[0], mix.nodes
        if run_type == "deep" and outcome.ending == "unknown" and candidate not in self._retried:
            self._retried.add(candidate)
            self.deep_runs[candidate] -= 1
        # A dropped run has only shown that its mix is impossible. Its fault still needs a run with other workloads.
        if run_type == "deep" and outcome.ending == "dropped" and mix.nemeses != CALM:
            self.deep_runs[candidate] -= 1

    def _count_faults_without_effect(self, outcome: Outcome) -> None:
        """Count the run against each family of faults (see `family_of`) that had no proven effect in it."""
        faults = outcome.unproven
        # If a vacuous run names no unproven fault and had no effective injection, it counts against all its faults.
        if not faults and outcome.ending == "vacuous" and not outcome.faults:
            faults = outcome.attempt.mix.nemeses
        families = set(map(family_of, faults))
        if self.space.is_sharded:
            # On shards, perhaps only one node reads the time, so a clock fault may simply have hit another node.
            # The fault stays in use, because pairs of faults visit all nodes.
            families.discard(Clock.name)
        # Once any crash point has had an effect, a point that the system never reached does not count against the rest.
        if any(family_of(name) == CRASH_POINT for name in (*self.tried, *outcome.faults_tried)):
            families.discard(CRASH_POINT)
        self.runs_without_effect.update(families)

    def _count_inconclusive(self, outcome: Outcome) -> None:
        """Count a run without a verdict against its workloads and faults. A verdict resets the counts."""
        mix = outcome.attempt.mix
        parts = (*mix.workloads, *(single_faults(mix) or [ALL_PAIRS]))
        if self.space.runs_alone(mix.nemeses[0]) and not outcome.faults:
            return  # A scenario that misses a step says nothing against its workload.
        if outcome.ending in ("vacuous", "unknown") and not outcome.doubted:
            self.inconclusive_runs.update(parts)
        elif outcome.is_judged:
            cleared_parts = parts if mix.turns else (*mix.workloads, *outcome.faults_tried)
            for part in cleared_parts:
                del self.inconclusive_runs[part]

    def runs_begun(self, run_type: str) -> int:
        return sum(runs for (other_type, _), runs in self.runs_by_type.items() if other_type == run_type)

    @property
    def shut_out_workloads(self) -> list[str]:
        """Return the workloads that have had no broad run, and cannot share one with a workload that has.

        A fault counts as tried after one run, so these workloads would meet few faults.
        """
        return [
            workload
            for workload in self.space.workloads
            if workload not in self._workloads_of_broad_runs
            and not all(self.space.can_share(workload, other) for other in self._workloads_of_broad_runs)
        ]

    def is_masking(self, fault: str) -> bool:
        """Return whether a fault is blamed for a finding, so that it would hide other bugs in a shared run."""
        return self.name_in_findings[fault] in self._masking_faults

    @property
    def has_untried_requested_fault(self) -> bool:
        """Return whether a fault that the user named has not taken effect yet.

        Such a fault has priority over slow variations of the load, such as many keys or a quiet time.
        """
        requested_faults = [
            fault for fault in self.space.faults if fault != NO_FAULT and self.space.is_asked(fault)
        ]
        return any(
            fault not in self.tried and self._misses(fault) < ASKED_TRIES for fault in requested_faults
        )

    @property
    def has_named_work(self) -> bool:
        """Return whether a fault or a pair that the user named still has to be tried."""
        return self.has_untried_requested_fault or self.pair_chooser.has_asked_due

    def is_due(self, name: str) -> bool:
        """Return whether a workload, fault or load variation still has to be tried.

        It has to be tried if it is untried, is not in an active run, and has not been attempted in vain too often.
        """
        is_running = any(
            name in (*mix.workloads, *single_faults(mix), *mix.shapes) for mix in self.running_mixes
        )
        return name not in self.tried and not is_running and self._misses(name) < ASKED_TRIES

    def _misses(self, name: str) -> int:
        """Count the runs that should have tried a workload, fault or load variation, but did not.

        A run does not count if one of its other workloads or faults may have been the reason.
        """
        # Each run without a verdict halves the size of the next one. After this many, a fault runs alone.
        max_halvings = MOST_KINDS.bit_length() - 1
        tolerated_runs = min(self.inconclusive_runs[name], max_halvings)
        return self.uses[name] - tolerated_runs + self.runs_without_effect[family_of(name)]

    def requested_due(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the candidates whose fault the user named and still has to be tried."""
        return [
            (fault, nodes)
            for fault, nodes in candidates
            if fault != NO_FAULT and self.space.is_asked(fault) and self.is_due(fault)
        ]

    def requested_due_alone(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the candidates whose fault the user named, is untried, and needs a separate run now.

        A run that mixes many faults would omit these faults, or inject them last.
        """
        requested = self.requested_due(candidates)
        with_lasting_damage = [(fault, nodes) for fault, nodes in requested if does_of(fault).opt_in]
        if with_lasting_damage:
            return with_lasting_damage
        # If some of the named faults may share a run, a broad run goes first, because it tries many of them at once.
        # The faults that may not share a run, such as those with a known finding, get their own runs afterwards.
        mixable_faults = {fault for fault, _ in self.mixable(candidates)}
        if any(fault in mixable_faults for fault, _ in requested):
            return []
        return requested

    def mixable(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the candidates whose fault may share a run with other faults."""
        usable = [
            (fault, nodes)
            for fault, nodes in candidates
            if fault != NO_FAULT and not self.is_masking(fault) and not self.space.runs_alone(fault)
        ]
        faults_per_node_count = Counter(nodes for _, nodes in usable)
        return [(fault, nodes) for fault, nodes in usable if faults_per_node_count[nodes] > 1]


def suspects_maintenance(name: Name) -> bool:
    """Tell whether maintenance is a likely cause of a finding, because at most one other fault came before it."""
    return Maintenance.name in name.faults and len(name.faults) <= 2


def type_of(mix: Mix, scenarios: Collection[str] = ()) -> str:
    """Return the type of a run. scenarios: the hunt's faults that are Raft scenarios"""
    if mix.test:
        return "test"
    if mix.turns:
        return "pairs"
    if not mix.back_to_back or len(mix.nemeses) == 1:
        return "deep"
    # A resumed hunt of an earlier release may have runs of several scenarios. They are no substitute for broad runs.
    return "scenarios" if all(fault in scenarios for fault in mix.nemeses) else "broad"


def single_faults(mix: Mix) -> tuple[str, ...]:
    """Return the faults that a run has outside of pairs."""
    return () if mix.turns else mix.nemeses


def family_of(fault: str) -> str:
    """Return CRASH_POINT for every fault at crash points, and the fault itself for any other."""
    return CRASH_POINT if does_of(fault).at_points else fault
