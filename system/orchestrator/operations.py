"""The orchestrator's client with the operations that workloads call."""

from __future__ import annotations

from typing import Any, Protocol

from crosswind.system.interface import Fail
from crosswind.system.orchestrator.client import Append, CompareAndSet, Put, Read, Refused, Unresolved


class Carrier(Protocol):
    """The interface of a client that sends requests to the control plane or the workers, wherever the client runs."""

    async def open(self, deadline_s: float) -> None: ...
    async def submit(self, request: Any, *, ask_twice: bool = False) -> Any: ...
    async def close(self) -> None: ...


class Operations:
    """An adapter that translates workload operations into requests.

    node, index: the node that answered the last operation, and that operation's log index; None if unknown
    ask_twice: whether to resend each command after its answer (see `submit` in client.py)
    """

    uncertain: tuple[type[Exception], ...] = (Unresolved,)

    def __init__(self, carrier: Carrier) -> None:
        self._carrier = carrier
        self.node: str | None = None
        self.index: int | None = None
        self.ask_twice = False

    async def open(self, deadline_s: float) -> None:
        await self._carrier.open(deadline_s)

    async def close(self) -> None:
        await self._carrier.close()

    async def submit(self, request: Any) -> Any:
        self.index = None
        try:
            answer = await self._carrier.submit(request, ask_twice=self.ask_twice)
        except (Refused, Unresolved) as error:
            self.node = error.node
            raise
        self.node = answer.node
        self.index = answer.index
        return answer

    async def read(self, key: str) -> str | None:
        value: str | None = (await self.submit(Read(key))).value
        return value

    async def write(self, key: str, value: object) -> None:
        await self.submit(Put(key, str(value)))

    async def cas(self, key: str, expected: object, new: object) -> bool:
        """Compare and set a register.

        Raises Fail("mismatch") if the register held another value. Checkers treat that error as proof of the mismatch.
        """
        request = CompareAndSet(key, None if expected is None else str(expected), str(new))
        if not (await self.submit(request)).swapped:
            raise Fail("mismatch")
        return True

    async def append(self, key: str, element: object) -> None:
        await self.submit(Append(key, str(element)))

    async def read_list(self, key: str) -> tuple[str, ...]:
        items: tuple[str, ...] = (await self.submit(Read(key))).items
        return items
