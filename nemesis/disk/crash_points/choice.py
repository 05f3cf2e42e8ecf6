"""Chooses the next crash point and the kind of crash. The least tried ones go first.

A crash point is a disk call such as "after rename dump.tmp". A phase is what the node is doing, such as serving the
load or recovering. A lull is a period in which nodes crash only at rare points.
"""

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
# {kind of crash: how often a point gets it in one round}. A point finishes a round before it begins the next one.
CRASH_KINDS = {KILL: 3, POWER: 3, STALL: 1, ERROR: 1}
# The phases take turns in this order. Most crashes come under load, since only then are answers in flight.
TURNS = (LOAD, LOAD, RECOVERY, LOAD, SHUTDOWN, LOAD, LOAD, START, LOAD, RECOVERY)
# How long to wait under load for a point that was seen recently. A rarer point is accepted whenever a node reaches it.
POINT_TIMEOUT_S = 3.0
# Crashes in quick succession keep a system from its rare work. So every few crashes there is a lull, in which only
# rare points count. Lulls last 1, 2, 1, 4, 1, 2, 1, 8, … times LULL_S: each length gets the same share of the time.
CRASHES_BETWEEN_LULLS = 5
LULL_S = 5.0
LONGEST_LULL_S = 40.0
# The probability of looking for new points of a start or a shutdown, once the known ones have been tried.
NEW_POINTS_SHARE = 0.7


@dataclass(frozen=True, slots=True)
class WantedPoints:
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
        """Start choosing. `earlier` holds the counts of earlier runs, so that this run continues where they ended."""
        self.run = Tally()
        self._all_runs = Tally(earlier)
        self.nodes: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
        self.restarted: Callable[[], list[str]] = list
        self._call_counts: Counter[tuple[str, str]] = Counter()  # by (node, point)
        # {phase: the points that are worth waiting for}
        self._expected_points: dict[str, set[str]] = {}
        # {phase: the points that were seen since the last call of `wish`}
        self._recently_seen: defaultdict[str, set[str]] = defaultdict(set)
        # The phases that no node has yet been seen to finish.
        self._unfinished_phases = {START, SHUTDOWN}
        self._turn = 0
        self._crashes_since_lull = 0
        # Long lulls come only late in the sequence of lulls. We estimate how many lulls the earlier runs had, and
        # continue the sequence from there, so that a series of short runs also gets long lulls.
        self._lulls = sum(self._all_runs.tries(LOAD, CRASH_KINDS).values()) // CRASHES_BETWEEN_LULLS

    def saw(self, phase: str, node: str, counts: Mapping[str, int]) -> None:
        """Add a node's new disk calls to the counts of a phase. counts: {point: the node's total calls so far}"""
        for point, count in counts.items():
            new_calls = count - self._call_counts[node, point]
            if new_calls > 0:
                self._call_counts[node, point] = count
                self.nodes[phase, point].add(node)
                self._expected_points.setdefault(phase, set()).add(point)
                self._recently_seen[phase].add(point)
                for tally in (self.run, self._all_runs):
                    tally.seen[phase, point] += new_calls

    def tried(self, phase: str, point: str, harm: str) -> None:
        """Record that nodes were crashed at a point. `harm` is the kind of crash."""
        if phase == LOAD:
            self._crashes_since_lull += 1
        for tally in (self.run, self._all_runs):
            tally.seen.setdefault((phase, point), 1)
            tally.tried[phase, point][harm] += 1

    def missed(self, phase: str, wish: WantedPoints) -> None:
        """Record that no node reached a wanted crash point in time, so that later steps do not wait for it.

        A node that reaches such a point later can still be crashed there.
        """
        self._unfinished_phases.discard(phase)
        was_lull = phase == LOAD and not wish.point
        if was_lull:
            self._lulls += 1
            self._crashes_since_lull = 0
        else:
            self._expected_points[phase] = self._recently_seen[phase] - {wish.point}

    def phase(self) -> str:
        """Return the phase for the next crash, such as load or recovery, following the order in TURNS.

        A phase that has shown no crash point is chosen only in every fourth round.
        """
        while True:
            round_number, index = divmod(self._turn, len(TURNS))
            self._turn += 1
            phase = TURNS[index]
            may_have_points = phase not in self._expected_points or bool(self._expected_points[phase])
            if may_have_points or round_number % 4 == 3 or index == 0:
                return phase

    def wish(self, phase: str, harms: Collection[str], rng: Random) -> WantedPoints:
        """Choose the crash points at which nodes should stop next.

        Draw one of the least tried points that nodes are expected to reach. Also accept any unexpected point that was
        not tried more often than the drawn one. A result without a point asks only for new or rare points.

        harms: the kinds of crash whose tries count
        """
        self._recently_seen[phase].clear()
        tries = self._all_runs.tries(phase, harms)
        expected_points = sorted(self._expected_points.get(phase, ()))
        # If no point is expected, all known points of the phase are compared instead.
        min_tries = min((tries[point] for point in expected_points or tries), default=0)
        all_were_tried = min_tries > 0
        # Nodes must not stop at a point that was tried more than `min_tries` times. Of the expected points, they may
        # stop only at the point that is drawn below. So we skip all expected points here, and take that one out later.
        skipped_points = {*expected_points, *(point for point in tries if tries[point] > min_tries)}

        # A crash hides the calls that would have followed it, so a start or a shutdown may have unknown points. To find
        # them, sometimes skip all known points. A recovery has no unknown points, because each heal lets one finish.
        if phase in self._unfinished_phases and all_were_tried and rng.random() < NEW_POINTS_SHARE:
            return WantedPoints("", tuple(tries), POINT_TIMEOUT_S)

        # Wait in a lull for a rare point, if it is time for one or if there is nothing else to wait for.
        is_lull_due = phase == LOAD and all_were_tried and self._crashes_since_lull >= CRASHES_BETWEEN_LULLS
        if not expected_points or is_lull_due:
            lull_number = self._lulls + 1
            length_factor = lull_number & -lull_number  # the lowest set bit: 1, 2, 1, 4, 1, 2, 1, 8, …
            lull_s = min(LONGEST_LULL_S, LULL_S * length_factor)
            return WantedPoints("", tuple(sorted(skipped_points)), lull_s)

        # Each type of disk call gets the same chance, because a program may sync fifty kinds of files and rename one.
        # The call is the second word of a point, as in "after rename dump.tmp".
        call_by_point = {point: point.split()[1] for point in expected_points if tries[point] == min_tries}
        points_per_call = Counter(call_by_point.values())
        weights = [1 / points_per_call[call] for call in call_by_point.values()]
        point = rng.choices(list(call_by_point), weights)[0]
        return WantedPoints(point, tuple(sorted(skipped_points - {point})), POINT_TIMEOUT_S)

    def harm(self, phase: str, point: str, harms: Sequence[str], rng: Random) -> str:
        """Draw the kind of crash to inject at a point, among the kinds that have not had their share of tries there."""
        tries = self._all_runs.tried[phase, point]
        current_round = 1 + min(tries[kind] // CRASH_KINDS[kind] for kind in harms)
        remaining_tries = [max(0, current_round * CRASH_KINDS[kind] - tries[kind]) for kind in harms]
        return rng.choices(harms, remaining_tries)[0]
