"""Injects network faults between containers for `crosswind fault`, and collects evidence of their effect."""

from __future__ import annotations

from crosswind.clusters.container.named_containers import NamedContainers
from crosswind.harness.cli.fault import BY_SHARE, Asked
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
# {fault: the count that proves it, and that in words}
PROOFS = {
    "partition": ("held_bytes", "bytes held back"),
    "reset": ("reset_connections", "connections reset"),
    "lose-reply": ("lost_replies", "replies lost"),
    **{name: (nemesis.counted, f"packets {nemesis.counted}") for name, nemesis in OF_PACKETS.items()},
}


class LinkFault:
    def __init__(self, asked: Asked, cluster: NamedContainers) -> None:
        self._asked = asked
        self._cluster = cluster
        near = cluster.nodes[: len(asked.sides[0])]
        far = cluster.nodes[len(asked.sides[0]) :]
        both_ways = [link for a in near for b in far for link in ((a, b), (b, a))]
        self._links = [link for link in both_ways if link[0] in near or not asked.one_way]
        where = "from {} to {}" if asked.one_way else "between {} and {}"
        self._where = where.format(", ".join(near), ", ".join(far))
        self._begun = conclude(cluster.nodes, {}, ["the fault failed before it was complete"], "")

    async def inject(self) -> Evidence:
        asked = self._asked
        cluster = self._cluster
        links = self._links
        match asked.kind:
            case "latency":
                facts = await cluster.delay(links, asked.by_ms, 0.0)
                proof = (
                    f"latency: {asked.by_ms:g} ms more {'' if asked.one_way else 'each way '}{self._where}"
                )
                complaints = not_delayed(facts, links, asked.by_ms, [])
                self._begun = conclude(cluster.nodes, {"delayed": facts}, complaints, proof)
                return self._begun
            case "partition":
                facts = await cluster.cut(links, "refused" if asked.refuse else "packets")
            case "reset":
                facts = await cluster.reset(links)
            case "lose-reply":
                facts = await cluster.lose_replies(links, asked.amount)
            case kind:
                facts = await cluster.shape(links, {OF_PACKETS[kind].how: asked.amount})
        return self._counted(facts)

    async def heal(self) -> Evidence:
        """Heal the fault, and return the evidence that it took effect and has ended."""
        cluster = self._cluster
        links = self._links
        how = "it has ended"
        match self._asked.kind:
            case "latency":
                facts = await cluster.undelay(links)
                complaints = still_delayed(
                    self._begun.facts.get("delayed", {}), facts, links, self._asked.by_ms
                )
                complaints += not_slowed(facts, links) + await cluster.restarted()
                return ended(self._begun, {"undelayed": facts}, complaints, how)
            case "partition":
                facts = await cluster.mend(links)
                how = "the links work again"
            case "lose-reply":
                facts = await cluster.keep_replies(links)
            case kind:
                facts = await cluster.unshape(links, [OF_PACKETS[kind].how])
        return ended(self._counted(facts), {}, await cluster.restarted(), how)

    def _counted(self, facts: Facts) -> Evidence:
        kind = self._asked.kind
        links = self._links
        what, words = PROOFS[kind]
        total = sum(count(facts, link, what) for link in links)
        said = f"{kind}: {total:,} {words} {self._where}"
        if kind in BY_SHARE:
            said += f" (seed {self._asked.seed})"
        complaints = not_held(facts, links, links) if kind == "partition" else [] if total else [said]
        return conclude(self._cluster.nodes, {"links": facts}, complaints, said)
