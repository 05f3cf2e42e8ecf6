"""A plain socket for subclasses of `Nats.Client` that use the NATS protocol directly. New code should use nats-py."""

from __future__ import annotations

import socket as sockets
from functools import cached_property
from typing import BinaryIO
from uuid import uuid4

from crosswind.system.interface import Address, Fail

CONNECT = 'CONNECT {"verbose": false, "headers": true, "no_responders": true}\r\n'


class Requests:
    """The part of the client that uses the plain socket. The socket is opened on first use."""

    _address: Address

    @cached_property
    def socket(self) -> sockets.socket:
        connection = sockets.create_connection((self._address.host, self._address.port), timeout=5)
        connection.sendall(f"{CONNECT}SUB answers.{id(self)} 1\r\n".encode())
        return connection

    @cached_property
    def file(self) -> BinaryIO:
        return self.socket.makefile("rb")

    def answer(self) -> bytes:
        """Return the next message's body. Answer the server's pings while waiting for it."""
        for line in self.file:
            operation, *arguments = line.split()
            if operation == b"PING":
                self.socket.sendall(b"PONG\r\n")
            elif operation == b"-ERR":
                raise ConnectionError(line.decode().strip())
            elif operation in (b"MSG", b"HMSG"):
                # The line ends with the total size, and in an HMSG the size of the headers comes before that.
                # The message itself is followed by "\r\n".
                size = int(arguments[-1])
                message = self.file.read(size + 2)
                if len(message) < size + 2:
                    break
                # The status 503 means "no responders": no server has received the request, so it had no effect.
                if message.startswith(b"NATS/1.0 503"):
                    raise Fail("no server handles requests to JetStream")
                header_size = int(arguments[-2]) if operation == b"HMSG" else 0
                return message[header_size:size]
        raise ConnectionError("the server closed the connection")

    def _is_raw(self) -> bool:
        """Return whether to bypass nats-py, which is needed if a subclass has used `socket` or overrides `answer`."""
        return "socket" in vars(self) or type(self).answer is not Requests.answer

    def _raw_request(self, subject: str, body: bytes, header: str) -> bytes:
        reply_subject = f"answers.{uuid4().hex}"
        header_block = f"NATS/1.0\r\n{header}\r\n".encode()
        subscribe_once = f"SUB {reply_subject} {reply_subject}\r\nUNSUB {reply_subject} 1\r\n"
        publish = f"HPUB {subject} {reply_subject} {len(header_block)} {len(header_block) + len(body)}\r\n"
        self.socket.sendall(b"".join([(subscribe_once + publish).encode(), header_block, body, b"\r\n"]))
        return self.answer()
