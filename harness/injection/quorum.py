"""Tells whether the active faults leave a Raft a majority, which must then go on acknowledging writes."""

from __future__ import annotations

from collections.abc import Collection
from itertools import permutations

from crosswind.checkers.raft.guarantees import majority_of


def leaves_quorum(
    nodes: Collection[str], silenced: Collection[str], cut: Collection[tuple[str, str]]
) -> bool:
    """Return whether a majority is connected, and each other node is silenced or wholly cut off from it.

    For example, that holds if a↔b and a↔c are cut. It does not if only a↔b is, since a and b then compete for c.
    """
    running = [node for node in nodes if node not in silenced]
    for node in running:
        side = {peer for peer in running if (node, peer) not in cut}
        links = [link for link in permutations(running, 2) if not side.isdisjoint(link)]
        outward_links = [link for link in links if not side.issuperset(link)]
        cut_links = [link for link in links if link in cut]
        if len(side) >= majority_of(nodes) and cut_links == outward_links:
            return True
    return False
