"""The base class with the code that most nemeses share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from typing import Any, Literal

from crosswind.nemesis.bursts import (
    GAP_S,
    LENGTHS,
    PICK,
    SHORTEST_S,
    Length,
    bursts,
    choose,
    draw_pick,
    steps,
)
from crosswind.nemesis.does import UNDECLARED, About, Does
from crosswind.nemesis.evidence import never_injected
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Choices, Evidence, Setting, Step


class BaseNemesis:
    """The base class that gives a nemesis its defaults. A subclass adds `name`, `does`, `inject`, and `undo` or `heal`.

    aimable: whether Step.aim can limit the fault to a role or node, so that users may write "kill:api"
    weights: {target: its relative probability in `plan`}. `targets` defaults to the keys of this mapping
    lengths, gap_s, shortest_s: the timing of the bursts of faults that `plan` generates
    """

    name: str
    about = About()
    does: Does = UNDECLARED
    needs: frozenset[str] = frozenset()
    target_needs: Mapping[str, frozenset[str]] = {}
    on: Literal["nodes", "workers"] = "nodes"
    min_nodes = 1
    min_time_s = 3.0
    targets: tuple[str, ...] = ("one",)
    options: Mapping[str, Choices] = {"pick": PICK}
    checkers: tuple[str, ...] = ()
    aimable = False
    weights: Mapping[str, int] = {"one": 1}
    lengths: Sequence[Length] = LENGTHS
    gap_s = GAP_S
    shortest_s = SHORTEST_S

    def __init_subclass__(cls) -> None:
        if "weights" in vars(cls) and "targets" not in vars(cls):
            cls.targets = tuple(cls.weights)

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, self.lengths, self.gap_s, self.shortest_s)
        targets = choose(rng, self.weights, len(windows))
        return steps(self.name, first, windows, targets, lambda: self.draw_options(rng))

    def draw_options(self, rng: Random) -> dict[str, Any]:
        """Draw the `options` of one fault."""
        return {"pick": draw_pick(rng)}

    async def heal(self, cluster: Any, step: Step) -> Evidence:
        """Undo the fault if `inject` has stored its state in InForce.injected.

        If `undo` raises an error, that state stays stored.
        """
        injected = in_force(cluster).injected
        if step.number not in injected:
            return never_injected()
        evidence = await self.undo(cluster, step, injected[step.number])
        del injected[step.number]
        return evidence

    async def undo(self, cluster: Any, step: Step, note: Any, /) -> Evidence:
        """End the fault, and return its final evidence. `note` is the state that `inject` has stored."""
        raise NotImplementedError
