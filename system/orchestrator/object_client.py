"""A client that asks workers to put and get stored objects. It reports outcomes like the client in client.py."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial
from random import Random

from crosswind.system.orchestrator.attempt import (
    AttemptRefusedError,
    AttemptUnresolvedError,
    Conversation,
    NodeRotation,
)
from crosswind.system.orchestrator.client import Refused, Unresolved
from crosswind.system.orchestrator.object_requests import (
    GetObject,
    ObjectAnswer,
    ObjectRequest,
    PutObject,
    ReplaceObject,
    expected_etag,
)
from crosswind.system.orchestrator.pb import worker_pb2, worker_pb2_grpc
from crosswind.system.orchestrator.tls import Tls, connect

__all__ = [
    "BUCKET",
    "GetObject",
    "ObjectAnswer",
    "ObjectClient",
    "ObjectRequest",
    "PutObject",
    "ReplaceObject",
    "expected_etag",
]

BUCKET = "pipeline-data"
# The time limit of one `submit` allows this many attempts.
ATTEMPTS = 2


class ObjectClient:
    """One logical client. It may have one request outstanding.

    addresses: {worker: the "ip:port" at which this client reaches the worker}
    client_id: the client's name, which also determines the worker that it asks first
    pinned:    the only worker to send requests to; if None, the client asks a different worker each time
    prefix:    a prefix for every key, so that different runs use different objects
    tls:       the client's credentials; if None, connections are not encrypted

    A call of `submit` takes at most 2 × attempt_timeout_s.
    """

    def __init__(
        self,
        addresses: Mapping[str, str],
        *,
        cluster_id: str,
        client_id: str,
        pinned: str | None = None,
        prefix: str = "",
        attempt_timeout_s: float = 2.0,
        tls: Tls | None = None,
    ) -> None:
        """Prepare a connection to each worker.

        pinned: the only worker that gets requests. Without it, `client_id` picks the worker that is asked first
        prefix: what the keys of this client's objects begin with
        """
        if not addresses or (pinned is not None and pinned not in addresses):
            known = ", ".join(addresses) or "none"
            raise ValueError(f"pinned is {pinned!r}; expected one of the workers with an address: {known}")
        self._conversations = {
            worker: Conversation(
                worker, partial(connect, address, "worker", tls), worker_pb2_grpc.TaskServiceStub
            )
            for worker, address in addresses.items()
        }
        self._cluster_id = cluster_id
        self._pinned = pinned
        self._prefix = prefix
        self._attempt_timeout_s = attempt_timeout_s
        self._next_worker = pinned or Random(client_id).choice(list(addresses))

    async def open(self, deadline_s: float) -> None:
        """Do nothing: objects need no session."""

    async def submit(self, request: ObjectRequest, *, ask_twice: bool = False) -> ObjectAnswer:
        """Send a request and return its answer. Raises Refused or Unresolved.

        Asks one worker after the other, as long as each attempt definitely had no effect.
        ask_twice has no effect: without sessions, a repeated put would be a second put.
        """
        now_s = asyncio.get_running_loop().time
        deadline_s = now_s() + ATTEMPTS * self._attempt_timeout_s
        rotation = NodeRotation(tuple(self._conversations), self._next_worker)
        # The next request starts at the following worker, so that the requests spread over all of them.
        self._next_worker = self._pinned or rotation.after()
        message = self._message(request)
        while True:
            worker = rotation.node
            timeout_s = max(0.0, min(self._attempt_timeout_s, deadline_s - now_s()))
            try:
                response = await self._conversations[worker].ask("RunTask", message, timeout_s)
            except AttemptUnresolvedError as error:
                raise Unresolved(str(error), worker) from None
            except AttemptRefusedError as error:
                # The attempt had no effect, so it is safe to ask the next worker while there is time left. A permanent
                # refusal is one that every worker would repeat.
                may_ask_another_worker = not error.permanent and not self._pinned
                if may_ask_another_worker:
                    await rotation.turn()
                    if now_s() < deadline_s:
                        continue
                raise Refused(str(error), worker) from None
            return _answer(worker, response.result)

    async def close(self) -> None:
        for conversation in self._conversations.values():
            await conversation.close()

    def _message(self, request: ObjectRequest) -> worker_pb2.RunTaskRequest:
        arguments = {"bucket": BUCKET, "key": self._prefix + request.key}
        if isinstance(request, GetObject):
            return worker_pb2.RunTaskRequest(
                cluster_id=self._cluster_id, task="get-object", arguments=arguments
            )
        arguments |= {"number": str(request.number), "size_bytes": str(request.size_bytes)}
        if isinstance(request, ReplaceObject):
            if request.expected is None:
                arguments["if_none_match"] = "*"
            else:
                arguments["if_match"] = f'"{request.expected}"'
        return worker_pb2.RunTaskRequest(cluster_id=self._cluster_id, task="put-object", arguments=arguments)


def _answer(worker: str, result: Mapping[str, str]) -> ObjectAnswer:
    etag = result.get("etag")
    return ObjectAnswer(worker, None if etag is None else etag.strip('"'), result.get("md5"))
