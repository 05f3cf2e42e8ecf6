"""The packet faults: `loss`, `duplicate`, `reorder`, `corrupt` and `rate`.

TCP sends lost and corrupted packets again, so to a node all of these look like delays, each with its own
pattern. The evidence is the cluster's count of the packets that it changed.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from random import Random
from typing import Literal

from crosswind.nemesis.bursts import PICK, Length, bursts, choose, draw_pick, steps
from crosswind.nemesis.does import About, Does
from crosswind.nemesis.evidence import conclude, count, never_injected, no_target, packets_not_affected
from crosswind.nemesis.in_force import in_force
from crosswind.nemesis.nemesis import CanShape, Choices, Evidence, Facts, Link, Range, Setting, Step
from crosswind.nemesis.targets import (
    aimed_at,
    choose_nodes,
    drawn,
    ends_of,
    links_among,
    links_of,
    links_touching,
)

WEIGHTS = {"leader": 4, "all": 3, "one-link": 1}
# Long enough for some packets to pass.
SHORTEST_S = 0.8
LENGTHS: tuple[Length, ...] = ((2, SHORTEST_S, 1.2), (7, 1.2, 2.0), (2, 2.0, 3.0))


@dataclass(frozen=True, slots=True)
class _Selection:
    """The nodes and links that one step disturbs, and a note about their choice for the evidence."""

    nodes: tuple[str, ...]
    links: tuple[Link, ...]
    note: str


@dataclass(frozen=True)
class PacketNemesis:
    """A nemesis for one kind of packet fault, such as loss.

    needed:  the capability that the cluster must support
    how:     the fault's name in CanShape.shape. The option that holds the amount has the same name
    counted: the key in the facts of CanShape that counts the affected packets
    draws:   the smallest and the largest amount to draw
    """

    name: str
    needed: str
    how: str
    counted: str
    draws: tuple[float, float]
    target_needs: Mapping[str, frozenset[str]] = field(default_factory=dict)
    on: Literal["nodes"] = "nodes"
    min_nodes: int = 2
    min_time_s: float = 3.0
    targets: tuple[str, ...] = (*WEIGHTS, "one")
    checkers: tuple[str, ...] = ()
    # The weight in hunts is low, because TCP hides most effects of packet faults.
    does: Does = field(default=Does({"links"}, hunt_weight=1.5), compare=False)
    about: About = field(default=About(), compare=False)
    aimable = True

    @property
    def needs(self) -> frozenset[str]:
        return frozenset({self.needed})

    @property
    def options(self) -> Mapping[str, Choices]:
        return {"pick": PICK, self.how: Range(1, 1e9) if self._is_rate else Range(0.001, 1)}

    def plan(self, rng: Random, setting: Setting, first: int) -> list[Step]:
        windows = bursts(rng, setting.time_limit_s, LENGTHS, shortest_s=SHORTEST_S)
        targets = choose(rng, WEIGHTS, len(windows))
        return steps(self.name, first, windows, targets, lambda: self._drawn_options(rng))

    async def inject(self, cluster: CanShape, step: Step) -> Evidence:
        selection = await _select(cluster, step)
        if not selection.links:
            return no_target(step.target, selection.note)
        in_force(cluster).injected[step.number] = selection
        facts = await cluster.shape(selection.links, {self.how: step.options[self.how]})
        return self._evidence(step, selection, facts)

    async def heal(self, cluster: CanShape, step: Step) -> Evidence:
        injected = in_force(cluster).injected
        selection: _Selection | None = injected.get(step.number)
        if selection is None:
            return never_injected()
        facts = await cluster.unshape(selection.links, [self.how])
        del injected[step.number]
        return self._evidence(step, selection, facts)

    @property
    def _is_rate(self) -> bool:
        return self.how == "rate_bytes_s"

    def _drawn_options(self, rng: Random) -> dict[str, float]:
        drawn_amount = rng.uniform(*self.draws)
        amount = round(drawn_amount) if self._is_rate else round(drawn_amount, 2)
        return {"pick": draw_pick(rng), self.how: amount}

    def _evidence(self, step: Step, selection: _Selection, facts: Facts) -> Evidence:
        """Return the fault's evidence, which is the number of affected packets.

        The packets of all links are added up, since some links carry only a few.
        """
        amount = step.options[self.how]
        packets = sum(count(facts, link, "packets") for link in selection.links)
        affected_count = sum(count(facts, link, self.counted) for link in selection.links)
        amount_text = f"{amount:g} bytes/s" if self._is_rate else f"{amount:.0%}"
        proof = (
            f"{step.target} {', '.join(selection.nodes)}: {affected_count} of {packets} packets {self.counted} on"
            f" {len(selection.links)} links ({amount_text})"
        )
        complaints = packets_not_affected(
            facts, selection.links, self.counted, None if self._is_rate else amount
        )
        return conclude(
            selection.nodes, {"links": facts, self.how: amount}, complaints, proof, selection.note
        )


async def _select(cluster: CanShape, step: Step) -> _Selection:
    """Choose the links to disturb, in both directions.

    Depending on the target, these are all links, the links of one node or of the leader, or one link of the leader.
    """
    if step.links:  # A scripted test has named the links.
        return _Selection(ends_of(step.links), step.links, "")
    all_nodes = tuple(cluster.nodes)
    pick = step.options["pick"]
    if step.target == "all":
        aimed_nodes = aimed_at(cluster, step.aim)
        return _Selection(aimed_nodes, links_touching(aimed_nodes, all_nodes), "")
    chosen = await choose_nodes(cluster, "one" if step.target == "one" else "leader", pick, aim=step.aim)
    if step.target != "one-link":
        links = tuple(link for node in chosen.nodes for link in links_of(node, all_nodes))
        return _Selection(chosen.nodes, links, chosen.note)
    # The link is one of the leader's, because few packets pass between two followers.
    peers = [node for node in all_nodes if node not in chosen.nodes]
    pair = (*chosen.nodes, *drawn(peers, pick, 1)) if chosen.nodes else ()
    return _Selection(pair, links_among(pair), chosen.note)


# TCP sends dropped packets again, and everything behind them is late.
LOSS = PacketNemesis(
    "loss",
    needed="lose",
    how="loss",
    counted="dropped",
    draws=(0.1, 0.5),
    about=About("drops 10–50 % of the packets", "dropped packets"),
)
DUPLICATE = PacketNemesis(
    "duplicate",
    needed="duplicate",
    how="duplicate",
    counted="duplicated",
    draws=(0.1, 0.6),
    about=About("sends 10–60 % of the packets twice", "duplicated packets"),
)
# TCP takes reordered packets for lost, and slows down.
REORDER = PacketNemesis(
    "reorder",
    needed="reorder",
    how="reorder",
    counted="reordered",
    draws=(0.1, 0.6),
    about=About("lets later packets overtake 10–60 % of the packets", "overtaken packets"),
)
# Flips a bit in packets: only a checksum keeps the wrong data out of the log.
CORRUPT = PacketNemesis(
    "corrupt",
    needed="corrupt",
    how="corrupt",
    counted="corrupted",
    draws=(0.1, 0.4),
    does=Does({"links"}, opt_in=True),
    about=About("flips a bit in 10–40 % of the packets", "corrupted packets"),
)
# Limits the bandwidth of links: packets wait in a queue, heartbeats behind entries.
RATE = PacketNemesis(
    "rate",
    needed="rate",
    how="rate_bytes_s",
    counted="queued",
    draws=(4_000, 30_000),
    about=About("limits links to 4–30 kB a second", "packets that had to wait"),
)
