"""Detects whether each of a user's clients talks only to its assigned node.

Only then does the history show which node served an operation. Other clients follow redirects, or discover the
cluster. Connections from Python sockets are detected with an audit hook (PEP 578). Connections from a C driver cannot
be detected, so such a client is assumed to use only its assigned node, unless it reads the list of all nodes.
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
        self._connected = False  # whether a client has connected to its assigned node
        self._strayed = False  # whether a client has connected anywhere else
        self.looked = False  # whether a client has read the list of all nodes

    @property
    def stay(self) -> bool:
        return not self._strayed and (self._connected or not self.looked)

    @property
    def seen(self) -> tuple[bool, bool, bool]:
        return self._connected, self._strayed, self.looked

    def merge(self, seen: tuple[bool, bool, bool]) -> None:
        """Merge in the observations of another process. `seen` is the value of that process's `seen` property."""
        connected, strayed, looked = seen
        if connected:
            self._connected = True
        if strayed:
            self._strayed = True
        if looked:
            self.looked = True

    def watch(self) -> None:
        """Start to record the clients' connections.

        Connections that the calling task and its children open belong to the harness, and not to a client.
        """
        _install_audit_hook()
        GIVEN.set("")
        _WATCHING.append(self)

    def close(self) -> None:
        with contextlib.suppress(ValueError):
            _WATCHING.remove(self)

    def nodes(self) -> list[Node]:
        """Return a list of all nodes to pass to a client. The list records whether the client reads it."""
        return _WatchedNodes(self, list(self._nodes.values()))

    def note(self, host: str, port: int) -> None:
        """Record a connection that the current task or thread opens."""
        assigned_node = GIVEN.get()
        target_nodes = [
            node.name
            for node in self._nodes.values()
            if host == node.name or f"{host}:{port}" in node.address.values()
        ]
        is_from_client = assigned_node in self._nodes
        is_from_driver_thread = assigned_node is None
        if assigned_node in target_nodes:
            self._connected = True
        elif is_from_client or (is_from_driver_thread and target_nodes):
            self._strayed = True


class _WatchedNodes(list[Node]):
    """A list of nodes that records whether a client reads it."""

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
def _install_audit_hook() -> None:
    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event != "socket.connect":
            return
        _, address = arguments
        if isinstance(address, tuple):  # The address of a Unix socket is a path.
            for routes in _WATCHING:
                routes.note(*address[:2])

    sys.addaudithook(audit)
