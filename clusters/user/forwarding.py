"""Forwards connections from local addresses to container ports, through the pipe to the supervisor process."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import itertools
import socket
from collections.abc import Callable

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.proxies.tunnel import Event, Tunnel
from crosswind.system.interface import Address


def bind_published(service: str, port: int) -> list[socket.socket]:
    """Return listeners on this port of 127.0.0.1 and, if the machine has IPv6, of ::1.

    Raises ClusterError if the port is in use. The program that uses the port is not contacted.
    service: the service that publishes the port, for error messages
    """
    with contextlib.ExitStack() as on_failure:
        listeners = []
        for family, host in {socket.AF_INET: "127.0.0.1", socket.AF_INET6: "::1"}.items():
            try:
                listeners.append(on_failure.enter_context(socket.create_server((host, port), family=family)))
            except OSError as error:
                if error.errno == errno.EACCES:
                    problem = "needs root; publish one above 1023 in a second Compose file"
                elif error.errno == errno.EADDRINUSE:
                    problem = (
                        "is in use; stop what listens there, such as your own stack, or give --no-keep-ports"
                    )
                elif family == socket.AF_INET6:
                    continue  # this machine has no IPv6
                else:
                    raise
                raise ClusterError(f"port {port}, which {service} publishes, {problem}") from None
        on_failure.pop_all()
    return listeners


class Forwarding:
    """The local listening sockets that forward connections to the containers of one cluster.

    notify: a function that sends a request to the supervisor. While it is None, incoming connections are reset
    """

    def __init__(self) -> None:
        self.notify: Callable[..., None] | None = None
        self._tunnel = Tunnel(self._send)
        self.hear = self._tunnel.hear
        self._numbers = itertools.count()
        self._servers: list[asyncio.Server] = []
        self._published: dict[int, list[tuple[socket.socket, asyncio.Server]]] = {}
        self._addresses: dict[tuple[str, int, bool], Address] = {}

    async def publish(self, node: str, port: int, at: int) -> None:
        """Forward the localhost port `at` to a node's port, over the client's link. Raises ClusterError."""
        for listener in bind_published(node, at):
            server = await self._serve(listener, node, port, direct=False)
            self._published.setdefault(at, []).append((listener, server))

    def hand_over(self, at: int) -> list[socket.socket]:
        """Stop accepting on a published port, and return its listeners, which the caller must close."""
        listeners = []
        for listener, server in self._published.pop(at, ()):
            listeners.append(listener.dup())
            server.close()
        return listeners

    async def address(self, node: str, port: int, *, direct: bool) -> Address:
        """Return a local address that forwards to a node's port. With `direct`, it bypasses the client's link."""
        key = (node, port, direct)
        if key not in self._addresses:
            listener = socket.create_server(("127.0.0.1", 0))
            self._addresses[key] = Address(f"127.0.0.1:{listener.getsockname()[1]}")
            await self._serve(listener, node, port, direct=direct)
        return self._addresses[key]

    def close(self) -> None:
        self.notify = None
        for server in self._servers:
            server.close()
        self._tunnel.close()

    async def _serve(self, listener: socket.socket, node: str, port: int, *, direct: bool) -> asyncio.Server:
        def dial() -> asyncio.Protocol:
            number = next(self._numbers)
            end = self._tunnel.open(number)
            if self.notify:
                self.notify("dial", number=number, node=node, port=port, direct=direct)
            else:
                self.hear(number, "reset", "")
            return end

        self._servers.append(await asyncio.get_running_loop().create_server(dial, sock=listener))
        return self._servers[-1]

    def _send(self, number: int, event: Event, data: str) -> None:
        if self.notify:
            self.notify("tunnel", number=number, event=event, data=data)
