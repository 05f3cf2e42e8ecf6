"""Asks every node of a cluster for its state, and explains why a cluster does not serve."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Mapping
from dataclasses import dataclass
from http.client import HTTPException
from urllib.error import HTTPError
from urllib.request import ProxyHandler, build_opener

from crosswind.clusters.orchestrator import object_store, sites
from crosswind.harness.by_hand.location import Location
from crosswind.system.orchestrator.attempt import AttemptRefusedError, AttemptUnresolvedError, Conversation
from crosswind.system.orchestrator.pb import orchestrator_pb2 as pb

# A node that is silent for this long counts as unreachable. A paused node makes each status take this long.
TIMEOUT_S = 2.0
UNREACHABLE = "unreachable"
STORE_IS_DOWN = "the object store is down, so no job can run; bring it back with `crosswind cluster heal`"


@dataclass(frozen=True, slots=True)
class NodeState:
    """One control-plane node, by its own account.

    role:   "leader", "follower" or "candidate". If it is "unreachable", the fields after `url` are None
    leader: the node that it takes for the leader
    """

    name: str
    cloud: str
    role: str
    url: str
    term: int | None = None
    commit_index: int | None = None
    leader: str | None = None


@dataclass(frozen=True, slots=True)
class WorkerState:
    """One worker, as the leader sees it. `status` is "online" or "offline", and `last_seen` a time in ISO 8601."""

    name: str
    cloud: str
    status: str
    address: str
    last_seen: str | None


@dataclass(frozen=True, slots=True)
class StoreState:
    """The object store, as this client sees it. `status` is "online", "down", or "unknown" if nobody asked."""

    name: str
    status: str
    url: str


_UNKNOWN_STORE = StoreState(object_store.NAME, "unknown", url="")


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The state of a cluster.

    backend: "containers" or "processes"
    leader:  the node whose leadership a majority has just confirmed, or None
    workers: empty without a leader, since only the leader knows them
    problem: why there is no leader, and the remedy; None if there is one
    store:   the object store, which only jobs need
    """

    backend: str
    leader: str | None
    nodes: tuple[NodeState, ...]
    workers: tuple[WorkerState, ...]
    problem: str | None
    store: StoreState = _UNKNOWN_STORE


async def read_status(location: Location, conversations: Mapping[str, Conversation]) -> ClusterStatus:
    """Ask each node and the store for its state, and the leader for the workers."""
    node_states, store = await asyncio.gather(
        asyncio.gather(*(_node_state(location, *item) for item in conversations.items())),
        asyncio.to_thread(_store_state, location.store.url),
    )
    nodes = tuple(node_states)

    # A leader that is cut off may not know yet that it was replaced. So a node that claims to lead counts as the leader
    # only if a majority confirms that. Its answer to the request for the workers includes this confirmation.
    claimants = [node for node in nodes if node.role == "leader"]
    if claimants:
        newest = max(claimants, key=lambda node: node.term or 0)
        workers = await asyncio.to_thread(_confirmed_workers, newest.url)
        if workers is not None:
            return ClusterStatus(location.backend, newest.name, nodes, workers, problem=None, store=store)
    return ClusterStatus(location.backend, None, nodes, (), _why_no_leader(nodes), store)


async def _node_state(location: Location, name: str, conversation: Conversation) -> NodeState:
    cloud = sites.cloud(name)
    url = location.nodes[name].url
    try:
        answer = await conversation.ask("Status", pb.StatusRequest(cluster_id=location.cluster_id), TIMEOUT_S)
    except (AttemptRefusedError, AttemptUnresolvedError):
        return NodeState(name, cloud, UNREACHABLE, url)
    return NodeState(
        name, cloud, answer.role, url, answer.term, answer.commit_index, answer.leader_id or None
    )


def _store_state(url: str) -> StoreState:
    try:
        build_opener(ProxyHandler({})).open(url, timeout=TIMEOUT_S).close()
        is_online = True
    except HTTPError as refusal:
        refusal.close()
        is_online = refusal.code < 500  # The request has no signature, so a healthy store refuses it.
    except (OSError, HTTPException):
        is_online = False
    return StoreState(object_store.NAME, "online" if is_online else "down", url)


def _confirmed_workers(url: str) -> tuple[WorkerState, ...] | None:
    """Return the workers from a node's /cluster-state, or None unless a majority confirms that the node leads."""
    without_proxy = build_opener(ProxyHandler({}))
    try:
        with without_proxy.open(f"{url}/cluster-state", timeout=2 * TIMEOUT_S) as answer:
            workers = json.load(answer)
    except (OSError, HTTPException):
        return None
    return tuple(
        WorkerState(worker["id"], worker["cloud"], worker["status"], worker["address"], worker["last_seen"])
        for worker in workers
    )


def _why_no_leader(nodes: tuple[NodeState, ...]) -> str:
    unreachable = [node.name for node in nodes if node.role == UNREACHABLE]
    answering_count = len(nodes) - len(unreachable)
    majority = len(nodes) // 2 + 1
    if answering_count < majority:
        return (
            f"no majority: {majority} of {len(nodes)} nodes are needed, but {', '.join(unreachable)} do not answer;"
            " bring them back with `crosswind cluster heal`"
        )
    return (
        f"no leader: {answering_count} of {len(nodes)} nodes answer, but no majority confirms a leader;"
        " wait for the election, or end partitions and delays with `crosswind cluster heal`"
    )
