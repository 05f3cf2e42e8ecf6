"""Probes every node before and after the faults (a roll call), so that a working node cannot hide a stuck replica.

The first roll call learns how healthy nodes answer: they serve requests, or refuse them as followers. In the last roll
call, every node must again answer in one of these ways. The final reads go to the nodes that serve requests.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any

from crosswind.checkers.history import Op
from crosswind.clusters.user.clients.threads import sleep
from crosswind.harness.clients.drain import Drained
from crosswind.harness.clients.fill import FEW_KEYS
from crosswind.harness.clients.load import Caller, Load
from crosswind.harness.clock import now_s
from crosswind.workloads.own import OwnWorkload
from crosswind.workloads.workload import Drain, Operation, Value

# A node that has just started may need a moment. One that refuses so often before any fault is a follower.
FIRST_TRIES = 4
PAUSE_S = 0.25
DRAIN_TIMES = 4  # a drain may take so many times catch_up_s
READS_A_CLIENT = 5  # more final reads than these are shared among several clients

# How a node answered: the completion's type and the first words of its error.
Manner = tuple[str, ...]
SERVED: Manner = ("ok",)
UNREACHABLE: Manner = ("fail", "no", "connection")


class RollCall:
    """The roll calls of one run: one before the faults, and one after them.

    served:     the nodes that clients talk to. The other nodes only have to be ready
    catch_up_s: how long to wait for a node to serve requests again, and for missing elements to appear
    unready:    returns why a node is not ready, or ""
    """

    def __init__(
        self,
        load: Load,
        nodes: Sequence[str],
        served: Sequence[str],
        catch_up_s: float,
        unready: Callable[[str], Awaitable[str]],
    ) -> None:
        self._load = load
        self._workload = load.workload
        self._nodes = nodes
        self._catch_up_s = catch_up_s
        self._unready = unready
        self._served = served
        self._before: dict[str, dict[str, Manner]] = {}  # {probe: {node: manner}}
        self._stuck: dict[str, dict[str, Any]] = {}
        self._refusing: set[str] = set()  # nodes that refuse reads as followers
        self._callers: list[Caller] = []
        self._lost: list[dict[str, Any]] = []  # the commits that final reads lacked to the last

    @property
    def facts(self) -> dict[str, Any]:
        """Return the results of the roll calls for the checkers, such as which nodes are stuck.

        The entry "ok" counts the successful operations that the roll calls added to the history.
        """
        extra = sum(caller.ok for caller in self._callers)
        return {"nodes": list(self._nodes), "catch_up_s": self._catch_up_s, "stuck": self._stuck, "ok": extra}

    async def before(self) -> None:
        """Learn how each node answers while nothing is broken."""
        await self._each(self._learn)

    async def after(self) -> None:
        """Wait for each node to answer as it did before the faults, and record the nodes that miss the deadline."""
        await self._each(self._expect)

    async def final_reads(self) -> dict[str, Any]:
        """Make the final reads at every node that serves clients.

        Return how many reads were wanted, how many were answered, and the history indices of their invocations.
        """
        reads = self._workload.final_reads()
        absent = {*self._stuck, *self._refusing}
        serving = [node for node in self._served if node not in absent and len(self._served) > 1]
        clock = asyncio.get_running_loop().time
        late_s = clock() + self._catch_up_s
        answers: list[int | None] = []

        async def read(caller: Caller, share: Sequence[tuple[str, Value]]) -> None:
            answers.extend(await self._read_all(caller, share, late_s, clock))

        # Clients that may turn to any node go first: each read needs an answer, even if all nodes refuse some.
        # Very many reads must not make up for a load in which nothing succeeded.
        anywhere = self.caller if len(reads) > FEW_KEYS else self._load.caller
        await self._load.together(read(anywhere(final=True), share) for share in self._shares(reads, 1))
        await self._load.together(
            read(self.caller(node, final=True), share)
            for node in serving
            for share in self._shares(reads, len(serving))
        )
        ops = sorted(index for index in answers if index is not None)
        drains = await self._drains(serving, clock)
        unfinished = [drain.unfinished for drain in drains if drain.unfinished]
        return {
            "wanted": len(answers) + len(drains),
            "answered": len(ops) + len(drains) - len(unfinished),
            "ops": sorted([*ops, *(index for drain in drains for index in drain.ops)]),
            **({"unfinished": unfinished} if unfinished else {}),
            **({"lost": self._lost} if self._lost else {}),
        }

    async def _drains(self, serving: Sequence[str], now_s: Callable[[], float]) -> list[Drained]:
        """Run the workload's drains, first through any node and then on each serving node.

        The result omits the drains that a follower refused.
        """
        ended: list[Drained] = []

        async def run(node: str | None, drains: Sequence[Drain]) -> None:
            refusals = self._healthy("read", node) if node else set()
            for drain in drains:
                drained = await self._load.drain(
                    drain,
                    self.caller(node, final=True),
                    DRAIN_TIMES * self._catch_up_s,
                    now_s,
                    lambda answer: self._manner(answer) in refusals,
                )
                if drained.unfinished and node:
                    drained.unfinished = f"at {node}, {drained.unfinished}"
                ended.extend([] if drained.refused else [drained])

        if first := self._workload.drains(first=True):
            await self._load.together([run(None, first)])
            if not any(it.unfinished for it in ended):
                await self._load.together([run(node, self._workload.drains(first=False)) for node in serving])
        return ended

    def _shares(self, reads: Sequence[tuple[str, Value]], nodes: int) -> list[Sequence[tuple[str, Value]]]:
        """Divide one node's reads among its clients. The reads of a user-defined workload keep their order.

        nodes: how many nodes share the load's concurrency
        """
        most = 1 if isinstance(self._workload, OwnWorkload) else max(1, self._load.concurrency // nodes)
        clients = min(most, 1 + len(reads) // READS_A_CLIENT)
        return [reads[first::clients] for first in range(clients)]

    async def _learn(self, node: str) -> None:
        async with self.caller(node) as caller:
            for name, draw in self._probes(node).items():
                for tries in range(FIRST_TRIES):
                    await asyncio.sleep(PAUSE_S * bool(tries))
                    manner = self._manner(await caller.ask_drawn(draw))
                    if manner == SERVED:
                        break
                self._before.setdefault(name, {})[node] = manner

    async def _expect(self, node: str) -> None:
        deadline_s = now_s() + self._catch_up_s
        async with self.caller(node) as caller:
            for name, draw in self._probes(node).items():
                healthy = self._healthy(name, node)
                while (manner := self._manner(answer := await caller.ask_drawn(draw))) not in healthy:
                    if now_s() >= deadline_s:
                        self._stuck[node] = {
                            "why": f"{answer.f}: {answer.error}",
                            "op": caller.invocation,
                            "may_follow": _is_refusal(manner) and any(map(_is_refusal, healthy)),
                        }
                        return
                    await asyncio.sleep(PAUSE_S)
                if name == "read" and manner != SERVED:
                    self._refusing.add(node)
        # A client that turns to other nodes by itself has not asked this one.
        while why := await self._unready(node):
            if now_s() >= deadline_s:
                self._stuck[node] = {"why": why, "op": None, "may_follow": False}
                return
            await asyncio.sleep(PAUSE_S)

    def _probes(self, node: str) -> dict[str, Callable[..., Operation]]:
        return self._load.probes() if node in self._served else {}

    def _healthy(self, probe: str, node: str) -> set[Manner]:
        """Return the kinds of answer that count as healthy for this node.

        Silence counts as a follower's normal behaviour only if a single node serves.
        """
        before = self._before.get(probe) or self._before["write"]
        one_serves = list(before.values()).count(SERVED) <= 1
        return {
            SERVED,
            before.get(node, SERVED),
            *(way for way in before.values() if one_serves or _is_refusal(way)),
        }

    async def _read_all(
        self, caller: Caller, reads: Sequence[tuple[str, Value]], late_s: float, now_s: Callable[[], float]
    ) -> list[int | None]:
        """Run the reads, and return the history index of each read's invocation, or None if it got no answer in time.

        Reads that a follower refuses are omitted.
        late_s: until this time, a read is repeated if its result lacks acknowledged elements
        """
        node = caller.pinned
        refusals = self._healthy("read", node) if node else set()
        found: list[int | None] = []
        async with caller:
            for done, read in enumerate(reads):
                deadline_s = max(now_s(), late_s) + self._catch_up_s
                while True:
                    too_late = now_s() >= late_s
                    answer = await caller.ask(*read)
                    if answer.type == "ok" and self._accept(answer, caller, too_late=too_late):
                        found.append(caller.invocation)
                        break
                    if answer.type != "ok" and self._manner(answer) in refusals:
                        break
                    if now_s() >= deadline_s:
                        return found + [None] * (len(reads) - done)
                    await sleep(PAUSE_S)
        return found

    def _accept(self, answer: Op, caller: Caller, *, too_late: bool) -> bool:
        """Return whether a final read needs no repetition. If time is up, record the commit that it lacks."""
        missed = self._load.commits.missed_by(answer.value) if self._load.commits else None
        if missed and too_late:
            self._lost.append(missed | {"read": caller.invocation})
        return too_late or (not missed and self._workload.is_complete(answer.value))

    def _manner(self, answer: Op) -> Manner:
        """Classify an answer. Ignore names, addresses and numbers, so that all followers' refusals compare equal."""
        if answer.type == "ok" or answer.error in self._workload.declines:
            return SERVED
        words = re.findall(r"[\w-]+(?:\.[\w-]+)*", answer.error or "")
        return answer.type, *[word.lower() for word in words if word.isalpha() and word not in self._nodes][
            :2
        ]

    def serves_reads(self, node: str) -> bool:
        """Return whether clients use several nodes and this node answered reads before the faults."""
        return len(self._served) > 1 and self._before.get("read", {}).get(node) == SERVED

    def caller(self, node: str | None = None, *, final: bool = False) -> Caller:
        """Return a client whose operations do not count towards the load's coverage."""
        self._callers.append(self._load.caller(node, final=final))
        return self._callers[-1]

    async def _each(self, ask: Callable[[str], Coroutine[Any, Any, None]]) -> None:
        async with asyncio.TaskGroup() as group:
            for node in self._nodes:
                group.create_task(ask(node))


def _is_refusal(manner: Manner) -> bool:
    return manner[0] == "fail" and manner != UNREACHABLE
