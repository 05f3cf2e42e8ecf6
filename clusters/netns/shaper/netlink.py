"""Exchanges pyroute2's messages over plain sockets.

pyroute2's own sockets do not report errors of nftables transactions, and pyroute2 has no socket for NFQUEUE.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Iterator
from typing import Any

from pyroute2.netlink import NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR, nlmsg


class _Status(nlmsg):  # type: ignore[misc]
    fields = (("error", "i"),)


def encode(message: Any, kind: int, flags: int = 0, **fields: Any) -> bytes:
    message.update(fields)
    message["header"].update(type=kind, flags=NLM_F_REQUEST | flags)
    message.encode()
    return bytes(message.data)


def request(channel: socket.socket, messages: bytes) -> list[bytes]:
    """Send messages and return the answers. Raises OSError for the first that the kernel refuses."""
    channel.send(messages)
    answers = []
    for status, data in list(_received(channel)):
        if status["header"]["type"] not in (NLMSG_ERROR, NLMSG_DONE):
            answers.append(data)
        elif code := -status["error"]:
            raise OSError(code, os.strerror(code))
    return answers


def _received(channel: socket.socket) -> Iterator[tuple[Any, bytes]]:
    """Yield the messages that are waiting on a netlink socket.

    There is no need to wait for more, because the kernel produces its answers during `send` and `recv`.
    """
    try:
        while data := channel.recv(2**16):
            while data:
                status = _Status(data)
                status.decode()
                length = status["header"]["length"]
                yield status, data[:length]
                data = data[(length + 3) & ~3 :]  # Messages are aligned to 4 bytes.
    except BlockingIOError:
        return
