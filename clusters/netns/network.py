"""Injects faults on links between network namespaces, and collects evidence of their effect. Uses shaper/ for both."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.pipe import LINE_BYTES, Pipe
from crosswind.clusters.machine.supervisor_client import python_env
from crosswind.clusters.netns.ends import CLIENTS, End

if TYPE_CHECKING:
    from crosswind._records import CallReports, CutReports, DelayReports, PacketReports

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
# A shaper that hangs cuts every link that it serves. It counts as failed if it does not answer within this time.
STANDS_STILL_S = 10.0
WATCH_S = 0.5
# No poll opens a connection between resets that follow each other within this time.
BETWEEN_RESETS_S = 0.4

T = TypeVar("T")


class Links(ABC):
    """The network links of a cluster. HasNetwork uses them to implement its fault methods."""

    def __init__(self) -> None:
        self.seen_within_s = SEEN_WITHIN_S  # 0 for callers that cause traffic only after a fault has begun
        # (link, fault) for the faults on the clients' links
        self._client_faults: set[tuple[Pair, str]] = set()
        self._polls: dict[asyncio.Future[None], str] = {}  # {a poll in flight: its node}
        # {node: when it was last polled}, and {node: when its clients' connections were last reset}
        self._polled_s: dict[str, float] = {}
        self._reset_s: dict[str, float] = {}

    @abstractmethod
    async def ask(self, verb: str, **arguments: Any) -> Any:
        """Send a request to the packet shaper, and return the answer. shaper/verbs.py defines the requests."""

    async def still_harmed(self) -> list[str]:
        faults_by_link = await self.ask("harmed")
        return [f"{link} is still harmed: {', '.join(faults)}" for link, faults in faults_by_link.items()]

    async def poll(self, node: str, ask: Callable[[], Awaitable[T]]) -> T | None:
        """Call `ask` to request a node's status for the harness, and return the answer.

        If the link between the clients and the node has a fault, send nothing and return None. Otherwise the request's
        packets would count as evidence that the fault affected the clients.
        """
        # Wait a moment after the clients' connections were reset. If another reset follows meanwhile, skip this poll,
        # because that reset could hit the poll's connection and count it as evidence.
        reset_s = self._reset_s.get(node)
        if reset_s:
            await asyncio.sleep(reset_s + BETWEEN_RESETS_S - time.monotonic())
        was_reset_again = reset_s != self._reset_s.get(node)
        if was_reset_again or any(node in link for link, _ in self._client_faults):
            return None

        poll_ended = asyncio.get_running_loop().create_future()
        self._polls[poll_ended] = node
        try:
            return await ask()
        finally:
            del self._polls[poll_ended]
            self._polled_s[node] = time.monotonic()
            poll_ended.set_result(None)

    async def harm(self, links: Sequence[Pair], faults: Mapping[str, Any]) -> None:
        """Start faults on these links, after waiting for the harness' status requests that are in flight on them."""
        client_links = [link for link in links if CLIENTS in link]
        self._client_faults |= {(link, fault) for link in client_links for fault in faults}
        await self._wait_for_polls({end for link in client_links for end in link})
        await self.ask("harm", links=list(links), faults=dict(faults))

    async def heal(self, links: Sequence[Pair], faults: Collection[str]) -> Facts:
        """End faults on these links, and return the faults' counters."""
        await self.ask("heal", links=list(links), faults=list(faults))
        self._client_faults -= {(link, fault) for link in links for fault in faults}
        return await self.counts(links, faults)

    async def counts(self, links: Sequence[Pair], faults: Collection[str]) -> Facts:
        """Return {"a->b": counters} for these links. The counters cover the time since each fault began."""
        counters = {
            f"{sender}->{receiver}": {PROOFS[fault]: 0 for fault in faults} for sender, receiver in links
        }
        for fault in faults:
            link_counts = await self.ask("counts", links=list(links), fault=fault)
            for (sender, receiver), counts in zip(links, link_counts, strict=True):
                counters[f"{sender}->{receiver}"] |= counts
        return counters

    async def proven(self, links: Sequence[Pair], faults: Mapping[str, Any]) -> Facts:
        """Start faults, and return their counters once each fault has hit a packet, or after `seen_within_s`."""
        await self.harm(links, faults)

        def are_seen(counters: Facts) -> bool:
            return all(any(counts[PROOFS[fault]] for counts in counters.values()) for fault in faults)

        return await until(
            lambda: self.counts(links, faults),
            self.seen_within_s,
            POLL_S,
            are_seen,
            what="packets that meet the fault",
        )

    async def reset(self, links: Sequence[Pair]) -> CallReports:
        """Reset the TCP connections of each link (a, b) in b's namespace. Return the number of resets for each link.

        If b is CLIENTS, reset the connections in the node's namespace instead, so that the clients receive a TCP reset.
        """
        # A reset ends both directions of a connection, so (a, b) and (b, a) need only one reset. Of the two, the link
        # that comes first in `links` is kept, and gets the count.
        distinct_links = {frozenset(link): link for link in reversed(links)}.values()
        # {the node in whose namespace connections are reset: {peer: the name of their link}}
        link_names: dict[str, dict[str, str]] = {}
        for a, b in distinct_links:
            if b == CLIENTS:
                link_names.setdefault(a, {})[b] = f"{a}->{b}"
            else:
                link_names.setdefault(b, {})[a] = f"{a}->{b}"

        # The harness polls the nodes from the clients' host. Its own connections must not count as evidence.
        polled_nodes = [node for node, peers in link_names.items() if CLIENTS in peers]
        self._reset_s |= dict.fromkeys(polled_nodes, time.monotonic())
        await self._wait_for_polls(polled_nodes)

        counters: CallReports = {f"{a}->{b}": {"reset_connections": 0} for a, b in links}
        for node, name_by_peer in link_names.items():
            is_being_polled = node in self._polls.values()
            # The shaper counts only the connections on which the clients' host sent data in the last `unpolled_s`.
            # That is the time since the last poll ended, so these connections cannot be those of a poll.
            unpolled_s = 0 if is_being_polled else time.monotonic() - self._polled_s.get(node, 0)
            counts = await self.ask("reset", node=node, peers=list(name_by_peer), unpolled_s=unpolled_s)
            for peer, count in counts.items():
                counters[name_by_peer[peer]] = {"reset_connections": count}
        return counters

    async def _wait_for_polls(self, nodes: Collection[str]) -> None:
        if polls := [poll for poll, node in self._polls.items() if node in nodes]:
            await asyncio.wait(polls, timeout=SEEN_WITHIN_S)


class Network(Links):
    """The network links that one running packet shaper controls."""

    def __init__(self, process: asyncio.subprocess.Process, ended: Callable[[ClusterError], None]) -> None:
        super().__init__()
        self.pid = process.pid
        self._ended = ended
        self._lag_file: Path | None = None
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

    async def log_lag(self, path: Path) -> None:
        """Append the shaper's stalls to the host's lag, now and from now on. The shaper must have the host's clock."""
        self._lag_file = path
        stalls = await self._pipe.ask("take_lag", timeout_s=STANDS_STILL_S)
        with path.open("a") as file:
            file.writelines(f"[{time_ns}, {lag_ns}]\n" for time_ns, lag_ns in stalls)

    def notify(self, verb: str) -> None:
        """Send a request without waiting for its answer."""
        self._pipe.notify(verb)

    async def _watch(self) -> None:
        """Send a cheap request regularly, to notice a shaper that hangs."""
        try:
            while True:
                await asyncio.sleep(WATCH_S)
                await self._pipe.ask("harmed", timeout_s=STANDS_STILL_S)
                if self._lag_file:
                    await self.log_lag(self._lag_file)
        except ClusterError as error:
            self._fail(error)

    def _fail(self, error: ClusterError) -> None:
        if self._watching:  # Otherwise the shaper is still starting, or is being closed.
            self._ended(error)


class HasNetwork:
    """A base class for clusters with a Network. nemesis/nemesis.py describes the methods and their results."""

    _network: Network | None = None

    @property
    def _shaper(self) -> Links:
        if self._network is None:
            raise ClusterError("network faults need a running cluster")
        return self._network

    async def cut(self, links: Sequence[Pair], kind: str = "packets") -> CutReports:
        return await self._shaper.proven(links, {"cut": kind})

    async def mend(self, links: Sequence[Pair]) -> CutReports:
        return await self._shaper.heal(links, ["cut"])

    async def hold(self, links: Sequence[Pair], kinds: Sequence[str]) -> CutReports:
        return await self.cut(links, "messages")

    async def release(self, links: Sequence[Pair], kinds: Sequence[str]) -> CutReports:
        return await self.mend(links)

    async def shape(self, links: Sequence[Pair], how: Mapping[str, float]) -> PacketReports:
        return await self._shaper.proven(links, how)

    async def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> PacketReports:
        return await self._shaper.heal(links, which)

    async def reset(self, links: Sequence[Pair]) -> CallReports:
        return await self._shaper.reset(links)

    async def lose_replies(self, links: Sequence[Pair], share: float) -> CallReports:
        # Replies travel in the opposite direction, so the fault is set on the reversed links.
        counters = await self._shaper.proven(
            [(server, caller) for caller, server in links], {"lose-reply": share}
        )
        return {f"{caller}->{server}": counters[f"{server}->{caller}"] for caller, server in links}

    async def keep_replies(self, links: Sequence[Pair]) -> CallReports:
        counters = await self._shaper.heal([(server, caller) for caller, server in links], ["lose-reply"])
        return {f"{caller}->{server}": counters[f"{server}->{caller}"] for caller, server in links}

    async def delay_requests(self, links: Sequence[Pair], share: float, max_ms: float) -> CallReports:
        return await self._shaper.proven(links, {"delay-request": [share, max_ms]})

    async def undelay_requests(self, links: Sequence[Pair]) -> CallReports:
        return await self._shaper.heal(links, ["delay-request"])

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> DelayReports:
        return await self._measured(links, lambda: self._shaper.harm(links, {"delay": [extra_ms, jitter_ms]}))

    async def undelay(self, links: Sequence[Pair]) -> DelayReports:
        return await self._measured(links, lambda: self._shaper.heal(links, ["delay"]))

    async def _round_trips_ms(self, links: Sequence[Pair]) -> list[float | None]:
        return list(await self._shaper.ask("round_trips_ms", links=list(links)))

    async def _measured(self, links: Sequence[Pair], change: Callable[[], Awaitable[object]]) -> Facts:
        """Measure round trips before and after a change, and count the delayed bytes."""
        before = await self._round_trips_ms(links)
        await change()
        after = await self._round_trips_ms(links)
        counters = await self._shaper.counts(links, ["delay"])
        return {
            f"{sender}->{receiver}": {"rtt_before_ms": before_ms, "rtt_ms": after_ms}
            | counters[f"{sender}->{receiver}"]
            for (sender, receiver), before_ms, after_ms in zip(links, before, after, strict=True)
        }
