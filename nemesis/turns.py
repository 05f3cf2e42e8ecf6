"""Draws faults that take turns: one of each kind, and then again. Their times are left to the run."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from random import Random

from crosswind.nemesis.bursts import LENGTHS, pairs
from crosswind.nemesis.nemesis import Step
from crosswind.nemesis.network.partition import Partition
from crosswind.nemesis.process.clock import JUMP_WEIGHTS, Clock

# Draws a schedule of one kind of fault: (its word, a seed, whether to begin with a failover).
Draw = Callable[[str, int, bool], Sequence[Step]]
# The length of such a schedule, before the system's pace. It has room for every kind.
DRAFT_S = 20.0
# So many more are drawn for a kind's first turn, while all faults are poor examples of it.
FURTHER_DRAFTS = 4
# After the first round, this share of the faults lasts as long as usual: some bugs need a lease or a session to end.
LONG_SHARE = 0.25
LONGEST_S = max(high for _, _, high in LENGTHS)


@dataclass(frozen=True, slots=True)
class Turn:
    """One fault. least_s: it lasts so long even if it has had its effect sooner"""

    inject: Step
    least_s: float = 0.0


class Turns:
    """The faults of one run, without end.

    words: the kinds, in the order of the first round. pace: as a plan's
    fail_over: the kind whose first fault is to hit the leader; "": none
    """

    def __init__(self, words: Sequence[str], seed: int, draw: Draw, pace: float, fail_over: str = "") -> None:
        self.words = tuple(words)
        self._longest_s = LONGEST_S * pace
        self._rng = Random(f"{seed}/turns")
        self._faults = {word: _faults(word, seed, draw, word == fail_over) for word in words}

    def rounds(self) -> Iterator[list[str]]:
        """Yield the kinds in the given order, and then in ever other orders."""
        yield list(self.words)
        while True:
            yield self._rng.sample(self.words, len(self.words))

    def is_long(self) -> bool:
        """Draw whether a fault of a later round lasts as long as usual."""
        return self._rng.random() < LONG_SHARE

    def next(self, word: str, *, long: bool) -> Turn:
        """Return the next fault of a kind. long: it lasts as long as it would in a drawn schedule"""
        inject, heal = next(self._faults[word])
        return Turn(inject, min(heal.at_s - inject.at_s, self._longest_s) if long else 0.0)


def _faults(word: str, seed: int, draw: Draw, fail_over: bool) -> Iterator[tuple[Step, Step]]:
    seeds = Random(f"{seed}/turns/{word}")
    drafts = (pairs(draw(word, seeds.getrandbits(63), fail_over and not at)) for at in itertools.count())
    first = [*next(drafts)]
    for _ in range(FURTHER_DRAFTS):
        first += next(drafts) if all(map(_is_weak, first)) else ()
    for draft in itertools.chain([first], drafts):
        yield from sorted(draft, key=_is_weak)


def _is_weak(fault: tuple[Step, Step]) -> bool:
    """Return whether a fault is a poor example of its kind, for a run that may have time for only one.

    A clock that drifts gains only milliseconds in one turn, a slow disk refuses nothing, and a cut of the clients
    leaves the nodes alone.
    """
    inject, _ = fault
    if inject.nemesis == Clock.name:
        return inject.target not in JUMP_WEIGHTS
    if inject.nemesis == "disk":
        return inject.target == "slow"
    return inject.nemesis == Partition.name and "clients" in inject.target
