"""Stubs through which the harness calls clients and an observer that run in a container (client_runner.py)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import count
from typing import TYPE_CHECKING, Any

from crosswind.clusters.machine.pipe import Pipe
from crosswind.clusters.orchestrator.client_runner import pack, unpack
from crosswind.system.orchestrator.client import Refused, Service, Unresolved

if TYPE_CHECKING:
    from crosswind._records import NodeStatus

# Added to the client's own timeout, for a busy host.
SLACK_S = 20.0
# A submit takes at most six attempts of a second.
SUBMIT_S = 6.0
# An operation on a job may read two objects, and tries each for a minute if the store does not answer.
JOB_OPERATION_S = 140.0
_JOB_CLIENT_NUMBERS = count(1)


class RemoteClient:
    """A client that runs in a container, with the methods and errors of the service's client.

    how: the further arguments of that client, as JSON values
    """

    def __init__(self, carrier: Pipe, service: Service, client_id: str, how: Mapping[str, Any]) -> None:
        self._pipe = carrier
        self._service = service
        self._client_id = client_id
        self._client_arguments = how

    async def open(self, deadline_s: float) -> None:
        _answer_or_raise(
            await self._pipe.ask(
                "open",
                timeout_s=deadline_s + SLACK_S,
                service=self._service,
                client_id=self._client_id,
                deadline_s=deadline_s,
                **self._client_arguments,
            )
        )

    async def submit(self, request: Any, *, ask_twice: bool = False) -> Any:
        outcome = await self._pipe.ask(
            "submit",
            timeout_s=SUBMIT_S + SLACK_S,
            client_id=self._client_id,
            request=pack(request),
            ask_twice=ask_twice,
        )
        return unpack(_answer_or_raise(outcome))

    async def close(self) -> None:
        await self._pipe.ask("close", client_id=self._client_id)


class RemoteJobOperations:
    """A JobOperations that runs in a container."""

    uncertain: tuple[type[Exception], ...] = (Unresolved,)

    def __init__(self, carrier: Pipe, addresses: Mapping[str, str], cluster_id: str) -> None:
        self._pipe = carrier
        self._addresses = addresses
        self._cluster_id = cluster_id
        self._client_id = f"jobs-{next(_JOB_CLIENT_NUMBERS)}"
        self.node: str | None = None
        self.index: int | None = None
        self.ask_twice = False

    async def open(self, deadline_s: float) -> None:
        await self._pipe.ask(
            "open_jobs",
            timeout_s=deadline_s + SLACK_S,
            client_id=self._client_id,
            addresses=self._addresses,
            cluster_id=self._cluster_id,
        )

    async def close(self) -> None:
        await self._pipe.ask("close_jobs", client_id=self._client_id)

    async def submit(self, job: str, records: Sequence[int]) -> None:
        await self._call("submit", job, records)

    async def submit_failing(self, job: str, records: Sequence[int]) -> None:
        await self._call("submit_failing", job, records)

    async def submit_variant(self, job: str, records: Sequence[int], variant: Mapping[str, Any]) -> None:
        await self._call("submit_variant", job, records, variant)

    async def submit_invalid(self, job: str, flaw: str) -> Any:
        return await self._call("submit_invalid", job, flaw)

    async def cancel(self, job: str) -> Any:
        return await self._call("cancel", job)

    async def listed_state(self, job: str) -> Any:
        return await self._call("listed_state", job)

    async def state(self, job: str) -> Any:
        return await self._call("state", job)

    async def output(self, job: str) -> Any:
        return await self._call("output", job)

    async def attempts(self, job: str) -> Any:
        return await self._call("attempts", job)

    async def _call(self, operation: str, *arguments: Any) -> Any:
        outcome = await self._pipe.ask(
            "call_jobs",
            timeout_s=JOB_OPERATION_S + SLACK_S,
            client_id=self._client_id,
            operation=operation,
            arguments=arguments,
            ask_twice=self.ask_twice,
        )
        self.node = outcome["node"]
        return _answer_or_raise(outcome)


def _answer_or_raise(outcome: dict[str, Any]) -> Any:
    if "refused" in outcome:
        raise Refused(outcome["refused"], outcome["node"])
    if "unresolved" in outcome:
        raise Unresolved(outcome["unresolved"], outcome["node"])
    return outcome["answer"]


class RemoteObserver:
    """An Observer that runs in a container."""

    def __init__(self, carrier: Pipe) -> None:
        self._pipe = carrier

    async def serving(self, node: str, timeout_s: float) -> bool:
        answer = await self._pipe.ask("serving", timeout_s=timeout_s + SLACK_S, node=node, within_s=timeout_s)
        return bool(answer)

    async def status(self, node: str) -> NodeStatus | None:
        answer: NodeStatus | None = await self._pipe.ask("status", timeout_s=SLACK_S, node=node)
        return answer

    async def get(self, node: str, path: str) -> tuple[int, bytes] | None:
        answer = await self._pipe.ask("get", timeout_s=SLACK_S, node=node, path=path)
        if answer is None:
            return None
        status, body = answer
        return status, body.encode()
