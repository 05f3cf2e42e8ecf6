"""Estimates how long runs and faults take on this system, from what earlier runs have measured."""

from __future__ import annotations

import math
import statistics
from collections import defaultdict

from crosswind.harness.hunt.space import Space
from crosswind.nemesis.pairs import Pair
from crosswind.reports.hunt.journal import (
    Outcome,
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


class Costs:
    """The measured times of one hunt, and the estimates that follow from them."""

    def __init__(self, space: Space) -> None:
        self._space = space
        # {node count: the measured seconds of a plain outage}
        self._turns_s: dict[int, list[float]] = defaultdict(list)
        self._overheads_s: list[float] = []

    def learn(self, outcome: Outcome) -> None:
        mix = outcome.attempt.mix
        # Measure the time that a run spends outside its load.
        if outcome.reached == "load" and outcome.failure is None:
            self._overheads_s.append(outcome.took_s - mix.time_limit_s - mix.quiet_s)
        # Measure how long a plain outage takes on this number of nodes. `outcome.faults` counts the injections that
        # took effect, and `cost` says how long a fault takes, as a multiple of a plain outage.
        if mix.back_to_back and len(mix.nemeses) > 1 and outcome.ending == "yes" and outcome.faults:
            costs = [self.cost(fault, mix.nodes) for fault in outcome.effective or mix.nemeses]
            seconds_per_injection = mix.time_limit_s / outcome.faults
            self._turns_s[mix.nodes].append(seconds_per_injection / statistics.mean(costs))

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
        return statistics.median([first_guess_s, *self._turns_s[nodes]])

    def cost_s(self, fault: str, nodes: int) -> float:
        return self.turn_s(nodes) * self.cost(fault, nodes)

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
