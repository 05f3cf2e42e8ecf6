"""Draws when faults happen: in short bursts with pauses between them.

Short bursts found bugs four to five times sooner than long, regular ones. The lengths of the bursts vary around the
election timeout (300-600 ms). A fault has different effects if it ends before, at or after that timeout.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any

from crosswind.nemesis.nemesis import Range, Step

# A kind of burst: its weight, its shortest and its longest length in seconds.
Length = tuple[int, float, float]
Window = tuple[float, float]

LENGTHS: tuple[Length, ...] = ((2, 0.3, 0.7), (7, 0.7, 1.8), (2, 1.8, 2.8))
FIRST_S = (0.8, 1.2)
GAP_S = (0.7, 1.5)
SHORTEST_S = 0.7
# A fault of the leader that lasts this long forces a failover. It is twice the longest election timeout.
FAILOVER_S = 1.2
PICK = Range(0.0, 0.999)
# The load goes on for this long after the last heal.
CALM_AT_END_S = 0.5


def bursts(
    rng: Random,
    time_limit_s: float,
    lengths: Sequence[Length] = LENGTHS,
    gap_s: Window = GAP_S,
    shortest_s: float = SHORTEST_S,
    *,
    fail_over: bool = False,
) -> list[Window]:
    """Draw the (inject, heal) times of the bursts, in seconds after the load began. They are sorted and do not overlap.

    lengths:    the kinds of burst, each as (weight, shortest length, longest length)
    gap_s:      the shortest and the longest pause between two bursts
    shortest_s: if the last burst does not fit into the run, it is shortened, but not below this length
    fail_over:  whether the first burst must last at least FAILOVER_S
    """
    windows: list[Window] = []
    end_s = time_limit_s - CALM_AT_END_S
    at_s = rng.uniform(*FIRST_S)
    while True:
        _, low_s, high_s = rng.choices(lengths, [weight for weight, _, _ in lengths])[0]
        length_s = rng.uniform(low_s, high_s)
        min_length_s = FAILOVER_S if fail_over and not windows else 0.0
        length_s = max(length_s, min_length_s)
        # Stop when neither this burst nor its shortest allowed form fits before the end.
        if at_s + min(length_s, shortest_s) > end_s:
            return windows
        heal_s = min(at_s + length_s, end_s)
        windows.append((round(at_s, 3), round(heal_s, 3)))
        at_s = heal_s + rng.uniform(*gap_s)


def choose(rng: Random, weights: Mapping[str, int], count: int, always: Sequence[str] = ()) -> list[str]:
    """Draw a target for each of `count` bursts, by weight.

    If there are at least three bursts, the result includes every target in `always`.
    """
    targets = rng.choices(list(weights), list(weights.values()), k=count)
    if count >= 3:
        for target, index in zip(always, rng.sample(range(count), len(always)), strict=True):
            targets[index] = target
    return targets


def leader_first(targets: Sequence[str], leader: str = "leader") -> list[str]:
    """Return the targets with `leader` moved to the front.

    If `leader` is not among them, it replaces another target. It replaces "all" only if there is no other choice.
    """
    # False sorts first, so this prefers the leader, and then any target other than "all".
    replaced_target = min(targets, key=lambda target: (target != leader, target == "all"))
    others = list(targets)
    others.remove(replaced_target)
    return [leader, *others]


def draw_pick(rng: Random) -> float:
    """Draw the number in [0, 1) with which nemesis.targets chooses among candidate nodes.

    The number has only three digits, to keep schedules readable.
    """
    return rng.randrange(1000) / 1000


def steps(
    nemesis: str,
    first: int,
    windows: Sequence[Window],
    targets: Sequence[str],
    options: Callable[[], dict[str, Any]],
) -> list[Step]:
    """Return an inject step and a heal step for each time window, numbered from `first`.

    options: a function that draws the options of one fault
    """
    planned_steps = []
    for number, ((inject_s, heal_s), target) in enumerate(zip(windows, targets, strict=True), first):
        drawn_options = options()
        planned_steps.append(Step(number, inject_s, nemesis, "inject", target, drawn_options))
        planned_steps.append(Step(number, heal_s, nemesis, "heal", target, drawn_options))
    return planned_steps


def pairs(steps: Sequence[Step]) -> list[tuple[Step, Step]]:
    """Pair each inject with its heal."""
    heals = {step.number: step for step in steps if step.action == "heal"}
    return [(step, heals[step.number]) for step in steps if step.action == "inject"]
