"""Adapts a user-defined fault, so that it gets a schedule, a seed and a proof, like the built-in faults."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, Protocol

from crosswind._polling import until
from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, bursts, draw_pick, steps
from crosswind.nemesis.does import declared
from crosswind.nemesis.evidence import conclude, ended, never_injected, no_target
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Cluster, Evidence, Facts, Range, Setting, Step
from crosswind.nemesis.operator.restart import NotRestarted, Restart
from crosswind.nemesis.targets import POLL_S, choose_nodes

METHODS = ("inject", "heal", "proof")
ARGUMENTS = ("node", "nodes", "rng", "restart")
# A parameter `restart` with a default is the method's own.
_EVEN_WITH_DEFAULT = ARGUMENTS[:-1]
# How long a fault may take to show or to go, and how long one of its methods may take.
EFFECT_S = 5.0
CALL_S = 60.0


class CanRunUserCode(Cluster, Protocol):
    def node(self, name: str) -> object:
        """Return a node as users' code sees it."""

    async def call(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Call a user's function, which may block or be async."""


class OwnFault(BaseNemesis):
    """Wraps a user-defined fault as a nemesis. The user's object has the attributes below.

    inject: starts the fault. If there is no `proof` method, the return value of `inject` is the proof
    heal:   ends the fault; optional
    proof:  returns a true value while the fault is active, and a false value after `heal`; optional
    does:   the declaration of the fault's effects; optional

    Each method may have parameters named `node`, `nodes`, `rng` and `restart`.
    """

    needs = frozenset({"user-code"})
    options = {"pick": PICK, "seed": Range(0, 2**32)}

    def __init__(self, name: str, own: Any) -> None:
        """Wrap the user's object. Raises TypeError if one of its methods takes an unknown argument."""
        self.name = name
        self._own = own
        self.does = declared(own)
        self._takes = {method: _takes(name, own, method) for method in METHODS if hasattr(own, method)}
        self.lasts = "heal" in self._takes
        self.targets = ("one" if any("node" in takes for takes in self._takes.values()) else "all",)

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s)
        targets = self.targets * len(windows)
        return steps(
            self.name, first, windows, targets, lambda: {"pick": draw_pick(rng), "seed": rng.randrange(2**32)}
        )

    async def inject(self, cluster: CanRunUserCode, step: Step) -> Evidence:
        chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        force = in_force(cluster)
        node = chosen.nodes[0]
        injected = force.injected
        silenced = force.watch()
        if not self.does.outage and any(_pid(cluster, it) for it in cluster.nodes):
            watching = asyncio.create_task(_record_stops(cluster, step.number))
            force.learned.setdefault(OwnFault, {})[step.number] = watching
            await asyncio.sleep(0)  # its first look imports psutil, which may take as long as a short fault
        injected[step.number] = conclude(chosen.nodes, {}, ["`inject` failed"], "")
        shown = await self._call("inject", cluster, step, node)
        lacking = f"`inject` returned {shown!r}; return what shows its effect, or add a method `proof`"
        if "proof" in self._takes:
            shown = await self._proof(cluster, step, node, wanted=True)
            lacking = f"`proof` was not true within {EFFECT_S:g} s"
        said = "`proof` was true" if shown is True else str(shown)[:200]
        evidence = conclude(chosen.nodes, {"proof": said}, [] if shown else [lacking], said)
        injected[step.number] = evidence
        # `restart` has recorded its own span, and its node serves again.
        if self.does.outage and (nodes := [it for it in chosen.nodes if it not in silenced()]):
            force.begin_span(step.number, nodes, "down" if self.does.restarts else "paused")
        return evidence

    async def heal(self, cluster: CanRunUserCode, step: Step) -> Evidence:
        force = in_force(cluster)
        if watching := force.learned.get(OwnFault, {}).pop(step.number, None):
            watching.cancel()
        begun: Evidence | None = force.injected.pop(step.number, None)
        if begun is None or "heal" not in self._takes:
            return begun or never_injected()
        await self._call("heal", cluster, step, begun.nodes[0])
        if "proof" in self._takes and await self._proof(cluster, step, begun.nodes[0], wanted=False):
            raise TimeoutError(f"`proof` is still true {EFFECT_S:g} s after `heal`")
        return ended(begun, {}, [], "healed")

    async def _proof(self, cluster: CanRunUserCode, step: Step, node: str, *, wanted: bool) -> Any:
        """Call `proof` until its truth value is `wanted` or the time is up. Return its last result."""
        ask = partial(self._call, "proof", cluster, step, node)
        return await until(ask, EFFECT_S, POLL_S, lambda shown: bool(shown) == wanted)

    async def _call(self, method: str, cluster: CanRunUserCode, step: Step, node: str) -> Any:
        """Call a method of the user's fault, and return its result.

        If the method raises while another fault has paused or ended a node, retry once all nodes run again.
        """
        force = in_force(cluster)
        restart = Restart(cluster, step.number)
        try:
            async with restart.within(CALL_S):
                while True:
                    silenced = force.watch()
                    restart.restarted.clear()
                    given = {
                        "node": cluster.node(node),
                        "nodes": [cluster.node(name) for name in cluster.nodes],
                        "rng": Random(step.options["seed"]),
                        "restart": restart,
                    }
                    try:
                        return await cluster.call(
                            getattr(self._own, method), *map(given.get, self._takes[method])
                        )
                    except Exception as error:
                        if isinstance(error, NotRestarted) or not restart.others(silenced()):
                            raise
                    while force.silenced:
                        await asyncio.sleep(POLL_S)
        except Exception as error:
            raise RuntimeError(f"{self.name}.{method} raised {error!r}") from error


def _pid(cluster: CanRunUserCode, node: str) -> int | None:
    return getattr(cluster.node(node), "pid", None)


async def _record_stops(cluster: CanRunUserCode, step: int) -> None:
    """Poll the local nodes, and record in InForce.spans the time spans in which they are stopped.

    A span is recorded when two polls in a row find the same nodes stopped, and those nodes have not run in between.
    """
    force = in_force(cluster)
    seen: dict[str, object] = {}
    span: Facts = {}
    while True:
        before_ns = force.now_ns()
        stopped = {node: it for node in cluster.nodes if (it := _stopped(_pid(cluster, node)))}
        if stopped != seen:
            seen = stopped
            span = {"step": step, "nodes": list(stopped), "state": "paused", "from_ns": force.now_ns()}
        elif stopped:
            if "until_ns" not in span:
                force.spans.append(span)
            span["until_ns"] = before_ns
        await asyncio.sleep(POLL_S)


def _stopped(pid: int | None) -> object:
    """Return the context switch counts of a process and its descendants if all are stopped; otherwise None.

    The counts change as soon as one of the processes runs.
    """
    import psutil

    with contextlib.suppress(psutil.Error):
        if pid and (root := psutil.Process(pid)).status() == psutil.STATUS_STOPPED:
            tree = [root, *root.children(recursive=True)]
            if {it.status() for it in tree} <= {psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE}:
                return {it.pid: it.num_ctx_switches() for it in tree}
    return None


def _takes(name: str, own: Any, method: str) -> list[str]:
    parameters = inspect.signature(getattr(own, method)).parameters.values()
    takes = [one.name for one in parameters if one.name in _EVEN_WITH_DEFAULT or one.default is one.empty]
    if others := [one for one in takes if one not in ARGUMENTS]:
        raise TypeError(
            f"{name}.{method} takes `{others[0]}`, which is not a known argument;"
            f" it may take any of {', '.join(ARGUMENTS)}"
        )
    return takes
