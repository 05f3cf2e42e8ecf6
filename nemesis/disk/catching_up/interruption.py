"""One step of a `catch-up` fault, from the survey to the proof that the follower serves again."""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter

from crosswind._polling import until
from crosswind.nemesis.disk.catching_up.follower import POLL_S, CanCatchUp, Follower, NodeFailed
from crosswind.nemesis.disk.catching_up.survey import IN_TRANSIT, Moment, Survey
from crosswind.nemesis.disk.crash_points.choice import POWER
from crosswind.nemesis.disk.crash_points.crash import HOLD_S
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import Facts
from crosswind.nemesis.replicas import WRITES_WITHIN_S, replicas_of

RESET = "reset"
# The operations that are under way when the clients begin to rest get this long to reach all disks.
_DRAIN_S = 0.1


class Interruption:
    """Takes a follower through its steps. The methods raise NodeFailed.

    facts: the evidence so far, for checkers/runs/catch_up.py
    """

    def __init__(self, cluster: CanCatchUp, follower: Follower) -> None:
        self.facts: Facts = {}
        self._cluster = cluster
        self._follower = follower
        self._node = follower.node
        self._replicas = replicas_of(cluster)

    async def survey_restart(self) -> Survey:
        """Restart the node while it is not behind. This control shows what a start does, and what can be expected."""
        follower = self._follower
        with self._replicas.resting():
            await asyncio.sleep(_DRAIN_S)
            await follower.end([self._node])
            calls_before = await follower.calls(self._node)
            await follower.restore()
            await self._replicas.compare(self._cluster.leader_deadline_s)
            at_start = await follower.calls(self._node) - calls_before
            serves_bare = await follower.join_bare_majority()
        await follower.restore()
        return Survey(at_start, serves_bare, serves_reads=serves_bare)

    async def survey_catching_up(self, survey: Survey, writes: int) -> None:
        """Let the node miss so many writes and catch up in peace, and add what it did to the survey."""
        follower = self._follower
        now_s = asyncio.get_running_loop().time
        survey.wanted_writes = writes
        peer = follower.peers[0]
        calls_of_peer = await follower.calls(peer)
        survey.missed_writes = await self._fall_behind(writes)
        survey.under_load = await follower.calls(peer) - calls_of_peer

        calls_before = await follower.calls(self._node)
        snapshots_before = await self._cluster.snapshots_to(self._node)
        started_s = now_s()
        with self._replicas.resting():
            await self._catch_up(survey, calls_before)
            await self._expect_write(survey)
            survey.catching_up = await follower.calls(self._node) - calls_before
        survey.took_s = now_s() - started_s
        if "raft" in self._cluster.capabilities:
            survey.snapshot_sent = await self._cluster.snapshots_to(self._node) > snapshots_before
        await follower.restore()

    async def interrupt(self, survey: Survey, moment: Moment, harm: str, writes: int) -> None:
        """Let the node fall behind, and interrupt its catching up. `facts` has the "point" if the moment came."""
        follower = self._follower
        await self._fall_behind(writes)
        within_s = self._cluster.leader_deadline_s + 2 * survey.took_s
        # Without the load, each disk call belongs to the start or to the catching up. But a node may append
        # all that it has missed with the calls of its start, so only the load makes sure of a further append.
        with contextlib.nullcontext() if survey.is_plain_append(moment) else self._replicas.resting():
            if moment == IN_TRANSIT:
                is_hit = await follower.start_with_broken_transfer(within_s)
            else:
                # The missed entries come in one large write, which a power loss can end within a record.
                torn = moment.point.startswith("before sync") and moment.point not in survey.rare_points()
                is_hit = await follower.start_until(moment, within_s) and await self._strike(harm, torn=torn)
        if is_hit:
            self.facts |= {"point": moment.point, "harm": harm, "phase": "catch-up"}
        await follower.restore()

        # Clients may now read what the node has kept, before the leader repairs it.
        await self._replicas.write_many(1, WRITES_WITHIN_S)
        with self._replicas.resting():
            await self._replicas.compare(within_s)
            await self._expect_write(survey)
        if survey.serves_reads:
            survey.serves_reads = await follower.serve_read()
        self.facts |= {"was_needed": survey.serves_bare, "served_read": survey.serves_reads}

    async def _fall_behind(self, writes: int) -> int:
        await self._follower.end([self._node])
        missed_writes = await self._replicas.write_many(writes, WRITES_WITHIN_S)
        self.facts["missed_writes"] = missed_writes
        return missed_writes

    async def _catch_up(self, survey: Survey, calls_before: Counter[str]) -> None:
        """Start the node, and give the leader time to reach it."""

        async def has_begun() -> bool:
            return bool(await self._follower.calls(self._node) - calls_before - survey.at_start)

        within_s = self._cluster.leader_deadline_s
        await self._follower.restore()
        _: bool = await until(has_begun, within_s, POLL_S, what=f"{self._node} to catch up")
        await self._replicas.compare(within_s)

    async def _strike(self, harm: str, *, torn: bool) -> bool:
        """Hit the node while its disk holds it. Return whether that had an effect."""
        if harm == RESET:
            return await self._follower.reset_connections() > 0
        await asyncio.sleep(HOLD_S)  # The node may acknowledge what it has not saved.
        await self._follower.end([self._node], cut_power=harm == POWER, torn=torn)
        return True

    async def _expect_write(self, survey: Survey) -> None:
        now_ns = in_force(self._cluster).now_ns
        since_ns = now_ns()
        if survey.serves_bare and not await self._follower.join_bare_majority():
            self.facts["stalled_ns"] = [since_ns, now_ns()]
            raise NodeFailed(f"no write succeeded while the majority needed {self._node}")
