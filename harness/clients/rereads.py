"""Adds reads at two moments that the load usually misses: after a restart, and while a node is paused.

The load moves on to new keys, and never rereads old keys. Without these extra reads, data lost in a crash would be
noticed only in the final reads, many faults later.

After a pause, an old leader briefly believes that it still leads. It can serve a stale read only if a request sent
after the failover is waiting there. The load rarely sends one, since its clients are all blocked once the pause begins.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from random import Random

from crosswind.clusters.user.base import Described
from crosswind.clusters.user.clients.threads import sleep
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.roll_call import RollCall
from crosswind.nemesis.in_force import in_force
from crosswind.workloads.keyed import Keyed

# The oldest keys are read after every crash, which tells the crash that lost them from those before it.
OLDEST = 4
NEWEST = 12
DRAWN = 4
POLL_S = 0.1
# A node that has started gets so many attempts to serve.
TRIES = 30
# So many clients are kept for each node, to read while it is paused.
SPARE_CLIENTS = 2


class Rereads:
    """The extra reads of one workload.

    They use the same clients as the roll call (roll_call.py), so they do not count towards coverage.
    """

    def __init__(self, load: Load, workload: Keyed, roll_call: RollCall, cluster: Described) -> None:
        self._load = load
        self._workload = workload
        self._roll_call = roll_call
        self._cluster = cluster
        self._rng = Random(f"{load.plan.seed}/rereads/{workload.name}")

    async def run(self, stop: asyncio.Event) -> None:
        """Read after each start of a node, until the load is stopped."""
        starts = dict(self._cluster.starts)
        written = self._workload.keys.written
        before = len(written)  # keys that were written before the fault
        while not stop.is_set():
            now = dict(self._cluster.starts)
            if started := [node for node in now if now[node] != starts.get(node)]:
                starts = now
                keys = self._sample(before)
                await self._read(None, keys, stop)
                for node in filter(self._roll_call.serves_reads, started):
                    await self._read(node, keys, stop)
            elif self._load.is_calm:
                before = len(written)
            await sleep(POLL_S)

    async def at_pauses(self, node: str, stop: asyncio.Event) -> None:
        """While a node is paused, send it a read of the key that was most recently written through the other nodes.

        A new connection would be served too late. So the client also reads once after each fault, to stay connected.
        """
        load = self._load
        force = in_force(self._cluster)
        before = load.last_write
        connected_at = -1
        async with self._roll_call.caller(node) as caller:
            while not stop.is_set():
                write = load.last_write
                steps = load.fault_steps
                if force.silenced.get(node) != "paused":
                    before = write
                if write is not before or (write and load.is_calm and steps != connected_at):
                    await caller.ask(*self._workload.read_of(self._workload.key_of(write)))
                    connected_at = steps
                await sleep(POLL_S)

    def _sample(self, count: int) -> list[str]:
        """Choose keys to read again from the first `count` written keys: the newest, the oldest, and random ones.

        The keys that a crash is most likely to lose come first.
        """
        places = range(count)
        chosen = [*places[: -NEWEST - 1 : -1], *places[:OLDEST], *self._rng.sample(places, min(DRAWN, count))]
        return [self._workload.keys.written[at] for at in dict.fromkeys(chosen)]

    async def _read(self, node: str | None, keys: Sequence[str], stop: asyncio.Event) -> None:
        """Read keys at one node, giving up after a few failures. With node=None, read at any node and never give up."""
        done = failed = 0
        async with self._roll_call.caller(node) as caller:
            while done < len(keys) and not stop.is_set() and (node is None or failed < TRIES):
                if (await caller.ask(*self._workload.read_of(keys[done]))).type == "ok":
                    done += 1
                else:
                    failed += 1
                    await sleep(POLL_S)
