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
    Wish,
)
from crosswind.nemesis.disk.crash_points.tally import LOAD, RECOVERY, SHUTDOWN, START
from crosswind.nemesis.disk.power_off import tell_lost
from crosswind.nemesis.evidence import conclude, ended, no_target, not_gone
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanCrashAtPoints, Evidence, Facts, Serves, Step
from crosswind.nemesis.targets import aimed_at

# The point of a step that restarted nodes, and reached none.
NOWHERE = "none"
# The other nodes have so long to come to the same point.
GATHER_S = 1.0
# The program runs on for so long while its disk stands still, and may answer clients too early.
HOLD_S = 0.15
LOOK_S = 0.05
# The time to start, in addition to that for a failover.
START_S = 4.0
_INCOMPLETE = conclude((), {}, ["the fault failed before it was complete"], "")
_DONE = {KILL: "killed", POWER: "without power", STALL: "stalled", ERROR: "I/O error"}


class Crash:
    """The state of one step, from the wait for its crash point to its heal.

    harms: the kinds of crash to choose from if the step names none
    """

    def __init__(
        self, cluster: CanCrashAtPoints, step: Step, chooser: Chooser, harms: Sequence[str], serves: Serves
    ) -> None:
        self._cluster = cluster
        self._step = step
        self._chooser = chooser
        self._serves = serves
        self._force = in_force(cluster)
        self._phase, self._point, self._harm = (step.options[name] for name in ("phase", "point", "harm"))
        self._harms = [self._harm] if self._harm else harms
        self._together = step.target == "all"
        self._patience_s = START_S + 2 * cluster.leader_deadline_s
        named = step.options["nodes"].split()
        self._among = [
            node
            for node in aimed_at(cluster, step.aim)
            if node not in self._force.silenced and (not named or set(named) & set(self._with(node)))
        ]
        self._at: list[str] = []  # the nodes at the point
        self._hit: list[str] = []  # those, and the nodes that go down with them
        self._unstarted: list[str] = []  # those that wait while a bare majority starts
        self._stopping: asyncio.Task[Facts] | None = None
        self._evidence = _INCOMPLETE

    async def approach(self, within_s: float) -> bool:
        """Wait for a crash point under load, without crashing a node yet. Return whether there is a fault to inject."""
        await look(self._cluster, self._chooser)
        if self._phase != LOAD or not self._among:
            return True
        wish = self._wish()
        try:
            await self._arm(self._among, wish)
            held = await self._held_during(self._among, asyncio.sleep(min(within_s, wish.within_s)))
            await self._reach(self._among, wish, held)
        except BaseException:  # no heal follows
            await self._cluster.leave_points(self._among)
            raise
        return bool(self._point)

    async def inject(self) -> Evidence:
        if not self._among:
            self._evidence = no_target(self._step.options["nodes"] or self._step.target)
            return self._evidence
        if self._phase != LOAD:
            await self._restart_to_point()
        facts: Facts = {"phase": self._phase}
        self._evidence = (
            await self._strike(facts) if self._at else conclude(self._hit, facts, [self._miss()], "")
        )
        return self._evidence

    def _miss(self) -> str:
        wanted = "a point that was due" if self._point in ("", NOWHERE) else f'"{self._point}"'
        said = f"no node came to {wanted} during {self._phase}"
        said += f"; only restarted: {', '.join(self._hit)}" if self._hit else ""
        return (
            said
            if self._chooser.run.seen
            else f"{said}; no node writes files, so keep the data in node.directory"
        )

    async def heal(self) -> Evidence:
        cluster = self._cluster
        harm = self._harm if self._at else ""
        await cluster.leave_points(self._among)
        if self._stopping:
            await self._stopping
        # After an error, many systems wait for their operator to start them again.
        if restarts := harm == ERROR or self._evidence is _INCOMPLETE:
            await cluster.kill(self._hit, lose_unsynced=False)
        await self._look(self._phase)
        crashed = restarts or harm in (KILL, POWER)
        first = await self._start_majority() if crashed or self._phase == SHUTDOWN else []
        await cluster.launch(self._unstarted)
        refused = await cluster.refusals(self._hit)
        self._force.hear(self._hit, "paused" if harm == STALL else "down")
        serves = await self._serves(self._patience_s)
        if not refused:  # a node may open its ports before it reads its files
            refused = await cluster.refusals(self._hit)
        self._force.silence(list(refused), "down")
        await self._look(RECOVERY if crashed else START if self._phase == SHUTDOWN else self._phase)
        excused = await self._excuse(refused, serves=serves) if harm == ERROR else []
        how = "started again" if crashed or self._phase != LOAD else "went on"
        how = "; ".join(refused.values()) or how + (f", {', '.join(first)} first" if first else "")
        evidence = ended(self._evidence, {"first": first, "refused": refused, "excused": excused}, [], how)
        return replace(evidence, is_last=bool(refused))

    async def _excuse(self, refused: Collection[str], *, serves: bool) -> list[str]:
        """Return the nodes that refuse to start after their injected I/O error, which they are allowed to do.

        Raises TimeoutError if the system does not serve without these nodes.
        """
        cluster = self._cluster
        excused = [
            node for node in self._at if node in refused or (refused and await cluster.refusals([node]))
        ]
        await cluster.kill(excused, lose_unsynced=False)
        for node in self._at:
            await cluster.mend_disk(node)
        if excused and not serves:
            raise TimeoutError(
                f"{', '.join(excused)} refused to start after an I/O error, which is permitted; but then the data"
                " cannot be checked. Use --nemesis=crash-point-kill,crash-point-power for this system"
            )
        return excused

    def _draws(self, what: str) -> Random:
        """Return a separate random generator for the choice `what`.

        A replay skips some choices. With separate generators, the remaining choices still get the same values.
        """
        return Random(f"{self._step.options['pick']}/{what}")

    def _with(self, node: str) -> Sequence[str]:
        return self._cluster.replicas(node) if self._together else [node]

    def _wish(self) -> Wish:
        if self._point:
            return Wish(self._point, (), LONGEST_LULL_S)
        return self._chooser.wish(self._phase, self._harms, self._draws("point"))

    async def _arm(self, nodes: Sequence[str], wish: Wish) -> None:
        if self._point != NOWHERE:
            await self._cluster.arm_points(nodes, only=self._point, skip=wish.skip)

    async def _look(self, phase: str) -> None:
        await look(self._cluster, self._chooser, phase, self._hit)

    async def _restart_to_point(self) -> None:
        """Shut nodes down or restart them, until they reach the crash point."""
        cluster = self._cluster
        wish = self._wish()
        came = self._chooser.nodes
        likely = came.get((self._phase, wish.point)) or set().union(*came.values())
        one = self._draws("node").choice([node for node in self._among if node in likely] or self._among)
        nodes = self._hit = [node for node in self._among if node in self._with(one)]
        self._force.silence(nodes, "down")
        if self._phase == SHUTDOWN:
            await cluster.pause(nodes)  # so that no call stops before the signal has come
            await self._look(LOAD)
            await self._arm(nodes, wish)
            self._stopping = asyncio.create_task(cluster.stop_nodes(nodes))
            await self._reach(nodes, wish, await self._held_during(nodes, asyncio.shield(self._stopping)))
            return
        await (
            cluster.stop_nodes(nodes) if self._phase == START else cluster.kill(nodes, lose_unsynced=False)
        )
        await self._look(SHUTDOWN if self._phase == START else LOAD)
        await self._arm(nodes, wish)
        first = self._majority()
        self._unstarted = [node for node in nodes if node not in first]
        await cluster.launch(first)
        held = await self._held_during(nodes, self._serves(self._patience_s)) if self._unstarted else {}
        if not held:
            await cluster.launch(self._unstarted)
            self._unstarted = []
            held = await self._held_during(nodes, self._until_back(nodes))
        await self._reach(nodes, wish, held)

    async def _until_back(self, nodes: Sequence[str]) -> None:
        if not await self._cluster.refusals(nodes):
            await self._serves(self._patience_s)

    async def _held_during(self, nodes: Sequence[str], waiting: Awaitable[object]) -> dict[str, str]:
        """Wait until at least one of the nodes is blocked at a crash point, and return {node: point}.

        Return {} if the awaitable `waiting` finishes first.
        """
        task = asyncio.ensure_future(waiting)
        held = dict[str, str]()
        try:
            while not held and not task.done():
                held, _ = await asyncio.gather(self._cluster.at_points(nodes, LOOK_S), asyncio.sleep(LOOK_S))
        finally:
            task.cancel()
        return held

    async def _reach(self, nodes: Sequence[str], wish: Wish, held: dict[str, str]) -> None:
        """Choose one of the nodes that are held at a crash point, and wait for its replicas to reach the same point.

        Disarm the crash points of all other nodes.
        """
        cluster = self._cluster
        if not held:
            await cluster.leave_points(nodes)
            await self._look(self._phase)
            self._chooser.missed(self._phase, wish)
            return
        one, self._point = self._draws("held").choice(list(held.items()))
        self._hit = [node for node in nodes if node in self._with(one)]
        await cluster.leave_points([node for node in nodes if node not in self._hit])
        await self._gather({one: self._point})

    async def _gather(self, held: dict[str, str]) -> None:
        cluster = self._cluster
        now = asyncio.get_running_loop().time
        until_s = now() + GATHER_S
        running = [node for node in self._hit if node not in self._unstarted]
        await cluster.arm_points([node for node in self._hit if node not in held], only=self._point)
        while (late := [node for node in running if held.get(node) != self._point]) and now() < until_s:
            if astray := [node for node in late if held.pop(node, None)]:
                await cluster.leave_points(astray)
                await cluster.arm_points(astray, only=self._point)
            held |= await cluster.at_points(late, LOOK_S)
        await cluster.leave_points(late)
        self._at = [node for node in running if node not in late]

    async def _strike(self, facts: Facts) -> Evidence:
        cluster = self._cluster
        options = self._step.options
        harm = self._harm = self._chooser.harm(self._phase, self._point, self._harms, self._draws("harm"))
        if harm == STALL and self._phase == LOAD:
            self._hit = self._at
        self._force.silence(self._hit, "paused" if harm == STALL else "down")
        await self._look(self._phase)
        facts |= {"point": self._point, "harm": harm, "at": self._at}
        proof = f'{", ".join(self._at)} at "{self._point}" during {self._phase}; {_DONE[harm]}'
        complaints: list[str] = []
        if harm == ERROR:
            await cluster.leave_points(self._at, fail=True)
        elif harm != STALL:
            await asyncio.sleep(HOLD_S)
            torn = round(options["pick"] * 1000) if options["torn"] else None
            gone = facts["ended"] = await (
                cluster.cut_power(self._hit, torn)
                if harm == POWER
                else cluster.kill(self._hit, lose_unsynced=False)
            )
            self._force.begin_span(self._step.number, self._hit, "dead")
            proof += f": {', '.join(self._hit)}"
            if harm == POWER:
                proof += f"; {tell_lost(gone)}"
            complaints = not_gone(gone, self._hit)
        self._chooser.tried(self._phase, self._point, harm)
        return conclude(self._hit, facts, complaints, proof)

    def _majority(self) -> list[str]:
        """Draw a bare majority of the affected nodes, preferring the nodes that were at the crash point.

        A node that was not at the point could repair the data of the others, and so hide the damage.
        """
        order = self._draws("order").sample(self._hit, len(self._hit))
        return sorted(sorted(order, key=lambda node: node not in self._at)[: len(order) // 2 + 1])

    async def _start_majority(self) -> list[str]:
        """Start a bare majority of the affected nodes, wait for it to serve alone, and return its nodes.

        If that majority consists of all affected nodes, start them and return an empty list without waiting.
        """
        first = self._majority()
        self._unstarted = [node for node in self._hit if node not in first]
        await self._cluster.launch(first)
        if not self._unstarted:
            return []
        await self._serves(self._patience_s)
        return first


async def look(
    cluster: CanCrashAtPoints, chooser: Chooser, phase: str = LOAD, nodes: Sequence[str] = ()
) -> None:
    """Add the nodes' new disk calls to the chooser's counts. The calls of `nodes` are counted under `phase`.

    The calls of any other node are counted under load, or under recovery if another fault has restarted that node.
    """
    restarted = chooser.restarted()
    chooser.restarted = in_force(cluster).watch("down")
    for node, counts in (await cluster.points_seen()).items():
        chooser.saw(phase if node in nodes else RECOVERY if node in restarted else LOAD, node, counts)
