"""Draws faults in rounds, with one fault of each kind per round. The run decides when each fault starts."""

from __future__ import annotations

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

# Draws a schedule of one kind of fault. The arguments are its name, a seed, and whether to begin with a failover.
Draw = Callable[[str, int, bool], Sequence[Step]]
# The length of such a schedule, called a draft, before the system's pace stretches it. It has room for every kind.
DRAFT_S = 20.0
# How many more drafts may be drawn for a kind's first turn, as long as all faults in them are weak (`_is_weak`).
FURTHER_DRAFTS = 4
# The maximum number of draws for each of the two faults of a pair.
_MAX_DRAWS = 50
# After the first round, this share of the faults lasts as long as usual: some bugs need a lease or a session to end.
LONG_SHARE = 0.25
LONGEST_S = max(longest_s for _, _, longest_s in LENGTHS)
# A clock that is set back by this much is still behind after a restart. If the load has run for PAST_S, the clock then
# shows times that the node has already used.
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
    first_targets: the targets of the first faults, in place of the drawn ones. Only for a single kind of fault
    """

    def __init__(
        self,
        words: Sequence[str],
        seed: int,
        draw: Draw,
        pace: float,
        fail_over: str = "",
        *,
        first_targets: Sequence[str] = (),
    ) -> None:
        self._first_targets = list(first_targets)
        self.words = tuple(words)
        self._longest_s = LONGEST_S * pace
        self._rng = Random(f"{seed}/turns")
        self._faults = {
            kind: _endless_faults(kind, seed, draw, kind == fail_over) for kind in kinds_in(words)
        }
        self._pairs_with_clock_set_back: list[Pair] = []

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
        if self._first_targets:
            inject = replace(inject, target=self._first_targets.pop(0))
        return Turn(inject, min(heal.at_s - inject.at_s, self._longest_s) if long else 0.0)

    def next_pair(
        self, pair: Pair, faults: Sequence[Nemesis], *, long: Sequence[bool], nodes: int = 1
    ) -> list[Turn]:
        """Return the next two faults for a pair.

        faults: the nemesis of each of the two faults
        long:   for each of the two faults, whether it lasts for its full planned time
        nodes:  how many nodes the pair visits in a row
        """
        turns = []
        # Draw each of the two faults again and again, until it suits the pair.
        for index, kind in enumerate((pair.first, pair.second)):
            turn = self.next(kind, long=long[index])
            for _ in range(_MAX_DRAWS - 1):
                if not _is_unsuitable_for_pair(turn.inject, pair, faults, is_first=index == 0):
                    break
                turn = self.next(kind, long=long[index])
            turns.append(turn)

        # Setting the clock back a few seconds before a restart is a good test, but a drawn jump rarely does that. So if
        # a restart or a partition follows a jump on the same node, we replace the drawn jump with such a jump back.
        # We do that at most `nodes` times for a pair, which is once for each node that the pair visits.
        first_step = turns[0].inject
        takes_same_node_away = pair.on == SAME and takes_away(declared(faults[1]))
        is_jump = first_step.target.startswith(JUMP)
        if takes_same_node_away and is_jump and self._pairs_with_clock_set_back.count(pair) < nodes:
            self._pairs_with_clock_set_back.append(pair)
            options = {**first_step.options, "jump_ms": -self._rng.randint(*BACK_MS)}
            # The jump hits the leader, because the leader holds the leases.
            jump_back = replace(first_step, target=f"{JUMP}leader", options=options)
            turns[0] = replace(turns[0], inject=jump_back, earliest_s=PAST_S)
        return turns


def _endless_faults(kind: str, seed: int, draw: Draw, fail_over: bool) -> Iterator[tuple[Step, Step]]:
    """Yield the (inject, heal) steps of one kind of fault, draft after draft. Weak faults come last in each draft."""
    seeds = Random(f"{seed}/turns/{kind}")

    def next_draft(*, with_failover: bool = False) -> list[tuple[Step, Step]]:
        return pairs(draw(kind, seeds.getrandbits(63), with_failover))

    draft = next_draft(with_failover=fail_over)
    for _ in range(FURTHER_DRAFTS):
        if all(map(_is_weak, draft)):
            draft += next_draft()
    while True:
        yield from sorted(draft, key=_is_weak)
        draft = next_draft()


def _is_unsuitable_for_pair(inject: Step, pair: Pair, faults: Sequence[Nemesis], *, is_first: bool) -> bool:
    """Return whether a drawn fault is unsuitable for its pair, and should be drawn again.

    Examples are a fault with little effect (`_is_weak`), and a partition that could leave no working majority while
    the other fault of the pair loses data.
    """
    if inject.nemesis == Clock.name and is_first and takes_away(declared(faults[1])):
        return not inject.target.startswith(JUMP)
    if _is_weak((inject, inject)) or inject.target == "all-isolated":
        return True
    # "halves" affects the nodes of the minority, so a second fault on the same node leaves the majority alone.
    spares_majority = inject.target == "halves" and is_first and pair.on == SAME
    may_break_majority = inject.target in (*SPLITS, "cut-one-link") and not spares_majority
    return may_break_majority and is_fragile(*faults)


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
