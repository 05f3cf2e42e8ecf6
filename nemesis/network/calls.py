"""Helpers for the faults that affect single connections from clients or nodes to servers."""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.nemesis.evidence import conclude, count, name
from crosswind.nemesis.nemesis import CLIENT, Cluster, Evidence, Facts, Link, Step
from crosswind.nemesis.targets import aimed_at, ends_of, links_touching

# The target "callers" hits the connections of clients, and those between different roles. "all" also hits those within
# a role. "peers", which only lose-reply has, hits all connections between nodes, and none of clients.
WEIGHTS = {"callers": 3, "all": 1}


def calls(cluster: Cluster, step: Step) -> tuple[Link, ...]:
    """Return the links (caller, server) that a step hits."""
    aimed_nodes = aimed_at(cluster, step.aim)
    roles = cluster.roles
    if step.links:
        return step.links
    links: list[Link] = []
    if step.target != "peers":
        links += [(CLIENT, node) for node in aimed_nodes]
    for caller, server in links_touching(aimed_nodes, cluster.nodes):
        if step.target != "callers" or roles[caller] != roles[server]:
            links.append((caller, server))
    return tuple(links)


def counted(facts: Facts, links: Sequence[Link], what: str, complaint: str) -> Evidence:
    """Return the evidence of a fault. The fault is proven if the counter `what` is above zero on any link."""
    counts = {link: count(facts, link, what) for link in links}
    hit_links = [link for link in counts if counts[link]]
    nodes = [end for end in ends_of(hit_links or links) if end != CLIENT]
    where = ", ".join(map(name, hit_links)) if len(hit_links) <= 3 else f"{len(hit_links)} links"
    total = sum(counts.values())
    proof = f"{what.replace('_', ' ')}: {total} on {where}"
    return conclude(nodes, {"links": facts, what: total}, [] if hit_links else [complaint], proof)
