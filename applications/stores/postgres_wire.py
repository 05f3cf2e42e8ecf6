"""A minimal PostgreSQL client for simple queries, so that reading a store needs no driver."""

from __future__ import annotations

import secrets
import socket
from collections.abc import Mapping
from typing import Any

from crosswind.applications.stores.tracker import REPLY_TIMEOUT_S, Store, StoreError
from crosswind.clusters.proxies.logins import postgres_answer

_PROTOCOL_3_0 = b"\0\3\0\0"
# The types of the server's messages.
_AUTHENTICATION = b"R"
_DATA_ROW = b"D"
_ERROR = b"E"
_READY_FOR_QUERY = b"Z"
# The codes with which an authentication message begins.
_AUTHENTICATION_OK = bytes(4)
_SASL_FINAL = 12


class Refused(StoreError):
    """An error returned by the server. The error's details are omitted, since they can contain row data."""

    def __init__(self, body: bytes) -> None:
        fields = {field[:1]: field[1:].decode(errors="replace") for field in body.split(b"\0")}
        super().__init__(fields.get(b"M", ""))
        self.code = fields.get(b"C", "")


class Connection:
    def __init__(self, store: Store, database: str, settings: Mapping[str, str]) -> None:
        self._socket = socket.create_connection(store.address, REPLY_TIMEOUT_S)
        self._reader = self._socket.makefile("rb")
        try:
            self._log_in(
                store.user or "postgres", store.password.encode(), {"database": database, **settings}
            )
        except BaseException:
            self.close()
            raise

    def query(self, statements: str) -> list[list[Any]]:
        """Return the rows of all statements, with each value as text or None."""
        self._send(b"Q", statements.encode(errors="surrogateescape") + b"\0")
        return self._rows()

    def close(self) -> None:
        self._reader.close()
        self._socket.close()

    def _log_in(self, user: str, password: bytes, settings: Mapping[str, str]) -> None:
        """Send the startup message, answer the server's requests for a password, and wait until it is ready."""
        parameters = "".join(f"{name}\0{value}\0" for name, value in {"user": user, **settings}.items())
        self._send(b"", _PROTOCOL_3_0 + parameters.encode() + b"\0")
        nonce = secrets.token_bytes(18)
        while True:
            kind, body = self._receive()
            if kind == _AUTHENTICATION and body == _AUTHENTICATION_OK:
                break
            if kind == _ERROR:
                raise Refused(body)
            if answer := postgres_answer(body, user.encode(), password, nonce):
                self._send(b"p", answer)
            elif int.from_bytes(body[:4]) != _SASL_FINAL:  # only the last message of SCRAM needs no answer
                raise StoreError(
                    "the server asks for a login method other than a password;"
                    " configure it to allow scram-sha-256"
                )
        self._rows()  # this skips the server's remaining messages, up to "ready for query"

    def _rows(self) -> list[list[Any]]:
        """Read messages until the server is ready for the next query, and return the rows among them."""
        rows = []
        error = None
        while True:
            kind, body = self._receive()
            if kind == _READY_FOR_QUERY:
                break
            if kind == _ERROR:
                error = Refused(body)
            elif kind == _DATA_ROW:
                rows.append(_parse_row(body))
        if error:
            raise error
        return rows

    def _send(self, kind: bytes, body: bytes) -> None:
        self._socket.sendall(kind + (len(body) + 4).to_bytes(4) + body)

    def _receive(self) -> tuple[bytes, bytes]:
        head = self._reader.read(5)  # the type, and a length that includes its own four bytes
        if len(head) < 5:
            raise ConnectionError("the server closed the connection")
        return head[:1], self._reader.read(int.from_bytes(head[1:]) - 4)


def _parse_row(body: bytes) -> list[Any]:
    """Parse a DataRow message. Each value follows its length, which is -1 for NULL."""
    row = list[Any]()
    offset = 2  # after the number of columns
    while offset < len(body):
        size = int.from_bytes(body[offset : offset + 4], signed=True)
        offset += 4
        if size < 0:
            row.append(None)
        else:
            row.append(body[offset : offset + size].decode(errors="surrogateescape"))
            offset += size
    return row
