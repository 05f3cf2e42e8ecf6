"""Tunnels TCP connections through messages, so that a test can reach containers without a network route to them."""

from __future__ import annotations

import asyncio
import base64
import socket
import struct
from collections.abc import Callable
from typing import Literal, cast

Event = Literal["data", "fin", "reset", "full", "drained"]


class Tunnel:
    """One side of the tunnel.

    send(number, event, data): must cause a call of `hear` with these arguments on the other side, in the same order
    """

    def __init__(self, send: Callable[[int, Event, str], None]) -> None:
        self._send = send
        self._ends: dict[int, _End] = {}

    def open(self, number: int) -> asyncio.Protocol:
        """Return the asyncio protocol for the local socket of connection `number`. Both sides use the same number."""
        end = _End(lambda event, data: self._send(number, event, data), lambda: self._ends.pop(number, None))
        self._ends[number] = end
        return end

    def hear(self, number: int, event: Event, data: str) -> None:
        if end := self._ends.get(number):
            end.hear(event, data)

    def close(self) -> None:
        for end in list(self._ends.values()):
            end.hear("reset", "")


class _End(asyncio.Protocol):
    """One socket of a tunnelled connection. It mirrors the other side's socket, including half-closes and resets."""

    def __init__(self, send: Callable[[Event, str], None], forget: Callable[[], object]) -> None:
        self._send = send
        self._forget = forget
        self._transport: asyncio.Transport | None = None
        self._early_events: list[tuple[Event, str]] = []
        self._open_directions = 2

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        while self._early_events:
            self.hear(*self._early_events.pop(0))

    def data_received(self, data: bytes) -> None:
        self._send("data", base64.b64encode(data).decode())

    def eof_received(self) -> bool:
        self._send("fin", "")
        self._end_direction()
        return True

    def connection_lost(self, error: Exception | None) -> None:
        self._forget()
        if self._open_directions:
            self._send("reset", "")

    def pause_writing(self) -> None:
        self._send("full", "")

    def resume_writing(self) -> None:
        self._send("drained", "")

    def hear(self, event: Event, data: str) -> None:
        """Repeat on this socket what has happened to the other side's socket.

        event: "data" (in base64), "fin" or "reset" from its peer. "full" and "drained" report its write buffer, so
            that this side reads only as fast as the other side can write
        """
        transport = self._transport
        if transport is None:
            self._early_events.append((event, data))  # `connection_made` replays them.
        elif transport.is_closing():
            return
        elif event == "data":
            transport.write(base64.b64decode(data))
        elif event == "full":
            transport.pause_reading()
        elif event == "drained":
            transport.resume_reading()
        elif event == "fin":
            try:
                transport.write_eof()
                self._end_direction()
            except OSError:  # the peer has reset the connection meanwhile
                transport.abort()
        else:
            no_linger = struct.pack("ii", 1, 0)  # which makes a close send RST
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, no_linger)
            transport.abort()

    def _end_direction(self) -> None:
        self._open_directions -= 1
        if self._transport and not self._open_directions:
            self._transport.close()
