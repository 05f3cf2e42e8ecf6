"""Sorts trials so that the cheapest and most likely to fail come first. No trial is removed."""

from __future__ import annotations

import math
import statistics
from collections import deque
from collections.abc import Collection, Iterable, Iterator, Sequence
from enum import IntEnum
from random import Random

from crosswind.applications.explore.faults.series import IRREGULAR, LAST_OF_SERIES, Name, Repeat, name_of
from crosswind.applications.explore.profile.runs import polls_in
from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.explore.search.queue import Round
from crosswind.applications.results.result import SILENCES, Message, Point
from crosswind.nemesis.nemesis import CLIENT

# A fault after the server has acted leaves its caller in doubt, and most bugs come from that.
_FAULTS_BY_LIKELIHOOD = ("lose-reply", "crash", "error-reply", "restart", "close", "lose-request")
_KILLS = ("crash", "restart")
# Below this, differences in cost are mostly noise.
_CHEAP_S = 1.0


class _Kind(IntEnum):
    # Whatever is not known to change nothing: a write, a commit, a script, a call to another service.
    WRITE = 0
    READ = 1
    # A poll, a timer's exchange, or a routine one.
    IDLE = 2


def likely_first(points: Sequence[Point], seen: Iterable[Message], timers: Collection[Name]) -> list[Point]:
    """Return the fault points in the order in which to try them.

    Each distinct request gets one trial before any request gets a second trial.
    Points in a cluster's first run come last, since each of them needs a fresh cluster.

    seen:   the messages of runs without faults
    timers: the names of the exchanges that belong to no run
    """
    kinds = _kinds(list(seen), timers)

    def rank(point: Point) -> tuple[int, ...]:
        """Return a sort key. Quick faults go first, then writes, replies, likelier faults, and calls between roles."""
        side, _ = point.message
        if point.fault in _FAULTS_BY_LIKELIHOOD:
            fault_rank = _FAULTS_BY_LIKELIHOOD.index(point.fault)
        else:
            fault_rank = len(_FAULTS_BY_LIKELIHOOD)
        return (
            point.first_run,
            point.fault in SILENCES,
            kinds.get((point.source, point.target, *point.message), _Kind.WRITE),
            side == "request",
            fault_rank,
            point.source == CLIENT,
        )

    ranked_points = sorted(points, key=rank)
    best_by_request = dict[tuple[str, str], Point]()
    for point in ranked_points:
        best_by_request.setdefault((point.link, point.request), point)
    # The best point of each request moves to the front. The sort is stable, so the ranking holds within each group.
    leading_points = set(best_by_request.values())
    return sorted(ranked_points, key=lambda point: (point.first_run, point not in leading_points))


def likeliest(points: Sequence[Point], seen: Sequence[Message], timers: Collection[Name]) -> set[Point]:
    """Return the likeliest fault at each exchange."""
    # If there are faults at the replies to a request, the faults at the request itself are skipped. They are matched
    # without their numbers: a reply is numbered among the replies with its outcome, so the numbers may differ.
    requests_with_reply_fault = {
        (point.link, point.request) for point in points if point.message[0] == "reply"
    }
    best_by_exchange: dict[object, Point] = {}
    for point in likely_first(points, seen, timers):
        side, label = point.message
        if side == "reply" or (point.link, point.request) not in requests_with_reply_fault:
            best_by_exchange.setdefault((point.link, label, point.nth), point)
    return set(best_by_exchange.values())


def in_rounds(
    points: Sequence[Point], seen: Sequence[Message], timers: Collection[Name], draws: Random | None
) -> list[tuple[int, Point]]:
    """Return each fault point with its round, in the order in which to try them.

    draws: shuffles the rounds after the first. If it is None, each round keeps the order of `likely_first`
    """
    kinds = _kinds(seen, timers)
    rounds = list[tuple[int, Point]]()
    likeliest_points = likeliest(points, seen, timers)
    for point in likely_first(points, seen, timers):
        kind = kinds.get((point.source, point.target, *point.message), _Kind.WRITE)
        if point.first_run or point.later:
            # These are slow, since they need a fresh cluster or many runs.
            round_number = Round.LAST
        elif kind is _Kind.WRITE:
            round_number = Round.FIRST if point in likeliest_points else Round.WRITES
        else:
            round_number = Round.READS if kind is _Kind.READ else Round.REST
        rounds.append((round_number, point))

    def order(entry: tuple[int, Point]) -> tuple[int, float]:
        round_number, _ = entry
        if draws and round_number != Round.FIRST:
            return round_number, draws.random()
        return round_number, 0  # The sort is stable, so these points keep their order.

    return sorted(rounds, key=order)


def with_ranks(
    repeats: Sequence[Repeat], seen: Sequence[Message], timers: Collection[Name]
) -> Iterator[Repeat]:
    """Yield the trials that seem to repeat others, each with its final rank. Lower ranks go first.

    Slow trials move behind all others. If an exchange is the last of a series or has a new statement, its likeliest
    fault moves ahead of all others, to a rank of 0 or less. points.py defines the initial ranks.
    """
    by_point = {repeat.point: repeat for repeat in repeats}
    promoted_exchanges = set[object]()
    for point in likely_first(list(by_point), seen, timers):
        repeat = by_point[point]
        exchange = (point.link, point.request, point.nth)
        if point.fault in SILENCES or point.first_run:
            # IRREGULAR is the highest rank, so adding it puts this trial behind every quick one.
            yield repeat._replace(rank=repeat.rank + IRREGULAR)
        elif repeat.rank <= LAST_OF_SERIES and point.nth > 1 and exchange not in promoted_exchanges:
            promoted_exchanges.add(exchange)
            yield repeat._replace(rank=repeat.rank - LAST_OF_SERIES)
        else:
            yield repeat


class Costs:
    """Measures how much longer than other faults those take that restart a role or wait for a timeout."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._seconds: dict[tuple[str, str], float] = {}
        self._quick_s: deque[float] = deque(maxlen=20)

    def measure(self, point: Point, seconds: float) -> None:
        if point.fault in (*SILENCES, *_KILLS):
            self._seconds[point.fault, point.link] = seconds
        else:
            self._quick_s.append(seconds)

    def delay(self, point: Point) -> int:
        """Return by how many rounds a fault comes later: one for each doubling of its time above the usual."""
        if point.fault not in (*SILENCES, *_KILLS):
            return 0
        estimate_s = self._cluster.late_s if point.fault in SILENCES else self._cluster.start_s
        usual_s = max(_CHEAP_S, 2 * statistics.median(self._quick_s or [0]))
        cost_s = self._seconds.get((point.fault, point.link), estimate_s)
        return math.ceil(math.log2(max(1, cost_s / usual_s)))


def _kinds(seen: Sequence[Message], timers: Collection[Name]) -> dict[Name, _Kind]:
    """Return the kind of each exchange name. If a name has several kinds, prefer write, then read, then idle."""
    # Only the reply tells whether an exchange has changed nothing.
    harmless_exchanges = {message.exchange for message in seen if message.harmless}
    polls = polls_in(seen)
    kinds: dict[Name, _Kind] = {}
    for message in seen:
        name = name_of(message)
        kind = _Kind.WRITE
        if message.exchange in harmless_exchanges:
            kind = _Kind.IDLE if name in polls or name in timers else _Kind.READ
        elif message.routine:
            kind = _Kind.IDLE
        elif name in timers:
            # This exchange of a timer may have written: a script that only polls looks the same as a script that takes
            # a job. So it ranks between the writes and the idle exchanges.
            kind = _Kind.READ
        kinds[name] = min(kind, kinds.get(name, kind))
    return kinds
