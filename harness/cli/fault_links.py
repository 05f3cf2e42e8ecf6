"""Injects network faults between containers for `crosswind fault`, and collects evidence of their effect."""

from __future__ import annotations

from itertools import product

from crosswind.clusters.container.named_containers import NamedContainers
from crosswind.harness.cli.fault import BY_SHARE, FaultRequest
from crosswind.nemesis.evidence import (
    conclude,
    count,
    ended,
    not_delayed,
    not_held,
    not_slowed,
    still_delayed,
)
from crosswind.nemesis.nemesis import Evidence, Facts
from crosswind.nemesis.network.packets import DUPLICATE, LOSS, RATE, REORDER

OF_PACKETS = {nemesis.name: nemesis for nemesis in (LOSS, DUPLICATE, REORDER, RATE)}
# {fault: (the counter that proves its effect, what that counter means in a message)}
PROOFS = {
    "partition": ("held_bytes", "bytes held back"),
    "reset": ("reset_connections", "connections reset"),
    "lose-reply": ("lost_replies", "replies lost"),
    **{name: (nemesis.counted, f"packets {nemesis.counted}") for name, nemesis in OF_PACKETS.items()},
}


class LinkFault:
    """A fault on the links between two groups of containers."""

    def __init__(self, asked: FaultRequest, cluster: NamedContainers) -> None:
        self._request = asked
        self._cluster = cluster

        # The cluster's nodes are those of the first side, followed by those of the second.
        first_side_size = len(asked.sides[0])
        first_side = cluster.nodes[:first_side_size]
        second_side = cluster.nodes[first_side_size:]
        self._links: list[tuple[str, str]] = []
        for first, second in product(first_side, second_side):
            for source, target in ((first, second), (second, first)):
                # With --one-way, the fault affects only what the first side sends.
                if source in first_side or not asked.one_way:
                    self._links.append((source, target))

        template = "from {} to {}" if asked.one_way else "between {} and {}"
        self._where = template.format(", ".join(first_side), ", ".join(second_side))
        # Only a latency uses this evidence, when it is healed. `inject` replaces the placeholder if it succeeds.
        self._inject_evidence = conclude(cluster.nodes, {}, ["the fault failed before it was complete"], "")

    async def inject(self) -> Evidence:
        """Inject the fault, and return the evidence so far."""
        request = self._request
        cluster = self._cluster
        links = self._links
        facts: Facts  # Each kind of fault has its own record.
        match request.kind:
            case "latency":
                facts = await cluster.delay(links, request.by_ms, 0.0)
                direction = "" if request.one_way else "each way "
                proof = f"latency: {request.by_ms:g} ms more {direction}{self._where}"
                complaints = not_delayed(facts, links, request.by_ms, [])
                self._inject_evidence = conclude(cluster.nodes, {"delayed": facts}, complaints, proof)
                return self._inject_evidence
            case "partition":
                facts = await cluster.cut(links, "refused" if request.refuse else "packets")
            case "reset":
                facts = await cluster.reset(links)
            case "lose-reply":
                facts = await cluster.lose_replies(links, request.amount)
            case kind:
                facts = await cluster.shape(links, {OF_PACKETS[kind].how: request.amount})
        return self._evidence_from_counts(facts)

    async def heal(self) -> Evidence:
        """Heal the fault, and return the evidence that it took effect and has ended."""
        cluster = self._cluster
        links = self._links
        summary = "it has ended"
        facts: Facts  # Each kind of fault has its own record.
        match self._request.kind:
            case "latency":
                facts = await cluster.undelay(links)
                complaints = still_delayed(
                    self._inject_evidence.facts.get("delayed", {}), facts, links, self._request.by_ms
                )
                complaints += not_slowed(facts, links) + await cluster.restarted()
                return ended(self._inject_evidence, {"undelayed": facts}, complaints, summary)
            case "partition":
                facts = await cluster.mend(links)
                summary = "the links work again"
            case "lose-reply":
                facts = await cluster.keep_replies(links)
            case kind:
                facts = await cluster.unshape(links, [OF_PACKETS[kind].how])
        return ended(self._evidence_from_counts(facts), {}, await cluster.restarted(), summary)

    def _evidence_from_counts(self, facts: Facts) -> Evidence:
        """Return the evidence for the fault. `facts` holds each link's counters, one of which proves this kind."""
        kind = self._request.kind
        links = self._links
        counter, meaning = PROOFS[kind]
        total = sum(count(facts, link, counter) for link in links)
        summary = f"{kind}: {total:,} {meaning} {self._where}"
        if kind in BY_SHARE:
            summary += f" (seed {self._request.seed})"

        if kind == "partition":
            complaints = not_held(facts, links, links)
        elif total == 0:
            complaints = [summary]
        else:
            complaints = []
        return conclude(self._cluster.nodes, {"links": facts}, complaints, summary)
