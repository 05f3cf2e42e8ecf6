"""Estimates how long runs and faults take on this system, from what earlier runs have measured."""

from __future__ import annotations

import math
import statistics
from collections import defaultdict

from crosswind.harness.hunt.space import LARGE_CLUSTER, Space
from crosswind.harness.planning.time_budget import JUDGING_S, SLOW_START_S
from crosswind.nemesis import does_of
from crosswind.nemesis.network.partition import Partition
from crosswind.nemesis.pairs import Pair
from crosswind.reports.hunt.journal import (
    MANY_KEYS,
    Outcome,
    Times,
)
from crosswind.system.loading import is_own

CALM_S = 3.0
SHORTEST_S = 5.0
USUAL_S = 10.0
# A broad run's load lasts so many times as long as the start and the end of a run usually do; a deep run's half that.
LOAD_PER_OVERHEAD = 4
# The first guess for how long a plain outage takes: (a fixed time, the time for each unit of the system's pace).
TURN_S = (1.0, 0.6)
# Relative to a plain outage, a fault that waits for elections or for a node to catch up costs SLOW. A fault during
# which the system still serves costs LIGHT.
SLOW = 1.7
SLOW_NEEDS = frozenset({"elections", "members", "points", "disk", "disk-files"})
LIGHT = 0.3
OUTAGE_NEEDS = frozenset({"kill", "pause", "cut"})
# The largest share of the hunt for one run, unless its faults need more.
# Crash points get twice that, and slow failovers three times.
LARGEST_SHARE = 1 / 9
# A run keeps at most this share of the hunt for its ending, so that one stuck recovery does not prevent all later runs.
_MAX_ENDING_SHARE = 1 / 3
# Five nodes are tried if they start within this share of the hunt, and need at most this share of the memory.
_MAX_START_SHARE = 1 / 6
_MAX_MEMORY_SHARE = 0.8
# If failovers are slower than the system's class says, faults last up to so many times as long.
_MAX_FAULT_STRETCH = 3.0


class Costs:
    """The measured times of one hunt, and the estimates that follow from them."""

    def __init__(self, space: Space) -> None:
        self._space = space
        # {node count: the measured seconds of a plain outage}
        self._turns_s: dict[int, list[float]] = defaultdict(list)
        self._overheads_s: list[float] = []
        # (the outcome of a run, how long its parts took)
        self._timed_runs: list[tuple[Outcome, Times]] = []

    def learn(self, outcome: Outcome, *, is_drawn: bool) -> None:
        """Note what a run has cost. is_drawn: whether the planner has chosen the run, which is then no repeat"""
        mix = outcome.attempt.mix
        # A run with many keys writes them before its load and reads them after it, so its times are not typical.
        if outcome.times and MANY_KEYS not in mix.shapes:
            self._timed_runs.append((outcome, outcome.times))
        if not is_drawn or outcome.reached != "load" or outcome.failure:
            return
        self._overheads_s.append(outcome.took_s + outcome.unused_s - mix.time_limit_s - mix.quiet_s)

        # Measure how long a plain outage takes, with its failover and its recovery.
        # The opening run of a quick system has too few partitions for that.
        is_long_opening = self.is_slow and mix.nemeses == (Partition.name,)
        has_typical_turns = mix.back_to_back and (len(mix.nemeses) > 1 or is_long_opening)
        # A scenario has several elections, and takes its time even if it does not count as a fault.
        if any(fault in self._space.scenarios for fault in mix.nemeses):
            return
        if has_typical_turns and outcome.faults and (outcome.times or outcome.ending == "yes"):
            faults = outcome.effective or mix.nemeses
            load_s = outcome.times.load_s if outcome.times else mix.time_limit_s
            injection_s = load_s / outcome.faults - statistics.mean(map(self._restart_s_of, faults))
            mean_cost = statistics.mean(self.cost(fault, mix.nodes) for fault in faults)
            if injection_s > 0:
                self._turns_s[mix.nodes].append(injection_s / mean_cost)

    def start_s(self, nodes: int) -> float:
        """Return how long a cluster takes to start, or 0 if none has started. Nodes share the cores as they start."""
        starts = [(outcome.attempt.mix.nodes, times.start_s) for outcome, times in self._timed_runs]
        measured_s = [start_s for count, start_s in starts if count == nodes]
        scaled_s = [start_s * max(1, nodes / count) for count, start_s in starts]
        return statistics.median_low(measured_s or scaled_s or [0.0])

    def extra_start_s(self, nodes: int) -> float:
        """Return how much longer than the hunt's usual cluster this one takes to start."""
        return max(0.0, self.start_s(nodes) - self.start_s(self._space.nodes[0]))

    @property
    def is_slow(self) -> bool:
        """Return whether the system starts so slowly that a hunt has only a few runs."""
        # Crosswind's own start does not count, because a busy machine would make every system slow.
        starts_s = [times.nodes_s for _, times in self._timed_runs]
        return statistics.median_low(starts_s or [0.0]) >= SLOW_START_S

    @property
    def ending_s(self) -> float:
        """Return the time that a run keeps for healing, recovery, the final reads and the verdict."""
        if self.is_slow:
            return self.slow_ending_s
        return min(self._measured_ending_s, _MAX_ENDING_SHARE * self._space.options.time_s)

    @property
    def slow_ending_s(self) -> float:
        """Return `ending_s` for a slow system, which cannot afford to lose a run.

        It is enough to prove a loss, for which the final reads must lack the data for `catch_up_s`.
        """
        proving_s = self._space.system.options.catch_up_s + JUDGING_S
        recovery_s = max(self._measured_ending_s, 2 * self.turn_s(self._space.nodes[0]))
        return min(recovery_s + proving_s, _MAX_ENDING_SHARE * self._space.options.time_s)

    @property
    def unsettled_ending_s(self) -> float:
        """Return how long the ending of a run takes if `settled` stays false, or 0 if the system has no such method.

        A system that has lost data often never settles, and the loss counts only after the full wait.
        """
        system = self._space.system
        if system.description.settled is None:
            return 0.0
        # Before that wait, the nodes get `catch_up_s` to serve again.
        return system.options.catch_up_s + system.options.settle_s + 2 * JUDGING_S

    @property
    def _measured_ending_s(self) -> float:
        """Return how long the ending of a run usually takes if nothing is wrong."""
        endings_s = [
            times.ending_s - outcome.attempt.mix.quiet_s
            for outcome, times in self._timed_runs
            if not (outcome.failure or outcome.suspect)
        ]
        return statistics.median_high(endings_s or [0.0])

    @property
    def slow_overhead_s(self) -> float:
        """Return the time that a run of a slow system needs besides its load."""
        return self.start_s(self._space.nodes[0]) + self.slow_ending_s

    @property
    def restart_s(self) -> float:
        """Return what the restart of a node adds to an outage. In a quick system, `turn_s` already includes that."""
        if not self.is_slow:
            return 0.0
        measured_s = [times.restart_s for _, times in self._timed_runs if times.restart_s]
        # One node has the cores to itself, so it starts sooner than a cluster.
        return statistics.median(measured_s or [self.start_s(self._space.nodes[0]) / 2])

    def _restart_s_of(self, fault: str) -> float:
        does = does_of(fault)
        return self.restart_s if does.restarts and does.harms else 0.0

    @property
    def _failover_s(self) -> float:
        measured_s = [times.failover_s for _, times in self._timed_runs if times.failover_s]
        return statistics.median_low(measured_s or [0.0])

    @property
    def fault_stretch(self) -> float:
        """Return how many times as long as usual a fault must last, so that a failover fits into it.

        A run whose faults end too soon is vacuous. If most runs were, each of them lengthens the faults.
        """
        if self._space.system.options.failover_s is None:
            return 1.0
        runs = [
            outcome for outcome, _ in self._timed_runs if outcome.faults and outcome.attempt.mix.nodes > 1
        ]
        usual_runs = [run for run in runs if run.attempt.mix.stretch == 1]
        if 2 * sum(run.ending == "vacuous" for run in usual_runs) <= len(usual_runs):
            return 1.0
        return min(_MAX_FAULT_STRETCH, 1.0 + sum(run.ending == "vacuous" for run in runs))

    @property
    def why_too_large(self) -> str:
        """Return why the hunt cannot afford its optional cluster of five nodes, or "" if nothing speaks against it."""
        if not any(map(self._space.is_optional, self._space.nodes)):
            return ""
        memory_shares = [
            outcome.memory_share * LARGE_CLUSTER / outcome.attempt.mix.nodes
            for outcome, _ in self._timed_runs
            if outcome.attempt.mix.nodes > 1
        ]
        if max(memory_shares, default=0) > _MAX_MEMORY_SHARE:
            return f"they would need about {max(memory_shares):.0%} of the free memory; to insist, give --nodes=5"
        start_s = self.start_s(LARGE_CLUSTER)
        if start_s > _MAX_START_SHARE * self._space.options.time_s:
            return f"they would need about {start_s:.0f} s to start; raise --time-limit, or give --nodes=5"
        return ""

    def max_load_s(self, nodes: int, max_s: float) -> float:
        """Return the longest load, in seconds, allowed for a run that injects its faults one after another."""
        # The limit is usually a little more than a run's budget.
        usual_limit_s = min(3 * USUAL_S, 1.4 * self.run_budget_s)
        # A slow system needs room for five outages, and for a load that is worth the start of its cluster. It gets up
        # to three budgets for that.
        needed_s = max(5 * self.turn_s(nodes), self.worthwhile_s)
        slow_limit_s = min(3 * self.run_budget_s, needed_s)
        return min(max_s, max(usual_limit_s, slow_limit_s))

    def length_of_turns_s(self, round_s: float, room_s: float) -> float:
        """Return the seconds of load needed to inject each fault three times, limited by the available time."""
        wanted_s = max(USUAL_S, self.worthwhile_s, 3 * round_s)
        return max(CALM_S, floor_to_tenths(min(room_s, wanted_s)))

    def pair_cost_s(self, pair: Pair, nodes: int) -> float:
        shorter_s, longer_s = sorted([self.cost_s(pair.first, nodes), self.cost_s(pair.second, nodes)])
        # The two faults share one fault-free time.
        return shorter_s / 2 + longer_s

    @property
    def run_budget_s(self) -> float:
        """Return the largest share of the hunt's time, in seconds, that a usual run may take."""
        return max(SHORTEST_S, self._space.options.time_s * LARGEST_SHARE)

    @property
    def worthwhile_s(self) -> float:
        """Return how long a load must last to be worth the time that a cluster takes to start and stop."""
        return LOAD_PER_OVERHEAD * statistics.median_low(self._overheads_s or [0.0])

    def turn_s(self, nodes: int) -> float:
        """Return how many seconds one simple outage usually takes in a run that injects faults back to back."""
        fixed_s, per_pace_s = TURN_S
        first_guess_s = fixed_s + per_pace_s * self._space.system.pace
        measured_s = self._turns_s.get(nodes, [])
        if nodes > 1:
            first_guess_s = max(self.fault_stretch * first_guess_s, fixed_s + self._failover_s)
            measured_s = measured_s or self._turns_s.get(self._space.nodes[0], [])
        return statistics.median([first_guess_s, *measured_s])

    def cost_s(self, fault: str, nodes: int) -> float:
        return self.turn_s(nodes) * self.cost(fault, nodes) + self._restart_s_of(fault)

    def cost(self, fault: str, nodes: int) -> float:
        """Return how long one injection of a fault takes, as a multiple of the time for a simple outage."""
        needs = self._space.needs.get((fault, nodes))  # a resumed hunt may have other options
        if needs is None or is_own(fault):
            return 1.0
        if needs & SLOW_NEEDS:
            return SLOW
        return 1.0 if needs & OUTAGE_NEEDS else LIGHT


def floor_to_tenths(seconds: float) -> float:
    return math.floor(10 * seconds) / 10
