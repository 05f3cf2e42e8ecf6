"""Stubs through which the harness calls clients and an observer that run in a container (client_runner.py)."""

from __future__ import annotations

from collections.abc import Mapping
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
