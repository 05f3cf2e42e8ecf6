"""Runs a system's own maintenance actions, such as compaction or a leadership transfer, alongside the faults."""

from __future__ import annotations

import asyncio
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

# The bursts are short, so that several actions run for each other fault, and some of them are interrupted.
LENGTHS = ((1, 0.05, 0.15),)
GAP_S = (0.02, 0.1)
# The pause after an action that restarts a node. It is as long as the pause after a kill.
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
    # If "action" is "", the system's actions take turns.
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
        names = self._shuffled_forever(rng)
        if self._restarting:
            action_by_window = dict(self._spaced(windows, names))
            windows = list(action_by_window)
            names = iter(action_by_window.values())
        return steps(
            self.name,
            first,
            windows,
            self.targets * len(windows),
            lambda: {"action": next(names), "pick": draw_pick(rng), "seed": rng.randrange(2**32)},
        )

    def _shuffled_forever(self, rng: Random) -> Iterator[str]:
        """Yield the names of all actions again and again, each time in a new random order."""
        while True:
            yield from rng.sample(self._actions, len(self._actions))

    def _spaced(self, windows: Sequence[Window], names: Iterator[str]) -> Iterator[tuple[Window, str]]:
        """Assign an action to each time window, skipping the windows that come right after a restart."""
        earliest_s = 0.0
        for start_s, end_s in windows:
            if start_s < earliest_s:
                continue
            name = next(names)
            yield (start_s, end_s), name
            earliest_s = end_s
            if name in self._restarting:
                earliest_s += RESTART_GAP_S

    async def inject(self, cluster: CanMaintain, step: Step) -> Evidence:
        """Start the step's action as a task. If the action cannot run, store and return evidence that says why."""
        active_faults = in_force(cluster)
        # Actions never overlap, not even with one that runs in the background.
        background_action = active_faults.injected.get(BACKGROUND)
        if step.number != BACKGROUND and isinstance(background_action, asyncio.Task):
            await asyncio.wait([background_action])

        actions = cluster.actions()
        # A step that names no action takes the next one in turn.
        name = step.options["action"] or list(actions)[step.number % len(actions)]
        if name not in actions:
            message = f"the system has no action {name}; it has {', '.join(actions)}"
            evidence = Evidence(False, (), message, {"action": name, "bug": message})
            active_faults.injected[step.number] = evidence
            return evidence

        function, parameters = actions[name]
        nodes_by_parameter = await _choose(cluster, step, parameters, self._roles.get(name, ()))
        unfilled_parameters = [parameter for parameter, nodes in nodes_by_parameter.items() if not nodes]
        if unfilled_parameters:
            message = f"{name} was skipped: no {unfilled_parameters[0]} was available for it"
            evidence = Evidence(False, (), message, {"action": name})
            active_faults.injected[step.number] = evidence
            return evidence

        # Offer every possible argument. The action gets only those that it names as parameters.
        restart = Restart(cluster, step.number)
        arguments = {parameter: cluster.node(nodes[0]) for parameter, nodes in nodes_by_parameter.items()}
        arguments["nodes"] = [cluster.node(node) for node in cluster.nodes]
        arguments["rng"] = Random(step.options["seed"])
        arguments["restart"] = restart
        action = partial(function, **{parameter: arguments[parameter] for parameter in parameters})
        affected_nodes = tuple(nodes[0] for nodes in nodes_by_parameter.values()) or tuple(cluster.nodes)
        active_faults.injected[step.number] = asyncio.create_task(
            _run(cluster, name, action, affected_nodes, restart)
        )
        # Nothing is proven yet. The heal waits for the task, and returns the real evidence.
        return Evidence(False, affected_nodes, f"{name} has started", {"action": name})

    async def heal(self, cluster: CanMaintain, step: Step) -> Evidence:
        """Wait for the step's action to end, if one was started, and return its evidence."""
        injected = in_force(cluster).injected
        result: Evidence | asyncio.Task[Evidence] = injected.get(step.number, never_injected())
        try:
            return result if isinstance(result, Evidence) else await result
        finally:
            injected.pop(step.number, None)


def in_background(actions: Mapping[str, tuple[object, Sequence[str]]]) -> list[str]:
    """Return the actions that can run in the background of other faults, because they may leave the system serving.

    This excludes actions that restart a node, and those that take both `leader` and `node`, such as a handover.
    """
    return [
        name
        for name, (_, parameters) in actions.items()
        if "restart" not in parameters and not {"leader", "node"} <= set(parameters)
    ]


async def _choose(
    cluster: CanMaintain, step: Step, parameters: Sequence[str], roles: Collection[str]
) -> dict[str, tuple[str, ...]]:
    """Choose the nodes for the action's parameters `leader` and `node`, if the action has them.

    Return {parameter: a tuple with its node, or () if no node is suitable}. Do not wait for a suitable node, since
    waiting would delay other faults.
    roles: the roles that `node` may have; empty for any
    """
    leader = await cluster.leader() if "leader" in parameters else None
    # `node` must be running, and must differ from `leader`.
    excluded_nodes = {*in_force(cluster).silenced, leader}
    if roles:
        excluded_nodes |= {node for node in cluster.nodes if cluster.roles[node] not in roles}
    candidates = [node for node in aimed_at(cluster, step.aim) if node not in excluded_nodes]
    nodes_by_parameter = {
        "leader": (leader,) if leader else (),
        "node": drawn(candidates, step.options["pick"], 1),
    }
    return {parameter: nodes for parameter, nodes in nodes_by_parameter.items() if parameter in parameters}


async def _run(
    cluster: CanMaintain, name: str, action: Callable[[], Any], nodes: tuple[str, ...], restart: Restart
) -> Evidence:
    """Run an action, and return its evidence.

    An exception counts as a bug of the action, unless the system has refused or another fault has hit one of `nodes`.
    """
    facts: Facts = {"action": name}
    # `watch` returns a function that lists the nodes that were paused or down at any time since this line.
    get_silenced_nodes = in_force(cluster).watch()
    try:
        async with restart.within(ACTION_S):
            result = await cluster.call(action)
    except NotRestarted:
        raise
    except Exception as error:
        error_type = type(error).__name__
        reason = " ".join(f"{error_type}: {error}".split())[:200].removesuffix(":")
        # `others` drops the action's own restarts from the nodes that were paused or down meanwhile.
        is_hit_by_other_fault = set(nodes) & set(restart.others(get_silenced_nodes()))
        if cluster.is_refusal(error) or is_hit_by_other_fault:
            return Evidence(False, nodes, f"{name} did not succeed: {reason}", facts)
        # Name a line in the action's own function if possible, and otherwise the line that raised.
        frames = traceback.extract_tb(error.__traceback__)
        frame = next((frame for frame in frames if frame.name == name), frames[-1])
        message = (
            f"the action {name} raised {reason} ({Path(frame.filename).name}, line {frame.lineno}); correct it or,"
            f" if the system only refused, add {error_type} to `uncertain`"
        )
        return Evidence(False, nodes, message, facts | {"bug": message})

    if result is False:
        return Evidence(False, nodes, f"{name} returned False", facts)
    detail = f": {result:.200}" if isinstance(result, str) and result else ""
    if restart.restarted:
        facts["restarted"] = restart.restarted
        detail = detail or f": it restarted {', '.join(restart.restarted)}"
    return Evidence(True, nodes, f"{name} succeeded{detail}", facts)
