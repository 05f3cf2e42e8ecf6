"""The store's switches, and combinations of them that cover each pair of values."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import combinations, product
from random import Random

# {a switch: its value}. A switch that is left out has the first of its values.
Design = Mapping[str, str]
_Pair = tuple[tuple[str, str], tuple[str, str]]

SWITCHES: dict[str, tuple[str, ...]] = {
    # When a new leader appends an empty entry.
    "first-entry": ("at-once", "after-heartbeat", "none"),
    # The most entries in a message. 0 is no limit.
    "batch": ("0", "1", "4"),
    # next-term:    the request proposes the next term. A voter that is already in it refuses, and a grant repeats it
    # voters-term:  the same request. A voter in that term grants it too, and each reply has the voter's own term
    # current-term: the request has the candidate's own term, and the reply the voter's
    "pre-vote": ("off", "next-term", "voters-term", "current-term"),
    # Reads are entries, or the leader confirms its term for them, or it refuses them and only followers serve them.
    "reads": ("log", "read-index", "redirected"),
    "connections": ("kept", "per-call"),
    # Whether a leader calls a follower again before the last call has ended.
    "sending": ("serial", "concurrent"),
    "check-quorum": ("false", "true"),
    "snapshots": ("false", "true"),
}
_ALL_PAIRS: set[_Pair] = {
    ((switch, value), (other, other_value))
    for switch, other in combinations(SWITCHES, 2)
    for value, other_value in product(SWITCHES[switch], SWITCHES[other])
}
# Each design costs a command of several minutes. So the search tries this many changes before it adds a design.
_CHANGES_PER_SIZE = 1500


def draw_designs(seed: int) -> list[Design]:
    """Return a few designs, in which each value of each switch meets each value of every other switch."""
    rng = Random(seed)
    lengths = sorted(map(len, SWITCHES.values()))
    designs = [_draw_design(rng) for _ in range(lengths[-1] * lengths[-2])]
    while True:
        for _ in range(_CHANGES_PER_SIZE):
            pairs = uncovered_pairs(designs)
            if not pairs:
                return designs
            designs = _with_pair(designs, rng.choice(sorted(pairs)), rng)
        designs.append(_draw_design(rng))


def uncovered_pairs(designs: Sequence[Design]) -> set[_Pair]:
    return _ALL_PAIRS.difference(*(combinations(design.items(), 2) for design in designs))


def _draw_design(rng: Random) -> Design:
    return {switch: rng.choice(values) for switch, values in SWITCHES.items()}


def _with_pair(designs: list[Design], pair: _Pair, rng: Random) -> list[Design]:
    """Give a pair of values to the design that loses the fewest other pairs by it."""
    variants = [
        [*designs[:position], {**design, **dict(pair)}, *designs[position + 1 :]]
        for position, design in enumerate(designs)
    ]
    rng.shuffle(variants)
    return min(variants, key=lambda variant: len(uncovered_pairs(variant)))
