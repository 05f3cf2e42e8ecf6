"""Chooses the next crash point and the kind of crash. The least tried ones go first."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from random import Random

from crosswind.nemesis.disk.crash_points.tally import LOAD, RECOVERY, SHUTDOWN, START, Row, Tally

KILL = "kill"
POWER = "power"
STALL = "stall"
ERROR = "error"
# How often a point gets each harm before it gets any of them again.
HARMS = {KILL: 3, POWER: 3, STALL: 1, ERROR: 1}
# The phases take turns in this order. Most crashes come under load, since only then are answers in flight.
TURNS = (LOAD, LOAD, RECOVERY, LOAD, SHUTDOWN, LOAD, LOAD, START, LOAD, RECOVERY)
# How long to wait under load for a point that was seen lately. A rarer one counts whenever it comes.
PATIENCE_S = 3.0
# Crashes in quick succession keep a system from its rare work. So every few crashes there is a lull, in which only
# rare points count. Lulls last 1, 2, 1, 4, 1, 2, 1, 8, … times LULL_S: each length gets the same share of the time.
CRASHES_BETWEEN_LULLS = 5
LULL_S = 5.0
LONGEST_LULL_S = 40.0
# The chance to look for further points of a start or a shutdown, once the known ones have been tried.
FURTHER = 0.7


@dataclass(frozen=True, slots=True)
class Wish:
    """The crash points at which nodes should stop. Every point that is not in `skip` qualifies, even a new one.

    point:    the point that nodes are expected to reach, or ""
    within_s: how long to wait for a point under load
    """

    point: str
    skip: tuple[str, ...]
    within_s: float


class Chooser:
    """Chooses the crash points of one run, based on the points that were seen and tried so far.

    run:       the counts for the current run only
    nodes:     {(phase, point): the nodes that reached the point in that phase}
    restarted: a function that lists the nodes that have been down since disk calls were last counted
    """

    def __init__(self, earlier: Iterable[Row] = ()) -> None:
        self.run = Tally()
        self._all = Tally(earlier)
        self.nodes: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        self.restarted: Callable[[], list[str]] = list
        self._counts: Counter[tuple[str, str]] = Counter()
        # {phase: points}: those worth waiting for, and those seen since the last wish.
        self._expected: dict[str, set[str]] = {}
        self._lately: defaultdict[str, set[str]] = defaultdict(set)
        self._unfinished = {START, SHUTDOWN}  # not yet seen to their end
        self._turn = self._since_lull = 0
        # Go on about where earlier runs have ended, so that short runs also come to long lulls.
        self._lulls = sum(self._all.tries(LOAD, HARMS).values()) // CRASHES_BETWEEN_LULLS

    def saw(self, phase: str, node: str, counts: Mapping[str, int]) -> None:
        """Add a node's new disk calls to the counts of a phase. counts: {point: the node's total calls so far}"""
        for point, count in counts.items():
            more = count - self._counts[node, point]
            if more > 0:
                self._counts[node, point] = count
                self.nodes[phase, point].add(node)
                self._expected.setdefault(phase, set()).add(point)
                self._lately[phase].add(point)
                for tally in (self.run, self._all):
                    tally.seen[phase, point] += more

    def tried(self, phase: str, point: str, harm: str) -> None:
        self._since_lull += phase == LOAD
        for tally in (self.run, self._all):
            tally.seen.setdefault((phase, point), 1)
            tally.tried[phase, point][harm] += 1

    def missed(self, phase: str, wish: Wish) -> None:
        """Record that no node reached a wanted crash point in time, so that later steps do not wait for it.

        A node that reaches such a point later can still be crashed there.
        """
        self._unfinished.discard(phase)
        if phase == LOAD and not wish.point:
            self._lulls = self._lulls + 1
            self._since_lull = 0
        else:
            self._expected[phase] = self._lately[phase] - {wish.point}

    def phase(self) -> str:
        """Return the phase for the next crash, such as load or recovery, following the order in TURNS.

        A phase that has shown no crash point is chosen only in every fourth round.
        """
        while True:
            rounds, at = divmod(self._turn, len(TURNS))
            self._turn += 1
            if self._expected.get(TURNS[at], True) or rounds % 4 == 3 or at == 0:
                return TURNS[at]

    def wish(self, phase: str, harms: Collection[str], rng: Random) -> Wish:
        """Choose the crash points at which nodes should stop next.

        Draw one of the least tried points that nodes are expected to reach. Also accept any unexpected point that was
        not tried more often than the drawn one.
        """
        self._lately[phase].clear()
        tries = self._all.tries(phase, harms)
        expected = sorted(self._expected.get(phase, ()))
        least = min((tries[point] for point in expected or tries), default=0)
        skip = {*expected, *(point for point in tries if tries[point] > least)}
        # A crash hides the calls that would have followed it. Every heal shows those of a recovery.
        if phase in self._unfinished and least and rng.random() < FURTHER:
            return Wish("", tuple(tries), PATIENCE_S)
        if not expected or (phase == LOAD and least and self._since_lull >= CRASHES_BETWEEN_LULLS):
            number = self._lulls + 1
            return Wish("", tuple(sorted(skip)), min(LONGEST_LULL_S, LULL_S * (number & -number)))
        # Each call gets the same chance: a program may sync fifty kinds of files, and rename one.
        calls = {point: point.split()[1] for point in expected if tries[point] == least}
        kinds = Counter(calls.values())
        point = rng.choices(list(calls), [1 / kinds[call] for call in calls.values()])[0]
        return Wish(point, tuple(sorted(skip - {point})), PATIENCE_S)

    def harm(self, phase: str, point: str, harms: Sequence[str], rng: Random) -> str:
        """Draw the kind of crash to inject at a point, among the kinds that have not had their share of tries there."""
        had = self._all.tried[phase, point]
        rounds = 1 + min(had[harm] // HARMS[harm] for harm in harms)
        due = [max(0, rounds * HARMS[harm] - had[harm]) for harm in harms]
        return rng.choices(harms, due)[0]
