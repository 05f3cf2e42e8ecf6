"""Runs a system's own maintenance actions, such as compaction or a leadership transfer, alongside the faults."""

from __future__ import annotations

import asyncio
import itertools
import traceback
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Protocol

from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, Window, bursts, draw_pick, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import never_injected
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Evidence, Facts, Range, Setting, Step, Text
from crosswind.nemesis.operator.restart import NotRestarted, Restart
from crosswind.nemesis.own import CanRunUserCode
from crosswind.nemesis.targets import aimed_at, drawn

# Several actions for each other fault, so that some of them are interrupted.
LENGTHS = ((1, 0.05, 0.15),)
GAP_S = (0.02, 0.1)
# An action that restarts a node is followed by as much time as a kill is.
RESTART_GAP_S = 2.0
ACTION_S = 30.0
# The number of each step that runs in the background of a run's schedule.
BACKGROUND = -1


class CanMaintain(CanRunUserCode, Protocol):
    def actions(self) -> Mapping[str, tuple[Callable[..., Any], Sequence[str]]]:
        """Return {action's name: (its function, the names of its parameters)}.

        The possible parameters are "node", "leader", "nodes", "rng" and "restart".
        """

    def is_refusal(self, error: Exception) -> bool:
        """Return whether an exception means that the system refused or did not answer."""


class Maintenance(BaseNemesis):
    """The nemesis that runs a system's maintenance actions. An inject starts one, and its heal waits for the result.

    actions:    the names of the actions to plan
    restarting: the names of the actions that take the argument `restart`
    roles:      {action: the roles that its argument `node` may have}; by default any
    """

    name = "maintenance"
    about = About("runs the actions that a system names, such as compacting", "the action succeeded")
    does = Does(set(), restarts=True, hunt_weight=5)
    needs = frozenset({"maintenance"})
    aimable = True
    # action: "" stands for the system's actions in turn
    options = {"action": Text(), "pick": PICK, "seed": Range(0, 2**32)}

    def __init__(
        self,
        actions: Sequence[str] = ("",),
        restarting: Collection[str] = (),
        roles: Mapping[str, Collection[str]] | None = None,
    ) -> None:
        self._actions = actions
        self._restarting = restarting
        self._roles = roles or {}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, GAP_S)
        names: Iterator[str] = (
            name for _ in itertools.count() for name in rng.sample(self._actions, len(self._actions))
        )
        if self._restarting:
            turns = dict(self._spaced(windows, names))
            windows = list(turns)
            names = iter(turns.values())
        return steps(
            self.name,
            first,
            windows,
            self.targets * len(windows),
            lambda: {"action": next(names), "pick": draw_pick(rng), "seed": rng.randrange(2**32)},
        )

    def _spaced(self, windows: Sequence[Window], names: Iterator[str]) -> Iterator[tuple[Window, str]]:
        """Assign an action to each time window, skipping the windows that come right after a restart."""
        free_s = 0.0
        for window in windows:
            if window[0] >= free_s:
                yield window, (name := next(names))
                free_s = window[1] + RESTART_GAP_S * (name in self._restarting)

    async def inject(self, cluster: CanMaintain, step: Step) -> Evidence:
        # Actions never overlap, not even with one that runs in the background.
        if step.number != BACKGROUND and isinstance(
            other := in_force(cluster).injected.get(BACKGROUND), asyncio.Task
        ):
            await asyncio.wait([other])
        actions = cluster.actions()
        name = step.options["action"] or list(actions)[step.number % len(actions)]
        force = in_force(cluster)
        if name not in actions:
            said = f"the system has no action {name}; it has {', '.join(actions)}"
            force.injected[step.number] = evidence = Evidence(False, (), said, {"action": name, "bug": said})
            return evidence
        function, takes = actions[name]
        chosen = await _choose(cluster, step, takes, self._roles.get(name, ()))
        if lacking := [word for word, nodes in chosen.items() if not nodes]:
            said = f"{name} was skipped: no {lacking[0]} was available for it"
            force.injected[step.number] = evidence = Evidence(False, (), said, {"action": name})
            return evidence
        given = {word: cluster.node(nodes[0]) for word, nodes in chosen.items()}
        given |= {"nodes": list(map(cluster.node, cluster.nodes)), "rng": Random(step.options["seed"])}
        given["restart"] = restart = Restart(cluster, step.number)
        hit = tuple(nodes[0] for nodes in chosen.values()) or tuple(cluster.nodes)
        action = partial(function, **{word: given[word] for word in takes})
        force.injected[step.number] = asyncio.create_task(_run(cluster, name, action, hit, restart))
        return Evidence(False, hit, f"{name} has started", {"action": name})

    async def heal(self, cluster: CanMaintain, step: Step) -> Evidence:
        begun: Evidence | asyncio.Task[Evidence]
        begun = in_force(cluster).injected.get(step.number, never_injected())
        try:
            return begun if isinstance(begun, Evidence) else await begun
        finally:
            in_force(cluster).injected.pop(step.number, None)


def in_background(actions: Mapping[str, tuple[object, Sequence[str]]]) -> list[str]:
    """Return the actions that may leave the system serving: all but restarts and handovers from the leader."""
    return [
        name
        for name, (_, takes) in actions.items()
        if "restart" not in takes and not {"leader", "node"} <= set(takes)
    ]


async def _choose(
    cluster: CanMaintain, step: Step, takes: Sequence[str], roles: Collection[str]
) -> dict[str, tuple[str, ...]]:
    """Choose the nodes for the action's parameters `leader` and `node`, if the action has them.

    Do not wait for a suitable node, since waiting would delay other faults.
    """
    leader = await cluster.leader() if "leader" in takes else None
    absent = {*in_force(cluster).silenced, leader}
    absent |= {node for node in cluster.nodes if roles and cluster.roles[node] not in roles}
    others = [node for node in aimed_at(cluster, step.aim) if node not in absent]
    chosen = {"leader": (leader,) if leader else (), "node": drawn(others, step.options["pick"], 1)}
    return {word: nodes for word, nodes in chosen.items() if word in takes}


async def _run(
    cluster: CanMaintain, name: str, action: Callable[[], Any], nodes: tuple[str, ...], restart: Restart
) -> Evidence:
    facts: Facts = {"action": name}
    silenced = in_force(cluster).watch()
    try:
        async with restart.within(ACTION_S):
            result = await cluster.call(action)
    except NotRestarted:
        raise
    except Exception as error:
        kind = type(error).__name__
        why = " ".join(f"{kind}: {error}".split())[:200].removesuffix(":")
        if cluster.is_refusal(error) or set(nodes) & set(restart.others(silenced())):
            return Evidence(False, nodes, f"{name} did not succeed: {why}", facts)
        frames = traceback.extract_tb(error.__traceback__)
        frame = next((frame for frame in frames if frame.name == name), frames[-1])
        said = (
            f"the action {name} raised {why} ({Path(frame.filename).name}, line {frame.lineno}); correct it or,"
            f" if the system only refused, add {kind} to `uncertain`"
        )
        return Evidence(False, nodes, said, facts | {"bug": said})
    if result is False:
        return Evidence(False, nodes, f"{name} returned False", facts)
    detail = f": {result:.200}" if isinstance(result, str) and result else ""
    if restart.restarted:
        facts["restarted"] = restart.restarted
        detail = detail or f": it restarted {', '.join(restart.restarted)}"
    return Evidence(True, nodes, f"{name} succeeded{detail}", facts)
