"""Ways to partition a cluster of five or more nodes. Each function returns the links to cut, in both directions."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.nemesis.nemesis import Link
from crosswind.nemesis.targets import links_among

MIN_NODES = 5


def halves(nodes: Sequence[str]) -> tuple[Link, ...]:
    """Separate the first half of the nodes, which is not a majority, from the rest."""
    first_half = nodes[: len(nodes) // 2]
    return tuple((src, dst) for src, dst in links_among(nodes) if (src in first_half) != (dst in first_half))


def bridge(nodes: Sequence[str]) -> tuple[Link, ...]:
    """Separate two halves from each other. Both still reach the last node."""
    return halves(nodes[:-1])


def ring(nodes: Sequence[str]) -> tuple[Link, ...]:
    """Return the links to cut so that each node reaches only its neighbours on a ring.

    Each node then sees a majority, and no two nodes see the same majority.
    """
    neighbours_per_side = (len(nodes) // 2 + 1) // 2
    return tuple(
        (src, dst)
        for src, dst in links_among(nodes)
        if neighbours_per_side < abs(nodes.index(src) - nodes.index(dst)) < len(nodes) - neighbours_per_side
    )


SPLITS = {"halves": halves, "bridge": bridge, "ring": ring}
