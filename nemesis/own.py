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
from crosswind._records import SilentSpan
from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.bursts import PICK, bursts, draw_pick, steps
from crosswind.nemesis.does import declared
from crosswind.nemesis.evidence import conclude, ended, never_injected, no_target
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Cluster, Evidence, Range, Setting, Step
from crosswind.nemesis.operator.restart import NotRestarted, Restart
from crosswind.nemesis.targets import POLL_S, choose_nodes

METHODS = ("inject", "heal", "proof")
ARGUMENTS = ("node", "nodes", "rng", "restart")
# These arguments are passed even if the parameter has a default. A `restart` that has a default keeps it.
_EVEN_WITH_DEFAULT = ARGUMENTS[:-1]
# How long a fault may take to appear or to disappear, and how long one of its methods may take.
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
        self._user_fault = own
        self.does = declared(own)
        self._parameters = {
            method: _parameter_names(name, own, method) for method in METHODS if hasattr(own, method)
        }
        self.lasts = "heal" in self._parameters
        takes_node = any("node" in parameters for parameters in self._parameters.values())
        self.targets = ("one" if takes_node else "all",)

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s)
        targets = self.targets * len(windows)
        return steps(
            self.name, first, windows, targets, lambda: {"pick": draw_pick(rng), "seed": rng.randrange(2**32)}
        )

    async def inject(self, cluster: CanRunUserCode, step: Step) -> Evidence:
        """Call the user's `inject`. The fault is proven by their `proof` method, or else by the result of `inject`."""
        chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        if not chosen.nodes:
            return no_target(step.target, chosen.note)
        active_faults = in_force(cluster)
        node = chosen.nodes[0]
        # `watch` returns a function that lists the nodes that were paused or down at any time since this line.
        get_silenced_nodes = active_faults.watch()

        # A fault that declares no outage may still stop processes, for example with SIGSTOP. If the nodes are local
        # processes, start a task that records such stops. The heal cancels it.
        if not self.does.outage and any(_pid(cluster, name) for name in cluster.nodes):
            stop_recorders = active_faults.learned.setdefault(OwnFault, {})
            stop_recorders[step.number] = asyncio.create_task(_record_stops(cluster, step.number))
            # Let the task poll once now. That imports psutil, which may take as long as a short fault.
            await asyncio.sleep(0)

        # This placeholder stays if the user's method raises an error, so that the heal still runs.
        active_faults.injected[step.number] = conclude(chosen.nodes, {}, ["`inject` failed"], "")
        result = await self._call("inject", cluster, step, node)
        # `complaint` is used only if `result` turns out to be false.
        complaint = f"`inject` returned {result!r}; return what shows its effect, or add a method `proof`"
        if "proof" in self._parameters:
            result = await self._wait_for_proof(cluster, step, node, wanted=True)
            complaint = f"`proof` was not true within {EFFECT_S:g} s"
        proof = "`proof` was true" if result is True else str(result)[:200]
        evidence = conclude(chosen.nodes, {"proof": proof}, [] if result else [complaint], proof)
        active_faults.injected[step.number] = evidence

        if self.does.outage:
            # Record that the nodes cannot serve from now on. Leave out a node that `restart` has restarted, because
            # that node serves again.
            unavailable_nodes = [name for name in chosen.nodes if name not in get_silenced_nodes()]
            if unavailable_nodes:
                state = "down" if self.does.restarts else "paused"
                active_faults.begin_span(step.number, unavailable_nodes, state)
        return evidence

    async def heal(self, cluster: CanRunUserCode, step: Step) -> Evidence:
        active_faults = in_force(cluster)
        if stop_recorder := active_faults.learned.get(OwnFault, {}).pop(step.number, None):
            stop_recorder.cancel()
        inject_evidence: Evidence | None = active_faults.injected.pop(step.number, None)
        if inject_evidence is None or "heal" not in self._parameters:
            return inject_evidence or never_injected()
        await self._call("heal", cluster, step, inject_evidence.nodes[0])
        if "proof" in self._parameters and await self._wait_for_proof(
            cluster, step, inject_evidence.nodes[0], wanted=False
        ):
            raise TimeoutError(f"`proof` is still true {EFFECT_S:g} s after `heal`")
        return ended(inject_evidence, {}, [], "healed")

    async def _wait_for_proof(self, cluster: CanRunUserCode, step: Step, node: str, *, wanted: bool) -> Any:
        """Call `proof` until its truth value is `wanted` or the time is up. Return its last result."""
        call_proof = partial(self._call, "proof", cluster, step, node)
        return await until(
            call_proof,
            EFFECT_S,
            POLL_S,
            lambda result: bool(result) == wanted,
            what=f"{self.name}.proof to be {wanted}",
        )

    async def _call(self, method: str, cluster: CanRunUserCode, step: Step, node: str) -> Any:
        """Call a method of the user's fault, and return its result.

        If the method raises while another fault has paused or ended a node, retry once all nodes run again.
        """
        active_faults = in_force(cluster)
        restart = Restart(cluster, step.number)
        try:
            # CALL_S is the timeout of the call, with all its retries. Each restart of a node resets the timeout.
            async with restart.within(CALL_S):
                while True:
                    get_silenced_nodes = active_faults.watch()
                    # `get_silenced_nodes` lists the nodes that were paused or down during this attempt, and
                    # `restart.others` removes the method's own restarts from that list. We forget the restarts of
                    # earlier attempts, because removing those too could hide a stop that another fault has caused.
                    restart.restarted.clear()
                    values = {
                        "node": cluster.node(node),
                        "nodes": [cluster.node(name) for name in cluster.nodes],
                        "rng": Random(step.options["seed"]),
                        "restart": restart,
                    }
                    try:
                        arguments = [values[parameter] for parameter in self._parameters[method]]
                        return await cluster.call(getattr(self._user_fault, method), *arguments)
                    except Exception as error:
                        # `others` returns the nodes that other faults have paused or ended during this attempt.
                        # Give up if there are none, or if a node did not come back from the method's own restart.
                        if isinstance(error, NotRestarted) or not restart.others(get_silenced_nodes()):
                            raise
                    while active_faults.silenced:
                        await asyncio.sleep(POLL_S)
        except Exception as error:
            raise RuntimeError(f"{self.name}.{method} raised {error!r}") from error


def _pid(cluster: CanRunUserCode, node: str) -> int | None:
    return getattr(cluster.node(node), "pid", None)


async def _record_stops(cluster: CanRunUserCode, step: int) -> None:
    """Poll the local nodes, and record in InForce.spans the time spans in which they are stopped.

    A span is recorded when two polls in a row find the same nodes stopped, and those nodes have not run in between.
    """
    active_faults = in_force(cluster)
    previous_counts: dict[str, object] = {}
    span: SilentSpan | None = None
    while True:
        poll_started_ns = active_faults.now_ns()
        # The counts are those of context switches. If they equal those of the last poll, the node has not run since.
        counts_by_node = {node: _switch_counts_if_stopped(_pid(cluster, node)) for node in cluster.nodes}
        stopped_counts = {node: counts for node, counts in counts_by_node.items() if counts}
        if stopped_counts != previous_counts:  # Something has run or stopped, so a new span may begin here.
            previous_counts = stopped_counts
            span = {
                "step": step,
                "nodes": list(stopped_counts),
                "state": "paused",
                "from_ns": active_faults.now_ns(),
            }
        elif span and stopped_counts:
            if "until_ns" not in span:  # This is the second poll that agrees, so the span is proven.
                active_faults.spans.append(span)
            span["until_ns"] = poll_started_ns
        await asyncio.sleep(POLL_S)


def _switch_counts_if_stopped(pid: int | None) -> object:
    """Return the context switch counts of a process and its descendants if all are stopped; otherwise None.

    The counts change as soon as one of the processes runs.
    """
    import psutil

    if not pid:
        return None
    with contextlib.suppress(psutil.Error):
        root = psutil.Process(pid)
        if root.status() == psutil.STATUS_STOPPED:
            tree = [root, *root.children(recursive=True)]
            if {process.status() for process in tree} <= {psutil.STATUS_STOPPED, psutil.STATUS_ZOMBIE}:
                return {process.pid: process.num_ctx_switches() for process in tree}
    return None


def _parameter_names(fault_name: str, user_fault: Any, method: str) -> list[str]:
    """Return the parameters of a user's method that get an argument. Raises TypeError if one is unknown."""
    parameters = inspect.signature(getattr(user_fault, method)).parameters.values()
    names = [
        parameter.name
        for parameter in parameters
        if parameter.name in _EVEN_WITH_DEFAULT or parameter.default is parameter.empty
    ]
    if unknown_names := [name for name in names if name not in ARGUMENTS]:
        raise TypeError(
            f"{fault_name}.{method} takes `{unknown_names[0]}`, which is not a known argument;"
            f" it may take any of {', '.join(ARGUMENTS)}"
        )
    return names
