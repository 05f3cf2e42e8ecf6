"""Makes the gateway delay, drop, duplicate, reorder, corrupt or slow down packets, and reads its counters.

The counters prove that a fault had an effect. The reported round-trip time is the sum of the gateway's delays in both
directions, measured since the link's settings last changed.
"""

from __future__ import annotations

from collections.abc import Coroutine, Mapping, Sequence
from typing import Any

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.pipe import Pipe

SEEN_WITHIN_S = 2.0
# On a busy host, a new gateway needs a while.
STARTED_WITHIN_S = 30.0
POLL_S = 0.05
# {option of `how`: the gateway's count that proves it}
COUNTED = {
    "loss": "dropped",
    "duplicate": "duplicated",
    "reorder": "reordered",
    "corrupt": "corrupted",
    "rate_bytes_s": "queued",
}


class Shaping:
    """Injects packet faults on links through the gateway. A link is an ordered pair of sites.

    While the gateway is down, faults are stored for its next start, and there are no counters that prove them.
    """

    def __init__(self) -> None:
        self._pipe: Pipe | None = None
        # {(link, option): the counts when the option was last set}
        self._since: dict[tuple[Pair, str], dict[str, Any]] = {}
        self._in_force: dict[Pair, dict[str, float]] = {}

    async def use(self, pipe: Pipe) -> None:
        """Use a gateway that has just started: clear its old settings and restore the active ones."""
        await pipe.ask("clear", timeout_s=STARTED_WITHIN_S)
        self._pipe = pipe
        for link in list(self._in_force):
            await self._ask("shape", links=[link], how=self._in_force[link])

    def gone(self) -> None:
        """Record that the gateway has exited, and that its counters are lost."""
        self._pipe = None
        self._since.clear()

    async def clear(self) -> None:
        """End all packet faults and delays on all links."""
        self._in_force.clear()
        await self._ask("clear")

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> Facts:
        """Add a one-way delay with jitter to links. Return {"a->b": {"rtt_before_ms", "rtt_ms"}}."""
        how = {"delay_ms": extra_ms, "jitter_ms": jitter_ms}
        return await self._change_delay(links, self._put(links, how))

    async def undelay(self, links: Sequence[Pair]) -> Facts:
        return await self._change_delay(links, self._take(links, ["delay_ms", "jitter_ms"]))

    async def shape(self, links: Sequence[Pair], how: Mapping[str, float]) -> Facts:
        """Start packet faults on links, and wait up to 2 s until each fault has affected a packet on some link.

        Return the counters since the faults began:
        {"a->b": {"packets", "dropped", "duplicated", "reordered", "corrupted", "queued"}}.
        """
        before = await self._counts(links)
        self._since |= {(link, kind): before[link] for link in before for kind in how}
        await self._put(links, how)
        kinds = [COUNTED[kind] for kind in how if kind in COUNTED]

        def are_seen(facts: Facts) -> bool:
            return all(any(counts[kind] for counts in facts.values()) for kind in kinds)

        return await until(
            lambda: self._counted(links, next(iter(how))),
            SEEN_WITHIN_S,
            POLL_S,
            are_seen,
            what="packets that meet the fault",
        )

    async def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> Facts:
        """End the packet faults in `which`, and return their counters as `shape` does. Idempotent."""
        await self._take(links, which)
        return await self._counted(links, which[0])

    async def still_harmed(self) -> list[str]:
        """Return a message for each link that still has a fault in the gateway, or [] if the gateway is down."""
        left = await self._ask("in_force") or {}
        return [f"{link} is still harmed: {', '.join(how)}" for link, how in left.items()]

    async def _put(self, links: Sequence[Pair], how: Mapping[str, float]) -> None:
        for link in links:
            self._in_force[link] = {**self._in_force.get(link, {}), **how}
        await self._ask("shape", links=list(links), how=dict(how))

    async def _take(self, links: Sequence[Pair], which: Sequence[str]) -> None:
        for link in links:
            kept = {kind: much for kind, much in self._in_force.get(link, {}).items() if kind not in which}
            self._in_force[link] = kept
        await self._ask("unshape", links=list(links), which=list(which))

    async def _counted(self, links: Sequence[Pair], kind: str) -> Facts:
        """Return the packet counters of these links since the fault `kind` began."""
        now = await self._counts(links)
        since = {link: self._since.get((link, kind), {}) for link in now}
        return {
            f"{a}->{b}": {
                what: now[a, b].get(what, 0) - since[a, b].get(what, 0)
                for what in ("packets", *COUNTED.values())
            }
            for a, b in links
        }

    async def _change_delay(self, links: Sequence[Pair], change: Coroutine[Any, Any, None]) -> Facts:
        both = list(dict.fromkeys(way for a, b in links for way in ((a, b), (b, a))))
        before = await self._held_ms(both)
        await change
        after: dict[Pair, float | None] = await until(
            lambda: self._held_ms(both),
            SEEN_WITHIN_S,
            POLL_S,
            lambda ms: None not in ms.values(),
            what="delayed packets",
        )
        return {
            f"{a}->{b}": {
                "rtt_before_ms": _sum(before[a, b], before[b, a]),
                "rtt_ms": _sum(after[a, b], after[b, a]),
            }
            for a, b in links
        }

    async def _held_ms(self, links: Sequence[Pair]) -> dict[Pair, float | None]:
        return {link: counts.get("dwell_ms") for link, counts in (await self._counts(links)).items()}

    async def _counts(self, links: Sequence[Pair]) -> dict[Pair, dict[str, Any]]:
        counts = await self._ask("counts", links=list(links)) or {}
        return {(a, b): counts.get(f"{a}->{b}", {}) for a, b in links}

    async def _ask(self, verb: str, **arguments: Any) -> Any:
        """Send a request to the gateway; return None if it does not run or ends meanwhile."""
        pipe = self._pipe
        if pipe is None:
            return None
        try:
            return await pipe.ask(verb, **arguments)
        except ClusterError:
            if self._pipe is pipe:
                raise
            return None


def _sum(there_ms: float | None, back_ms: float | None) -> float | None:
    return None if there_ms is None or back_ms is None else round(there_ms + back_ms, 3)
