"""Makes the gateway delay, drop, duplicate, reorder, corrupt or slow down packets, and reads its counters.

The counters prove that a fault had an effect. The reported round-trip time is the sum of the gateway's delays in both
directions, measured since the link's settings last changed.
"""

from __future__ import annotations

from collections.abc import Coroutine, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from crosswind._polling import until
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.pipe import Pipe

if TYPE_CHECKING:
    from crosswind._records import DelayReports, PacketReports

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
        self._baselines: dict[tuple[Pair, str], dict[str, Any]] = {}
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
        self._baselines.clear()

    async def clear(self) -> None:
        """End all packet faults and delays on all links."""
        self._in_force.clear()
        await self._ask("clear")

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> DelayReports:
        """Add a one-way delay with jitter to links. Return {"a->b": {"rtt_before_ms", "rtt_ms"}}."""
        faults = {"delay_ms": extra_ms, "jitter_ms": jitter_ms}
        return await self._change_delay(links, self._add_faults(links, faults))

    async def undelay(self, links: Sequence[Pair]) -> DelayReports:
        return await self._change_delay(links, self._remove_faults(links, ["delay_ms", "jitter_ms"]))

    async def shape(self, links: Sequence[Pair], how: Mapping[str, float]) -> PacketReports:
        """Start packet faults on links, and wait up to 2 s until each fault has affected a packet on some link.

        how: {kind of fault: its amount}, such as {"loss": 0.1}

        Return the counters since the faults began:
        {"a->b": {"packets", "dropped", "duplicated", "reordered", "corrupted", "queued"}}.
        """
        counts_before = await self._counts(links)
        for link, counts in counts_before.items():
            for kind in how:
                self._baselines[link, kind] = counts
        await self._add_faults(links, how)

        counters = [COUNTED[kind] for kind in how if kind in COUNTED]
        # All these faults began together and share one baseline, so the first one stands for all.
        first_kind = next(iter(how))

        def all_took_effect(evidence: Facts) -> bool:
            # Each fault's counter must be above 0 on at least one link.
            return all(any(counts[counter] for counts in evidence.values()) for counter in counters)

        return await until(
            lambda: self._counts_since_fault(links, first_kind),
            SEEN_WITHIN_S,
            POLL_S,
            all_took_effect,
            what="packets that meet the fault",
        )

    async def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> PacketReports:
        """End the packet faults in `which`, and return their counters as `shape` does. Idempotent."""
        await self._remove_faults(links, which)
        return await self._counts_since_fault(links, which[0])

    async def still_harmed(self) -> list[str]:
        """Return a message for each link that still has a fault in the gateway, or [] if the gateway is down."""
        active_faults = await self._ask("in_force") or {}
        return [f"{link} is still harmed: {', '.join(faults)}" for link, faults in active_faults.items()]

    async def _add_faults(self, links: Sequence[Pair], faults: Mapping[str, float]) -> None:
        for link in links:
            self._in_force[link] = {**self._in_force.get(link, {}), **faults}
        await self._ask("shape", links=list(links), how=dict(faults))

    async def _remove_faults(self, links: Sequence[Pair], kinds: Sequence[str]) -> None:
        for link in links:
            remaining = {
                kind: amount for kind, amount in self._in_force.get(link, {}).items() if kind not in kinds
            }
            self._in_force[link] = remaining
        await self._ask("unshape", links=list(links), which=list(kinds))

    async def _counts_since_fault(self, links: Sequence[Pair], kind: str) -> Facts:
        """Return the packet counters of these links since the fault `kind` began."""
        current = await self._counts(links)
        baselines = {link: self._baselines.get((link, kind), {}) for link in current}
        return {
            f"{a}->{b}": {
                counter: current[a, b].get(counter, 0) - baselines[a, b].get(counter, 0)
                for counter in ("packets", *COUNTED.values())
            }
            for a, b in links
        }

    async def _change_delay(self, links: Sequence[Pair], change: Coroutine[Any, Any, None]) -> Facts:
        """Await `change`, and return each link's round-trip time before and after it."""
        # A round trip needs both directions of each link.
        directions = list(dict.fromkeys(pair for a, b in links for pair in ((a, b), (b, a))))
        before = await self._delays_ms(directions)
        await change
        # A delay is known only once a packet has passed since the change.
        after: dict[Pair, float | None] = await until(
            lambda: self._delays_ms(directions),
            SEEN_WITHIN_S,
            POLL_S,
            lambda delays_ms: None not in delays_ms.values(),
            what="delayed packets",
        )
        return {
            f"{a}->{b}": {
                "rtt_before_ms": _round_trip_ms(before[a, b], before[b, a]),
                "rtt_ms": _round_trip_ms(after[a, b], after[b, a]),
            }
            for a, b in links
        }

    async def _delays_ms(self, links: Sequence[Pair]) -> dict[Pair, float | None]:
        return {link: counts.get("dwell_ms") for link, counts in (await self._counts(links)).items()}

    async def _counts(self, links: Sequence[Pair]) -> dict[Pair, dict[str, Any]]:
        counts = await self._ask("counts", links=list(links)) or {}
        return {(a, b): counts.get(f"{a}->{b}", {}) for a, b in links}

    async def _ask(self, request: str, **arguments: Any) -> Any:
        """Send a request to the gateway; return None if it does not run or ends meanwhile."""
        pipe = self._pipe
        if pipe is None:
            return None
        try:
            return await pipe.ask(request, **arguments)
        except ClusterError:
            if self._pipe is pipe:
                raise
            return None


def _round_trip_ms(there_ms: float | None, back_ms: float | None) -> float | None:
    return None if there_ms is None or back_ms is None else round(there_ms + back_ms, 3)
