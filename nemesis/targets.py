"""Chooses the nodes of a fault when it is injected, from the target that the schedule names."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import combinations

from crosswind._polling import until
from crosswind.nemesis.in_force import Silence, in_force
from crosswind.nemesis.nemesis import Cluster, HasSeveralLeaders, Link

LEADER_DEADLINE_S = 2.0
# This is as long as a cluster gives a node to start. On a busy host, a start takes many times longer than usual.
FREE_DEADLINE_S = 60.0
POLL_S = 0.05
ANY_SILENCE: tuple[Silence, ...] = ("paused", "down")


@dataclass(frozen=True, slots=True)
class Chosen:
    """The nodes that a target selects, in the cluster's order.

    note: a remark about the choice, which is added to the evidence"""

    nodes: tuple[str, ...]
    note: str = ""


async def choose_nodes(
    cluster: Cluster, target: str, pick: float, avoid: Sequence[Silence] = ANY_SILENCE, aim: str = ""
) -> Chosen:
    """Choose the nodes for a fault, among the nodes that no other fault has paused or ended.

    target: "leader", "follower", "one", "majority" (of all nodes) or "all"
    pick:   a random number in [0, 1) that selects among the candidates, so that a replay chooses the same nodes
    avoid:  the states, "paused" or "down", that keep a node from being chosen
    aim:    the role or the node to choose from

    If all candidates are paused or down, wait up to FREE_DEADLINE_S, and then choose no node. If no leader is found in
    time, `pick` selects a node, and the result's note says so.
    """
    nodes = aimed_at(cluster, aim)
    is_aimed_at_one_node = bool(aim) and len(nodes) == 1
    if target in ("leader", "follower") and not is_aimed_at_one_node:
        leader = await find_leader(cluster, nodes if aim else ())
        if target == "leader" and leader is not None and leader in nodes:
            return Chosen((leader,))
        # Choose a follower. This also happens if the leader was wanted, but none is known among these nodes.
        followers = [node for node in nodes if node != leader] or nodes
        candidates = await free(cluster, followers, avoid)
        note = "" if leader else _no_leader_note(cluster)
        return Chosen(drawn(candidates, pick, 1), note)

    candidates = await free(cluster, nodes, avoid)
    if target == "majority":
        count = len(nodes) // 2 + 1
    elif target == "all":
        count = len(candidates)
    else:
        count = 1
    return Chosen(drawn(candidates, pick, count))


async def find_leader(cluster: Cluster, among: Sequence[str] = ()) -> str | None:
    """Wait for a leader that no fault has paused or ended, and return it. Return None on timeout.

    among: the nodes to prefer if there are several leaders
    """
    silenced = in_force(cluster).silenced

    async def running_leader() -> str | None:
        if among and isinstance(cluster, HasSeveralLeaders):
            leader = await cluster.leader_among(among)
        else:
            leader = await cluster.leader()
        return None if leader in silenced else leader

    return await until(running_leader, _leader_deadline_s(cluster), POLL_S, what="a leader")


def _leader_deadline_s(cluster: Cluster) -> float:
    """Return how long to wait for a leader. A cluster whose system fails over slowly sets its own deadline."""
    return float(getattr(cluster, "leader_deadline_s", LEADER_DEADLINE_S))


def _no_leader_note(cluster: Cluster) -> str:
    return f"no leader was known within {_leader_deadline_s(cluster):g} s, so the node was chosen at random"


async def free(cluster: Cluster, names: Sequence[str], avoid: Sequence[Silence] = ANY_SILENCE) -> list[str]:
    """Wait until at least one of these processes is neither paused nor down. Return all that are running."""
    silenced = in_force(cluster).silenced
    return await until(
        lambda: [name for name in names if silenced.get(name) not in avoid],
        FREE_DEADLINE_S,
        POLL_S,
        what=f"one of {', '.join(names)} to run",
    )


def drawn(among: Sequence[str], pick: float, count: int) -> tuple[str, ...]:
    """Return `count` consecutive nodes of `among`, wrapping around at the end; all nodes if there are fewer.

    pick: a number in [0, 1) that selects the first node
    """
    start = int(pick * len(among))
    drawn_nodes = [*among[start:], *among[:start]][:count]
    return tuple(node for node in among if node in drawn_nodes)


def drawn_pair(nodes: Sequence[str], pick: float, touching: Sequence[str] = ()) -> Link:
    """Return the pair of nodes that `pick` selects. If possible, the pair includes a node from `touching`."""
    pairs = list(combinations(nodes, 2))
    pairs = [pair for pair in pairs if set(pair) & set(touching)] or pairs
    return pairs[int(pick * len(pairs))]


def aimed_at(cluster: Cluster, aim: str) -> tuple[str, ...]:
    """Return the processes that `aim` names: a role's nodes, or one node, worker or service. "" means all nodes."""
    if aim in cluster.workers or aim in cluster.services:
        return (aim,)
    if not aim:
        return tuple(cluster.nodes)
    nodes = tuple(node for node in cluster.nodes if aim in (node, cluster.roles[node]))
    return nodes or tuple(worker for worker in cluster.workers if cluster.roles.get(worker) == aim)


def ends_of(links: Sequence[Link]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(end for link in links for end in link))


def links_touching(some: Sequence[str], nodes: Sequence[str]) -> tuple[Link, ...]:
    """Return the directed links between `nodes` that start or end at a node in `some`."""
    return tuple(link for link in links_among(nodes) if set(link) & set(some))


def links_of(node: str, nodes: Sequence[str]) -> tuple[Link, ...]:
    """Return the directed links from a node to each peer, and back."""
    return tuple(link for peer in nodes if peer != node for link in ((node, peer), (peer, node)))


def links_among(nodes: Sequence[str]) -> tuple[Link, ...]:
    """Return every directed link between two of the nodes."""
    return tuple((src, dst) for src in nodes for dst in nodes if src != dst)
