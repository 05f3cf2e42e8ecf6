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
from typing import Protocol

from crosswind.harness.explore.running.attempt import Attempt, Plan
from crosswind.reports.exploration.result import Trial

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


class Source(Protocol):
    """Plans trials and learns from them: the faults of one request, the orders of one race, the calls of one disk."""

    def due(self) -> int | None:
        """Return the round of the next trial, or None if there is none now. This runs nothing."""

    def next(self) -> Plan | None:
        """Take the next trial. Return None after other work, such as the first runs without faults."""

    def attempt(self, plan: Plan, made: Attempt | None) -> Attempt:
        """Make the first attempt at a trial. made: the attempt of a job, if there was one"""

    def confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        """Repeat a failed trial by means of `confirm.confirm`, and return the attempt that counts."""

    def symptoms(self, trial: Trial) -> set[object]:
        """Return what marks a failure. It is not repeated if all its symptoms have been confirmed before."""

    def learn(self, plan: Plan, made: Attempt) -> None:
        """Record a trial, and plan those that it reveals."""

    def working(self) -> AbstractContextManager[None]:
        """Return the block within which the search calls the other methods. It may catch errors of this source."""


class Queue:
    """Chooses the source of the next trial."""

    def __init__(self, sources: Sequence[Source], seed: int) -> None:
        self._sources = sources
        self._seed = seed
        self._places = {id(it): place for place, it in enumerate(sources)}
        self._taken = Counter[tuple[int, int]]()
        self._heap: list[tuple[int, int, float, int]] = []
        self._waiting: set[int] = set()
        for source in sources:
            self.put(source)

    def put(self, source: Source) -> None:
        """Add a source if it has a trial, and is not in the queue yet."""
        place = self._places[id(source)]
        if place not in self._waiting and (key := self._key(place)):
            self._waiting.add(place)
            heapq.heappush(self._heap, key)

    def take(self, before: float = math.inf) -> Source | None:
        """Remove and return the source that is due first, if that is before the given round."""
        while self._heap and self._heap[0][0] < before:
            key = heapq.heappop(self._heap)
            self._waiting.remove(place := key[-1])
            if key == self._key(place):
                self._taken[place, key[0]] += 1
                return self._sources[place]
            self.put(self._sources[place])  # another source has measured a cost since
        return None

    def _key(self, place: int) -> tuple[int, int, float, int] | None:
        number = self._sources[place].due()
        if number is None:
            return None
        if number == Round.FIRST:
            return number, 0, 0.0, place
        turn = self._taken[place, number] // (TURN if number < Round.ASSUMED else 1)
        return number, turn, Random(f"{self._seed}/{number:d}/{place}").random(), place
