"""Helpers for the faults that affect single connections from clients or nodes to servers."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.nemesis.evidence import conclude, count, name
from crosswind.nemesis.nemesis import CLIENT, Cluster, Evidence, Facts, Link, Step
from crosswind.nemesis.targets import aimed_at, links_touching

# "callers": the connections of clients, and those between different roles. "all": also those within a role.
# "peers", which only lose-reply has: all between nodes, and none of clients.
WEIGHTS = {"callers": 3, "all": 1}


def calls(cluster: Cluster, step: Step) -> tuple[Link, ...]:
    """Return the links (caller, server) that a step hits."""
    aimed = aimed_at(cluster, step.aim)
    roles = cluster.roles
    return step.links or (
        *((CLIENT, node) for node in aimed if step.target != "peers"),
        *(
            (a, b)
            for a, b in links_touching(aimed, cluster.nodes)
            if step.target != "callers" or roles[a] != roles[b]
        ),
    )


def counted(facts: Facts, links: Sequence[Link], what: str, complaint: str) -> Evidence:
    """Return the evidence of a fault. The fault is proven if the counter `what` is above zero on any link."""
    hit = {link: number for link in links if (number := count(facts, link, what))}
    nodes = dict.fromkeys(end for link in hit or links for end in link if end != CLIENT)
    where = ", ".join(map(name, hit)) if len(hit) <= 3 else f"{len(hit)} links"
    total = sum(hit.values())
    proof = f"{what.replace('_', ' ')}: {total} on {where}"
    return conclude(list(nodes), {"links": facts, what: total}, [] if hit else [complaint], proof)
