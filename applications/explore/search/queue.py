"""One queue for the trials of all sources.

No trial of a round begins while a source has a trial of an earlier round. In the first round, the sources go in their
given order. In later rounds they take turns, in an order that the seed draws.
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Sequence
from contextlib import AbstractContextManager
from enum import IntEnum
from random import Random
from typing import Protocol, runtime_checkable

from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.results.result import Trial

# A change of source may need a reset to a distant state, so a turn has several trials.
TURN = 6


class Round(IntEnum):
    """The rounds of the queue. A source adds to these numbers for a trial that costs much, or that promises little."""

    # Races that switch between a read and a write, and one fault at each write.
    FIRST = 0
    # Other switches at steps that conflict, and other faults at writes.
    WRITES = 1
    READS = 2
    # Handshakes, polls, slow replies and second switches.
    REST = 3
    # Trials that each need a fresh cluster, and those that earlier trials must reveal.
    LAST = 10
    # The trials that are assumed to repeat others. No delay of another trial reaches this number.
    ASSUMED = 1_000_000


# The places of trials that belong to the first round, but let other trials of that round go first.
MIDDLE_OF_FIRST_ROUND = Round.FIRST + 0.25
END_OF_FIRST_ROUND = Round.FIRST + 0.5


class Source(Protocol):
    """Plans trials and learns from them: the faults of one request, the orders of one race, the calls of one disk."""

    def due(self) -> float | None:
        """Return the round of the next trial, or None if there is none now. This runs nothing."""

    def next(self) -> Plan | None:
        """Take the next trial. Return None after other work, such as the first runs without faults."""

    def attempt(self, plan: Plan, job_attempt: Attempt | None) -> Attempt:
        """Make the first attempt at a trial, unless a job has made it already."""

    def confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        """Repeat a failed trial by means of `confirm.confirm`, and return the attempt that counts."""

    def symptoms(self, trial: Trial) -> set[object]:
        """Return what marks a failure. It is not repeated if all its symptoms have been confirmed before."""

    def learn(self, plan: Plan, attempt: Attempt) -> None:
        """Record a trial, and plan those that it reveals."""

    def working(self) -> AbstractContextManager[None]:
        """Return the block within which the search calls the other methods. It may catch errors of this source."""


@runtime_checkable
class WatchingSource(Source, Protocol):
    """A source whose confirmed failures are provisional, until a watch has shown that nothing repairs them."""

    def watch_cost_s(self, confirmed: Attempt) -> float:
        """Estimate how long `watch` takes, or return 0 if the attempt needs no watch."""

    def postpone_watch(self, confirmed: Attempt) -> None:
        """Announce a provisional failure. The search takes no trial from this source until it has called `watch`."""

    def watch(self, plan: Plan, confirmed: Attempt) -> Attempt:
        """Give the application time to repair what `confirm` has last returned. Return the attempt that counts."""


class Queue:
    """Chooses the source of the next trial. grouped: the sources that take each turn before the others"""

    def __init__(self, sources: Sequence[Source], seed: int, grouped: Sequence[Source] = ()) -> None:
        self._sources = sources
        self._seed = seed
        self._indices = {id(source): index for index, source in enumerate(sources)}
        self._grouped = {self._indices[id(source)] for source in grouped}
        self._taken = Counter[tuple[int, float]]()  # {(a source's index, a round): the trials taken}
        self._heap: list[tuple[float, int, float, int]] = []  # the keys of `_key`
        self._waiting: set[int] = set()  # the indices of the sources in the heap
        for source in sources:
            self.put(source)

    def __bool__(self) -> bool:
        return bool(self._heap)

    @property
    def has_first_round(self) -> bool:
        """Tell whether a source in the queue has a trial of the first round."""
        rounds = (self._sources[index].due() for index in self._waiting)
        return any(number is not None and number <= END_OF_FIRST_ROUND for number in rounds)

    def put(self, source: Source) -> None:
        """Add a source if it has a trial, and is not in the queue yet."""
        index = self._indices[id(source)]
        if index in self._waiting:
            return
        if key := self._key(index):
            self._waiting.add(index)
            heapq.heappush(self._heap, key)

    def take(self, before: float = math.inf) -> Source | None:
        """Remove and return the source that is due first, if that is before the given round."""
        while self._heap and self._heap[0][0] < before:
            key = heapq.heappop(self._heap)
            round_number, _, _, index = key
            self._waiting.remove(index)
            if key == self._key(index):
                self._taken[index, round_number] += 1
                return self._sources[index]
            self.put(self._sources[index])  # another source has measured a cost since
        return None

    def _key(self, index: int) -> tuple[float, int, float, int] | None:
        """Return a source's round, its turn in that round, its place in that turn and its index; or None if not due."""
        round_number = self._sources[index].due()
        if round_number is None:
            return None
        if round_number <= END_OF_FIRST_ROUND:
            return round_number, 0, 0.0, index
        turn = self._taken[index, round_number] // (TURN if round_number < Round.ASSUMED else 1)
        draw = Random(f"{self._seed}/{int(round_number)}/{index}").random()
        place = draw if index in self._grouped else 1 + draw
        return round_number, turn, place, index
