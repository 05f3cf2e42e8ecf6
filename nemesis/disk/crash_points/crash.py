"""One crash: brings nodes to a crash point, crashes them there, and restarts them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Collection, Sequence
from dataclasses import replace
from random import Random

from crosswind.nemesis.disk.crash_points.choice import (
    ERROR,
    KILL,
    LONGEST_LULL_S,
    POWER,
    STALL,
    Chooser,
    WantedPoints,
)
from crosswind.nemesis.disk.crash_points.tally import LOAD, RECOVERY, SHUTDOWN, START
from crosswind.nemesis.disk.power_off import describe_lost_data
from crosswind.nemesis.evidence import conclude, ended, no_target, not_gone
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanCrashAtPoints, Evidence, Facts, Serves, Step
from crosswind.nemesis.targets import aimed_at

# The value of "point" for a step that restarted nodes, none of which reached a crash point.
NOWHERE = "none"
# How long the other replicas have to reach the same point.
GATHER_S = 1.0
# How long the program keeps running while its disk is blocked. In that time, it may answer clients too early.
HOLD_S = 0.15
# The interval between two checks for nodes at a crash point.
POLL_S = 0.05
# The time that nodes have to start, in addition to the time for a failover.
START_S = 4.0
_INCOMPLETE = conclude((), {}, ["the fault failed before it was complete"], "")
_OUTCOMES = {KILL: "killed", POWER: "without power", STALL: "stalled", ERROR: "I/O error"}


class Crash:
    """The state of one step, from the wait for its crash point to its heal.

    harms:  the kinds of crash to choose from if the step names none
    serves: waits until the system serves clients, and returns whether it does
    """

    def __init__(
        self, cluster: CanCrashAtPoints, step: Step, chooser: Chooser, harms: Sequence[str], serves: Serves
    ) -> None:
        self._cluster = cluster
        self._step = step
        self._chooser = chooser
        self._serves = serves
        self._active_faults = in_force(cluster)
        self._phase = step.options["phase"]
        self._point = step.options["point"]
        self._kind = step.options["harm"]  # the kind of crash; "" until it is chosen
        self._allowed_kinds = [self._kind] if self._kind else harms
        self._hits_all_replicas = step.target == "all"
        self._timeout_s = START_S + 2 * cluster.leader_deadline_s

        named_nodes = set(step.options["nodes"].split())
        running_nodes = [
            node for node in aimed_at(cluster, step.aim) if node not in self._active_faults.silenced
        ]
        self._candidates = running_nodes
        # If the step names nodes, only those qualify, and the nodes that would crash together with them.
        if named_nodes:
            self._candidates = [node for node in running_nodes if named_nodes & set(self._crash_group(node))]

        self._nodes_at_point: list[str] = []
        # The nodes at the point, and the nodes that go down with them.
        self._affected_nodes: list[str] = []
        # The nodes that stay down while a bare majority starts.
        self._waiting_nodes: list[str] = []
        self._stopping: asyncio.Task[Facts] | None = None
        self._evidence = _INCOMPLETE

    async def approach(self, within_s: float) -> bool:
        """Wait for a crash point under load, without crashing a node yet. Return whether there is a fault to inject."""
        await look(self._cluster, self._chooser)
        # There is nothing to wait for in two cases. In a phase other than LOAD, `inject` restarts nodes to bring them
        # to the point. And if there are no candidates, `inject` reports that no node could be hit.
        if self._phase != LOAD or not self._candidates:
            return True
        # `wish` says at which points a node should stop. To "arm" the points makes a node's disk block there.
        wish = self._wish()
        try:
            await self._arm(self._candidates, wish)
            held = await self._held_during(self._candidates, asyncio.sleep(min(within_s, wish.within_s)))
            await self._settle_on_point(self._candidates, wish, held)
        except BaseException:
            # No heal follows, so the points have to be disarmed here.
            await self._cluster.leave_points(self._candidates)
            raise
        return bool(self._point)

    async def inject(self) -> Evidence:
        if not self._candidates:
            self._evidence = no_target(self._step.options["nodes"] or self._step.target)
            return self._evidence
        if self._phase != LOAD:
            await self._restart_to_point()
        facts: Facts = {"phase": self._phase}
        if self._nodes_at_point:
            self._evidence = await self._crash_nodes(facts)
        else:
            self._evidence = conclude(self._affected_nodes, facts, [self._describe_miss()], "")
        return self._evidence

    def _describe_miss(self) -> str:
        point = "a point that was due" if self._point in ("", NOWHERE) else f'"{self._point}"'
        message = f"no node came to {point} during {self._phase}"
        if self._affected_nodes:
            message += f"; only restarted: {', '.join(self._affected_nodes)}"
        if not self._chooser.run.seen:
            message += "; no node writes files, so keep the data in node.directory"
        return message

    async def heal(self) -> Evidence:
        """Release or restart the affected nodes, wait until the system serves, and return the final evidence."""
        cluster = self._cluster
        # If no node reached the point, nothing has crashed.
        kind = self._kind if self._nodes_at_point else ""
        await cluster.leave_points(self._candidates)
        if self._stopping:
            await self._stopping

        # After an I/O error, many systems wait for their operator to start them again. After an inject that has failed
        # halfway, the nodes' state is unknown. In both cases they are killed here, and restarted below.
        needs_restart = kind == ERROR or self._evidence is _INCOMPLETE
        if needs_restart:
            await cluster.kill(self._affected_nodes, lose_unsynced=False)
        await self._count_calls(self._phase)

        has_crashed = needs_restart or kind in (KILL, POWER)
        started_first: list[str] = []
        if has_crashed or self._phase == SHUTDOWN:
            started_first = await self._start_majority()
        await cluster.launch(self._waiting_nodes)
        refusals = await cluster.refusals(self._affected_nodes)  # {node: why it did not come up}
        # The nodes no longer count as paused or down. Those that have refused to start are marked again below.
        self._active_faults.hear(self._affected_nodes, "paused" if kind == STALL else "down")
        is_serving = await self._serves(self._timeout_s)
        if not refusals:
            # Check again, because a node may open its ports before it reads its files.
            refusals = await cluster.refusals(self._affected_nodes)
        self._active_faults.silence(list(refusals), "down")

        # Count the disk calls of the heal under the phase that the nodes have just gone through.
        if has_crashed:
            await self._count_calls(RECOVERY)
        elif self._phase == SHUTDOWN:
            await self._count_calls(START)
        else:
            await self._count_calls(self._phase)
        tolerated_nodes = await self._tolerate_refusals(refusals, serves=is_serving) if kind == ERROR else []

        outcome = "; ".join(refusals.values())
        if not outcome:
            outcome = "started again" if has_crashed or self._phase != LOAD else "went on"
            if started_first:
                outcome += f", {', '.join(started_first)} first"
        facts = {"first": started_first, "refused": refusals, "excused": tolerated_nodes}
        evidence = ended(self._evidence, facts, [], outcome)
        # If a node stays down, no further fault may follow.
        return replace(evidence, is_last=bool(refusals))

    async def _tolerate_refusals(self, refusing_nodes: Collection[str], *, serves: bool) -> list[str]:
        """Kill the nodes that refuse to start after their injected I/O error, and return them. Mend the disks.

        Such a refusal is allowed. But if the system then serves no clients, its data cannot be checked, so this raises
        TimeoutError.

        serves: whether the system serves clients
        """
        cluster = self._cluster
        tolerated_nodes = []
        if refusing_nodes:
            # `refusing_nodes` may be incomplete, because `cluster.refusals` returns as soon as one node has refused.
            # So we ask again about each of the other nodes.
            for node in self._nodes_at_point:
                if node in refusing_nodes or await cluster.refusals([node]):
                    tolerated_nodes.append(node)
        await cluster.kill(tolerated_nodes, lose_unsynced=False)
        for node in self._nodes_at_point:
            await cluster.mend_disk(node)
        if tolerated_nodes and not serves:
            raise TimeoutError(
                f"{', '.join(tolerated_nodes)} refused to start after an I/O error, which is permitted;"
                " but then the data cannot be checked."
                " Use --nemesis=crash-point-kill,crash-point-power for this system"
            )
        return tolerated_nodes

    def _rng_for(self, choice: str) -> Random:
        """Return a separate random generator for the choice `choice`.

        A replay skips some choices. With separate generators, the remaining choices still get the same values.
        """
        return Random(f"{self._step.options['pick']}/{choice}")

    def _crash_group(self, node: str) -> Sequence[str]:
        """Return the nodes that crash together with this node, including the node itself."""
        return self._cluster.replicas(node) if self._hits_all_replicas else [node]

    def _wish(self) -> WantedPoints:
        if self._point:
            return WantedPoints(self._point, (), LONGEST_LULL_S)
        return self._chooser.wish(self._phase, self._allowed_kinds, self._rng_for("point"))

    async def _arm(self, nodes: Sequence[str], wish: WantedPoints) -> None:
        if self._point != NOWHERE:
            await self._cluster.arm_points(nodes, only=self._point, skip=wish.skip)

    async def _count_calls(self, phase: str) -> None:
        await look(self._cluster, self._chooser, phase, self._affected_nodes)

    async def _restart_to_point(self) -> None:
        """Shut nodes down or restart them, until they reach a crash point of the step's phase.

        The nodes that reach it stay blocked there, and are stored in `_nodes_at_point`.
        """
        cluster = self._cluster
        wish = self._wish()
        nodes = self._draw_nodes_to_restart(wish)
        self._affected_nodes = nodes
        self._active_faults.silence(nodes, "down")

        if self._phase == SHUTDOWN:
            # Pause the nodes, so that no call stops at a point before the signal to shut down has arrived.
            await cluster.pause(nodes)
            await self._count_calls(LOAD)
            await self._arm(nodes, wish)
            self._stopping = asyncio.create_task(cluster.stop_nodes(nodes))
            held = await self._held_during(nodes, asyncio.shield(self._stopping))
            await self._settle_on_point(nodes, wish, held)
            return

        # To reach the phase START, shut the nodes down cleanly. To reach RECOVERY, kill them. The disk calls so far are
        # counted under the phase that the nodes were in.
        if self._phase == START:
            await cluster.stop_nodes(nodes)
            await self._count_calls(SHUTDOWN)
        else:
            await cluster.kill(nodes, lose_unsynced=False)
            await self._count_calls(LOAD)
        await self._arm(nodes, wish)

        # Start a bare majority first. Start the other nodes only if none of that majority reaches a point.
        majority = self._majority()
        self._waiting_nodes = [node for node in nodes if node not in majority]
        await cluster.launch(majority)
        held = {}
        if self._waiting_nodes:
            held = await self._held_during(nodes, self._serves(self._timeout_s))
        if not held:
            await cluster.launch(self._waiting_nodes)
            self._waiting_nodes = []
            held = await self._held_during(nodes, self._wait_until_serving(nodes))
        await self._settle_on_point(nodes, wish, held)

    def _draw_nodes_to_restart(self, wish: WantedPoints) -> list[str]:
        """Draw a node, and return it with the nodes that crash together with it.

        Prefer the nodes that have reached the wanted point before, or else those that have reached any point.
        """
        nodes_by_point = self._chooser.nodes
        likely_nodes = nodes_by_point.get((self._phase, wish.point)) or set().union(*nodes_by_point.values())
        likely_candidates = [node for node in self._candidates if node in likely_nodes]
        drawn_node = self._rng_for("node").choice(likely_candidates or self._candidates)
        return [node for node in self._candidates if node in self._crash_group(drawn_node)]

    async def _wait_until_serving(self, nodes: Sequence[str]) -> None:
        if not await self._cluster.refusals(nodes):
            await self._serves(self._timeout_s)

    async def _held_during(self, nodes: Sequence[str], waiting: Awaitable[object]) -> dict[str, str]:
        """Wait until at least one of the nodes is blocked at a crash point, and return {node: point}.

        Return {} if the awaitable `waiting` finishes first.
        """
        task = asyncio.ensure_future(waiting)
        held = dict[str, str]()
        try:
            while not held and not task.done():
                held, _ = await asyncio.gather(self._cluster.at_points(nodes, POLL_S), asyncio.sleep(POLL_S))
        finally:
            task.cancel()
        return held

    async def _settle_on_point(self, nodes: Sequence[str], wish: WantedPoints, held: dict[str, str]) -> None:
        """Choose one of the nodes that are held at a crash point, and wait for its replicas to reach the same point.

        Disarm the crash points of all other nodes. If no node is held, record that the wanted point was missed.
        held: {node: the point at which it is blocked}
        """
        cluster = self._cluster
        if not held:
            await cluster.leave_points(nodes)
            await self._count_calls(self._phase)
            self._chooser.missed(self._phase, wish)
            return
        first_node, self._point = self._rng_for("held").choice(list(held.items()))
        self._affected_nodes = [node for node in nodes if node in self._crash_group(first_node)]
        await cluster.leave_points([node for node in nodes if node not in self._affected_nodes])
        await self._gather_replicas({first_node: self._point})

    async def _gather_replicas(self, held: dict[str, str]) -> None:
        """Wait up to GATHER_S for the affected nodes to reach the chosen point, and record those that do.

        held: {node: the point at which it is blocked}
        """
        cluster = self._cluster
        now = asyncio.get_running_loop().time
        deadline_s = now() + GATHER_S
        running_nodes = [node for node in self._affected_nodes if node not in self._waiting_nodes]
        await cluster.arm_points(
            [node for node in self._affected_nodes if node not in held], only=self._point
        )
        while True:
            late_nodes = [node for node in running_nodes if held.get(node) != self._point]
            if not late_nodes or now() >= deadline_s:
                break
            # A node that is blocked at another point is released, so that it can go on to the chosen one.
            nodes_at_other_points = []
            for node in late_nodes:
                if held.pop(node, None):
                    nodes_at_other_points.append(node)
            if nodes_at_other_points:
                await cluster.leave_points(nodes_at_other_points)
                await cluster.arm_points(nodes_at_other_points, only=self._point)
            held |= await cluster.at_points(late_nodes, POLL_S)
        await cluster.leave_points(late_nodes)
        self._nodes_at_point = [node for node in running_nodes if node not in late_nodes]

    async def _crash_nodes(self, facts: Facts) -> Evidence:
        """Choose the kind of crash, and apply it to the nodes, which are blocked at the point. Extend `facts`."""
        cluster = self._cluster
        options = self._step.options
        kind = self._chooser.harm(self._phase, self._point, self._allowed_kinds, self._rng_for("harm"))
        self._kind = kind
        # A stall under load does not touch the nodes that are not blocked.
        if kind == STALL and self._phase == LOAD:
            self._affected_nodes = self._nodes_at_point
        self._active_faults.silence(self._affected_nodes, "paused" if kind == STALL else "down")
        await self._count_calls(self._phase)

        facts |= {"point": self._point, "harm": kind, "at": self._nodes_at_point}
        proof = (
            f'{", ".join(self._nodes_at_point)} at "{self._point}" during {self._phase}; {_OUTCOMES[kind]}'
        )
        complaints: list[str] = []
        # A stall needs no action, since the nodes stay blocked until the heal.
        if kind == ERROR:
            await cluster.leave_points(self._nodes_at_point, fail=True)
        elif kind != STALL:
            # A kill or a power failure. First give the blocked program time to answer clients too early.
            await asyncio.sleep(HOLD_S)
            # In a torn power failure, a part of the unsynced data survives. This seed chooses that part.
            torn_seed = round(options["pick"] * 1000) if options["torn"] else None
            if kind == POWER:
                exit_facts = await cluster.cut_power(self._affected_nodes, torn_seed)
            else:
                exit_facts = await cluster.kill(self._affected_nodes, lose_unsynced=False)
            facts["ended"] = exit_facts
            self._active_faults.begin_span(self._step.number, self._affected_nodes, "dead")
            proof += f": {', '.join(self._affected_nodes)}"
            if kind == POWER:
                proof += f"; {describe_lost_data(exit_facts)}"
            complaints = not_gone(exit_facts, self._affected_nodes)

        self._chooser.tried(self._phase, self._point, kind)
        return conclude(self._affected_nodes, facts, complaints, proof)

    def _majority(self) -> list[str]:
        """Draw a bare majority of the affected nodes, preferring the nodes that were at the crash point.

        A node that was not at the point could repair the data of the others, and so hide the damage.
        """
        nodes = self._rng_for("order").sample(self._affected_nodes, len(self._affected_nodes))
        nodes.sort(key=lambda node: node not in self._nodes_at_point)
        return sorted(nodes[: len(nodes) // 2 + 1])

    async def _start_majority(self) -> list[str]:
        """Start a bare majority of the affected nodes, wait for it to serve alone, and return its nodes.

        If that majority consists of all affected nodes, start them and return an empty list without waiting.
        """
        majority = self._majority()
        self._waiting_nodes = [node for node in self._affected_nodes if node not in majority]
        await self._cluster.launch(majority)
        if not self._waiting_nodes:
            return []
        await self._serves(self._timeout_s)
        return majority


async def look(
    cluster: CanCrashAtPoints, chooser: Chooser, phase: str = LOAD, nodes: Sequence[str] = ()
) -> None:
    """Add the nodes' new disk calls to the chooser's counts. The calls of `nodes` are counted under `phase`.

    The calls of any other node are counted under load, or under recovery if another fault has restarted that node.
    """
    # Get the nodes that were down since the last look, and start a new watch for the next look.
    # `watch("down")` returns a function that lists the nodes that were down at any time since the watch began.
    restarted_nodes = chooser.restarted()
    chooser.restarted = in_force(cluster).watch("down")
    counts_by_node = await cluster.points_seen()
    for node, counts in counts_by_node.items():
        if node in nodes:
            chooser.saw(phase, node, counts)
        elif node in restarted_nodes:
            chooser.saw(RECOVERY, node, counts)
        else:
            chooser.saw(LOAD, node, counts)
