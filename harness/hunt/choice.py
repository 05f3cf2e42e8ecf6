"""Chooses a hunt's next run: breadth first, then depth. There are three types of run:

- A broad run injects many kinds of fault in turn, under several workloads (Groce et al., Swarm Testing, 2012).
- A pair run is like a broad run, but injects the pairs of faults that were tried least often (pair_choice.py).
- A deep run injects only one kind of fault: at successive crash points, repeatedly, or for longer than usual.

Each fault and workload has a weight, which is divided by how often it was tried. All systems use the same weights.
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
# The factor of a single node. It counts twice for faults that expect other nodes to take over.
ONE_NODE = 0.4
# Its factor at crash points: it is back soonest, and no replica hides what it has lost.
ONE_NODE_AT_POINTS = 1.3
# Each failure multiplies the weight of its cause: a crash point that can be avoided, a fault, or a workload alone.
# A fault without effect, such as a crash point in a system without files, counts as one that failed.
FAILED_POINT = 0.7
FAILED_FAULT = 0.2
FAILED_WORKLOAD = 0.02
# A deep run counts so much for other node counts, and for other harms at crash points.
KIN = 0.3
JITTER = 0.1
# The shares of the runs, once each fault has had a turn.
SHARES = {"pairs": 4, "deep": 2, "broad": 1}
# On shards, one in so many runs of pairs only crashes nodes amid commits. It lasts as long as so many outages.
IN_DOUBT_EVERY = 4
IN_DOUBT_TURNS = 11
# What was not tried yet goes first, up to so many times.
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
# The first guess for the turn of a plain outage: this time, and the second for each unit of pace.
TURN_S = (1.0, 0.6)
# Beside that, a turn that waits for elections or for a node to catch up; and one that lets the system serve.
SLOW = 1.7
SLOW_NEEDS = frozenset({"elections", "members", "points", "disk", "disk-files"})
LIGHT = 0.3
OUTAGE_NEEDS = frozenset({"kill", "pause", "cut"})
# Outages fill at most this share of a broad run.
OUTAGE_SHARE = 0.8
# The largest share of the hunt for one run, unless its faults need more.
# Crash points get twice that, and slow failovers three times.
LARGEST_SHARE = 1 / 9
# The share of the runs that get each of a hot key, large values and a quiet time; and one in so many has many keys.
SHAPE_SHARE = 0.15
MANY_KEYS_EVERY = 12
# Many keys are dear. They wait until each fault has had a turn, or until only so much time is left.
KEYS_LAST_S = 65.0
# So many keys reach one given slot of a thousand in 98% of the runs.
KEYS = 4000
VALUE_BYTES = (5_000, 70_000)
QUIET_S = 5.0
STRETCH = 3.0


class Chooser:
    """Chooses the mix of workloads, faults and nodes for each run. The same seed and outcomes give the same mixes."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._running: list[Mix] = []
        self._led = Counter[tuple[str, int]]()  # deep runs by their first fault and their nodes
        self._runs = Counter[tuple[str, int]]()  # by their sort, as in SHARES, and their nodes
        self._deep_finds = 0
        self._pair_chooser = PairChooser(space)
        self._has_calibrated = False  # a broad run has ended, and shown how long turns take
        self._uses = Counter[str]()  # runs by each workload, fault and shape
        self._met = Counter[tuple[str, str, int]]()
        self._failed = Counter[tuple[Name, str, int]]()
        self._in_vain = Counter[str]()
        self._spoiled = Counter[str]()  # runs without a verdict in a row, by each workload and fault
        self._tried: set[str] = set()
        self._halves: set[str] = set()  # the faults that have had an effect within a pair
        self._retried: set[tuple[str, int]] = set()
        self._turns_s: dict[int, list[float]] = defaultdict(list)  # by the number of nodes
        self._overheads_s: list[float] = []
        self._harms = {fault: harms(plan.fault_words)[0] for (fault, _), plan in space.alone.items()}
        # Faults that are known to fail would end broad runs early, and take the blame for other bugs.
        self._known = {it for known in space.options.exclude for it in Name.parse(known).faults}
        self._masking = set(self._known)
        self._blamed: dict[Name, set[str]] = defaultdict(set)

    def count(self, mix: Mix) -> None:
        """Note that a run with this mix has begun."""
        self._running.append(mix)
        self._runs[_sort(mix), mix.nodes] += 1
        self._led[mix.nemeses[0], mix.nodes] += _sort(mix) == "deep"
        self._uses.update([*mix.workloads, *_singles(mix), *mix.shapes])
        self._met.update((it, fault, mix.nodes) for it in mix.workloads for fault in mix.nemeses)
        self._pair_chooser.count(mix)

    def learn(self, outcome: Outcome) -> None:
        """Update the weights of later choices from the outcome of a run.

        Later runs avoid the cause of a failure, since it would mask other bugs. They also avoid faults without effect.
        """
        mix = outcome.attempt.mix
        is_drawn = (
            mix in self._running and outcome.attempt.purpose == "search" and not outcome.attempt.rechecks
        )
        if is_drawn:
            self._running.remove(mix)
            self._learn_from_drawn(outcome)
        if outcome.is_judged or outcome.failure:
            # A half of a pair hits only one node, so it does not replace a turn of its own.
            faults = () if mix.turns else outcome.faults_tried
            self._halves.update(outcome.faults_tried if mix.turns else ())
            self._tried.update(mix.workloads, faults, mix.shapes if outcome.is_judged else ())
        if outcome.ending == "excluded" and len(_singles(mix)) == 1:  # the known finding would only come back
            self._tried.update(mix.nemeses)
        for failure in outcome.failures:
            key = failure.name, outcome.workload_of(failure), mix.nodes
            self._failed[key] += is_drawn or not self._failed[key]
            blamed = (it["nemesis"] for it in failure.schedule if it["number"] == failure.blamed)
            self._blamed[failure.name].update(harms(blamed))
            self._clear_bystanders()

    def _clear_bystanders(self) -> None:
        """Forget each failure that also occurred with only some of its faults.

        The remaining faults were not the cause, so later runs may choose them again.
        """
        names = {name for name, _, _ in self._failed}
        for key in list(self._failed):
            name, workload, _ = key
            if any(len(it.faults) < len(name.faults) and it.covers(name, workload) for it in names):
                del self._failed[key]
                self._blamed.pop(name, None)
        self._masking = self._known.union(*self._blamed.values())

    def _learn_from_drawn(self, outcome: Outcome) -> None:
        mix = outcome.attempt.mix
        parts = (*mix.workloads, *(_singles(mix) or [ALL_PAIRS]))
        self._pair_chooser.learn(outcome)
        self._has_calibrated |= _sort(mix) == "broad"
        self._deep_finds += outcome.ending == "no" and _sort(mix) == "deep" and mix.nemeses != CALM
        had_no_effect = outcome.ending == "vacuous" and not outcome.faults
        if not outcome.stall_s and not mix.turns:
            in_vain = set(map(_family, outcome.unproven or (mix.nemeses if had_no_effect else ())))
            if self._space.is_sharded:  # only one node may read the time, and a pair visits them all
                in_vain.discard(Clock.name)
            # One crash point that never came says nothing against the others.
            has_points = any(_family(it) == CRASH_POINT for it in (*self._tried, *outcome.faults_tried))
            self._in_vain.update(in_vain - {CRASH_POINT} if has_points else in_vain)
        if outcome.ending in ("vacuous", "unknown") and not outcome.doubted:
            self._spoiled.update(parts)
        elif outcome.is_judged:
            for part in parts if mix.turns else (*mix.workloads, *outcome.faults_tried):
                del self._spoiled[part]
        if outcome.reached == "load" and outcome.failure is None:
            self._overheads_s.append(outcome.took_s - mix.time_limit_s - mix.quiet_s)
        if outcome.ending == "yes" and _sort(mix) == "broad" and outcome.faults:
            costs = [self._cost(fault, mix.nodes) for fault in outcome.effective or mix.nemeses]
            self._turns_s[mix.nodes].append(mix.time_limit_s / outcome.faults / statistics.mean(costs))
        lead = mix.nemeses[0], mix.nodes
        if outcome.ending == "unknown" and _sort(mix) == "deep" and lead not in self._retried:
            self._retried.add(lead)  # a run without a verdict is suspicious, and does not count as a try
            self._led[lead] -= 1

    def choose(self, number: int, most_s: float) -> Mix | None:
        """Choose the workloads, faults and nodes of run `number`. Return None if no run is possible.

        most_s: the limit for the run's load and its quiet time together
        """
        mix = self._choose(number, most_s)
        system = self._space.system
        if mix is None or not system.has_sql:
            return mix
        chosen = variations.drawn(mix.seed, system.description.Client.variations)
        return replace(mix, sql_variations=variations.joined(chosen))

    def _choose(self, number: int, most_s: float) -> Mix | None:
        space = self._space
        rng = Random(f"{self._space.options.seed}/hunt/{number}")
        possible = [(fault, nodes) for fault, nodes in space.alone if self._workloads([fault], nodes)]
        calm = [nodes for fault, nodes in possible if fault == NO_FAULT]
        # A short run without faults comes first: it shows a broken description, and bugs that need no fault.
        if calm and not space.has_worked and all(it.nemeses != CALM for it in self._running):
            mix = self._calm(rng, calm[0])
        elif restarts := self._restarts(rng, possible, most_s):
            return restarts
        else:
            possible = [it for it in possible if it[0] == NO_FAULT or self._cost_s(*it) * 1.5 <= most_s]
            if not possible or (all(fault == NO_FAULT for fault, _ in possible) and len(space.faults) > 1):
                return None
            makers = {"broad": self._broad_mix, "pairs": self._pairs_mix, "deep": self._deep_mix}
            mix = next(
                filter(None, (makers[it](rng, possible, most_s) for it in self._sorts(possible, most_s)))
            )
        if mix.time_limit_s > most_s:
            return None
        mix = replace(self._shaped(rng, mix, most_s), seed=rng.randrange(1, 1_000_000))
        is_fit = mix.nemeses not in (CALM, (Maintenance.name,)) and all(
            self._spoiled[it] < 2 for it in mix.workloads
        )
        return replace(mix, background_maintenance=is_fit and self._has_background(_sort(mix)))

    def _has_background(self, sort: str) -> bool:
        """Decide whether maintenance runs beside the faults of the next run of this type.

        Every second run goes without, since frequent checkpoints hide the bugs of logs and of old versions.
        So do all runs once maintenance is a likely cause of a finding.
        """
        suspects = self._known.union(*(name.faults for name, _, _ in self._failed if len(name.faults) <= 2))
        if not self._space.has_background or Maintenance.name in suspects:
            return False
        begun = self._begun(sort) - (self._uses[NO_FAULT] if sort == "deep" else 0)
        comes_first = {"pairs": bool(self._space.transactional), "broad": self._space.is_sharded}
        return begun % 2 == (0 if comes_first.get(sort) else 1)

    def _begun(self, sort: str) -> int:
        return sum(runs for (it, _), runs in self._runs.items() if it == sort)

    def _calm(self, rng: Random, nodes: int) -> Mix:
        return Mix(self._shared(rng, CALM, nodes), CALM, nodes, 1, CALM_S, *CONTENTION)

    def _restarts(self, rng: Random, possible: Sequence[tuple[str, int]], most_s: float) -> Mix | None:
        """Return a run that repeatedly restarts a one-node cluster, or None if that run is not needed now.

        A hunt makes this run once, after it has tried its first faults. With one node, no replica can hide data that
        a restart loses or brings back. The run uses the default load options, so deleted keys are left alone.
        """
        fault = next((it for it in (Kill.name, Stop.name) if (it, 1) in possible), None)
        if fault is None or self._led[fault, 1] or self._harms[fault] in self._masking or most_s < SHORTEST_S:
            return None
        if not self._space.system.has_replicas:
            return None
        has_begun = any(it in self._tried for it in self._space.faults if it != NO_FAULT)
        if not has_begun or self._owes_faults or self._pair_chooser.has_asked_due:
            return None
        return Mix(
            self._shared(rng, [fault], 1, first=self._space.deleting),
            (fault,),
            1,
            rng.randrange(1, 1_000_000),
            self._length_s(rng, fault, 1, most_s, 1.0),
            AUTO_RATE,
            CLIENTS,
            back_to_back=True,
        )

    def _sorts(self, possible: Sequence[tuple[str, int]], most_s: float) -> list[str]:
        """Return the types of run ("broad", "pairs", "deep") that may start next, the most urgent first.

        While some faults are untried, broad runs and runs of pairs alternate. Deep runs go in parallel with them.
        """
        begun = {sort: self._begun(sort) for sort in SHARES}
        begun["pairs"] *= 1 + self._spoiled[ALL_PAIRS]
        # Runs without faults are short, and a deep run that has found something earns another.
        begun["deep"] = sum(n for (fault, _), n in self._led.items() if fault != NO_FAULT) - self._deep_finds
        due = [fault for fault, _ in self._mixable(possible) if self._is_due(fault)]
        if self._owed_alone(possible):
            return ["deep"]
        pairs_lead = self._pair_chooser.has_asked_due or (self._space.is_sharded and not any(begun.values()))
        if pairs_lead and not any(map(self._space.is_asked, due)):
            return ["pairs", "broad", "deep"]
        if self._space.is_sharded and begun["pairs"]:  # that first run had only one pair
            begun["pairs"] -= 1
        if not due:
            # A single fault has only the pair with itself, which must not fill the hunt.
            kinds = {it for it, _ in possible if it != NO_FAULT and self._harms[it] not in self._masking}
            shares = SHARES if len(kinds) > 1 else SHARES | {"pairs": SHARES["broad"]}
            sorts = sorted(shares, key=lambda sort: begun[sort] / shares[sort])
            return ["broad", *sorts] if self._keys_are_due(most_s) else sorts
        running = Counter(_sort(it) for it in self._running if it.nemeses != CALM)
        if self._is_last_call(possible, most_s) and begun["pairs"]:
            return ["broad", "deep"]
        has_share = begun["deep"] * sum(SHARES.values()) < SHARES["deep"] * sum(begun.values())
        if has_share and running.total() - running["deep"] > 2 * running["deep"]:
            return ["deep"]
        # A named fault that is never tried costs the hunt its pass.
        is_free = self._has_calibrated and not any(map(self._space.is_asked, due))
        # The faults of a spoiled run join no pair until smaller runs have cleared them.
        most = 1 if any(self._spoiled[it] for it in due) else begun["broad"]
        return ["pairs", "broad", "deep"] if is_free and begun["pairs"] < most else ["broad", "deep"]

    def _is_last_call(self, possible: Sequence[tuple[str, int]], most_s: float) -> bool:
        """Return whether time is so short that trying every kind of fault is possible only with broad runs alone."""
        due = {fault: nodes for fault, nodes in reversed(self._mixable(possible)) if self._is_due(fault)}
        needed_s = sum(self._cost_s(*it) for it in due.items() if it[0] not in self._halves)
        return most_s / LOAD_PER_OVERHEAD < needed_s <= most_s * (1 + len(self._running))

    def _owed(self, possible: Sequence[tuple[str, int]]) -> list[tuple[str, int]]:
        """Return (fault, node count) for each fault that the user named and that still has to be tried."""
        return [
            it for it in possible if it[0] != NO_FAULT and self._space.is_asked(it[0]) and self._is_due(it[0])
        ]

    def _owed_alone(self, possible: Sequence[tuple[str, int]]) -> list[tuple[str, int]]:
        """Return (fault, node count) for each untried fault that the user named and that needs a separate run now.

        A run that mixes many faults would omit these faults, or inject them last.
        """
        mixable = {fault for fault, _ in self._mixable(possible)}
        owed = self._owed(possible)
        lasting = [it for it in owed if does_of(it[0]).opt_in]
        # One broad run tries many named faults, so it goes before those that have a known finding.
        return lasting or ([] if any(fault in mixable for fault, _ in owed) else owed)

    def _mixable(self, possible: Sequence[tuple[str, int]]) -> list[tuple[str, int]]:
        """Return the (fault, node count) entries of `possible` whose fault may share a run with other faults."""
        mixable = [it for it in possible if it[0] != NO_FAULT and self._harms[it[0]] not in self._masking]
        kinds = Counter(nodes for _, nodes in mixable)
        return [it for it in mixable if kinds[it[1]] > 1]

    def _nodes(self, rng: Random, sort: str, counts: Iterable[int]) -> int:
        """Choose the node count for a run.

        Prefer a count that the user named and no run has used. Otherwise prefer the count that runs of this type
        have used least.
        """
        scores = {it: (ONE_NODE**2 if it == 1 else 1) / (1 + self._runs[sort, it]) for it in counts}
        owed = set(self._space.options.nodes) - {nodes for _, nodes in +self._runs}
        return _best(rng, {it: score for it, score in scores.items() if it in owed} or scores)

    def _room_s(self, nodes: int, most_s: float) -> float:
        """Return the longest load, in seconds, allowed for a run that injects its faults one after another."""
        slow_s = min(3 * self._share_s, max(5 * self._turn_s(nodes), self._worthwhile_s))
        return min(most_s, max(min(3 * USUAL_S, 1.4 * self._share_s), slow_s))

    def _length_of_turns_s(self, round_s: float, room_s: float) -> float:
        """Return the seconds of load needed to inject each fault three times, limited by the available time."""
        return max(CALM_S, math.floor(10 * min(room_s, max(USUAL_S, self._worthwhile_s, 3 * round_s))) / 10)

    def _pairs_mix(self, rng: Random, possible: Sequence[tuple[str, int]], most_s: float) -> Mix | None:
        """Return a run of the least tried pairs of faults, or None if there is no pair or no time for one."""
        usable = {it for it in possible if it[0] != NO_FAULT and self._harms[it[0]] not in self._masking}
        # A fault that has spoiled a run, or has never had an effect, must prove itself alone first.
        in_vain = {it for it, _ in usable if self._in_vain[_family(it)]} - self._tried
        usable = {it for it in usable if it[0] not in in_vain and not self._spoiled[it[0]]}

        def cost_s(pair: Pair, nodes: int) -> float:
            costs_s = sorted(self._cost_s(half, nodes) for half in pair[:2])
            return costs_s[0] / 2 + costs_s[1]  # one calm time serves both

        fitting = {
            nodes: fit
            for nodes, pairs in self._space.pairs.items()
            if (fit := [it for it in pairs if {(it.first, nodes), (it.second, nodes)} <= usable])
            and 3 * self._turn_s(nodes) <= most_s
        }
        # Pairs on one node are quick, but say less than a fault that no cluster has met yet.
        has_due = any(nodes > 1 and self._is_due(fault) for fault, nodes in self._mixable(possible))
        if has_due and not self._pair_chooser.has_asked_due:
            fitting.pop(1, None)
        if not fitting:
            return None
        nodes = self._nodes(rng, "pairs", fitting)
        room_s = self._room_s(nodes, most_s)
        turns = list[str]()
        round_s = 0.0
        if in_doubt := self._in_doubt_mix(fitting[nodes], nodes, room_s):
            return in_doubt
        weights = {
            fault: self._fault_weight(fault, nodes)
            * (USUAL if self._is_due(fault) else 1)
            / math.sqrt(self._cost(fault, nodes))
            for fault, count in possible
            if count == nodes
        }
        at_commits = bool(self._space.transactional) and self._begun("pairs") % 2 == 0
        for pair in self._pair_chooser.in_order(rng, fitting[nodes], nodes, weights, at_commits=at_commits):
            # More are planned than are likely to fit, since the next run takes those that had no turn.
            if round_s > 1.5 * room_s or len(turns) >= max(1, 2 * MOST_KINDS >> self._spoiled[ALL_PAIRS]):
                break
            turns.append(str(pair))
            round_s += cost_s(pair, nodes)
        while turns and not self._workloads(kinds_in(turns), nodes):
            turns.pop()
        if not turns:
            return None
        turns.sort(key=lambda word: any(does_of(it).opt_in for it in kinds_in([word])))  # their damage stays
        faults = kinds_in(turns)
        length_s = self._length_of_turns_s(round_s, room_s)
        return Mix(
            self._shared(rng, faults, nodes),
            faults,
            nodes,
            1,
            length_s,
            AUTO_RATE,
            CLIENTS,
            turns=tuple(turns),
        )

    def _in_doubt_mix(self, pairs: Sequence[Pair], nodes: int, room_s: float) -> Mix | None:
        """Return a run that again and again kills one shard and then the others, or None if it is not due.

        All clients commit on keys that seldom conflict, so the first kill leaves several transactions in doubt.
        The second hits the nodes that must remember their outcome.
        """
        space = self._space
        pair = Pair(Kill.name, Kill.name, DURING, OTHERS)
        is_due = self._begun("pairs") % IN_DOUBT_EVERY == 0 and not self._pair_chooser.has_asked_due
        if not (space.is_sharded and is_due and pair in pairs):
            return None
        workload = self._with_transactions([], [Kill.name], nodes)
        if not workload:
            return None
        length_s = self._length_of_turns_s(room_s, min(room_s, IN_DOUBT_TURNS * self._turn_s(nodes)))
        keys = SPREAD_KEYS if has_keys(workload) else None
        return Mix(
            workload, (Kill.name,), nodes, 1, length_s, AUTO_RATE, CLIENTS, keys=keys, turns=(str(pair),)
        )

    def _broad_mix(self, rng: Random, possible: Sequence[tuple[str, int]], most_s: float) -> Mix | None:
        """Return a run that injects many kinds of fault one after another, or None if no two can share a run."""
        mixable = self._mixable(possible)
        due = [nodes for fault, nodes in mixable if self._is_due(fault)]
        if self._keys_are_due(most_s) and most_s < KEYS_LAST_S and not self._is_last_call(possible, most_s):
            tried = [it for it in mixable if not self._is_due(it[0])]
            mixable, due = (tried, []) if tried else (mixable, due)
        if not mixable:
            return None
        nodes = due[0] if due else self._nodes(rng, "broad", dict.fromkeys(count for _, count in mixable))
        costs = {fault: self._cost(fault, nodes) for fault, count in mixable if count == nodes}
        # The dearest kinds seldom fit into a short hunt. Each seed begins at another one, so that ten reach them all.
        dear = [fault for fault, cost in costs.items() if cost == SLOW]
        start = self._space.options.seed % max(1, len(dear))
        dear = [it for it in (*dear[start:], *dear[:start]) if self._is_due(it)]
        favoured = dear[:1] if self._has_calibrated or not self._runs["broad", nodes] else []

        def score(fault: str) -> tuple[bool, bool, int, bool, bool, float]:
            """Return a partly random sort key that decides how early a fault is chosen.

            The fault's weight matters most in the first runs. Later, the seed has more influence on the order.
            """
            weight = self._fault_weight(fault, nodes) / max(1, costs[fault]) / (1 + self._uses[fault])
            is_due = self._is_due(fault)
            drawn = weight ** (0.5 if self._has_calibrated else 4) / rng.expovariate(1)
            return (
                is_due and self._space.is_asked(fault),
                is_due,
                -self._spoiled[fault],
                is_due and fault not in self._halves,
                fault in favoured,
                drawn,
            )

        turn_s = self._turn_s(nodes)
        room_s = self._room_s(nodes, most_s)
        size = MOST_KINDS if due else rng.randint(3, MOST_KINDS)

        def fits(group: Sequence[str], other: str) -> bool:
            share = 1 if costs[other] == LIGHT else OUTAGE_SHARE
            needed_s = turn_s * sum(costs[it] for it in (*group, other))
            return len(group) < size and (needed_s <= share * room_s or len(group) < 2)

        faults = self._group(sorted(costs, key=score, reverse=True), MOST_KINDS, fits)
        if faults[0] in favoured:  # the likeliest fault should not wait for it
            faults[:2] = reversed(faults[:2])
        # Slow links stretch the phases of a commit across shards, and cost little time.
        has_latency = Latency.name in costs and not self._spoiled[Latency.name]
        if self._space.is_sharded and has_latency and not self._owes_faults:
            faults = list(dict.fromkeys([Latency.name, *faults]))
        faults.sort(key=lambda fault: does_of(fault).opt_in)  # their damage stays
        while not self._workloads(faults, nodes):
            faults.pop()
        length_s = self._length_of_turns_s(turn_s * sum(costs[it] for it in faults), room_s)
        workload = self._shared(rng, faults, nodes)
        return Mix(workload, tuple(faults), nodes, 1, length_s, AUTO_RATE, CLIENTS, back_to_back=True)

    def _deep_mix(self, rng: Random, possible: Sequence[tuple[str, int]], most_s: float) -> Mix:
        named = self._owed_alone(possible) or self._owed(possible)
        fault, nodes = _best(rng, {lead: self._depth_score(*lead) for lead in named or possible})
        if fault == NO_FAULT:
            return self._calm(rng, nodes)
        at_points = _family(fault) == CRASH_POINT
        least_s = self._space.alone[fault, nodes].length_s
        begins_alone = not self._led[fault, nodes] and self._weight(fault) > does_of("pause").hunt_weight
        may_be_long = not (at_points or begins_alone or named) and self._cost(fault, nodes) != LIGHT
        is_long = may_be_long and (self._is_due(LONG_FAULTS) or rng.choice((True, False, False)))
        stretch = STRETCH if is_long and STRETCH * least_s <= min(most_s, 2 * self._share_s) else 1.0
        takes_turns = least_s > most_s or (stretch == 1 and not at_points)
        length_s = max(CALM_S, self._length_s(rng, fault, nodes, most_s, stretch))
        return Mix(
            self._shared(rng, [fault], nodes, 1 if begins_alone else 2),
            (fault,),
            nodes,
            time_limit_s=length_s if takes_turns else max(length_s, stretch * least_s),
            rate=AUTO_RATE,
            concurrency=CLIENTS,
            back_to_back=takes_turns,
            stretch=stretch,
        )

    def _depth_score(self, fault: str, nodes: int) -> float:
        """Score how promising a run with only this fault is. Earlier such runs lower the score.

        Injections in runs that mix many faults count much less, since they test the fault only briefly.
        """
        at_points = _family(fault) == CRASH_POINT
        hides_losses = at_points and self._space.system.has_replicas
        factor = 1 if nodes > 1 else ONE_NODE_AT_POINTS if hides_losses else ONE_NODE
        kin = sum(runs for (it, _), runs in self._led.items() if _family(it) == _family(fault))
        tries = (1 - KIN) * self._led[fault, nodes] + KIN * kin
        return factor * self._fault_weight(fault, nodes) / (1 + tries)

    def _shaped(self, rng: Random, mix: Mix, most_s: float) -> Mix:
        """Return the mix with a variation of its load: many keys, a hot key, large values or a quiet time.

        Use the first variation that still has to be tried and fits the run. If there is none, choose at random.
        """
        if mix.keys:
            return mix
        keyed = {it: n for it, n in self._workloads(mix.nemeses, mix.nodes).items() if has_keys(it)}
        takes_keys = keyed and (mix.back_to_back or mix.nemeses == CALM) and self._space.has_worked
        # A fault's first turn is for the workloads that suit it.
        is_first = any(self._is_due(it) for it in mix.nemeses if it != NO_FAULT)
        if takes_keys and self._keys_are_due(most_s) and not is_first:
            length_s = min(max(mix.time_limit_s, USUAL_S), round(most_s / 3, 1), 1.5 * USUAL_S)
            workload = self._with_transactions([_best(rng, keyed)], mix.nemeses, mix.nodes)
            return replace(mix, workload=workload, keys=KEYS, time_limit_s=length_s)
        quiet_s = QUIET_S * (rng.choice((1, 2, 6)) if self._uses[QUIET_TIME] > 1 else 1)
        quiet_s = min(quiet_s, max(QUIET_S, round(self._share_s)))
        fits_quiet = mix.time_limit_s + quiet_s <= most_s and self._uses.total() > 0 and not self._owes_faults
        shaped = fitted(
            replace(
                mix,
                keys=1,
                value_bytes=min(rng.choice(VALUE_BYTES), self._space.system.max_value_bytes),
                quiet_s=quiet_s if fits_quiet else 0.0,
            )
        )
        fitting = [it for it in (HOT_KEY, QUIET_TIME, LARGE_VALUES) if it in shaped.shapes]
        # On a hot key few writes succeed, so few are under way at a crash.
        useful = [
            it for it in fitting if it != HOT_KEY or any(_family(it) != CRASH_POINT for it in mix.nemeses)
        ]
        on_hot_key = self._with_transactions(mix.workloads, mix.nemeses, mix.nodes, has_hot_key=True)
        transactional = [it for it in on_hot_key.split("+") if it in self._space.transactional]
        if mix.nemeses != CALM and transactional and all(map(has_keys, transactional)):
            useful = [it for it in useful if it != HOT_KEY]  # no transaction would have several keys
        kept = list(filter(self._is_due, useful))[:1] or [it for it in useful if rng.random() < SHAPE_SHARE]
        if HOT_KEY in kept:
            shaped = fitted(replace(shaped, workload=on_hot_key))
        return shaped.without(*(it for it in fitting if it not in kept))

    def _keys_are_due(self, most_s: float) -> bool:
        """Return whether the hunt should start a run with many keys now.

        Such a run needs extra time, since writing and reading the keys takes as long as the load itself.
        """
        is_due = self._is_due(MANY_KEYS) or self._runs.total() >= MANY_KEYS_EVERY * (
            1 + self._uses[MANY_KEYS]
        )
        usable = (it for it in self._space.workloads if it not in self._space.left_out)
        return (
            is_due
            and most_s >= 3 * max(CALM_S, USUAL_S)
            and any(map(has_keys, usable))
            and not self._owes_faults
        )

    @property
    def _owes_faults(self) -> bool:
        """Return whether a fault that the user named has not taken effect yet.

        Such a fault has priority over slow variations of the load, such as many keys or a quiet time.
        """
        named = [it for it in self._space.faults if it != NO_FAULT and self._space.is_asked(it)]
        return any(it not in self._tried and self._misses(it) < ASKED_TRIES for it in named)

    def _is_due(self, word: str) -> bool:
        """Return whether a workload, fault or load variation still has to be tried.

        It has to be tried if it is untried, is not in an active run, and has not been attempted in vain too often.
        """
        is_running = any(word in (*it.workloads, *_singles(it), *it.shapes) for it in self._running)
        return word not in self._tried and not is_running and self._misses(word) < ASKED_TRIES

    def _misses(self, word: str) -> int:
        """Count the runs that should have tried a workload, fault or load variation, but did not.

        A run does not count if one of its other workloads or faults may have been the reason.
        """
        spoiled = min(self._spoiled[word], MOST_KINDS.bit_length() - 1)
        return self._uses[word] - spoiled + self._in_vain[_family(word)]

    @property
    def _share_s(self) -> float:
        return max(SHORTEST_S, self._space.options.time_s * LARGEST_SHARE)

    @property
    def _worthwhile_s(self) -> float:
        """Return how long a load must last to be worth the time that a cluster takes to start and stop."""
        return LOAD_PER_OVERHEAD * statistics.median_low(self._overheads_s or [0.0])

    def _turn_s(self, nodes: int) -> float:
        """Return how many seconds one simple outage usually takes in a run that injects faults back to back."""
        return statistics.median([TURN_S[0] + TURN_S[1] * self._space.system.pace, *self._turns_s[nodes]])

    def _cost_s(self, fault: str, nodes: int) -> float:
        return self._turn_s(nodes) * self._cost(fault, nodes)

    def _cost(self, fault: str, nodes: int) -> float:
        """Return how long one injection of a fault takes, as a multiple of the time for a simple outage."""
        needs = self._space.needs.get((fault, nodes))  # a resumed hunt may have other options
        if needs is None or is_own(fault):
            return 1.0
        return SLOW if needs & SLOW_NEEDS else 1.0 if needs & OUTAGE_NEEDS else LIGHT

    def _weight(self, word: str) -> float:
        if is_own(word) or word in self._space.options.include:
            return OWN
        return does_of(word).hunt_weight if Aimed.parse(word).name in NEMESES else WORKLOADS.get(word, USUAL)

    def _fault_weight(self, fault: str, nodes: int) -> float:
        weight = self._weight(fault)
        weight *= ONE_NODE if fault in NEMESES and NEMESES[fault].min_nodes > nodes else 1
        weight *= FAILED_FAULT ** self._in_vain[_family(fault)]
        for (name, _, count), times in self._failed.items():
            if fault != NO_FAULT and self._harms[fault] in name.faults:
                share = (1 if count == nodes or name.place else 0.5) / len(name.faults)
                weight *= (FAILED_POINT if name.place else FAILED_FAULT) ** (times * share)
        return weight

    def _workloads(self, faults: Sequence[str], nodes: int) -> dict[str, float]:
        """Return {workload: score} for each workload that can run with these faults."""
        space = self._space
        scores = {}
        needs = {need for fault in faults for need in space.needs[fault, nodes]}
        suited = [SUITED[need] for need in SUITED if need in needs]
        for workload in space.workloads:
            if space.allows(Mix(workload, tuple(faults), nodes)):
                weight = self._weight(workload) * math.prod(it.get(workload, 1) for it in suited)
                together = sum(self._met[workload, fault, nodes] for fault in faults) / len(faults)
                scores[workload] = weight / (1 + together) / (1 + self._uses[workload] / 6)
        for (name, workload, count), times in self._failed.items():
            if name.faults == CALM and count == nodes and workload in scores:
                scores[workload] *= FAILED_WORKLOAD**times
        return scores

    def _shared(
        self,
        rng: Random,
        faults: Sequence[str],
        nodes: int,
        most: int = MOST_WORKLOADS,
        first: Sequence[str] = (),
    ) -> str:
        """Choose the workloads of a run, and return their names joined by "+".

        Prefer the workloads in `first`, the best workload for the faults, and those that still have to be tried.
        """
        space = self._space
        scores = self._workloads(faults, nodes)
        best = _best(rng, scores)
        least = FAILED_WORKLOAD * 2 * max(scores.values())

        def rank(workload: str) -> tuple[bool, bool, bool, bool, float]:
            is_due = self._is_due(workload)
            # A user-defined workload runs alone, so it must lead.
            leads = workload == best or (is_due and is_own(workload))
            jittered = scores[workload] * rng.uniform(1 - JITTER, 1 + JITTER)
            return workload in first, is_due and space.is_asked(workload), leads, is_due, jittered

        def fits(group: Sequence[str], other: str) -> bool:
            together = Mix("+".join([*group, other]), tuple(faults), nodes)
            return (
                len(group) < most
                and all(space.can_share(it, other) for it in group)
                and space.allows(together)
            )

        ranked = sorted(
            (it for it in scores if scores[it] >= least or self._is_due(it)), key=rank, reverse=True
        )
        return self._with_transactions(self._group(ranked, MOST_WORKLOADS + 1, fits), faults, nodes)

    def _with_transactions(
        self, group: Sequence[str], faults: Sequence[str], nodes: int, *, has_hot_key: bool = False
    ) -> str:
        """Join the workloads of a run. If it has faults, add transactions over several keys where they are missing.

        Only these commit on several nodes. A workload that fails without faults, or spoils its runs, is not added.
        """
        space = self._space
        failing = {workload for name, workload, _ in self._failed if name.faults == CALM}
        failing |= {it.place for it in map(Name.parse, space.options.exclude) if it.faults == CALM}
        for workload in space.transactional if tuple(faults) != CALM else ():
            if has_hot_key and has_keys(workload):
                continue
            if workload in group:
                break
            kept = group[: MOST_WORKLOADS - 1]
            together = "+".join([*kept, workload])
            is_sound = workload not in failing and self._spoiled[workload] < ASKED_TRIES
            if (
                is_sound
                and all(space.can_share(it, workload) for it in kept)
                and space.allows(Mix(together, tuple(faults), nodes))
            ):
                return together
        return "+".join(group)

    def _group(
        self, ranked: Sequence[str], most: int, fits: Callable[[Sequence[str], str], bool]
    ) -> list[str]:
        """Return the best-ranked workloads or faults that fit into one run.

        The maximum group size is halved for each earlier run that included a group member and gave no usable result.
        """
        first, *others = ranked
        group = [first]
        for other in others:
            if fits(group, other) and len(group) < most >> max(self._spoiled[it] for it in (*group, other)):
                group.append(other)
        return group

    def _length_s(self, rng: Random, fault: str, nodes: int, most_s: float, stretch: float) -> float:
        """Return the seconds of load of a deep run. Later runs may be longer, for bugs that need much data."""
        times = rng.choice((1, 1, 2, 4)) if self._led[fault, nodes] > 3 else 1
        most_share_s = 2 * self._share_s
        if _family(fault) == CRASH_POINT:
            wanted_s = times * CRASH_POINTS_S
        else:  # room for some faults, however slowly the system fails over
            wanted_s = max(
                min(self._share_s, times * USUAL_S), times * stretch * 5 * self._turn_s(nodes) * (nodes > 1)
            )
        return math.floor(10 * min(most_s, most_share_s, max(wanted_s, self._worthwhile_s / 2))) / 10


def _sort(mix: Mix) -> str:
    return "pairs" if mix.turns else "broad" if mix.back_to_back and len(mix.nemeses) > 1 else "deep"


def _singles(mix: Mix) -> tuple[str, ...]:
    """Return the faults that a run has outside of pairs."""
    return () if mix.turns else mix.nemeses


def _family(fault: str) -> str:
    return CRASH_POINT if does_of(fault).at_points else fault


def _best(rng: Random, scores: Mapping[T, float]) -> T:
    return max(scores, key=lambda key: scores[key] * rng.uniform(1 - JITTER, 1 + JITTER))
