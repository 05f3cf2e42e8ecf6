"""A blocking client for a running cluster of the orchestrator."""

from __future__ import annotations

import asyncio
import os
import threading
import time
import uuid
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Self, TypeVar

from crosswind.clusters.errors import ClusterError
from crosswind.harness.by_hand.errors import ClusterUnavailable
from crosswind.harness.by_hand.finding import find
from crosswind.harness.by_hand.jobs.client import Jobs
from crosswind.harness.by_hand.status import ClusterStatus, read_status
from crosswind.system.orchestrator.attempt import (
    AttemptRefusedError,
    AttemptUnresolvedError,
    Conversation,
    NodeRotation,
)
from crosswind.system.orchestrator.pages import read_whole
from crosswind.system.orchestrator.pb import orchestrator_pb2 as pb
from crosswind.system.orchestrator.pb.orchestrator_pb2_grpc import OrchestratorServiceStub
from crosswind.system.orchestrator.tls import connect

if TYPE_CHECKING:
    from mypy_boto3_s3 import S3Client

__all__ = ["ClusterClient", "ClusterUnavailable", "KeyState"]

T = TypeVar("T")
# After this long without an answer, the client asks another node. A shorter time finds a new leader sooner, but
# gives up on a leader that is only slow.
ATTEMPT_TIMEOUT_S = 3.0
POLL_S = 0.2


@dataclass(frozen=True, slots=True)
class KeyState:
    """What a key holds. Each key has both a value, which `put` replaces, and a list, which `append` extends.

    index: the index in the log up to which the state was read
    """

    value: str | None
    items: tuple[str, ...]
    index: int


class ClusterClient:
    """A client of the orchestrator. It finds the running cluster, its leader and its certificates by itself.

        with crosswind.ClusterClient() as cluster:
            cluster.put("owner", "ada")
            print(cluster.get("owner").value, cluster.status().leader)

    Reads are linearizable. A write takes effect at most once, even if the client must repeat it at a new leader.
    `jobs` submits and reads MapReduce jobs.

    cluster:   "docker", or the directory of `crosswind cluster up`. The default is $CROSSWIND_CLUSTER, or else the
        cluster that runs. Raises ClusterError if there is none
    timeout_s: how long a request waits for a leader before it raises ClusterUnavailable
    """

    def __init__(self, cluster: str | os.PathLike[str] | None = None, *, timeout_s: float = 15.0) -> None:
        self.location = find(cluster)
        self._timeout_s = timeout_s
        self._conversations = {
            name: Conversation(
                name,
                partial(connect, address.grpc, "control-plane", self.location.tls),
                OrchestratorServiceStub,
            )
            for name, address in self.location.nodes.items()
        }
        self._likely_leader = next(iter(self._conversations))

        # The session opens with the first write. It may have only one outstanding command.
        self._client_id: str | None = None
        self._sequence = 0
        self._session_lock = threading.Lock()

        # The connections get their own event loop, in a separate thread. The client therefore also works in a thread
        # that already runs an event loop, as in a notebook.
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="cluster client", daemon=True)
        self._thread.start()

        self.jobs = Jobs(self.location, timeout_s, self._wait_for, self._unavailable)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. Idempotent."""
        if self._loop.is_closed():
            return
        for conversation in self._conversations.values():
            self._wait_for(conversation.close())
        self._wait_for(self.jobs.close())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def status(self) -> ClusterStatus:
        """Return the state of the nodes, the workers and the store. This also works without a leader."""
        return self._wait_for(read_status(self.location, self._conversations))

    def wait_for_leader(self) -> str:
        """Wait until a majority confirms a leader, and return its name."""
        deadline_s = time.monotonic() + self._timeout_s
        while True:
            status = self.status()
            if status.leader is not None:
                return status.leader
            if time.monotonic() > deadline_s:
                raise ClusterUnavailable(status.problem)
            time.sleep(POLL_S)

    def put(self, key: str, value: str) -> int:
        """Set a key's value. Return the index of the committed entry in the log."""
        return int(self.write("Put", partial(pb.PutRequest, key=key, value=value)).index)

    def append(self, key: str, item: str) -> int:
        """Add an item to a key's list. Return the index of the committed entry in the log."""
        return int(self.write("Append", partial(pb.AppendRequest, key=key, value=item)).index)

    def get(self, key: str) -> KeyState:
        """Return a key's value and its list."""
        answer = self._wait_for(read_whole(partial(self._read_page, key)))
        value = answer.value if answer.HasField("value") else None
        return KeyState(value, tuple(answer.items), answer.applied_index)

    def store(self) -> S3Client:
        """Return a boto3 client for the cluster's object store. The bucket is `location.store.bucket`."""
        import boto3
        from botocore.config import Config

        access = self.location.store
        return boto3.client(
            "s3",
            endpoint_url=access.url,
            aws_access_key_id=access.access_key,
            aws_secret_access_key=access.secret_key,
            region_name="us-east-1",
            config=Config(proxies={}, s3={"addressing_style": "path"}),
        )

    def read(self, method: str, make_request: Callable[..., Any]) -> Any:
        """Call a gRPC method of the leader that is safe to repeat, and return its response.

        make_request: creates the request from the keyword argument `cluster_id`
        """
        request = make_request(cluster_id=self.location.cluster_id)
        return self._wait_for(self._ask_leader(method, request, is_write=False))

    def write(self, method: str, make_request: Callable[..., Any]) -> Any:
        """Call a gRPC method of the leader as the next command of this client's session, and return its response.

        make_request: creates the request from the keyword arguments `cluster_id` and `command`
        """
        with self._session_lock:
            if self._client_id is None:
                client_id = f"by-hand-{uuid.uuid4().hex}"
                self.read("OpenSession", partial(pb.OpenSessionRequest, client_id=client_id))
                self._client_id = client_id
            self._sequence += 1
            command = pb.Command(client_id=self._client_id, sequence=self._sequence)
            request = make_request(cluster_id=self.location.cluster_id, command=command)
            try:
                return self._wait_for(self._ask_leader(method, request, is_write=True))
            except ClusterUnavailable:
                raise
            except ClusterError:
                # The session may have expired, so the next write opens a new one.
                self._client_id = None
                raise

    async def _read_page(self, key: str, first_item: int) -> Any:
        request = pb.ReadRequest(cluster_id=self.location.cluster_id, key=key, first_item=first_item)
        return await self._ask_leader("Read", request, is_write=False)

    async def _ask_leader(self, method: str, request: Any, *, is_write: bool) -> Any:
        """Send a request to one node after another, until the leader answers it or the time is up."""
        deadline_s = time.monotonic() + self._timeout_s
        rotation = NodeRotation(tuple(self._conversations), self._likely_leader)
        may_have_arrived = False
        while (remaining_s := deadline_s - time.monotonic()) > 0:
            conversation = self._conversations[rotation.node]
            try:
                response = await conversation.ask(method, request, min(remaining_s, ATTEMPT_TIMEOUT_S))
            except AttemptRefusedError as refusal:
                if refusal.permanent:
                    raise ClusterError(f"the request was refused by {refusal}") from None
                await rotation.turn(refusal.leader)
            except AttemptUnresolvedError:
                # Repeating is safe: the cluster applies each command of a session only once.
                may_have_arrived = True
                await rotation.turn()
            else:
                self._likely_leader = rotation.node
                return response
        raise await self._unavailable(is_write and may_have_arrived)

    async def _unavailable(self, may_have_happened: bool) -> ClusterUnavailable:
        """Return the error for a request that no leader has answered, with the reason."""
        status = await read_status(self.location, self._conversations)
        problem = (
            status.problem
            or f"{status.leader} leads, but did not answer within {self._timeout_s:g} s; try again"
        )
        if may_have_happened:
            problem = f"the write may or may not take effect; {problem}"
        error = ClusterUnavailable(problem)
        error.may_have_happened = may_have_happened
        return error

    def _wait_for(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine in the client's event loop, and return its result."""
        if self._loop.is_closed():
            work.close()
            raise ClusterError("this client is closed; create a new one")
        future = asyncio.run_coroutine_threadsafe(work, self._loop)
        try:
            return future.result()
        finally:
            future.cancel()  # This has an effect only after Ctrl-C.
