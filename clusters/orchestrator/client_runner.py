"""Runs clients and observers inside a container, for a harness that runs outside it. Start it with `python -m`.

It reads requests from stdin and answers on stdout (pipe.py). Requests and answers are encoded as [class name, fields].
"""

from __future__ import annotations

import asyncio
import dataclasses
import os
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import pipe
from crosswind.clusters.orchestrator.observer import Observer
from crosswind.system.orchestrator import client as commands
from crosswind.system.orchestrator import object_client as objects
from crosswind.system.orchestrator.client import Client, Refused, Service, Unresolved
from crosswind.system.orchestrator.job_operations import TIMEOUT_S, JobOperations
from crosswind.system.orchestrator.jobs.client import JobClient
from crosswind.system.orchestrator.mapreduce.bucket import S3Bucket
from crosswind.system.orchestrator.object_client import BUCKET, ObjectClient
from crosswind.system.orchestrator.tls import Tls, tls_from_env

if TYPE_CHECKING:
    from crosswind._records import NodeStatus

_MESSAGE_CLASSES = (
    *(commands.Append, commands.Put, commands.CompareAndSet, commands.Read, commands.Answer),
    *(objects.PutObject, objects.ReplaceObject, objects.GetObject, objects.ObjectAnswer),
)
_CLIENTS: dict[Service, type[Any]] = {"control-plane": Client, "workers": ObjectClient}
_CLASSES: dict[str, type[Any]] = {kind.__name__: kind for kind in _MESSAGE_CLASSES}


def pack(thing: Any) -> list[Any]:
    return [type(thing).__name__, dataclasses.asdict(thing)]


def unpack(packed: list[Any]) -> Any:
    name, fields = packed
    return _CLASSES[name](
        **{field: tuple(value) if isinstance(value, list) else value for field, value in fields.items()}
    )


class Carrier:
    """Answers the harness' requests, with one public async method per request type. Clients are looked up by id."""

    def __init__(self, tls: Tls | None) -> None:
        self._tls = tls
        self._clients: dict[str, Client | ObjectClient] = {}
        self._job_clients: dict[str, JobOperations] = {}
        self._observer: Observer | None = None

    async def open(self, service: Service, client_id: str, deadline_s: float, **how: Any) -> dict[str, Any]:
        """Open a client for a service. Extra keyword arguments are passed to the client's constructor."""
        self._clients[client_id] = _CLIENTS[service](client_id=client_id, tls=self._tls, **how)
        return await _outcome_of(self._clients[client_id].open(deadline_s))

    async def submit(self, client_id: str, request: list[Any], ask_twice: bool) -> dict[str, Any]:
        """Submit a client's request, and return a dict with the outcome.

        The dict is {"answer": …} on success. Otherwise it has "node", and the reason under "refused" or "unresolved".
        """
        return await _outcome_of(self._client(client_id).submit(unpack(request), ask_twice=ask_twice))

    async def close(self, client_id: str) -> None:
        await self._client(client_id).close()
        del self._clients[client_id]

    async def load_store_client(self) -> None:
        """Load boto3. That blocks this process for seconds, so it must happen before the load begins."""
        _bucket()

    async def open_jobs(self, client_id: str, addresses: dict[str, str], cluster_id: str) -> None:
        """Open a client of the workload `jobs`."""
        client = JobClient(addresses, cluster_id=cluster_id, tls=self._tls, timeout_s=TIMEOUT_S)
        self._job_clients[client_id] = JobOperations(client, _bucket())

    async def call_jobs(
        self, client_id: str, operation: str, arguments: list[Any], ask_twice: bool
    ) -> dict[str, Any]:
        """Call a method of JobOperations. Return a dict as `submit` does, but always with "node"."""
        client = self._job_clients[client_id]
        client.ask_twice = ask_twice
        try:
            answer = await getattr(client, operation)(*arguments)
        except (Refused, Unresolved) as error:
            return _failure(error)
        return {"answer": answer, "node": client.node}

    async def close_jobs(self, client_id: str) -> None:
        await self._job_clients.pop(client_id).close()

    async def observe(self, **how: Any) -> None:
        """Create an Observer with the given keyword arguments."""
        self._observer = Observer(tls=self._tls, **how)

    async def serving(self, node: str, within_s: float) -> bool:
        return await self._require_observer().serving(node, within_s)

    async def status(self, node: str) -> NodeStatus | None:
        return await self._require_observer().status(node)

    async def get(self, node: str, path: str) -> tuple[int, str] | None:
        answer = await self._require_observer().get(node, path)
        if answer is None:
            return None
        status, body = answer
        return status, body.decode("utf-8", "replace")

    async def end(self) -> None:
        for client in self._clients.values():
            await client.close()
        for job_client in self._job_clients.values():
            await job_client.close()
        if self._observer is not None:
            await self._observer.close()

    def _client(self, client_id: str) -> Client | ObjectClient:
        if client_id not in self._clients:
            raise ClusterError(f"client {client_id} has not been opened")
        return self._clients[client_id]

    def _require_observer(self) -> Observer:
        if self._observer is None:
            raise ClusterError("`observe` must be called first")
        return self._observer


async def _outcome_of(call: Any) -> dict[str, Any]:
    try:
        answer = await call
    except (Refused, Unresolved) as error:
        return _failure(error)
    return {"answer": None if answer is None else pack(answer)}


def _failure(error: Refused | Unresolved) -> dict[str, Any]:
    outcome = "refused" if isinstance(error, Refused) else "unresolved"
    return {outcome: str(error), "node": error.node}


@cache
def _bucket() -> S3Bucket:
    """Return the bucket of the cluster's store. The compose file gives its address and credentials."""
    return S3Bucket(os.environ["MINIO_ENDPOINT"], BUCKET)


async def _credentials() -> Tls | None:
    """Return the clients' certificate, once the control plane has created it."""
    directory = os.environ.get("TLS_DIR")
    while directory and not Path(directory, "client", "ca.crt").exists():
        await asyncio.sleep(0.05)
    return tls_from_env(os.environ, "client")


async def main() -> None:
    carrier = Carrier(await _credentials())
    try:
        requests, send = await pipe.standard_streams()
        send({"ready": True})
        await pipe.serve(requests, carrier, send)
    finally:
        await carrier.end()


if __name__ == "__main__":
    asyncio.run(main())
