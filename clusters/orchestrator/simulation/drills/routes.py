"""The drill of what a node tells about itself: its HTTP routes, its metrics and its redirects.

Simulated nodes have no HTTP server and no wall clock, and a real run asks only the leader for its workers.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from random import Random
from typing import Any

from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.orchestrator.simulation.drills.expect import expect_equal
from crosswind.clusters.orchestrator.simulation.drills.leader import (
    CLUSTER,
    NODE,
    PEER,
    Options,
    ScriptedLeader,
)
from crosswind.system.orchestrator.control_plane.config import config_from_env
from crosswind.system.orchestrator.control_plane.job_requests import JobRequests
from crosswind.system.orchestrator.control_plane.replica import Query, ReadOutcome
from crosswind.system.orchestrator.control_plane.silence import ReplicatedRegistry
from crosswind.system.orchestrator.pb import jobs_pb2, orchestrator_pb2, worker_pb2
from crosswind.system.orchestrator.raft.messages import RequestVote

PEER_ADDRESS = "peer:50051"
URLS = {NODE: "http://localhost:1", PEER: "http://localhost:2"}
VARIABLES = {
    "NODE_ID": NODE,
    "CLUSTER_ID": CLUSTER,
    "PEERS": f"{PEER}={PEER_ADDRESS}",
    "PUBLIC_URLS": ",".join(f"{node}={url}" for node, url in URLS.items()),
    "LISTEN_ADDR": "127.0.0.1:50051",
    "HTTP_ADDR": "127.0.0.1:1",
    "DATA_DIR": ".",
}


def drill(rng: Random) -> None:
    """Raise DrillError if a node gives a wrong account of itself, as a leader or as a follower."""
    node = _Node()
    leader = node.leader
    node.expect("/cluster-state", 503, {"leader": None})

    leader.elect()
    leader.ask(worker_pb2.RegisterWorkerRequest(worker_id="w", address="w:1", cloud="gcp"), lambda _: None)
    leader.commit(leader.last_index)
    node.registry.hear("w")
    leader.advance(1000)
    leader.commit(leader.last_index)
    node.expect("/status", 200, {"node": NODE, "role": "leader", "term": 1, "leader": NODE, "urls": URLS})
    (worker,) = json.loads(node.get("/cluster-state", 200))
    expect_equal("a worker in /cluster-state", (worker["cloud"], worker["status"]), ("gcp", "online"))

    leader.depose(keeps_entries=True)
    node.expect("/health", 200, {"role": "follower", "term": 2, "leader": PEER})
    redirect = {"leader": PEER, "address": PEER_ADDRESS, "url": f"{URLS[PEER]}/cluster-state"}
    node.expect("/cluster-state", 421, redirect)
    for request in (worker_pb2.HeartbeatRequest, jobs_pb2.TakeTaskRequest):
        ((_, hint),) = node.requests.begin(request(cluster_id=CLUSTER, worker_id="w")).metadata
        address = orchestrator_pb2.NotLeader.FromString(hint).leader_address
        expect_equal(f"the leader that a follower names for a {request.__name__}", address, PEER_ADDRESS)

    # A node that is no member must change nothing.
    leader.replica.on_message(0, "outsider", RequestVote(9, "outsider", 99, 9))
    leader.advance(0)
    node.expect("/health", 200, {"term": 2})

    # A new leader knows the time of a heartbeat only from the replicated state.
    leader.restore()
    leader.advance(2000)
    leader.elect()
    leader.commit(leader.last_index)
    (view,) = node.registry.views()
    expect_equal("the age of a heartbeat after an election, in seconds", round(view.last_seen_s or 0, 1), 3.0)

    node.metrics.observe_commit(0.06)
    lines = node.get("/metrics", 200).splitlines()
    samples = dict(line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
    for name, value in {
        "raft_term": "3.0",
        "raft_elections_total": "2.0",
        'raft_role{role="leader"}': "1.0",
        "raft_replication_latency_ms_sum": "60.0",
        'raft_replication_latency_seconds_bucket{le="0.1"}': "1.0",
    }.items():
        expect_equal(f"the metric {name}", samples.get(name), value)


class _Node:
    """A scripted node with the real HTTP server, which gets its requests without a socket. It is its own driver."""

    def __init__(self) -> None:
        # These import aiohttp's server and Prometheus, which most simulated runs do not need.
        from crosswind.system.orchestrator.control_plane.http import HttpServer
        from crosswind.system.orchestrator.control_plane.metrics import Metrics

        config = config_from_env(VARIABLES)
        self.leader = ScriptedLeader(Options())
        self.replica = self.leader.replica
        self.registry = ReplicatedRegistry(
            self.replica,
            config.worker_offline_after_s,
            lambda: self.leader.now_s,
            lambda: self.leader.wall_ms / 1000,
        )
        self.requests = JobRequests(CLUSTER, NODE, 1, config.peers, self.replica, self.registry, config.jobs)
        self.metrics = Metrics()
        self.metrics.watch(self.replica)
        driver: Any = self
        self._router = HttpServer(
            driver, self.registry, self.metrics, config.peers, config
        )._runner.app.router

    async def read(self, query: Query) -> ReadOutcome:
        outcomes: list[ReadOutcome] = []
        self.replica.read(0, query, outcomes.append)
        self.leader.advance(0)
        self.leader.commit(self.leader.last_index)
        return outcomes[0]

    def get(self, path: str, expected_status: int) -> str:
        from aiohttp.test_utils import make_mocked_request

        async def respond() -> Any:
            request = make_mocked_request("GET", path, {"Host": "localhost:1"})
            route = await self._router.resolve(request)
            return await route.handler(request)

        response = VirtualClock().loop.run_until_complete(respond())
        expect_equal(f"the status of GET {path}", response.status, expected_status)
        return str(response.text)

    def expect(self, path: str, status: int, fields: Mapping[str, object]) -> None:
        answer = json.loads(self.get(path, status))
        expect_equal(f"the answer to GET {path}", {name: answer.get(name) for name in fields}, fields)
