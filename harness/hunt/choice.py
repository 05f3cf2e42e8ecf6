"""Chooses a hunt's next run: breadth first, then depth.

A broad run gives many kinds of fault a turn each, under several workloads (Groce et al., Swarm Testing, 2012). A deep
run stays with one fault: at one crash point after another, beside a second fault, or for longer than usual.
Each choice has a weight, which is divided by the number of its tries. The weights hold for all systems.
"""

from __future__ import annotations

import math
import statistics
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import TypeVar

from msgspec.structs import replace

from crosswind.harness.defaults import AUTO_RATE
from crosswind.harness.hunt.space import CALM, Space, fitted, has_keys
from crosswind.nemesis import NEMESES, does_of
from crosswind.nemesis.nemesis import Aimed
from crosswind.reports.hunt.journal import (
    HOT_KEY,
    LARGE_VALUES,
    LONG_FAULTS,
    MANY_KEYS,
    QUIET_TIME,
    Mix,
    Outcome,
)
from crosswind.reports.hunt.names import NO_FAULT, Name, harms
from crosswind.system.loading import is_own

T = TypeVar("T")
CRASH_POINT = "crash-point"

# A list shows every lost, stale, repeated or reordered write; a counter or an id shows few of them.
WORKLOADS = {
    "append": 8.0,
    **dict.fromkeys(("register", "watch", "set"), 4.5),
    **dict.fromkeys(("counter", "bank", "lock", "unique-ids"), 1.5),
}
# The weights of our other workloads, of the user's own, and of those that --include adds.
USUAL, OWN, INCLUDED = 3.0, 8.0, 20.0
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
# The factor of a single node, and a further one for faults that expect other nodes to take over.
ONE_NODE, WITHOUT_PEERS = 0.4, 0.3
# Its factor at crash points: it is back soonest, and no replica hides what it has lost.
ONE_NODE_AT_POINTS = 1.3
# Each failure multiplies the weight of its cause: a crash point that can be avoided, a fault, or a workload alone.
FAILED_POINT, FAILED_FAULT, FAILED_WORKLOAD = 0.7, 0.2, 0.02
# The same for a fault that took no effect, such as a crash point in a system without files.
NO_EFFECT = 0.3
# A deep run counts so much for other node counts, and for other harms at crash points.
KIN = 0.3
JITTER = 0.1
# While something is untried, so many broad runs go beside each deep one. Later the two take turns.
BROAD_PER_DEEP = 2
# What was not tried yet goes first, up to so many times. A hunt cannot pass without a workload that was asked for.
UNTRIED, ASKED, ASKED_TRIES = 100, 1000, 3
# The most kinds of fault, and the most workloads, in one run. Each run without a verdict halves that for its parts.
MOST_KINDS, MOST_WORKLOADS = 12, 3
# (operations a second, clients), for a share of the deep runs. Without faults, only contention can show a bug.
LOADS, FIXED_LOAD_SHARE = ((80.0, 12), (200.0, 24), (40.0, 6)), 0.2
CONTENTION = (300.0, 24)
CLIENTS = 24
CALM_S, SHORTEST_S, USUAL_S, CRASH_POINTS_S = 3.0, 5.0, 10.0, 30.0
# A broad run's load lasts so many times as long as the start and the end of a run usually do; a deep run's half that.
LOAD_PER_OVERHEAD = 4
# A run has room for about three faults in this time, multiplied by the system's pace.
PACED_S = 7.0
# The first guess for the turn of a plain outage: this time, and the second for each unit of pace.
TURN_S = (1.0, 0.6)
# Beside that, a turn that waits for elections or for a node to catch up; and one that lets the system serve.
SLOW, SLOW_NEEDS = 1.7, frozenset({"elections", "members", "points", "disk", "disk-files"})
LIGHT, OUTAGE_NEEDS = 0.3, frozenset({"kill", "pause", "cut"})
# Outages fill at most this share of a broad run. It lasts for so many rounds, if the hunt has the time.
OUTAGE_SHARE, ROUNDS = 0.8, 3
# The largest share of the hunt for one run, unless its faults need more.
# Crash points get twice that, and slow failovers three times.
LARGEST_SHARE = 1 / 9
# The share of the runs that get each of a hot key, large values and a quiet time; and one in so many has many keys.
SHAPE_SHARE, MANY_KEYS_EVERY = 0.15, 12
# Many keys are dear. They wait until each fault has had a turn, but for at most this share of the hunt.
KEYS_WAIT = 0.25
# So many keys reach one given slot of a thousand in 98% of the runs.
KEYS, VALUE_BYTES, QUIET_S, STRETCH = 4000, (5_000, 70_000), 5.0, 3.0


class Chooser:
    """Draws mixes. The same seed and the same outcomes give the same mixes."""

    def __init__(self, space: Space) -> None:
        self._space = space
        self._running: list[Mix] = []
        self._led = Counter[tuple[str, int]]()  # deep runs by their first fault and their nodes
        self._broad = Counter[int]()  # broad runs by their nodes
        self._uses = Counter[str]()  # runs by each workload, fault and shape
        self._pairs = Counter[tuple[str, str, int]]()
        self._failed = Counter[tuple[Name, str, int]]()
        self._in_vain = Counter[str]()
        self._spoiled = Counter[str]()  # runs without a verdict in a row, by each workload and fault
        self._tried: set[str] = set()
        self._retried: set[tuple[str, int]] = set()
        self._turns_s: dict[int, list[float]] = defaultdict(list)  # by the number of nodes
        self._overheads_s: list[float] = []
        self._harms = {fault: harms(plan.fault_words)[0] for (fault, _), plan in space.alone.items()}
        # Faults that are known to fail would end broad runs early, and take the blame for other bugs.
        self._known = {it for known in space.options.exclude for it in Name.parse(known).faults}
        self._masking = {*self._known}
        self._blamed: dict[Name, set[str]] = defaultdict(set)

    def count(self, mix: Mix) -> None:
        """Note that a run with this mix has begun."""
        self._running.append(mix)
        if _is_broad(mix):
            self._broad[mix.nodes] += 1
        else:
            self._led[mix.nemeses[0], mix.nodes] += 1
        self._uses.update([*mix.workloads, *mix.nemeses, *mix.shapes])
        self._pairs.update((it, fault, mix.nodes) for it in mix.workloads for fault in mix.nemeses)

    def learn(self, outcome: Outcome) -> None:
        """Steer away from the cause of a failure, since it would mask other bugs, and from faults without effect."""
        mix, failure = outcome.attempt.mix, outcome.failure
        is_drawn = (
            mix in self._running and outcome.attempt.purpose == "search" and not outcome.attempt.rechecks
        )
        if is_drawn:
            self._running.remove(mix)
            self._learn_from_drawn(outcome)
        if outcome.is_judged or failure:
            self._tried.update(mix.workloads, outcome.faults_tried, mix.shapes if outcome.is_judged else ())
        if failure is not None:
            key = failure.name, outcome.failed_workload, mix.nodes
            self._failed[key] += is_drawn or not self._failed[key]
            blamed = (it["nemesis"] for it in failure.schedule if it["number"] == failure.blamed)
            self._blamed[failure.name].update(harms(blamed))
            self._clear_bystanders()

    def _clear_bystanders(self) -> None:
        """Forget the failures that one with fewer faults explains, so that their other faults are drawn as before."""
        names = {name for name, _, _ in self._failed}
        for key in [*self._failed]:
            name, workload, _ = key
            if any(len(it.faults) < len(name.faults) and it.covers(name, workload) for it in names):
                del self._failed[key]
                self._blamed.pop(name, None)
        self._masking = self._known.union(*self._blamed.values())

    def _learn_from_drawn(self, outcome: Outcome) -> None:
        mix, parts = outcome.attempt.mix, (*outcome.attempt.mix.workloads, *outcome.attempt.mix.nemeses)
        had_no_effect = outcome.ending == "vacuous" and not outcome.faults
        if not outcome.stall_s:
            self._in_vain.update({*map(_family, outcome.unproven or (mix.nemeses if had_no_effect else ()))})
        if outcome.ending in ("vacuous", "unknown") and not outcome.doubted:
            self._spoiled.update(parts)
        elif outcome.is_judged:
            for part in (*mix.workloads, *outcome.faults_tried):
                del self._spoiled[part]
        if outcome.reached == "load" and outcome.failure is None:
            self._overheads_s.append(outcome.took_s - mix.time_limit_s - mix.quiet_s)
        if outcome.ending == "yes" and _is_broad(mix) and outcome.faults:
            costs = [self._cost(fault, mix.nodes) for fault in outcome.effective or mix.nemeses]
            self._turns_s[mix.nodes].append(mix.time_limit_s / outcome.faults / statistics.mean(costs))
        lead = mix.nemeses[0], mix.nodes
        if outcome.ending == "unknown" and not _is_broad(mix) and lead not in self._retried:
            self._retried.add(lead)  # a run without a verdict is suspicious, and does not count as a try
            self._led[lead] -= 1

    def choose(self, number: int, most_s: float) -> Mix | None:
        """Return the mix of this run, with at most so many seconds of load and quiet; None if there is none."""
        space, rng = self._space, Random(f"{self._space.options.seed}/hunt/{number}")
        possible = [(fault, nodes) for fault, nodes in space.alone if self._workloads([fault], nodes)]
        calm = [nodes for fault, nodes in possible if fault == NO_FAULT]
        # A short run without faults comes first: it shows a broken description, and bugs that need no fault.
        if calm and not space.has_worked and all(it.nemeses != CALM for it in self._running):
            mix = self._calm(rng, calm[0])
        else:
            possible = [it for it in possible if it[0] == NO_FAULT or self._turn_s(it[1]) * 1.5 <= most_s]
            if not possible or (all(fault == NO_FAULT for fault, _ in possible) and len(space.faults) > 1):
                return None
            mix = self._broad_mix(rng, possible, most_s) or self._deep_mix(rng, possible, most_s)
        if mix.time_limit_s > most_s:
            return None
        return replace(self._shaped(rng, mix, most_s), seed=rng.randrange(1, 1_000_000))

    def _calm(self, rng: Random, nodes: int) -> Mix:
        return Mix(self._shared(rng, CALM, nodes), CALM, nodes, 1, CALM_S, *CONTENTION)

    def _broad_mix(self, rng: Random, possible: Sequence[tuple[str, int]], most_s: float) -> Mix | None:
        """Return a run of faults that take turns, or None if a deep run is due."""
        mixable = [it for it in possible if it[0] != NO_FAULT and self._harms[it[0]] not in self._masking]
        kinds = Counter(nodes for _, nodes in mixable)
        mixable = [it for it in mixable if kinds[it[1]] > 1]
        due = [nodes for fault, nodes in mixable if self._is_due(fault)]
        broad = sum(map(_is_broad, self._running))
        deep = sum(not _is_broad(it) and it.nemeses != CALM for it in self._running)
        lacks_breadth = due or self._keys_are_due(most_s)
        is_next = broad <= BROAD_PER_DEEP * deep if lacks_breadth else self._broad.total() < self._led.total()
        if self._keys_are_due(most_s) and most_s < (1 - KEYS_WAIT) * self._space.options.time_s:
            tried = [it for it in mixable if not self._is_due(it[0])]
            mixable, due = (tried, []) if tried else (mixable, due)
        if not mixable or not is_next:
            return None
        counts = {nodes: (ONE_NODE if nodes == 1 else 1) / (1 + self._broad[nodes]) for _, nodes in mixable}
        nodes = due[0] if due else _best(rng, counts)
        costs = {fault: self._cost(fault, nodes) for fault, count in mixable if count == nodes}
        scores = {
            fault: UNTRIED * self._fault_weight(fault, nodes) / max(1, cost) / (1 + self._spoiled[fault]) ** 2
            if self._is_due(fault)
            else math.sqrt(self._fault_weight(fault, nodes) / cost)
            * rng.uniform(0.5, 1)
            / (1 + self._uses[fault])
            for fault, cost in costs.items()
        }
        turn_s, share_s = self._turn_s(nodes), self._share_s
        slow_s = min(3 * share_s, max(5 * turn_s, self._worthwhile_s))
        room_s = min(most_s, max(min(3 * USUAL_S, 1.4 * share_s), slow_s))
        size = MOST_KINDS if due else rng.randint(3, MOST_KINDS)

        def fits(group: Sequence[str], other: str) -> bool:
            share = 1 if costs[other] == LIGHT else OUTAGE_SHARE
            needed_s = turn_s * sum(costs[it] for it in (*group, other))
            return len(group) < size and (needed_s <= share * room_s or len(group) < 2)

        faults = self._group(rng, scores, MOST_KINDS, fits)
        faults.sort(key=lambda fault: does_of(fault).opt_in)  # their damage stays
        while not self._workloads(faults, nodes):
            faults.pop()
        wanted_s = max(USUAL_S, self._worthwhile_s, ROUNDS * turn_s * sum(costs[it] for it in faults))
        length_s = max(CALM_S, math.floor(10 * min(room_s, wanted_s)) / 10)
        workload = self._shared(rng, faults, nodes)
        return Mix(workload, tuple(faults), nodes, 1, length_s, AUTO_RATE, CLIENTS, back_to_back=True)

    def _deep_mix(self, rng: Random, possible: Sequence[tuple[str, int]], most_s: float) -> Mix:
        leads = {lead: self._depth_score(*lead) for lead in possible}
        fault, nodes = _best(rng, leads)
        if fault == NO_FAULT:
            return self._calm(rng, nodes)
        alone, at_points = self._space.alone, _family(fault) == CRASH_POINT
        ways = ["pair", "pair", "alone"] + ["long"] * (not at_points and self._cost(fault, nodes) != LIGHT)
        begins_alone = not self._led[fault, nodes] and self._weight(fault) > does_of("pause").hunt_weight
        way = (
            "alone"
            if begins_alone
            else "long"
            if "long" in ways and self._is_due(LONG_FAULTS)
            else rng.choice(ways)
        )
        others = [it for it, count in possible if count == nodes and alone[it, nodes].length_s <= most_s]
        faults = self._paired(rng, fault, nodes, others) if way == "pair" else (fault,)
        least_s = max(alone[it, nodes].length_s for it in faults)
        stretch = STRETCH if way == "long" and STRETCH * least_s <= min(most_s, 2 * self._share_s) else 1.0
        takes_turns = least_s > most_s or (len(faults) == 1 and stretch == 1 and not at_points)
        length_s = max(CALM_S, self._length_s(rng, faults, nodes, most_s, stretch))
        is_fixed = not begins_alone and rng.random() < FIXED_LOAD_SHARE
        rate, clients = rng.choice(LOADS) if is_fixed else (None, CLIENTS)
        return Mix(
            self._shared(rng, faults, nodes, 1 if is_fixed or begins_alone else 2),
            faults,
            nodes,
            time_limit_s=length_s if takes_turns else max(length_s, stretch * least_s),
            rate=rate or AUTO_RATE,
            concurrency=clients,
            back_to_back=takes_turns,
            stretch=stretch,
        )

    def _depth_score(self, fault: str, nodes: int) -> float:
        """Return how much a deep run of this fault promises. A turn in a broad run is a small part of one."""
        at_points = _family(fault) == CRASH_POINT
        factor = 1 if nodes > 1 else ONE_NODE_AT_POINTS if at_points else ONE_NODE
        kin = sum(runs for (it, _), runs in self._led.items() if _family(it) == _family(fault))
        tries = (1 - KIN) * self._led[fault, nodes] + KIN * kin
        factor *= ASKED if self._space.is_asked(fault) and fault != NO_FAULT and self._is_due(fault) else 1
        return factor * self._fault_weight(fault, nodes) / (1 + tries)

    def _shaped(self, rng: Random, mix: Mix, most_s: float) -> Mix:
        """Give a run the first shape that is due and fits it, or else some by chance."""
        keyed = {it: n for it, n in self._workloads(mix.nemeses, mix.nodes).items() if has_keys(it)}
        takes_keys = keyed and (mix.back_to_back or mix.nemeses == CALM) and self._space.has_worked
        # A fault's first turn is for the workloads that suit it.
        is_first = any(self._is_due(it) for it in mix.nemeses if it != NO_FAULT)
        if takes_keys and self._keys_are_due(most_s) and not is_first:
            length_s = min(max(mix.time_limit_s, USUAL_S), round(most_s / 3, 1), 1.5 * USUAL_S)
            return replace(mix, workload=_best(rng, keyed), keys=KEYS, time_limit_s=length_s)
        quiet_s = QUIET_S * (rng.choice((1, 2, 6)) if self._uses[QUIET_TIME] > 1 else 1)
        quiet_s = min(quiet_s, max(QUIET_S, round(self._share_s)))
        fits_quiet = mix.time_limit_s + quiet_s <= most_s and self._uses.total() > 0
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
        kept = [*filter(self._is_due, useful)][:1] or [it for it in useful if rng.random() < SHAPE_SHARE]
        return shaped.without(*(it for it in fitting if it not in kept))

    def _keys_are_due(self, most_s: float) -> bool:
        """Return whether a run with many keys is due. Writing and reading them takes as long as its load."""
        runs = self._broad.total() + self._led.total()
        is_due = self._is_due(MANY_KEYS) or runs >= MANY_KEYS_EVERY * (1 + self._uses[MANY_KEYS])
        usable = (it for it in self._space.workloads if it not in self._space.left_out)
        return is_due and most_s >= 3 * max(CALM_S, USUAL_S) and any(map(has_keys, usable))

    def _is_due(self, word: str) -> bool:
        """Return whether a workload, fault or shape was not tried, and neither runs now nor has often failed to."""
        is_running = any(word in (*it.workloads, *it.nemeses, *it.shapes) for it in self._running)
        # A run that another of its parts may have spoiled is no miss.
        misses = self._uses[word] - min(self._spoiled[word], MOST_KINDS.bit_length() - 1)
        misses += self._in_vain[_family(word)]
        return word not in self._tried and not is_running and misses < ASKED_TRIES

    @property
    def _share_s(self) -> float:
        return max(SHORTEST_S, self._space.options.time_s * LARGEST_SHARE)

    @property
    def _worthwhile_s(self) -> float:
        """Return the length of load that is worth a cluster's start and end."""
        return LOAD_PER_OVERHEAD * statistics.median_low(self._overheads_s or [0.0])

    def _turn_s(self, nodes: int) -> float:
        """Return how long the turn of a plain outage usually takes."""
        return statistics.median([TURN_S[0] + TURN_S[1] * self._space.system.pace, *self._turns_s[nodes]])

    def _cost(self, fault: str, nodes: int) -> float:
        """Return how long a fault's turn takes, beside that of a plain outage."""
        plan = self._space.alone.get((fault, nodes))  # a resumed hunt may have other options
        if plan is None or is_own(fault):
            return 1.0
        return SLOW if plan.needs & SLOW_NEEDS else 1.0 if plan.needs & OUTAGE_NEEDS else LIGHT

    def _weight(self, word: str) -> float:
        if word in self._space.options.include:
            return INCLUDED
        return (
            OWN
            if is_own(word)
            else does_of(word).hunt_weight
            if Aimed.parse(word).name in NEMESES
            else WORKLOADS.get(word, USUAL)
        )

    def _fault_weight(self, fault: str, nodes: int) -> float:
        weight = self._weight(fault)
        weight *= WITHOUT_PEERS if fault in NEMESES and NEMESES[fault].min_nodes > nodes else 1
        weight *= NO_EFFECT ** self._in_vain[_family(fault)]
        for (name, _, count), times in self._failed.items():
            if fault != NO_FAULT and self._harms[fault] in name.faults:
                share = (1 if count == nodes or name.place else 0.5) / len(name.faults)
                weight *= (FAILED_POINT if name.place else FAILED_FAULT) ** (times * share)
        return weight

    def _workloads(self, faults: Sequence[str], nodes: int) -> dict[str, float]:
        """Return {workload that can run with these faults: its score}."""
        space, scores = self._space, {}
        needs = {need for fault in faults for need in space.alone[fault, nodes].needs}
        suited = [SUITED[need] for need in SUITED if need in needs]
        for workload in space.workloads:
            if space.allows(Mix(workload, tuple(faults), nodes)):
                weight = self._weight(workload) * math.prod(it.get(workload, 1) for it in suited)
                together = sum(self._pairs[workload, fault, nodes] for fault in faults) / len(faults)
                scores[workload] = weight / (1 + together) / (1 + self._uses[workload] / 6)
        for (name, workload, count), times in self._failed.items():
            if name.faults == CALM and count == nodes and workload in scores:
                scores[workload] *= FAILED_WORKLOAD**times
        return scores

    def _shared(self, rng: Random, faults: Sequence[str], nodes: int, most: int = MOST_WORKLOADS) -> str:
        """Return the workloads of a run as one word: the best for its faults, and those that are due."""
        space, scores = self._space, self._workloads(faults, nodes)
        best, least = _best(rng, scores), FAILED_WORKLOAD * 2 * max(scores.values())
        for workload in [it for it in scores if self._is_due(it) or it == best]:
            is_asked = self._is_due(workload) and space.is_asked(workload)
            # A user's own workload runs alone, so it must lead.
            scores[workload] *= (
                ASKED * UNTRIED if is_asked else ASKED if workload == best or is_own(workload) else UNTRIED
            )
        scores = {it: score for it, score in scores.items() if score >= least}

        def fits(group: Sequence[str], other: str) -> bool:
            together = Mix("+".join([*group, other]), tuple(faults), nodes)
            return (
                len(group) < most
                and all(space.can_share(it, other) for it in group)
                and space.allows(together)
            )

        return "+".join(self._group(rng, scores, MOST_WORKLOADS + 1, fits))

    def _group(
        self, rng: Random, scores: Mapping[str, float], most: int, fits: Callable[[Sequence[str], str], bool]
    ) -> list[str]:
        """Return the best words that fit together. Those of spoiled runs go into ever smaller groups."""
        first, *others = sorted(scores, key=lambda word: -scores[word] * rng.uniform(1 - JITTER, 1 + JITTER))
        group = [first]
        for other in others:
            if fits(group, other) and len(group) < most >> max(self._spoiled[it] for it in (*group, other)):
                group.append(other)
        return group

    def _paired(self, rng: Random, fault: str, nodes: int, others: Sequence[str]) -> tuple[str, ...]:
        """Add one or two faults that overlap with the first."""
        faults = [fault]
        for _ in range(rng.choice((1, 1, 2))):
            # Two faults that end nodes would mostly find each other's nodes down.
            kills = any(self._kills(it, nodes) for it in faults)
            scores = {
                other: self._fault_weight(other, nodes) / (1 + self._uses[other])
                for other in others
                if other not in (NO_FAULT, *faults)
                and self._harms[other] not in self._masking
                and not (kills and self._kills(other, nodes))
                and self._workloads([*faults, other], nodes)
            }
            faults += [_best(rng, scores)] if scores else []
        return tuple(faults)

    def _kills(self, fault: str, nodes: int) -> bool:
        return bool(self._space.alone[fault, nodes].needs & {"kill", "members"})

    def _length_s(
        self, rng: Random, faults: Sequence[str], nodes: int, most_s: float, stretch: float
    ) -> float:
        """Return the seconds of load of a deep run. Later runs may be longer, for bugs that need much data."""
        share_s, pace = self._share_s, stretch * self._space.system.pace
        times = rng.choice((1, 1, 2, 4)) if self._led[faults[0], nodes] > 3 else 1
        at_points = [_family(fault) == CRASH_POINT for fault in faults]
        usual_s = (
            min(2 * share_s, times * CRASH_POINTS_S) if any(at_points) else min(share_s, times * USUAL_S)
        )
        paced_s = 0 if nodes == 1 or all(at_points) else min(2 * share_s, times * PACED_S * pace)
        worthwhile_s = min(2 * share_s, self._worthwhile_s / 2)
        return math.floor(10 * min(most_s, max(usual_s, paced_s, worthwhile_s))) / 10


def _is_broad(mix: Mix) -> bool:
    return mix.back_to_back and len(mix.nemeses) > 1


def _family(fault: str) -> str:
    return CRASH_POINT if does_of(fault).at_points else fault


def _best(rng: Random, scores: Mapping[T, float]) -> T:
    return max(scores, key=lambda key: scores[key] * rng.uniform(1 - JITTER, 1 + JITTER))
