"""Chooses a hunt's next run: breadth first, then depth. There are three types of run:

- A broad run injects many kinds of fault in turn, under several workloads (Groce et al., Swarm Testing, 2012).
- A pair run is like a broad run, but injects the pairs of faults that were tried least often (pair_choice.py).
- A deep run injects only one kind of fault: at successive crash points, repeatedly, or for longer than usual.

Each fault and workload has a weight, which is divided by how often it was tried. All systems use the same weights.

The terms of this module:

- A *mix* is the configuration of one run. `CALM` is the value of its `nemeses` if the run has no faults.
- A *turn* is one injection of a fault, or of a pair of faults. `Mix.turns` lists the pairs; only pair runs have any.
- A *shape* is a variation of the load, such as a hot key or large values.
- A workload, fault or shape is *due* while it still has to be tried, and *asked* or *requested* if a flag names it.
- A run's `ending` is "yes" if it passed, and "no" if it found a violation. Only these two count as *judged*.
- `max_s` is the time that the hunt has left for a run's load. `room_s` is the part of it that this run may use.
"""

from __future__ import annotations

import math
import statistics
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from random import Random
from typing import TypeVar

from msgspec.structs import replace

from crosswind.harness.defaults import AUTO_RATE
from crosswind.harness.hunt.pair_choice import PairChooser
from crosswind.harness.hunt.space import ALL_PAIRS, CALM, Space, fitted, has_keys
from crosswind.nemesis import NEMESES, does_of
from crosswind.nemesis.nemesis import Aimed
from crosswind.nemesis.network.latency import Latency
from crosswind.nemesis.operator.maintenance import Maintenance
from crosswind.nemesis.pairs import DURING, OTHERS, Pair, kinds_in
from crosswind.nemesis.process.clock import Clock
from crosswind.nemesis.process.kill import Kill
from crosswind.nemesis.process.stop import Stop
from crosswind.reports.hunt.journal import (
    HOT_KEY,
    LARGE_VALUES,
    LONG_FAULTS,
    MANY_KEYS,
    QUIET_TIME,
    SPREAD_KEYS,
    Mix,
    Outcome,
)
from crosswind.reports.hunt.names import NO_FAULT, Name, harms
from crosswind.system.loading import is_own
from crosswind.system.sql import variations

T = TypeVar("T")
CRASH_POINT = "crash-point"
# (fault, node count): a fault, and the size of the cluster on which a run may inject it.
Candidate = tuple[str, int]

# A list shows every lost, stale, repeated or reordered write; a counter or an id shows few of them.
WORKLOADS = {
    "append": 8.0,
    **dict.fromkeys(("register", "watch", "set", "phantom"), 4.5),
    **dict.fromkeys(("counter", "bank", "lock", "unique-ids"), 1.5),
}
# The weights of our other workloads, and of those that the user defines or includes.
USUAL = 3.0
OWN = 8.0
# {a fault's need: factors of the workloads that suit it}. Lists and sets show each write that a crash has lost.
# A set overwrites nothing, so all of its files matter, and all of them must be handed over.
# Compaction removes what watches read. A wrong clock lets an old value win over a new one.
SUITED = {
    "kill": {"append": 2, "set": 2},
    "disk-files": {"set": 5},
    "members": {"set": 2},
    "maintenance": {"watch": 2},
    "clock": {"register": 2},
}
# The factor for the weight of a run on a single node. It counts twice for faults that expect other nodes to take over.
ONE_NODE = 0.4
# The factor for a single node at crash points. One node restarts soonest, and no replica hides what it has lost.
ONE_NODE_AT_POINTS = 1.3
# Each failure multiplies the weight of its cause: a crash point that can be avoided, a fault, or a workload alone.
# A fault without effect, such as a crash point in a system without files, counts as one that failed.
FAILED_POINT = 0.7
FAILED_FAULT = 0.2
FAILED_WORKLOAD = 0.02
# A deep run counts as this fraction of a try for the same fault on other node counts, and for other faults at crash
# points.
KIN = 0.3
# Scores are varied at random by up to this fraction.
JITTER = 0.1
# The shares of the runs, once each fault has had a turn.
SHARES = {"pairs": 4, "deep": 2, "broad": 1}
# On shards, one in IN_DOUBT_EVERY pair runs only crashes nodes during commits. It lasts for IN_DOUBT_TURNS outages.
IN_DOUBT_EVERY = 4
IN_DOUBT_TURNS = 11
# A workload, fault or load variation that is still untried goes first in up to this many runs.
ASKED_TRIES = 3
# The most kinds of fault, and the most workloads, in one run. Each run without a verdict halves that for its parts.
MOST_KINDS = 12
MOST_WORKLOADS = 3
# (operations a second, clients). Without faults, only contention can show a bug.
CONTENTION = (300.0, 24)
CLIENTS = 24
CALM_S = 3.0
SHORTEST_S = 5.0
USUAL_S = 10.0
CRASH_POINTS_S = 30.0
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
# Outages fill at most this share of a broad run.
OUTAGE_SHARE = 0.8
# The largest share of the hunt for one run, unless its faults need more.
# Crash points get twice that, and slow failovers three times.
LARGEST_SHARE = 1 / 9
# The share of the runs that get each of a hot key, large values and a quiet time.
# One run in MANY_KEYS_EVERY has many keys.
SHAPE_SHARE = 0.15
MANY_KEYS_EVERY = 12
# A run with many keys is slow. It waits until each fault has had a turn, or until only this much time is left.
KEYS_LAST_S = 65.0
# So many keys reach one given slot of a thousand in 98% of the runs.
KEYS = 4000
VALUE_BYTES = (5_000, 70_000)
QUIET_S = 5.0
STRETCH = 3.0
# A fault fits into a run only if the time left is at least this multiple of the fault's usual duration.
_TIME_MARGIN = 1.5
# A pair run plans pairs for this multiple of its time.
_OVERBOOKING = 1.5
# A workload's score halves after this many runs with any faults.
_RUNS_TO_HALVE_SCORE = 6


class Chooser:
    """Chooses the mix of workloads, faults and nodes for each run. The same seed and outcomes give the same mixes."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._running_mixes: list[Mix] = []
        self._pair_chooser = PairChooser(space)

        # The runs that have begun. The keys are (fault, node count) and (type of run, node count).
        self._deep_runs = Counter[Candidate]()
        self._runs_by_type = Counter[tuple[str, int]]()
        # The runs of each workload, fault and load variation, and of each (workload, fault, node count).
        self._uses = Counter[str]()
        self._combination_runs = Counter[tuple[str, str, int]]()

        # The number of deep runs with faults that found a violation.
        self._deep_finds = 0
        # The failures by (name, workload, node count).
        self._failures = Counter[tuple[Name, str, int]]()
        # The runs in which a family of faults had no effect.
        self._runs_without_effect = Counter[str]()
        # For each workload and fault, how many of its runs in a row had no verdict.
        self._inconclusive_runs = Counter[str]()
        # The workloads, faults and load variations that a run has really tested.
        self._tried: set[str] = set()
        self._effective_in_pairs: set[str] = set()
        # The deep runs that have been given a second chance after an unknown verdict.
        self._retried: set[Candidate] = set()

        # Whether a broad run has ended, and has shown how long a fault's turn takes.
        self._has_calibrated = False
        # {node count: the measured seconds of a plain outage}
        self._turns_s: dict[int, list[float]] = defaultdict(list)
        self._overheads_s: list[float] = []

        # {fault: what the names of findings call this fault}
        self._name_in_findings = {
            fault: harms(plan.fault_words)[0] for (fault, _), plan in space.alone.items()
        }
        # The faults of the findings that the user has declared as known, with --known.
        self._known_faults = {
            fault for pattern in space.options.exclude for fault in Name.parse(pattern).faults
        }
        # {the name of a finding: the faults that most likely caused it}
        self._blamed_faults: dict[Name, set[str]] = defaultdict(set)
        # Faults that are known to fail would end broad runs early, and take the blame for other bugs.
        self._masking_faults = set(self._known_faults)

    def count(self, mix: Mix) -> None:
        """Note that a run with this mix has begun."""
        self._running_mixes.append(mix)
        self._runs_by_type[_run_type(mix), mix.nodes] += 1
        if _run_type(mix) == "deep":
            self._deep_runs[mix.nemeses[0], mix.nodes] += 1
        self._uses.update([*mix.workloads, *_single_faults(mix), *mix.shapes])
        self._combination_runs.update(
            (workload, fault, mix.nodes) for workload in mix.workloads for fault in mix.nemeses
        )
        self._pair_chooser.count(mix)

    def learn(self, outcome: Outcome) -> None:
        """Update the weights of later choices from the outcome of a run.

        Later runs avoid the cause of a failure, since it would mask other bugs. They also avoid faults without effect.
        """
        mix = outcome.attempt.mix
        # This chooser has drawn the run, unless the run repeats, shrinks or rechecks an earlier one.
        is_drawn = (
            mix in self._running_mixes
            and outcome.attempt.purpose == "search"
            and not outcome.attempt.rechecks
        )
        if is_drawn:
            self._running_mixes.remove(mix)
            self._learn_from_drawn(outcome)

        if outcome.is_judged or outcome.failure:
            self._tried.update(mix.workloads)
            if mix.turns:
                # A fault within a pair hits only one node, so it still has to be tried alone.
                self._effective_in_pairs.update(outcome.faults_tried)
            else:
                self._tried.update(outcome.faults_tried)
            if outcome.is_judged:
                self._tried.update(mix.shapes)
        if outcome.ending == "excluded" and len(_single_faults(mix)) == 1:
            # A known finding ended the run. Another run of this fault would only show that finding again.
            self._tried.update(mix.nemeses)

        for failure in outcome.failures:
            key = failure.name, outcome.workload_of(failure), mix.nodes
            # A run that was not drawn repeats or shrinks an earlier failure. It counts only failures that are new.
            if is_drawn or not self._failures[key]:
                self._failures[key] += 1
            # `failure.blamed` is the number of the step that most likely caused the failure.
            blamed_nemeses = (
                step["nemesis"] for step in failure.schedule if step["number"] == failure.blamed
            )
            self._blamed_faults[failure.name].update(harms(blamed_nemeses))
            self._clear_bystanders()

    def _clear_bystanders(self) -> None:
        """Forget each failure that also occurred with only some of its faults.

        The remaining faults were not the cause, so later runs may choose them again.
        """
        names = {name for name, _, _ in self._failures}
        for key in list(self._failures):
            name, workload, _ = key
            if any(len(other.faults) < len(name.faults) and other.covers(name, workload) for other in names):
                del self._failures[key]
                self._blamed_faults.pop(name, None)
        self._masking_faults = self._known_faults.union(*self._blamed_faults.values())

    def _learn_from_drawn(self, outcome: Outcome) -> None:
        """Learn from a run that this chooser has chosen, as opposed to one that repeats or shrinks a failure."""
        mix = outcome.attempt.mix
        run_type = _run_type(mix)
        self._pair_chooser.learn(outcome)
        if run_type == "broad":
            self._has_calibrated = True
        if run_type == "deep" and outcome.ending == "no" and mix.nemeses != CALM:
            self._deep_finds += 1
        # A fault may have had no effect only because the machine stalled, or because of the other fault in its pair.
        # So neither a stalled run nor a pair run counts against a fault.
        if not outcome.stall_s and not mix.turns:
            self._count_faults_without_effect(outcome)
        self._count_inconclusive(outcome)

        # Measure the time that a run spends outside its load.
        if outcome.reached == "load" and outcome.failure is None:
            self._overheads_s.append(outcome.took_s - mix.time_limit_s - mix.quiet_s)
        # Measure how long a plain outage takes on this number of nodes. `outcome.faults` counts the injections that
        # took effect, and `_cost` says how long a fault takes, as a multiple of a plain outage.
        if run_type == "broad" and outcome.ending == "yes" and outcome.faults:
            costs = [self._cost(fault, mix.nodes) for fault in outcome.effective or mix.nemeses]
            seconds_per_injection = mix.time_limit_s / outcome.faults
            self._turns_s[mix.nodes].append(seconds_per_injection / statistics.mean(costs))

        # A deep run with an unknown verdict gets a second chance: the first such run does not count as a try.
        candidate = mix.nemeses[0], mix.nodes
        if run_type == "deep" and outcome.ending == "unknown" and candidate not in self._retried:
            self._retried.add(candidate)
            self._deep_runs[candidate] -= 1

    def _count_faults_without_effect(self, outcome: Outcome) -> None:
        """Count the run against each family of faults (see `_family`) that had no proven effect in it."""
        faults = outcome.unproven
        # If a vacuous run names no unproven fault and had no effective injection, it counts against all its faults.
        if not faults and outcome.ending == "vacuous" and not outcome.faults:
            faults = outcome.attempt.mix.nemeses
        families = set(map(_family, faults))
        if self._space.is_sharded:
            # On shards, perhaps only one node reads the time, so a clock fault may simply have hit another node.
            # The fault stays in use, because pairs of faults visit all nodes.
            families.discard(Clock.name)
        # Once any crash point has had an effect, a point that the system never reached does not count against the rest.
        if any(_family(name) == CRASH_POINT for name in (*self._tried, *outcome.faults_tried)):
            families.discard(CRASH_POINT)
        self._runs_without_effect.update(families)

    def _count_inconclusive(self, outcome: Outcome) -> None:
        """Count a run without a verdict against its workloads and faults. A verdict resets the counts."""
        mix = outcome.attempt.mix
        parts = (*mix.workloads, *(_single_faults(mix) or [ALL_PAIRS]))
        if outcome.ending in ("vacuous", "unknown") and not outcome.doubted:
            self._inconclusive_runs.update(parts)
        elif outcome.is_judged:
            cleared_parts = parts if mix.turns else (*mix.workloads, *outcome.faults_tried)
            for part in cleared_parts:
                del self._inconclusive_runs[part]

    def choose(self, number: int, most_s: float) -> Mix | None:
        """Choose the workloads, faults and nodes of run `number`. Return None if no run is possible.

        most_s: the limit for the run's load and its quiet time together
        """
        mix = self._choose(number, max_s=most_s)
        system = self._space.system
        if mix is None or not system.has_sql:
            return mix
        sql_variations = variations.drawn(mix.seed, system.description.Client.variations)
        return replace(mix, sql_variations=variations.joined(sql_variations))

    def _choose(self, number: int, max_s: float) -> Mix | None:
        """Choose the mix of run `number`, without its SQL variations. Return None if no run fits into `max_s`."""
        rng = Random(f"{self._space.options.seed}/hunt/{number}")
        # A fault is a candidate only if some workload can run with it.
        candidates = [
            (fault, nodes) for fault, nodes in self._space.alone if self._workload_scores([fault], nodes)
        ]
        fault_free_node_counts = [nodes for fault, nodes in candidates if fault == NO_FAULT]
        is_fault_free_running = any(running.nemeses == CALM for running in self._running_mixes)

        # A short run without faults comes first. It shows mistakes in the system's class, and bugs that need no fault.
        mix: Mix | None
        if fault_free_node_counts and not self._space.has_worked and not is_fault_free_running:
            mix = self._fault_free_mix(rng, fault_free_node_counts[0])
        elif restart_mix := self._restart_mix(rng, candidates, max_s):
            # This run already has a seed, and must keep the default load. So it skips the steps below.
            return restart_mix
        else:
            mix = self._most_urgent_mix(rng, candidates, max_s)
        if mix is None or mix.time_limit_s > max_s:
            return None

        mix = self._with_load_variation(rng, mix, max_s)
        mix = replace(mix, seed=rng.randrange(1, 1_000_000))
        # Background maintenance runs beside other faults, so the run needs some. It is also left out for a workload
        # whose runs keep ending without a verdict.
        has_other_faults = mix.nemeses not in (CALM, (Maintenance.name,))
        workloads_get_verdicts = all(self._inconclusive_runs[workload] < 2 for workload in mix.workloads)
        has_background = has_other_faults and workloads_get_verdicts and self._has_background(_run_type(mix))
        return replace(mix, background_maintenance=has_background)

    def _most_urgent_mix(self, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
        """Return a run of the most urgent type that is possible, or None if no fault fits into the time."""
        candidates = [
            (fault, nodes)
            for fault, nodes in candidates
            if fault == NO_FAULT or self._cost_s(fault, nodes) * _TIME_MARGIN <= max_s
        ]
        some_fault_fits = any(fault != NO_FAULT for fault, _ in candidates)
        # The hunt's faults always include NO_FAULT, so a second entry is a real fault.
        hunt_has_faults = len(self._space.faults) > 1
        if not candidates or (hunt_has_faults and not some_fault_fits):
            return None

        builders = {"broad": self._broad_mix, "pairs": self._pairs_mix, "deep": self._deep_mix}
        run_types = self._run_types_by_urgency(candidates, max_s)
        mixes = (builders[run_type](rng, candidates, max_s) for run_type in run_types)
        # The types always include "deep", and a deep run is always possible.
        return next(mix for mix in mixes if mix)

    def _has_background(self, run_type: str) -> bool:
        """Decide whether maintenance runs beside the faults of the next run of this type.

        Every second run goes without, since frequent checkpoints hide the bugs of logs and of old versions.
        So do all runs once maintenance is a likely cause of a finding.
        """
        likely_causes = (name.faults for name, _, _ in self._failures if len(name.faults) <= 2)
        if not self._space.has_background or Maintenance.name in self._known_faults.union(*likely_causes):
            return False

        earlier_runs = self._runs_begun(run_type)
        if run_type == "deep":
            # Runs without faults count as deep runs, but never have maintenance.
            earlier_runs -= self._uses[NO_FAULT]
        # Within each type, runs with and without maintenance alternate, and usually the first run goes without.
        # Pair runs with transactions and broad runs on shards begin with maintenance, so that it meets commits early.
        begins_with_maintenance = {"pairs": bool(self._space.transactional), "broad": self._space.is_sharded}
        if begins_with_maintenance.get(run_type):
            return earlier_runs % 2 == 0
        return earlier_runs % 2 == 1

    def _runs_begun(self, run_type: str) -> int:
        return sum(runs for (other_type, _), runs in self._runs_by_type.items() if other_type == run_type)

    def _is_masking(self, fault: str) -> bool:
        """Return whether a fault is blamed for a finding, so that it would hide other bugs in a shared run."""
        return self._name_in_findings[fault] in self._masking_faults

    def _fault_free_mix(self, rng: Random, nodes: int) -> Mix:
        rate, clients = CONTENTION
        workload = self._choose_workloads(rng, CALM, nodes)
        return Mix(workload, CALM, nodes, time_limit_s=CALM_S, rate=rate, concurrency=clients)

    def _restart_mix(self, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
        """Return a run that repeatedly restarts a one-node cluster, or None if that run is not needed now.

        A hunt makes this run once, after it has tried its first faults. With one node, no replica can hide data that
        a restart loses or brings back. The run prefers workloads that delete keys. It has no variation of the load,
        so that deleted keys stay deleted until a restart.
        """
        # The nodes are restarted by a kill if the hunt has that fault for one node, and otherwise by a stop.
        fault = next((name for name in (Kill.name, Stop.name) if (name, 1) in candidates), None)
        if fault is None or self._deep_runs[fault, 1] or self._is_masking(fault) or max_s < SHORTEST_S:
            return None
        # Without replicas, the ordinary runs already show what a restart loses.
        if not self._space.system.has_replicas:
            return None
        has_tried_a_fault = any(name in self._tried for name in self._space.faults if name != NO_FAULT)
        # The faults and pairs that the user named go before this run.
        if not has_tried_a_fault or self._has_untried_requested_fault or self._pair_chooser.has_asked_due:
            return None
        return Mix(
            workload=self._choose_workloads(rng, [fault], 1, preferred=self._space.deleting),
            nemeses=(fault,),
            nodes=1,
            seed=rng.randrange(1, 1_000_000),
            time_limit_s=self._deep_length_s(rng, fault, 1, max_s, stretch=1.0),
            rate=AUTO_RATE,
            concurrency=CLIENTS,
            back_to_back=True,
        )

    def _run_types_by_urgency(self, candidates: Sequence[Candidate], max_s: float) -> list[str]:
        """Return the types of run ("broad", "pairs", "deep") that may start next, the most urgent first.

        While some faults are untried, broad runs and runs of pairs alternate. Deep runs go in parallel with them.
        """
        if self._requested_due_alone(candidates):
            return ["deep"]

        run_counts = self._weighted_run_counts()
        due_faults = [fault for fault, _ in self._mixable(candidates) if self._is_due(fault)]
        is_requested_fault_due = any(map(self._space.is_asked, due_faults))
        is_first_run_on_shards = self._space.is_sharded and not any(run_counts.values())
        # Pairs go first if the user named one that is untried. On shards, the first run is a pair run too: it kills
        # nodes during commits (see `_in_doubt_mix`). Only a single fault that the user named is more urgent.
        if (self._pair_chooser.has_asked_due or is_first_run_on_shards) and not is_requested_fault_due:
            return ["pairs", "broad", "deep"]
        if self._space.is_sharded and run_counts["pairs"]:
            # The first run on shards had only one pair, so it does not count.
            run_counts["pairs"] -= 1

        if not due_faults:
            return self._run_types_by_share(candidates, run_counts, max_s)
        return self._run_types_for_due_faults(candidates, due_faults, run_counts, max_s)

    def _run_types_for_due_faults(
        self,
        candidates: Sequence[Candidate],
        due_faults: list[str],
        run_counts: Mapping[str, int],
        max_s: float,
    ) -> list[str]:
        """Return the types of run that may start next while some faults are untried, the most urgent first.

        run_counts: {type of run: how many runs count against its share}
        """
        # When only broad runs can still try every fault in time, one pair run must be enough.
        if self._is_last_call(candidates, max_s) and run_counts["pairs"]:
            return ["broad", "deep"]

        # A deep run starts if deep runs have had less than their share, and are less than a third of the active runs.
        fair_deep_runs = sum(run_counts.values()) * SHARES["deep"] / sum(SHARES.values())
        deep_is_behind = run_counts["deep"] < fair_deep_runs
        running = Counter(_run_type(mix) for mix in self._running_mixes if mix.nemeses != CALM)
        few_deep_are_running = 3 * running["deep"] < running.total()
        if deep_is_behind and few_deep_are_running:
            return ["deep"]

        # A hunt cannot pass if a fault that the user named is never tried, so such a fault goes before pairs.
        may_run_pairs = self._has_calibrated and not any(map(self._space.is_asked, due_faults))
        if any(self._inconclusive_runs[fault] for fault in due_faults):
            # The last run of an untried fault had no verdict. Such a fault may not join a pair until a smaller run
            # has given it a verdict. Until then, the hunt makes at most one pair run.
            max_pair_runs = 1
        else:
            max_pair_runs = run_counts["broad"]  # Pair runs and broad runs alternate.
        if may_run_pairs and run_counts["pairs"] < max_pair_runs:
            return ["pairs", "broad", "deep"]
        return ["broad", "deep"]

    def _weighted_run_counts(self) -> dict[str, int]:
        """Return {type of run: how many runs count against its share}."""
        run_counts = {run_type: self._runs_begun(run_type) for run_type in SHARES}
        run_counts["pairs"] *= 1 + self._inconclusive_runs[ALL_PAIRS]
        # Runs without faults are short, and a deep run that has found something earns another.
        deep_runs = sum(runs for (fault, _), runs in self._deep_runs.items() if fault != NO_FAULT)
        run_counts["deep"] = deep_runs - self._deep_finds
        return run_counts

    def _run_types_by_share(
        self, candidates: Sequence[Candidate], run_counts: Mapping[str, int], max_s: float
    ) -> list[str]:
        """Return the types of run, beginning with the one that is furthest behind its share."""
        faults = {fault for fault, _ in candidates if fault != NO_FAULT and not self._is_masking(fault)}
        # A single fault has only the pair with itself, which must not fill the hunt.
        shares = SHARES if len(faults) > 1 else SHARES | {"pairs": SHARES["broad"]}
        run_types = sorted(shares, key=lambda run_type: run_counts[run_type] / shares[run_type])
        return ["broad", *run_types] if self._keys_are_due(max_s) else run_types

    def _is_last_call(self, candidates: Sequence[Candidate], max_s: float) -> bool:
        """Return whether the untried faults still fit into the time left, but only if broad runs get most of it."""
        # The order is reversed so that each fault keeps its first node count.
        due_faults = {
            fault: nodes for fault, nodes in reversed(self._mixable(candidates)) if self._is_due(fault)
        }
        needed_s = sum(
            self._cost_s(fault, nodes)
            for fault, nodes in due_faults.items()
            if fault not in self._effective_in_pairs
        )
        return max_s / LOAD_PER_OVERHEAD < needed_s <= max_s * (1 + len(self._running_mixes))

    def _requested_due(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the candidates whose fault the user named and still has to be tried."""
        return [
            (fault, nodes)
            for fault, nodes in candidates
            if fault != NO_FAULT and self._space.is_asked(fault) and self._is_due(fault)
        ]

    def _requested_due_alone(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the candidates whose fault the user named, is untried, and needs a separate run now.

        A run that mixes many faults would omit these faults, or inject them last.
        """
        requested = self._requested_due(candidates)
        with_lasting_damage = [(fault, nodes) for fault, nodes in requested if does_of(fault).opt_in]
        if with_lasting_damage:
            return with_lasting_damage
        # If some of the named faults may share a run, a broad run goes first, because it tries many of them at once.
        # The faults that may not share a run, such as those with a known finding, get their own runs afterwards.
        mixable_faults = {fault for fault, _ in self._mixable(candidates)}
        if any(fault in mixable_faults for fault, _ in requested):
            return []
        return requested

    def _mixable(self, candidates: Sequence[Candidate]) -> list[Candidate]:
        """Return the candidates whose fault may share a run with other faults."""
        usable = [
            (fault, nodes) for fault, nodes in candidates if fault != NO_FAULT and not self._is_masking(fault)
        ]
        faults_per_node_count = Counter(nodes for _, nodes in usable)
        return [(fault, nodes) for fault, nodes in usable if faults_per_node_count[nodes] > 1]

    def _choose_nodes(self, rng: Random, run_type: str, counts: Iterable[int]) -> int:
        """Choose the node count for a run.

        Prefer a count that the user named and no run has used. Otherwise prefer the count that runs of this type
        have used least.
        """
        scores = {}
        for nodes in counts:
            weight = ONE_NODE**2 if nodes == 1 else 1
            scores[nodes] = weight / (1 + self._runs_by_type[run_type, nodes])
        used_counts = {nodes for (_, nodes), runs in self._runs_by_type.items() if runs > 0}
        unused_counts = set(self._space.options.nodes) - used_counts
        preferred_scores = {nodes: score for nodes, score in scores.items() if nodes in unused_counts}
        return _best_with_jitter(rng, preferred_scores or scores)

    def _max_load_s(self, nodes: int, max_s: float) -> float:
        """Return the longest load, in seconds, allowed for a run that injects its faults one after another."""
        # The limit is usually a little more than a run's budget.
        usual_limit_s = min(3 * USUAL_S, 1.4 * self._run_budget_s)
        # A slow system needs room for five outages, and for a load that is worth the start of its cluster. It gets up
        # to three budgets for that.
        needed_s = max(5 * self._turn_s(nodes), self._worthwhile_s)
        slow_limit_s = min(3 * self._run_budget_s, needed_s)
        return min(max_s, max(usual_limit_s, slow_limit_s))

    def _length_of_turns_s(self, round_s: float, room_s: float) -> float:
        """Return the seconds of load needed to inject each fault three times, limited by the available time."""
        wanted_s = max(USUAL_S, self._worthwhile_s, 3 * round_s)
        return max(CALM_S, _floor_to_tenths(min(room_s, wanted_s)))

    def _pairs_mix(self, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
        """Return a run of the least tried pairs of faults, or None if there is no pair or no time for one."""
        pairs_by_nodes = self._usable_pairs(candidates, max_s)
        if not pairs_by_nodes:
            return None
        nodes = self._choose_nodes(rng, "pairs", pairs_by_nodes)
        pairs = pairs_by_nodes[nodes]
        room_s = self._max_load_s(nodes, max_s)
        if in_doubt_mix := self._in_doubt_mix(pairs, nodes, room_s):
            return in_doubt_mix

        weights = {
            fault: self._weight_in_pairs(fault, nodes) for fault, count in candidates if count == nodes
        }
        # Every second pair run prefers pairs that crash a node while transactions commit.
        at_commits = bool(self._space.transactional) and self._runs_begun("pairs") % 2 == 0
        # Each pair run without a verdict halves the number of pairs.
        halvings = self._inconclusive_runs[ALL_PAIRS]
        max_turns = max(1, (2 * MOST_KINDS) >> halvings)

        # The names of the chosen pairs, and the time that it takes to inject each of them once.
        turns: list[str] = []
        round_s = 0.0
        for pair in self._pair_chooser.in_order(rng, pairs, nodes, weights, at_commits=at_commits):
            # Plan more pairs than are likely to fit. A pair that gets no turn is not lost, since a later run takes it.
            if round_s > _OVERBOOKING * room_s or len(turns) >= max_turns:
                break
            turns.append(str(pair))
            round_s += self._pair_cost_s(pair, nodes)

        # Drop pairs from the end until some workload can run with all their faults.
        while turns and not self._workload_scores(kinds_in(turns), nodes):
            turns.pop()
        if not turns:
            return None
        # Opt-in faults go last, since their damage stays.
        turns.sort(key=lambda turn: any(does_of(fault).opt_in for fault in kinds_in([turn])))
        faults = kinds_in(turns)
        return Mix(
            workload=self._choose_workloads(rng, faults, nodes),
            nemeses=faults,
            nodes=nodes,
            time_limit_s=self._length_of_turns_s(round_s, room_s),
            rate=AUTO_RATE,
            concurrency=CLIENTS,
            turns=tuple(turns),
        )

    def _usable_pairs(self, candidates: Sequence[Candidate], max_s: float) -> dict[int, list[Pair]]:
        """Return {node count: the pairs of faults that the next run may inject}, without counts that have none."""
        usable = {(fault, nodes) for fault, nodes in candidates if self._may_join_pair(fault)}
        pairs_by_nodes = {}
        for nodes, all_pairs in self._space.pairs.items():
            pairs = [pair for pair in all_pairs if {(pair.first, nodes), (pair.second, nodes)} <= usable]
            if pairs and 3 * self._turn_s(nodes) <= max_s:
                pairs_by_nodes[nodes] = pairs

        # Pairs on a single node are quick. But while a fault is still untried on a cluster of several nodes, trying it
        # is more useful. So the single node waits, unless the user has named a pair that is still untried.
        has_due_fault = any(nodes > 1 and self._is_due(fault) for fault, nodes in self._mixable(candidates))
        if has_due_fault and not self._pair_chooser.has_asked_due:
            pairs_by_nodes.pop(1, None)
        return pairs_by_nodes

    def _may_join_pair(self, fault: str) -> bool:
        if fault == NO_FAULT or self._is_masking(fault):
            return False
        # A fault that has left a run without a verdict, or has never had an effect, must prove itself alone first.
        never_had_effect = self._runs_without_effect[_family(fault)] and fault not in self._tried
        return not never_had_effect and not self._inconclusive_runs[fault]

    def _weight_in_pairs(self, fault: str, nodes: int) -> float:
        due_factor = USUAL if self._is_due(fault) else 1
        return self._fault_weight(fault, nodes) * due_factor / math.sqrt(self._cost(fault, nodes))

    def _pair_cost_s(self, pair: Pair, nodes: int) -> float:
        shorter_s, longer_s = sorted([self._cost_s(pair.first, nodes), self._cost_s(pair.second, nodes)])
        # The two faults share one fault-free time.
        return shorter_s / 2 + longer_s

    def _in_doubt_mix(self, pairs: Sequence[Pair], nodes: int, room_s: float) -> Mix | None:
        """Return a run that again and again kills one shard and then the others, or None if it is not due.

        All clients commit on keys that seldom conflict, so the first kill leaves several transactions in doubt: they
        are prepared, but their outcome is not known. The second kill hits the nodes that must remember that outcome.
        """
        space = self._space
        pair = Pair(Kill.name, Kill.name, DURING, OTHERS)
        is_due = self._runs_begun("pairs") % IN_DOUBT_EVERY == 0 and not self._pair_chooser.has_asked_due
        if not (space.is_sharded and is_due and pair in pairs):
            return None
        # For an empty group, `_with_transactions` returns just a workload with transactions over several keys, or "".
        workload = self._with_transactions([], [Kill.name], nodes)
        if not workload:
            return None
        # The run lasts as long as IN_DOUBT_TURNS outages need, if it has that much time. Passing all of the time as
        # the length of one round makes `_length_of_turns_s` go up to this maximum.
        max_length_s = min(room_s, IN_DOUBT_TURNS * self._turn_s(nodes))
        length_s = self._length_of_turns_s(round_s=room_s, room_s=max_length_s)
        keys = SPREAD_KEYS if has_keys(workload) else None
        return Mix(
            workload=workload,
            nemeses=(Kill.name,),
            nodes=nodes,
            time_limit_s=length_s,
            rate=AUTO_RATE,
            concurrency=CLIENTS,
            keys=keys,
            turns=(str(pair),),
        )

    def _broad_mix(self, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix | None:
        """Return a run that injects many kinds of fault one after another, or None if no two can share a run."""
        mixable = self._mixable(candidates)
        is_last_chance_for_keys = self._keys_are_due(max_s) and max_s < KEYS_LAST_S
        # If the untried faults need the remaining time too, they come first.
        if is_last_chance_for_keys and not self._is_last_call(candidates, max_s):
            # The run with many keys must start now or never. `_with_many_keys` accepts only a run whose faults were
            # all tried before, so this run is limited to such faults, if there are any.
            tried_candidates = [(fault, nodes) for fault, nodes in mixable if not self._is_due(fault)]
            mixable = tried_candidates or mixable
        if not mixable:
            return None

        # While some faults are untried, the run uses the node count of the first untried fault, and takes as many
        # faults as it can. Once all are tried, the node count and the number of faults vary from run to run.
        node_counts_of_due_faults = [nodes for fault, nodes in mixable if self._is_due(fault)]
        if node_counts_of_due_faults:
            nodes = node_counts_of_due_faults[0]
        else:
            nodes = self._choose_nodes(rng, "broad", dict.fromkeys(node_count for _, node_count in mixable))
        costs = {fault: self._cost(fault, nodes) for fault, node_count in mixable if node_count == nodes}
        room_s = self._max_load_s(nodes, max_s)
        max_faults = MOST_KINDS if node_counts_of_due_faults else rng.randint(3, MOST_KINDS)

        faults = self._broad_faults(rng, costs, nodes, room_s, max_faults)
        round_s = self._turn_s(nodes) * sum(costs[fault] for fault in faults)
        return Mix(
            workload=self._choose_workloads(rng, faults, nodes),
            nemeses=tuple(faults),
            nodes=nodes,
            time_limit_s=self._length_of_turns_s(round_s, room_s),
            rate=AUTO_RATE,
            concurrency=CLIENTS,
            back_to_back=True,
        )

    def _broad_faults(
        self, rng: Random, costs: Mapping[str, float], nodes: int, room_s: float, max_faults: int
    ) -> list[str]:
        """Choose the faults of a broad run, in the order of their turns. costs: {available fault: its `_cost`}"""
        favoured_fault = self._favoured_slow_fault(costs, nodes)
        turn_s = self._turn_s(nodes)

        def score(fault: str) -> tuple[bool, bool, int, bool, bool, float]:
            """Return a partly random sort key. The fault with the greatest key is chosen first.

            Untried faults go first, and among them those that the user named. Next come those with the fewest runs
            without a verdict, those that no pair has tried either, and the favoured slow fault. Chance breaks ties.
            """
            weight = self._fault_weight(fault, nodes) / max(1, costs[fault]) / (1 + self._uses[fault])
            is_due = self._is_due(fault)
            # The weight matters most in the first runs. Later, the seed has more influence on the order.
            exponent = 0.5 if self._has_calibrated else 4
            # Dividing by an exponential draw makes a fault's chance to be first proportional to the numerator.
            random_priority = weight**exponent / rng.expovariate(1)
            return (
                is_due and self._space.is_asked(fault),
                is_due,
                -self._inconclusive_runs[fault],
                is_due and fault not in self._effective_in_pairs,
                fault == favoured_fault,
                random_priority,
            )

        def fits(group: Sequence[str], other: str) -> bool:
            """Tell whether the run has time for `other` beside the faults in `group`. Two faults always have time."""
            # Outages may fill only a share of the run. The system still serves during a light fault, so such a fault
            # may also use the rest.
            share = 1 if costs[other] == LIGHT else OUTAGE_SHARE
            needed_s = turn_s * sum(costs[fault] for fault in (*group, other))
            has_time = needed_s <= share * room_s or len(group) < 2
            return len(group) < max_faults and has_time

        faults = self._fitting_group(sorted(costs, key=score, reverse=True), MOST_KINDS, fits)
        if faults[0] == favoured_fault:
            # The favoured fault is slow. It goes second, so that the best of the other faults need not wait for it.
            faults[:2] = reversed(faults[:2])
        # On shards, the latency goes first. It costs little time, and it prolongs each phase of a commit across shards.
        has_latency = Latency.name in costs and not self._inconclusive_runs[Latency.name]
        if self._space.is_sharded and has_latency and not self._has_untried_requested_fault:
            faults = list(dict.fromkeys([Latency.name, *faults]))
        # Opt-in faults go last, since their damage stays.
        faults.sort(key=lambda fault: does_of(fault).opt_in)
        # Drop faults from the end until some workload can run with all of them.
        while not self._workload_scores(faults, nodes):
            faults.pop()
        return faults

    def _favoured_slow_fault(self, costs: Mapping[str, float], nodes: int) -> str | None:
        """Return the untried slow fault that the next broad run should prefer, or None.

        The slowest kinds seldom fit into a short hunt. Each seed begins at another one, so that ten seeds reach all.
        """
        if not self._has_calibrated and self._runs_by_type["broad", nodes]:
            return None
        slow_faults = [fault for fault, cost in costs.items() if cost == SLOW]
        start = self._space.options.seed % max(1, len(slow_faults))
        rotated_faults = slow_faults[start:] + slow_faults[:start]
        return next((fault for fault in rotated_faults if self._is_due(fault)), None)

    def _deep_mix(self, rng: Random, candidates: Sequence[Candidate], max_s: float) -> Mix:
        """Return a run that injects only the most promising fault."""
        requested = self._requested_due_alone(candidates) or self._requested_due(candidates)
        scores = {candidate: self._depth_score(*candidate) for candidate in requested or candidates}
        fault, nodes = _best_with_jitter(rng, scores)
        if fault == NO_FAULT:
            return self._fault_free_mix(rng, nodes)

        at_points = _family(fault) == CRASH_POINT
        min_length_s = self._space.alone[fault, nodes].length_s
        # A fault is important if its weight is above that of the fault "pause". The first deep run of such a fault
        # has only the best workload.
        has_high_weight = self._weight(fault) > does_of("pause").hunt_weight
        has_one_workload = has_high_weight and not self._deep_runs[fault, nodes]

        # Long faults, which last STRETCH times as long as usual, are tried once, and after that in one of three runs
        # that allow them.
        may_be_long = not (at_points or has_one_workload or requested) and self._cost(fault, nodes) != LIGHT
        wants_long = may_be_long and (self._is_due(LONG_FAULTS) or rng.choice((True, False, False)))
        has_time_for_long = STRETCH * min_length_s <= min(max_s, 2 * self._run_budget_s)
        stretch = STRETCH if wants_long and has_time_for_long else 1.0

        # Back to back, each fault starts as soon as the system serves again. That is the default. Long faults and
        # crash points follow an ordinary schedule instead, if the hunt has the time that such a schedule needs.
        prefers_schedule = stretch != 1 or at_points
        has_time_for_schedule = min_length_s <= max_s
        back_to_back = not (prefers_schedule and has_time_for_schedule)
        length_s = max(CALM_S, self._deep_length_s(rng, fault, nodes, max_s, stretch))
        if not back_to_back:
            length_s = max(length_s, stretch * min_length_s)
        return Mix(
            workload=self._choose_workloads(rng, [fault], nodes, max_workloads=1 if has_one_workload else 2),
            nemeses=(fault,),
            nodes=nodes,
            time_limit_s=length_s,
            rate=AUTO_RATE,
            concurrency=CLIENTS,
            back_to_back=back_to_back,
            stretch=stretch,
        )

    def _depth_score(self, fault: str, nodes: int) -> float:
        """Score how promising a run with only this fault is. Earlier such runs lower the score.

        Injections in runs that mix many faults count much less, since they test the fault only briefly.
        """
        family = _family(fault)
        if nodes > 1:
            nodes_factor = 1.0
        elif family == CRASH_POINT and self._space.system.has_replicas:
            nodes_factor = ONE_NODE_AT_POINTS
        else:
            nodes_factor = ONE_NODE
        # A family is this fault on any node count, except that all faults at crash points form one family together.
        own_runs = self._deep_runs[fault, nodes]
        family_runs = sum(runs for (other, _), runs in self._deep_runs.items() if _family(other) == family)
        # Each run of the family counts as the fraction KIN of a try. The fault's own runs are among them, and get the
        # missing fraction too, so that they count in full.
        tries = (1 - KIN) * own_runs + KIN * family_runs
        return nodes_factor * self._fault_weight(fault, nodes) / (1 + tries)

    def _with_load_variation(self, rng: Random, mix: Mix, max_s: float) -> Mix:
        """Return the mix with a variation of its load: many keys, a hot key, large values or a quiet time.

        Use the first variation that still has to be tried and fits the run. If there is none, choose at random.
        """
        if mix.keys:
            # The run has already chosen its number of keys, as `_in_doubt_mix` does, and stays as it is.
            return mix
        if many_keys_mix := self._with_many_keys(rng, mix, max_s):
            return many_keys_mix

        # To learn which variations the workloads support, apply them all (`keys=1` is the hot key), and let `fitted`
        # remove the unsupported ones. Those that are not chosen are removed at the end.
        quiet_s = self._quiet_time_s(rng, mix, max_s)
        value_bytes = min(rng.choice(VALUE_BYTES), self._space.system.max_value_bytes)
        varied_mix = fitted(replace(mix, keys=1, value_bytes=value_bytes, quiet_s=quiet_s))
        supported_shapes = [
            shape for shape in (HOT_KEY, QUIET_TIME, LARGE_VALUES) if shape in varied_mix.shapes
        ]

        # A hot key may take away the run's transactions over several keys, so it may need other workloads.
        hot_key_workload = self._with_transactions(mix.workloads, mix.nemeses, mix.nodes, has_hot_key=True)
        useful_shapes = supported_shapes
        if not self._is_hot_key_useful(mix, hot_key_workload):
            useful_shapes = [shape for shape in supported_shapes if shape != HOT_KEY]

        due_shapes = [shape for shape in useful_shapes if self._is_due(shape)]
        if due_shapes:
            chosen_shapes = [due_shapes[0]]
        else:
            chosen_shapes = [shape for shape in useful_shapes if rng.random() < SHAPE_SHARE]
        if HOT_KEY in chosen_shapes:
            varied_mix = fitted(replace(varied_mix, workload=hot_key_workload))
        return varied_mix.without(*(shape for shape in supported_shapes if shape not in chosen_shapes))

    def _with_many_keys(self, rng: Random, mix: Mix, max_s: float) -> Mix | None:
        """Return the mix as a run with many keys, or None if such a run is not due or does not suit the mix."""
        scores = self._workload_scores(mix.nemeses, mix.nodes)
        scores = {workload: score for workload, score in scores.items() if has_keys(workload)}
        takes_keys = scores and (mix.back_to_back or mix.nemeses == CALM) and self._space.has_worked
        # A run with many keys replaces the workloads. A fault's first run must keep those that suit the fault.
        has_untried_fault = any(self._is_due(fault) for fault in mix.nemeses if fault != NO_FAULT)
        if not takes_keys or not self._keys_are_due(max_s) or has_untried_fault:
            return None
        length_s = min(max(mix.time_limit_s, USUAL_S), round(max_s / 3, 1), 1.5 * USUAL_S)
        workload = self._with_transactions([_best_with_jitter(rng, scores)], mix.nemeses, mix.nodes)
        return replace(mix, workload=workload, keys=KEYS, time_limit_s=length_s)

    def _quiet_time_s(self, rng: Random, mix: Mix, max_s: float) -> float:
        """Draw the length of a quiet time for a run, or return 0 if the run cannot have one."""
        quiet_s = QUIET_S
        if self._uses[QUIET_TIME] > 1:
            quiet_s *= rng.choice((1, 2, 6))
        quiet_s = min(quiet_s, max(QUIET_S, round(self._run_budget_s)))
        is_first_run = self._uses.total() == 0
        if is_first_run or mix.time_limit_s + quiet_s > max_s or self._has_untried_requested_fault:
            return 0.0
        return quiet_s

    def _is_hot_key_useful(self, mix: Mix, hot_key_workload: str) -> bool:
        """Tell whether a run should be allowed a hot key. hot_key_workload: the workloads that it would then have"""
        # On a hot key few writes succeed, so few are under way at a crash.
        if all(_family(fault) == CRASH_POINT for fault in mix.nemeses):
            return False
        # Under faults, some transactions must still have several keys.
        transactional = [name for name in hot_key_workload.split("+") if name in self._space.transactional]
        would_lose_transactions = bool(transactional) and all(map(has_keys, transactional))
        return mix.nemeses == CALM or not would_lose_transactions

    def _keys_are_due(self, max_s: float) -> bool:
        """Return whether the hunt should start a run with many keys now.

        Such a run needs extra time, since writing and reading the keys takes as long as the load itself.
        """
        next_due_run = MANY_KEYS_EVERY * (1 + self._uses[MANY_KEYS])
        is_due = self._is_due(MANY_KEYS) or self._runs_by_type.total() >= next_due_run
        usable = (workload for workload in self._space.workloads if workload not in self._space.left_out)
        return (
            is_due
            and max_s >= 3 * max(CALM_S, USUAL_S)
            and any(map(has_keys, usable))
            and not self._has_untried_requested_fault
        )

    @property
    def _has_untried_requested_fault(self) -> bool:
        """Return whether a fault that the user named has not taken effect yet.

        Such a fault has priority over slow variations of the load, such as many keys or a quiet time.
        """
        requested_faults = [
            fault for fault in self._space.faults if fault != NO_FAULT and self._space.is_asked(fault)
        ]
        return any(
            fault not in self._tried and self._misses(fault) < ASKED_TRIES for fault in requested_faults
        )

    def _is_due(self, name: str) -> bool:
        """Return whether a workload, fault or load variation still has to be tried.

        It has to be tried if it is untried, is not in an active run, and has not been attempted in vain too often.
        """
        is_running = any(
            name in (*mix.workloads, *_single_faults(mix), *mix.shapes) for mix in self._running_mixes
        )
        return name not in self._tried and not is_running and self._misses(name) < ASKED_TRIES

    def _misses(self, name: str) -> int:
        """Count the runs that should have tried a workload, fault or load variation, but did not.

        A run does not count if one of its other workloads or faults may have been the reason.
        """
        # Each run without a verdict halves the size of the next one. After this many, a fault runs alone.
        max_halvings = MOST_KINDS.bit_length() - 1
        tolerated_runs = min(self._inconclusive_runs[name], max_halvings)
        return self._uses[name] - tolerated_runs + self._runs_without_effect[_family(name)]

    @property
    def _run_budget_s(self) -> float:
        """Return the largest share of the hunt's time, in seconds, that a usual run may take."""
        return max(SHORTEST_S, self._space.options.time_s * LARGEST_SHARE)

    @property
    def _worthwhile_s(self) -> float:
        """Return how long a load must last to be worth the time that a cluster takes to start and stop."""
        return LOAD_PER_OVERHEAD * statistics.median_low(self._overheads_s or [0.0])

    def _turn_s(self, nodes: int) -> float:
        """Return how many seconds one simple outage usually takes in a run that injects faults back to back."""
        fixed_s, per_pace_s = TURN_S
        first_guess_s = fixed_s + per_pace_s * self._space.system.pace
        return statistics.median([first_guess_s, *self._turns_s[nodes]])

    def _cost_s(self, fault: str, nodes: int) -> float:
        return self._turn_s(nodes) * self._cost(fault, nodes)

    def _cost(self, fault: str, nodes: int) -> float:
        """Return how long one injection of a fault takes, as a multiple of the time for a simple outage."""
        needs = self._space.needs.get((fault, nodes))  # a resumed hunt may have other options
        if needs is None or is_own(fault):
            return 1.0
        if needs & SLOW_NEEDS:
            return SLOW
        return 1.0 if needs & OUTAGE_NEEDS else LIGHT

    def _weight(self, name: str) -> float:
        """Return the initial weight of a workload or fault."""
        if is_own(name) or name in self._space.options.include:
            return OWN
        if Aimed.parse(name).name in NEMESES:
            return does_of(name).hunt_weight
        return WORKLOADS.get(name, USUAL)

    def _fault_weight(self, fault: str, nodes: int) -> float:
        """Return a fault's weight, lowered for each run in which it had no effect or caused a failure."""
        weight = self._weight(fault)
        if fault in NEMESES and NEMESES[fault].min_nodes > nodes:
            weight *= ONE_NODE
        weight *= FAILED_FAULT ** self._runs_without_effect[_family(fault)]
        for (name, _, failed_nodes), times in self._failures.items():
            if fault != NO_FAULT and self._name_in_findings[fault] in name.faults:
                at_point = bool(name.place)
                # A failure on another node count counts only half, unless it happened at a crash point.
                relevance = 1 if failed_nodes == nodes or at_point else 0.5
                blame = relevance / len(name.faults)  # The faults of a failure share the blame.
                penalty = FAILED_POINT if at_point else FAILED_FAULT
                weight *= penalty ** (times * blame)
        return weight

    def _workload_scores(self, faults: Sequence[str], nodes: int) -> dict[str, float]:
        """Return {workload: score} for each workload that can run with these faults."""
        space = self._space
        needs = {need for fault in faults for need in space.needs[fault, nodes]}
        factor_tables = [SUITED[need] for need in SUITED if need in needs]
        scores = {}
        for workload in space.workloads:
            if space.allows(Mix(workload, tuple(faults), nodes)):
                suitability = math.prod(factors.get(workload, 1) for factors in factor_tables)
                weight = self._weight(workload) * suitability
                # Earlier runs lower the score: much if they had these faults, and a little otherwise.
                runs_with_faults = sum(self._combination_runs[workload, fault, nodes] for fault in faults)
                runs_per_fault = runs_with_faults / len(faults)
                all_runs = self._uses[workload]
                scores[workload] = weight / (1 + runs_per_fault) / (1 + all_runs / _RUNS_TO_HALVE_SCORE)

        # A workload that fails without any fault would hide what the faults cause.
        for (name, workload, failed_nodes), times in self._failures.items():
            if name.faults == CALM and failed_nodes == nodes and workload in scores:
                scores[workload] *= FAILED_WORKLOAD**times
        return scores

    def _choose_workloads(
        self,
        rng: Random,
        faults: Sequence[str],
        nodes: int,
        max_workloads: int = MOST_WORKLOADS,
        preferred: Sequence[str] = (),
    ) -> str:
        """Choose the workloads of a run, and return their names joined by "+".

        Prefer the workloads in `preferred`, the best workload for the faults, and those that still have to be tried.
        """
        space = self._space
        scores = self._workload_scores(faults, nodes)
        best_workload = _best_with_jitter(rng, scores)
        # This limit keeps out a workload that has failed without faults, whose score has fallen by FAILED_WORKLOAD.
        min_score = FAILED_WORKLOAD * 2 * max(scores.values())

        def rank(workload: str) -> tuple[bool, bool, bool, bool, float]:
            """Return a partly random sort key. The workload with the greatest key is chosen first."""
            is_due = self._is_due(workload)
            # A user-defined workload cannot share a run, so it is chosen only if it ranks first.
            leads = workload == best_workload or (is_due and is_own(workload))
            jittered = scores[workload] * rng.uniform(1 - JITTER, 1 + JITTER)
            return workload in preferred, is_due and space.is_asked(workload), leads, is_due, jittered

        def fits(group: Sequence[str], other: str) -> bool:
            joint_mix = Mix("+".join([*group, other]), tuple(faults), nodes)
            return (
                len(group) < max_workloads
                and all(space.can_share(workload, other) for workload in group)
                and space.allows(joint_mix)
            )

        ranked_workloads = sorted(
            (workload for workload in scores if scores[workload] >= min_score or self._is_due(workload)),
            key=rank,
            reverse=True,
        )
        # `_fitting_group` halves the maximum size after each run without a verdict. It starts from 4 instead of 3, so
        # that the next sizes are 2 and 1. The group still never exceeds `max_workloads`, because `fits` checks that.
        group = self._fitting_group(ranked_workloads, MOST_WORKLOADS + 1, fits)
        return self._with_transactions(group, faults, nodes)

    def _with_transactions(
        self, group: Sequence[str], faults: Sequence[str], nodes: int, *, has_hot_key: bool = False
    ) -> str:
        """Return the workloads in `group` joined by "+". A run with faults also gets a transactional workload.

        The reason is that only transactions over several keys commit on several nodes. If the group is full, the added
        workload replaces its last one. A workload is not added if it fails without faults, or if its runs keep ending
        without a verdict.

        has_hot_key: whether the run limits its workloads to a single key
        """
        space = self._space
        if tuple(faults) == CALM:
            return "+".join(group)

        failing_workloads = {workload for name, workload, _ in self._failures if name.faults == CALM}
        known_findings = map(Name.parse, space.options.exclude)
        # In the name of a finding without faults, `place` holds the workload.
        failing_workloads |= {name.place for name in known_findings if name.faults == CALM}
        for workload in space.transactional:
            if has_hot_key and has_keys(workload):
                continue  # On a hot key, this workload would have only one key.
            if workload in group:
                break  # The group already has the best transactional workload that is available.
            partners = group[: MOST_WORKLOADS - 1]
            joined_workloads = "+".join([*partners, workload])
            is_sound = workload not in failing_workloads and self._inconclusive_runs[workload] < ASKED_TRIES
            if (
                is_sound
                and all(space.can_share(partner, workload) for partner in partners)
                and space.allows(Mix(joined_workloads, tuple(faults), nodes))
            ):
                return joined_workloads
        return "+".join(group)

    def _fitting_group(
        self, ranked: Sequence[str], max_size: int, fits: Callable[[Sequence[str], str], bool]
    ) -> list[str]:
        """Return the best-ranked workloads or faults that fit into one run.

        The maximum group size is halved for each earlier run that included a group member and gave no usable result.
        """
        first, *others = ranked
        group = [first]
        for other in others:
            halvings = max(self._inconclusive_runs[member] for member in (*group, other))
            if fits(group, other) and len(group) < max_size >> halvings:
                group.append(other)
        return group

    def _deep_length_s(self, rng: Random, fault: str, nodes: int, max_s: float, stretch: float) -> float:
        """Return the seconds of load of a deep run. Later runs may be longer, for bugs that need much data."""
        factor = rng.choice((1, 1, 2, 4)) if self._deep_runs[fault, nodes] > 3 else 1
        if _family(fault) == CRASH_POINT:
            wanted_s = factor * CRASH_POINTS_S
        else:
            wanted_s = min(self._run_budget_s, factor * USUAL_S)
            if nodes > 1:
                # Leave room for five faults, however slowly the system fails over.
                wanted_s = max(wanted_s, factor * stretch * 5 * self._turn_s(nodes))
        wanted_s = max(wanted_s, self._worthwhile_s / 2)
        return _floor_to_tenths(min(max_s, 2 * self._run_budget_s, wanted_s))


def _floor_to_tenths(seconds: float) -> float:
    return math.floor(10 * seconds) / 10


def _run_type(mix: Mix) -> str:
    if mix.turns:
        return "pairs"
    return "broad" if mix.back_to_back and len(mix.nemeses) > 1 else "deep"


def _single_faults(mix: Mix) -> tuple[str, ...]:
    """Return the faults that a run has outside of pairs."""
    return () if mix.turns else mix.nemeses


def _family(fault: str) -> str:
    """Return CRASH_POINT for every fault at crash points, and the fault itself for any other."""
    return CRASH_POINT if does_of(fault).at_points else fault


def _best_with_jitter(rng: Random, scores: Mapping[T, float]) -> T:
    return max(scores, key=lambda key: scores[key] * rng.uniform(1 - JITTER, 1 + JITTER))
