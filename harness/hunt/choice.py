"""Chooses a hunt's next run, by the policies of planner/. That package's docstring defines the terms."""

from __future__ import annotations

from random import Random

from msgspec.structs import replace

from crosswind.harness.hunt.planner.costs import CALM_S, floor_to_tenths
from crosswind.harness.hunt.planner.deep import (
    fault_free_mix,
)
from crosswind.harness.hunt.planner.opening import may_open, partitions_after_slow_start
from crosswind.harness.hunt.planner.policies import POLICIES, Situation
from crosswind.harness.hunt.planner.scenarios import due_tests
from crosswind.harness.hunt.planner.shapes import (
    has_background,
    with_load_variation,
)
from crosswind.harness.hunt.planner.tally import (
    Candidate,
    Tally,
    type_of,
)
from crosswind.harness.hunt.planner.workloads import (
    SLOW_CLIENTS,
    workload_scores,
)
from crosswind.harness.hunt.space import CALM, Space
from crosswind.nemesis.operator.maintenance import Maintenance
from crosswind.reports.hunt.journal import (
    MANY_KEYS,
    Mix,
    Outcome,
)
from crosswind.reports.hunt.names import NO_FAULT
from crosswind.system.sql import variations

# A fault fits into a run only if the time left is at least this multiple of the fault's usual duration.
_TIME_MARGIN = 1.5


class Chooser:
    """Chooses the mix of workloads, faults and nodes for each run. The same seed and outcomes give the same mixes."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._tally = Tally(space)
        self.costs = self._tally.costs

    def count(self, mix: Mix) -> None:
        """Note that a run with this mix has begun."""
        self._tally.count(mix)

    def replace(self, planned: Mix, actual: Mix) -> None:
        """Note that a run has followed the mix that `after_slow_start` gave for it."""
        self._tally.replace(planned, actual)

    def after_slow_start(self, mix: Mix, max_s: float) -> Mix | None:
        """Return what a run should do instead of `mix` if its cluster starts slowly, or None to keep to `mix`.

        The hunt's first run has no faults, and lasts only seconds. A slow cluster is too dear to be stopped so soon.
        """
        is_first_run = mix.nemeses == CALM and not self._space.has_worked
        # Over SSH, the machines are prepared for the faults of the plan before the nodes start.
        if not is_first_run or self._space.groups or not may_open(self._tally):
            return None
        partitions = partitions_after_slow_start(self._tally, mix, max_s)
        return partitions and self._tally.shallow_bugs.adapted(partitions)

    def learn(self, outcome: Outcome) -> None:
        """Note how a run has ended."""
        self._tally.learn(outcome)

    def has_due_test(self, max_s: float) -> bool:
        """Return whether a default test is next."""
        if not self._space.tests or not may_open(self._tally):
            return False
        return bool(due_tests(self._tally, self._candidates(max_s), max_s))

    def choose(self, number: int, most_s: float) -> Mix | None:
        """Choose the workloads, faults and nodes of run `number`. Return None if no run is possible.

        most_s: the limit for the run's load and its quiet time together
        """
        mix = self._choose(number, max_s=most_s)
        if mix is None:
            return None
        mix = self._tally.shallow_bugs.adapted(self._fitted_to_costs(mix, most_s))
        system = self._space.system
        if not system.has_sql or mix.test:
            return mix
        sql_variations = variations.drawn(mix.seed, system.description.Client.variations)
        return replace(mix, sql_variations=variations.joined(sql_variations))

    def _fitted_to_costs(self, mix: Mix, max_s: float) -> Mix:
        """Adapt a run's clients, its length and that of its faults to what earlier runs have measured."""
        if mix.test:
            return mix
        costs = self.costs
        if costs.is_slow and not self._space.is_sharded:  # Shards need many open commits.
            mix = replace(mix, concurrency=SLOW_CLIENTS)
        if not mix.takes_turns:
            return mix
        if mix.nodes > 1:
            mix = replace(mix, stretch=max(mix.stretch, costs.fault_stretch))
        if costs.is_slow and MANY_KEYS not in mix.shapes:
            # If no further run would fit after this one, this one keeps its cluster for the rest of the time.
            room_s = max(CALM_S, max_s - mix.quiet_s - costs.extra_start_s(mix.nodes))
            further_run_s = costs.slow_overhead_s + _TIME_MARGIN * costs.turn_s(mix.nodes)
            if room_s < mix.time_limit_s + further_run_s:
                mix = replace(mix, time_limit_s=floor_to_tenths(room_s))
        return mix

    def _choose(self, number: int, max_s: float) -> Mix | None:
        """Choose the mix of run `number`, without its SQL variations. Return None if no run fits into `max_s`."""
        tally = self._tally
        rng = Random(f"{self._space.options.seed}/hunt/{number}")
        candidates = self._candidates(max_s)

        # A short run without faults comes first. It shows mistakes in the system's class, and bugs that need no fault.
        fault_free_node_counts = [nodes for fault, nodes in candidates if fault == NO_FAULT]
        is_fault_free_running = any(running.nemeses == CALM for running in tally.running_mixes)
        if fault_free_node_counts and not self._space.has_worked and not is_fault_free_running:
            return self._varied(rng, fault_free_mix(tally, rng, fault_free_node_counts[0]), max_s)

        some_fault_fits = any(fault != NO_FAULT for fault, _ in candidates)
        # The hunt's faults always include NO_FAULT, so a second entry is a real fault.
        hunt_has_faults = len(self._space.faults) > 1
        if not candidates or (hunt_has_faults and not some_fault_fits):
            return None

        situation = Situation(tally, candidates, max_s)
        for policy in POLICIES:
            if not policy.applies(situation):
                continue
            for build in policy.builders:
                if mix := build(tally, rng, candidates, max_s):
                    return self._varied(rng, mix, max_s) if policy.varies_load else mix
        return None

    def _candidates(self, max_s: float) -> list[Candidate]:
        """Return the faults that fit into the time, and that some workload can run with."""
        candidates = []
        # Only the usual cluster, once it has served, can show whether the machine holds a larger one.
        has_served = self._space.has_served(Mix("", CALM, self._space.nodes[0]))
        holds_five_nodes = has_served and not self.costs.why_too_large
        for fault, nodes in self._space.alone:
            if self._space.is_optional(nodes) and not holds_five_nodes:
                continue
            if fault in self._tally.ruled_out:
                continue
            needed_s = self.costs.cost_s(fault, nodes) * _TIME_MARGIN + self.costs.extra_start_s(nodes)
            fits = fault == NO_FAULT or needed_s <= max_s
            if fits and workload_scores(self._tally, [fault], nodes):
                candidates.append((fault, nodes))
        return candidates

    def _varied(self, rng: Random, mix: Mix, max_s: float) -> Mix | None:
        """Give a run its seed and its shapes. Return None if the run is too long."""
        if self._space.runs_alone(mix.nemeses[0]) and not mix.turns:
            return mix  # The load rests during a scenario, and the run ends with it.
        if mix.time_limit_s > max_s:
            return None
        tally = self._tally
        mix = with_load_variation(tally, rng, mix, max_s)
        mix = replace(mix, seed=rng.randrange(1, 1_000_000))
        # Background maintenance runs beside other faults, so the run needs some. It is also left out for a workload
        # whose runs keep ending without a verdict.
        has_other_faults = mix.nemeses not in (CALM, (Maintenance.name,))
        workloads_get_verdicts = all(tally.inconclusive_runs[workload] < 2 for workload in mix.workloads)
        is_maintained = (
            has_other_faults
            and workloads_get_verdicts
            and has_background(tally, type_of(mix, tally.space.scenarios))
        )
        return replace(mix, background_maintenance=is_maintained)
