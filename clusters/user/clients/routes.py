"""Finds out whether a user's clients stay with the node that they were given.

Only then does the history tell which node served an operation. Other clients follow redirects, or discover the
cluster. Python reports each connection of its own sockets to an audit hook (PEP 578). A driver in C connects
unseen; its client counts as staying unless it looks at the other nodes.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Iterator, Mapping
from contextvars import ContextVar
from functools import cache
from typing import Any

from crosswind.system.interface import Node

# The node that the calling client was given; "" in the harness; None in a driver's own thread.
GIVEN: ContextVar[str | None] = ContextVar("given", default=None)
_WATCHING: list[ClientRoutes] = []


class ClientRoutes:
    """The connections that the clients of one cluster open to its nodes."""

    def __init__(self, nodes: Mapping[str, Node]) -> None:
        self._nodes = nodes
        self._connected = self._strayed = self.looked = False

    @property
    def stay(self) -> bool:
        return not self._strayed and (self._connected or not self.looked)

    @property
    def seen(self) -> tuple[bool, bool, bool]:
        return self._connected, self._strayed, self.looked

    def merge(self, seen: tuple[bool, bool, bool]) -> None:
        """Add what another process has `seen`."""
        for name, is_so in zip(("_connected", "_strayed", "looked"), seen, strict=True):
            if is_so:
                setattr(self, name, True)

    def watch(self) -> None:
        """Start to record the clients' connections.

        Connections that the calling task and its children open belong to the harness, and not to a client.
        """
        _install()
        GIVEN.set("")
        _WATCHING.append(self)

    def close(self) -> None:
        with contextlib.suppress(ValueError):
            _WATCHING.remove(self)

    def nodes(self) -> list[Node]:
        """Return all nodes, as an argument for a client."""
        return _Nodes(self, list(self._nodes.values()))

    def note(self, host: str, port: int) -> None:
        given = GIVEN.get()
        at = [
            node.name
            for node in self._nodes.values()
            if host == node.name or f"{host}:{port}" in node.address.values()
        ]
        if given in at:
            self._connected = True
        elif given in self._nodes or (given is None and at):
            self._strayed = True


class _Nodes(list[Node]):
    def __init__(self, routes: ClientRoutes, nodes: list[Node]) -> None:
        super().__init__(nodes)
        self._routes = routes

    def __iter__(self) -> Iterator[Node]:
        self._routes.looked = True
        return super().__iter__()

    def __getitem__(self, index: Any) -> Any:
        self._routes.looked = True
        return super().__getitem__(index)


@cache
def _install() -> None:
    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "socket.connect" and isinstance(arguments[1], tuple):
            for routes in _WATCHING:
                routes.note(*arguments[1][:2])

    sys.addaudithook(audit)
