"""Defines a scenario, its decorator, and the error for a step that it did not reach."""

from __future__ import annotations

import inspect
import traceback
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

# How a scenario ends nodes. "kill" is SIGKILL, and "power-off" also discards what they have not synced.
Crash = Literal["kill", "power-off"]
# The parts of Raft by which results are listed, in their order.
Topic = Literal["elections", "replication", "persistence", "snapshots", "reads", "liveness"]
Steer = Callable[[Any], Awaitable[None]]


class NotReached(Exception):
    """Raised if a step of a scenario did not happen. The message names the step.

    is_chance: whether the timing of the nodes has prevented the step, so that another attempt may reach it
    """

    def __init__(self, step: str, *, is_chance: bool = True) -> None:
        super().__init__(step)
        self.is_chance = is_chance


class RuledOut(NotReached):
    """Raised if this Raft's design makes the scenario impossible, whatever the timing. The message says why.

    is_chance: whether further attempts must show that too
    """

    def __init__(self, reason: str, *, is_chance: bool = False) -> None:
        super().__init__(reason, is_chance=is_chance)


class NotTested(NotReached):
    """Raised if the case may exist, but the system's settings or the machine keep the scenario from it.

    The message says what was seen, and what would let the scenario count.

    is_chance: whether another attempt may still reach the case
    """

    def __init__(self, reason: str, *, is_chance: bool = False) -> None:
        super().__init__(reason, is_chance=is_chance)


@dataclass(frozen=True)
class Scenario:
    """A function that steers a `RaftCluster`, with what it needs.

    summary: the first line of the function's docstring
    crash:   how `RaftCluster.crash` ends nodes; None if the scenario ends none
    prefers_disks: whether it reaches its case on more systems if it can stall their disks, but also plays without
    """

    name: str
    summary: str
    steer: Steer
    crash: Crash | None = None
    topic: Topic = "replication"
    prefers_disks: bool = False

    @classmethod
    def of(
        cls,
        steer: Steer,
        crash: Crash | None = None,
        *,
        topic: Topic = "replication",
        prefers_disks: bool = False,
    ) -> Scenario:
        """Return the scenario of a function. Raises TypeError."""
        if not inspect.iscoroutinefunction(steer):
            raise TypeError(f"the scenario {steer.__name__} is no `async def`; make it one")
        if crash not in (None, "kill", "power-off"):
            raise TypeError(
                f'the scenario {steer.__name__} has crash={crash!r}; expected "kill" or "power-off"'
            )
        summary = (inspect.getdoc(steer) or "").partition("\n")[0]
        return cls(steer.__name__.replace("_", "-"), summary, steer, crash, topic, prefers_disks)

    def located(self, miss: NotReached) -> NotReached:
        """Add the line to a step that a user's scenario has missed, since several steps may have the same name."""
        if isinstance(miss, (RuledOut, NotTested)):
            return miss
        for frame, line in traceback.walk_tb(miss.__traceback__):
            if marked(self.steer) and frame.f_code is self.steer.__code__:
                file = Path(frame.f_code.co_filename).name
                return NotReached(f"{miss} ({file}:{line})", is_chance=miss.is_chance)
        return miss


def raft_scenario(*, crash: Crash | None = None) -> Callable[[Steer], Steer]:
    """Mark a function as a scenario, so that `--nemesis=FILE.py:function` plays it.

        @crosswind.raft_scenario()
        async def leader_is_cut_off(raft: crosswind.RaftCluster) -> None:
            raft.isolate(raft.initial_leader)
            await raft.elect(*raft.initial_followers)

    crash: how `raft.crash` ends nodes. A scenario without it cannot end any
    """

    def mark(steer: Steer) -> Steer:
        # The function stays a function, so that it is loaded and named like a user's other code.
        vars(steer)["raft_scenario"] = Scenario.of(steer, crash)
        return steer

    return mark


def marked(thing: object) -> Scenario | None:
    """Return the scenario of a function that `raft_scenario` has marked, or None for anything else."""
    return vars(thing).get("raft_scenario") if inspect.isfunction(thing) else None
