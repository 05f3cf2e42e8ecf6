"""The base class of a Client whose operations a program in another language carries out."""

from __future__ import annotations

import weakref
from collections.abc import Callable, Sequence
from typing import Any, Self

from crosswind.system.interface import Node
from crosswind.system.program_client.pool import Pool
from crosswind.system.program_client.process import NoAnswer, ProgramError

# The pools are found by the client's class, because the user's own methods, such as `leads`, may create clients too.
_POOLS: dict[type[ProgramClient], Pool] = {}


class ProgramClient:
    """A base class for a `Client` in any language: a program that reads operations and writes results as JSON lines.

    If the program ends, or does not answer in time, the outcome of the operation is unknown.

        class Client(crosswind.ProgramClient):
            command = ["java", "-jar", "client.jar"]
            operations = ["read", "write", "cas"]

    command:    the program and its arguments
    operations: the operations that the program knows. Each becomes a method, so they decide which workloads there are
    shared:     True if one process serves all clients, each in a thread; False if it serves one client at a time
    """

    command: Sequence[object]
    operations: Sequence[str]
    shared: bool = False

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        operations = vars(cls).get("operations", ())
        if not isinstance(operations, list | tuple):
            raise TypeError(
                f'Client.operations is {operations!r}; expected a list, such as ["read", "write"]'
            )
        for name in operations:
            if not hasattr(cls, name):
                setattr(cls, name, _method(name))

    def __init__(self, node: Node, nodes: Sequence[Node]) -> None:
        self._pool = _POOLS.get(type(self)) or _POOLS.setdefault(type(self), _new_pool(type(self)))
        self._timeout_s = self._pool.timeout_s
        self._session = self._pool.acquire()
        self._finalizer = weakref.finalize(self, self._pool.dropped.put, self._session)
        try:
            self.call("open", _to_json(node), [_to_json(other) for other in nodes])
        except Exception:
            self.close()
            raise

    def call(self, f: str, *arguments: object, timeout_s: float | None = None) -> Any:
        """Send any request to the program, and return its value. timeout_s: None for the system's `timeout_s`"""
        timeout_s = timeout_s or self._timeout_s
        try:
            return self._session.process.call(self._session.number, f, arguments, timeout_s)
        except TimeoutError:
            self._pool.give_up(self._session)
            raise NoAnswer(f"the client program did not answer {f} within {timeout_s:g} s") from None

    def close(self) -> None:
        """Close the program's connection. Its process may then serve another client."""
        if self._finalizer.detach():
            self._pool.release(self._session)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def is_program(client: object) -> bool:
    """Return whether a system's attribute `Client` is a subclass of ProgramClient."""
    return isinstance(client, type) and issubclass(client, ProgramClient)


def open_pool(client: type[ProgramClient], *, timeout_s: float, start_s: float) -> Pool:
    """Create the pool that the clients of a class use from now on. Raises ProgramError."""
    _POOLS[client] = _new_pool(client, timeout_s=timeout_s, start_s=start_s)
    return _POOLS[client]


def close_pool(client: type[ProgramClient], pool: Pool) -> None:
    if _POOLS.get(client) is pool:
        del _POOLS[client]
    pool.stop()


def set_timeout(client: ProgramClient, timeout_s: float) -> None:
    """Set the time limit of a client's next requests. Some operations, such as long final reads, get extra time."""
    client._timeout_s = timeout_s


def _new_pool(client: type[ProgramClient], **time_limits: float) -> Pool:
    command = getattr(client, "command", None)
    if not isinstance(command, list | tuple) or not command:
        raise ProgramError(
            f'Client.command is {command!r}; expected a list, such as ["java", "-jar", "client.jar"]'
        )
    return Pool([str(argument) for argument in command], shared=client.shared, **time_limits)


def _method(name: str) -> Callable[..., Any]:
    def operation(self: ProgramClient, *arguments: object) -> Any:
        return self.call(name, *arguments)

    return operation


def _to_json(node: Node) -> dict[str, object]:
    first_address = {"host": node.host, "port": node.port} if node.address else {}
    return {"name": node.name, "role": node.role, **first_address, "address": dict(node.address)}
