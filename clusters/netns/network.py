"""Injects faults on links between network namespaces, and collects evidence of their effect. Uses shaper/ for both."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import asdict
from typing import Any, TypeVar

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.pipe import LINE_BYTES, Pipe
from crosswind.clusters.machine.supervisor_client import python_env
from crosswind.clusters.netns.ends import CLIENTS, End

SHAPER = "crosswind.clusters.netns.shaper"
COMMAND = (sys.executable, "-P", "-m", SHAPER)
# The capabilities (nemesis/nemesis.py) of every network, and of one that has the end CLIENTS.
BETWEEN_NODES = frozenset({"cut", "refuse", "split", "hold", "delay", "lose", "duplicate", "reorder", "rate"})
WITH_CLIENTS = frozenset({"cut-clients", "reset", "lose-reply", "delay-request"})
# {fault: the count that proves it}
PROOFS = {
    "cut": "held_bytes",
    "delay": "delayed_bytes",
    "loss": "dropped",
    "duplicate": "duplicated",
    "reorder": "reordered",
    "rate_bytes_s": "queued",
    "lose-reply": "lost_replies",
    "delay-request": "delayed_requests",
}
SEEN_WITHIN_S = 2.0
POLL_S = 0.02
# Long enough for a side container to start, and for pings through the longest delay.
ANSWERS_WITHIN_S = 60.0
# A shaper that stands still cuts every link that it serves.
STANDS_STILL_S = 10.0
WATCH_S = 0.5
# No poll opens a connection between resets that follow each other within this time.
BETWEEN_RESETS_S = 0.4

T = TypeVar("T")


class Links(ABC):
    """The network links of a cluster. HasNetwork uses them to implement its fault methods."""

    def __init__(self) -> None:
        self.seen_within_s = SEEN_WITHIN_S  # 0 for callers that cause traffic only after a fault has begun
        self._of_clients: set[tuple[Pair, str]] = set()  # the faults on their links
        self._polls: dict[asyncio.Future[None], str] = {}  # {a poll in flight: its node}
        # {node: when it was last polled}, and {node: when its clients' connections were last reset}
        self._polled_s: dict[str, float] = {}
        self._reset_s: dict[str, float] = {}

    @abstractmethod
    async def ask(self, verb: str, **arguments: Any) -> Any:
        """Send a request to the packet shaper, and return the answer. shaper/verbs.py defines the requests."""

    async def still_harmed(self) -> list[str]:
        harmed = await self.ask("harmed")
        return [f"{link} is still harmed: {', '.join(faults)}" for link, faults in harmed.items()]

    async def poll(self, node: str, ask: Callable[[], Awaitable[T]]) -> T | None:
        """Call `ask` to request a node's status for the harness, and return the answer.

        If the link between the clients and the node has a fault, send nothing and return None. Otherwise the request's
        packets would count as evidence that the fault affected the clients.
        """
        if reset_s := self._reset_s.get(node):
            await asyncio.sleep(reset_s + BETWEEN_RESETS_S - time.monotonic())
        if reset_s != self._reset_s.get(node) or any(node in link for link, _ in self._of_clients):
            return None
        done = asyncio.get_running_loop().create_future()
        self._polls[done] = node
        try:
            return await ask()
        finally:
            del self._polls[done]
            self._polled_s[node] = time.monotonic()
            done.set_result(None)

    async def harm(self, links: Sequence[Pair], faults: Mapping[str, Any]) -> None:
        """Start faults on these links, after waiting for the harness' status requests that are in flight on them."""
        polled = [link for link in links if CLIENTS in link]
        self._of_clients |= {(link, fault) for link in polled for fault in faults}
        await self._after_polls({end for link in polled for end in link})
        await self.ask("harm", links=list(links), faults=dict(faults))

    async def heal(self, links: Sequence[Pair], faults: Collection[str]) -> Facts:
        """End faults on these links, and return the faults' counters."""
        await self.ask("heal", links=list(links), faults=list(faults))
        self._of_clients -= {(link, fault) for link in links for fault in faults}
        return await self.counts(links, faults)

    async def counts(self, links: Sequence[Pair], faults: Collection[str]) -> Facts:
        """Return {"a->b": counters} for these links. The counters cover the time since each fault began."""
        facts = {f"{a}->{b}": {PROOFS[fault]: 0 for fault in faults} for a, b in links}
        for fault in faults:
            counted = await self.ask("counts", links=list(links), fault=fault)
            for (a, b), counts in zip(links, counted, strict=True):
                facts[f"{a}->{b}"] |= counts
        return facts

    async def proven(self, links: Sequence[Pair], faults: Mapping[str, Any]) -> Facts:
        """Start faults, and return their counters once each fault has hit a packet, or after `seen_within_s`."""
        await self.harm(links, faults)

        def are_seen(facts: Facts) -> bool:
            return all(any(counts[PROOFS[fault]] for counts in facts.values()) for fault in faults)

        return await until(
            lambda: self.counts(links, faults),
            self.seen_within_s,
            POLL_S,
            are_seen,
            what="packets that meet the fault",
        )

    async def reset(self, links: Sequence[Pair]) -> Facts:
        """Reset the TCP connections of each link (a, b) in b's namespace. Return the number of resets for each link.

        If b is CLIENTS, reset the connections in the node's namespace instead, so that the clients receive a TCP reset.
        """
        once = {frozenset(link): link for link in reversed(links)}.values()
        at: dict[str, dict[str, str]] = {}  # {node: {peer: their link}}
        for a, b in once:
            node, peer = (a, b) if b == CLIENTS else (b, a)
            at.setdefault(node, {})[peer] = f"{a}->{b}"
        polled = [node for node, peers in at.items() if CLIENTS in peers]
        self._reset_s |= dict.fromkeys(polled, time.monotonic())
        await self._after_polls(polled)
        facts = {f"{a}->{b}": {"reset_connections": 0} for a, b in links}
        for node, peers in at.items():
            unpolled_s = 0 if node in self._polls.values() else time.monotonic() - self._polled_s.get(node, 0)
            counts = await self.ask("reset", node=node, peers=list(peers), unpolled_s=unpolled_s)
            facts |= {peers[peer]: {"reset_connections": count} for peer, count in counts.items()}
        return facts

    async def _after_polls(self, nodes: Collection[str]) -> None:
        if polls := [poll for poll, node in self._polls.items() if node in nodes]:
            await asyncio.wait(polls, timeout=SEEN_WITHIN_S)


class Network(Links):
    """The network links that one running packet shaper controls."""

    def __init__(self, process: asyncio.subprocess.Process, ended: Callable[[ClusterError], None]) -> None:
        super().__init__()
        self.pid = process.pid
        self._ended = ended
        self._watching: asyncio.Task[None] | None = None
        self._pipe = Pipe(process, "the process that shapes packets", ended=self._fail)

    @classmethod
    async def start(
        cls,
        seed: int,
        *,
        delay_ms: float = 0.0,
        ended: Callable[[ClusterError], None] = lambda error: None,
        command: Sequence[str] = COMMAND,
        program: bytes = b"",
    ) -> Network:
        """Start the packet shaper. Raises ClusterError.

        delay_ms: the constant one-way delay between any two nodes
        ended:    called if the shaper exits or hangs
        program:  bytes to write to the stdin of `command` before the first request, such as the shaper's code
        """
        process = await asyncio.create_subprocess_exec(
            *command,
            stdin=asyncio.subprocess.PIPE,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            env=python_env(os.environ),
            limit=LINE_BYTES,
            start_new_session=True,
        )
        assert process.stdin is not None
        process.stdin.write(program)
        network = cls(process, ended)
        try:
            await network.ask("configure", seed=seed, delay_ms=delay_ms)
        except BaseException:
            await network.close()
            raise
        network._watching = asyncio.create_task(network._watch())
        return network

    async def close(self) -> None:
        """End the shaper, and with it all faults."""
        watching = self._watching
        self._watching = None
        if watching:
            watching.cancel()
        await self._pipe.close(STANDS_STILL_S)

    async def move(self, ends: Mapping[str, End], others: Collection[str] = ()) -> None:
        """Send the endpoints' current namespaces and addresses to the shaper, so that active faults still apply.

        others: the addresses of the containers that are not endpoints of any link
        """
        await self.ask("move", ends={name: asdict(end) for name, end in ends.items()}, others=list(others))

    async def ask(self, verb: str, **arguments: Any) -> Any:
        return await self._pipe.ask(verb, timeout_s=ANSWERS_WITHIN_S, **arguments)

    async def _watch(self) -> None:
        try:
            while True:
                await asyncio.sleep(WATCH_S)
                await self._pipe.ask("harmed", timeout_s=STANDS_STILL_S)
        except ClusterError as error:
            self._fail(error)

    def _fail(self, error: ClusterError) -> None:
        if self._watching:
            self._ended(error)


class HasNetwork:
    """A base class for clusters with a Network. nemesis/nemesis.py describes the methods and their results."""

    _network: Network | None = None

    @property
    def _shaper(self) -> Links:
        if self._network is None:
            raise ClusterError("network faults need a running cluster")
        return self._network

    async def cut(self, links: Sequence[Pair], kind: str = "packets") -> Facts:
        return await self._shaper.proven(links, {"cut": kind})

    async def mend(self, links: Sequence[Pair]) -> Facts:
        return await self._shaper.heal(links, ["cut"])

    async def hold(self, links: Sequence[Pair], kinds: Sequence[str]) -> Facts:
        return await self.cut(links, "messages")

    async def release(self, links: Sequence[Pair], kinds: Sequence[str]) -> Facts:
        return await self.mend(links)

    async def shape(self, links: Sequence[Pair], how: Mapping[str, float]) -> Facts:
        return await self._shaper.proven(links, how)

    async def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> Facts:
        return await self._shaper.heal(links, which)

    async def reset(self, links: Sequence[Pair]) -> Facts:
        return await self._shaper.reset(links)

    async def lose_replies(self, links: Sequence[Pair], share: float) -> Facts:
        facts = await self._shaper.proven([(b, a) for a, b in links], {"lose-reply": share})
        return {f"{a}->{b}": facts[f"{b}->{a}"] for a, b in links}

    async def keep_replies(self, links: Sequence[Pair]) -> Facts:
        facts = await self._shaper.heal([(b, a) for a, b in links], ["lose-reply"])
        return {f"{a}->{b}": facts[f"{b}->{a}"] for a, b in links}

    async def delay_requests(self, links: Sequence[Pair], share: float, max_ms: float) -> Facts:
        return await self._shaper.proven(links, {"delay-request": [share, max_ms]})

    async def undelay_requests(self, links: Sequence[Pair]) -> Facts:
        return await self._shaper.heal(links, ["delay-request"])

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> Facts:
        return await self._measured(links, lambda: self._shaper.harm(links, {"delay": [extra_ms, jitter_ms]}))

    async def undelay(self, links: Sequence[Pair]) -> Facts:
        return await self._measured(links, lambda: self._shaper.heal(links, ["delay"]))

    async def _measured(self, links: Sequence[Pair], change: Callable[[], Awaitable[object]]) -> Facts:
        """Measure round trips before and after a change, and count the delayed bytes."""
        before = await self._shaper.ask("round_trips_ms", links=list(links))
        await change()
        after = await self._shaper.ask("round_trips_ms", links=list(links))
        facts = await self._shaper.counts(links, ["delay"])
        return {
            f"{a}->{b}": {"rtt_before_ms": then, "rtt_ms": now} | facts[f"{a}->{b}"]
            for (a, b), then, now in zip(links, before, after, strict=True)
        }
