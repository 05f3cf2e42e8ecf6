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

# How many of the oldest, of the newest and of random keys are read after a crash. The oldest are the same each time,
# which shows which crash lost them.
OLDEST = 4
NEWEST = 12
DRAWN = 4
POLL_S = 0.1
# A node that has started gets this many attempts to serve.
TRIES = 30
# This many clients are kept for each node, to read while it is paused.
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
        """After each restart of a node, reread keys that were written before the fault. Go on until the load stops."""
        known_starts = dict(self._cluster.starts)
        written_keys = self._workload.keys.written  # This list grows during the load.
        # How many keys had been written at the last moment without an active fault.
        count_before_fault = len(written_keys)
        while not stop.is_set():
            starts = dict(self._cluster.starts)
            restarted_nodes = [node for node in starts if starts[node] != known_starts.get(node)]
            if restarted_nodes:
                known_starts = starts
                # Read the keys through any node first, and then at each node that has restarted.
                keys = self._sample(count_before_fault)
                await self._read(None, keys, stop)
                for node in filter(self._roll_call.serves_reads, restarted_nodes):
                    await self._read(node, keys, stop)
            elif self._load.is_calm:
                count_before_fault = len(written_keys)
            await sleep(POLL_S)

    async def at_pauses(self, node: str, stop: asyncio.Event) -> None:
        """While a node is paused, send it a read of the key that was most recently written through the other nodes.

        A connection that is opened during the pause would be served too late to catch a stale read. So the client also
        reads once after each fault has ended, which renews its connection if the fault broke it.
        """
        load = self._load
        active_faults = in_force(self._cluster)
        write_before_pause = load.last_write
        fault_steps_at_last_read = -1
        async with self._roll_call.caller(node) as caller:
            while not stop.is_set():
                last_write = load.last_write
                fault_steps = load.fault_steps
                # `write_before_pause` follows `last_write` only while the node is not paused. So the two differ once
                # the other nodes have accepted a write during the pause.
                if active_faults.silenced.get(node) != "paused":
                    write_before_pause = last_write

                node_missed_a_write = last_write is not write_before_pause
                may_have_lost_connection = load.is_calm and fault_steps != fault_steps_at_last_read
                if node_missed_a_write or (last_write and may_have_lost_connection):
                    await caller.ask(*self._workload.read_of(self._workload.key_of(last_write)))
                    fault_steps_at_last_read = fault_steps
                await sleep(POLL_S)

    def _sample(self, count: int) -> list[str]:
        """Choose keys to read again from the first `count` written keys: the newest, the oldest, and random ones.

        The keys that a crash is most likely to lose come first.
        """
        indices = range(count)
        newest = reversed(indices[-NEWEST:])
        oldest = indices[:OLDEST]
        drawn = self._rng.sample(indices, min(DRAWN, count))
        return [self._workload.keys.written[index] for index in dict.fromkeys([*newest, *oldest, *drawn])]

    async def _read(self, node: str | None, keys: Sequence[str], stop: asyncio.Event) -> None:
        """Read keys at one node, giving up after a few failures. With node=None, read at any node and never give up."""
        successes = failures = 0
        async with self._roll_call.caller(node) as caller:
            while successes < len(keys) and not stop.is_set() and (node is None or failures < TRIES):
                if (await caller.ask(*self._workload.read_of(keys[successes]))).type == "ok":
                    successes += 1
                else:
                    failures += 1
                    await sleep(POLL_S)
