"""The drill of the client: it must find the leader, and must never call a request refused that may have had effect."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from enum import Enum
from functools import partial
from random import Random
from typing import Any

from crosswind.clusters.machine.loop import VirtualLoop
from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError, expect_equal
from crosswind.system.orchestrator.attempt import AttemptRefusedError, AttemptUnresolvedError
from crosswind.system.orchestrator.jobs.client import JobClient, NoSuchJob, Refused, Rejected, Unresolved
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

NODES = {node: node for node in ("node-1", "node-2", "node-3")}
CALLS = 30
TIMEOUT_S = 4.0
ROUND_TRIP_S = 0.1


class Reply(Enum):
    """What a node does with a request."""

    ANSWER = "an answer"
    REJECTION = "a rejection"
    NOT_FOUND = "no such job"
    REDIRECT = "a redirect"
    DOWN = "a refused connection"
    SILENCE = "a timeout"


@dataclass
class _Connection:
    ask: Callable[[str, Any, float], Awaitable[Any]]


def connections(ask: Callable[[str, str, Any, float], Awaitable[Any]]) -> Callable[[str, str], Any]:
    """Return a client's `converse`, which sends all requests to `ask(node, method, request, timeout_s)`."""
    return lambda node, _: _Connection(partial(ask, node))


def drill(rng: Random) -> None:
    loop = VirtualLoop()
    for _ in range(CALLS):
        loop.run_until_complete(_Call(rng).check())


class _Call:
    """One call of a new client. It meets a few obstacles, and then the same reply at all nodes."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self._obstacles = rng.choices((Reply.REDIRECT, Reply.DOWN, Reply.SILENCE), k=rng.randint(0, 2))
        self._last_reply = rng.choice(list(Reply))
        self._replies = iter(self._obstacles)
        self._allowed_nodes = list(NODES)
        self._client = JobClient(
            NODES, cluster_id="drill", timeout_s=TIMEOUT_S, converse=connections(self._ask)
        )

        spec = pb.JobSpec(id="job")
        client = self._client
        calls: list[tuple[str, Callable[[], Awaitable[Any]], Any]] = [
            ("SubmitJob", partial(client.submit, spec), pb.SubmitJobRequest(spec=spec)),
            ("CancelJob", partial(client.cancel, "job"), pb.CancelJobRequest(job_id="job")),
            ("GetJob", partial(client.get, "job"), pb.GetJobRequest(job_id="job")),
            (
                "GetJob",
                partial(client.get, "job", with_tasks=True),
                pb.GetJobRequest(job_id="job", with_tasks=True),
            ),
            ("ListJobs", client.list, pb.ListJobsRequest()),
        ]
        self._method, self._call, self._request = rng.choice(calls)
        self._request.cluster_id = "drill"

    async def check(self) -> None:
        now_s = asyncio.get_running_loop().time
        started_s = now_s()
        error_class = None
        try:
            await asyncio.wait_for(self._call(), 2 * TIMEOUT_S)
        except (Refused, Unresolved, TimeoutError) as error:
            error_class = type(error)

        replies = ", then ".join(reply.value for reply in (*self._obstacles, self._last_reply))
        expect_equal(
            f"the client's error for {self._method} after {replies}", error_class, self._expected_error()
        )
        has_leader = self._last_reply in (Reply.ANSWER, Reply.REJECTION, Reply.NOT_FOUND)
        if not has_leader and now_s() - started_s < 0.9 * TIMEOUT_S:
            raise DrillError(f"the client gives up after {now_s() - started_s:.1f} s of its {TIMEOUT_S:g} s")

    def _expected_error(self) -> type[Exception] | None:
        if self._last_reply is Reply.ANSWER:
            return None
        if self._last_reply is Reply.NOT_FOUND:
            return NoSuchJob
        is_write = self._method in ("SubmitJob", "CancelJob")
        if is_write and Reply.SILENCE in (*self._obstacles, self._last_reply):
            return Unresolved
        return Rejected if self._last_reply is Reply.REJECTION else Refused

    async def _ask(self, node: str, method: str, request: Any, timeout_s: float) -> Any:
        expect_equal("the client's request", (method, request), (self._method, self._request))
        if node not in self._allowed_nodes:
            raise DrillError(f"the client tries again at {node}; expected {' or '.join(self._allowed_nodes)}")
        self._allowed_nodes = [other for other in NODES if other != node]

        reply = next(self._replies, self._last_reply)
        if reply is Reply.SILENCE or timeout_s < ROUND_TRIP_S:
            await asyncio.sleep(timeout_s)
            raise AttemptUnresolvedError(reply.value)
        await asyncio.sleep(ROUND_TRIP_S)
        if reply is Reply.ANSWER:
            return pb.ListJobsResponse() if method == "ListJobs" else pb.JobResponse()
        if reply is Reply.REDIRECT:
            leader = self._rng.choice(self._allowed_nodes)
            self._allowed_nodes = [leader]
            raise AttemptRefusedError(reply.value, leader)
        raise AttemptRefusedError(
            reply.value, permanent=reply is not Reply.DOWN, is_not_found=reply is Reply.NOT_FOUND
        )
