"""Draws faults in rounds, with one fault of each kind per round. The run decides when each fault starts."""

from __future__ import annotations

import itertools
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from random import Random

from crosswind.nemesis.bursts import LENGTHS, pairs
from crosswind.nemesis.does import declared
from crosswind.nemesis.nemesis import Nemesis, Step
from crosswind.nemesis.network.partition import Partition
from crosswind.nemesis.network.splits import SPLITS
from crosswind.nemesis.pairs import SAME, Pair, is_fragile, kinds_in, takes_away
from crosswind.nemesis.process.clock import JUMP, JUMP_WEIGHTS, Clock

# Draws a schedule of one kind of fault: (its word, a seed, whether to begin with a failover).
Draw = Callable[[str, int, bool], Sequence[Step]]
# The length of such a schedule, before the system's pace. It has room for every kind.
DRAFT_S = 20.0
# So many more are drawn for a kind's first turn, while all faults are poor examples of it.
FURTHER_DRAFTS = 4
# So many faults are drawn for a half of a pair, at most.
_MOST_DRAWS = 50
# After the first round, this share of the faults lasts as long as usual: some bugs need a lease or a session to end.
LONG_SHARE = 0.25
LONGEST_S = max(high for _, _, high in LENGTHS)
# A clock that is set back so far is still behind after a restart, and shows times that the node has already used,
# if the load has run for PAST_S.
BACK_MS = (4_000, 5_500)
PAST_S = 3.5


@dataclass(frozen=True, slots=True)
class Turn:
    """One fault in the sequence that `Turns` produces.

    least_s:    the fault's minimum duration, even if it takes effect sooner
    earliest_s: the fault's earliest start, in seconds after the load began
    """

    inject: Step
    least_s: float = 0.0
    earliest_s: float = 0.0


class Turns:
    """The endless sequence of faults for one run, in rounds with one fault of each kind.

    words:     the names of the fault kinds and of the pairs, in the order of the first round
    pace:      the factor by which durations are stretched, as in the run's plan
    fail_over: the kind whose first fault must hit the leader; "" for none
    """

    def __init__(self, words: Sequence[str], seed: int, draw: Draw, pace: float, fail_over: str = "") -> None:
        self.words = tuple(words)
        self._longest_s = LONGEST_S * pace
        self._rng = Random(f"{seed}/turns")
        self._faults = {word: _faults(word, seed, draw, word == fail_over) for word in kinds_in(words)}
        self._were_set_back: list[Pair] = []

    def rounds(self) -> Iterator[list[str]]:
        """Yield the list of fault kinds for each round, forever. Every round after the first is shuffled."""
        yield list(self.words)
        while True:
            yield self._rng.sample(self.words, len(self.words))

    def is_long(self) -> bool:
        """Decide at random whether a fault lasts for its full planned time, even if it takes effect sooner.

        This choice applies only after the first round.
        """
        return self._rng.random() < LONG_SHARE

    def next(self, word: str, *, long: bool) -> Turn:
        """Return the next fault of the kind named `word`. If `long` is true, it lasts for its full planned time."""
        inject, heal = next(self._faults[word])
        return Turn(inject, min(heal.at_s - inject.at_s, self._longest_s) if long else 0.0)

    def next_pair(
        self, pair: Pair, faults: Sequence[Nemesis], *, long: Sequence[bool], nodes: int = 1
    ) -> list[Turn]:
        """Return the next two faults for a pair.

        faults: the nemesis of each of the two faults
        long:   for each of the two faults, whether it lasts for its full planned time
        nodes:  how many nodes the pair visits in a row
        """
        halves = []
        for at, word in enumerate(pair[:2]):
            drawn = [self.next(word, long=long[at])]
            while len(drawn) < _MOST_DRAWS and _is_poor_half(drawn[-1].inject, pair, faults, is_first=not at):
                drawn.append(self.next(word, long=long[at]))
            halves.append(drawn[-1])
        first = halves[0].inject
        # Few drawn jumps go back, and fewer by the right time. So a restart or a cut meets such a jump first.
        is_away = pair.on == SAME and takes_away(declared(faults[1]))
        if is_away and first.target.startswith(JUMP) and self._were_set_back.count(pair) < nodes:
            self._were_set_back.append(pair)
            options = {**first.options, "jump_ms": -self._rng.randint(*BACK_MS)}
            back = replace(first, target=f"{JUMP}leader", options=options)  # the leader holds the leases
            halves[0] = replace(halves[0], inject=back, earliest_s=PAST_S)
        return halves


def _faults(word: str, seed: int, draw: Draw, fail_over: bool) -> Iterator[tuple[Step, Step]]:
    seeds = Random(f"{seed}/turns/{word}")
    drafts = (pairs(draw(word, seeds.getrandbits(63), fail_over and not at)) for at in itertools.count())
    first = list(next(drafts))
    for _ in range(FURTHER_DRAFTS):
        first += next(drafts) if all(map(_is_weak, first)) else ()
    for draft in itertools.chain([first], drafts):
        yield from sorted(draft, key=_is_weak)


def _is_poor_half(inject: Step, pair: Pair, faults: Sequence[Nemesis], *, is_first: bool) -> bool:
    """Return whether a drawn fault is unsuitable for its pair, and should be drawn again.

    Examples are a fault with little effect (`_is_weak`), and a partition that could leave no working majority while
    the other fault of the pair loses data.
    """
    if inject.nemesis == Clock.name and is_first and takes_away(declared(faults[1])):
        return not inject.target.startswith(JUMP)
    is_minority = inject.target == "halves" and is_first and pair.on == SAME
    is_wide = inject.target in (*SPLITS, "cut-one-link") and not is_minority
    return _is_weak((inject, inject)) or inject.target == "all-isolated" or (is_wide and is_fragile(*faults))


def _is_weak(fault: tuple[Step, Step]) -> bool:
    """Return whether a fault has too little effect to be the only fault of its kind in a run.

    There are three such faults. A drifting clock gains only milliseconds during one fault. A slow disk fails no
    request. A partition that cuts off the clients does not affect the nodes.
    """
    inject, _ = fault
    if inject.nemesis == Clock.name:
        return inject.target not in JUMP_WEIGHTS
    if inject.nemesis == "disk":
        return inject.target == "slow"
    return inject.nemesis == Partition.name and "clients" in inject.target
