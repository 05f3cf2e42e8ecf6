"""A minimal PostgreSQL client for simple queries, so that reading a store needs no driver."""

from __future__ import annotations

import secrets
import socket
from collections.abc import Mapping
from typing import Any

from crosswind.clusters.proxies.logins import postgres_answer
from crosswind.harness.explore.state.tracker import ANSWER_S, Store, StoreError

_SASL_FINAL = 12


class Refused(StoreError):
    """An error returned by the server. The error's details are omitted, since they can contain row data."""

    def __init__(self, body: bytes) -> None:
        fields = {it[:1]: it[1:].decode(errors="replace") for it in body.split(b"\0")}
        super().__init__(fields.get(b"M", ""))
        self.code = fields.get(b"C", "")


class Connection:
    def __init__(self, store: Store, database: str, settings: Mapping[str, str]) -> None:
        self._socket = socket.create_connection(store.address, ANSWER_S)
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
        words = "".join(f"{name}\0{value}\0" for name, value in {"user": user, **settings}.items())
        self._send(b"", b"\0\3\0\0" + words.encode() + b"\0")
        nonce = secrets.token_bytes(18)
        while (message := self._receive()) != (b"R", bytes(4)):
            kind, body = message
            if kind == b"E":
                raise Refused(body)
            if answer := postgres_answer(body, user.encode(), password, nonce):
                self._send(b"p", answer)
            elif int.from_bytes(body[:4]) != _SASL_FINAL:
                raise StoreError(
                    "the server asks for a login method other than a password;"
                    " configure it to allow scram-sha-256"
                )
        self._rows()

    def _rows(self) -> list[list[Any]]:
        rows = []
        error = None
        while (message := self._receive())[0] != b"Z":
            kind, body = message
            if kind == b"E":
                error = Refused(body)
            elif kind == b"D":
                row = list[Any]()
                at = 2
                while at < len(body):
                    size = int.from_bytes(body[at : at + 4], signed=True)
                    at = at + 4
                    row.append(None if size < 0 else body[at : at + size].decode(errors="surrogateescape"))
                    at += max(size, 0)
                rows.append(row)
        if error:
            raise error
        return rows

    def _send(self, kind: bytes, body: bytes) -> None:
        self._socket.sendall(kind + (len(body) + 4).to_bytes(4) + body)

    def _receive(self) -> tuple[bytes, bytes]:
        head = self._reader.read(5)
        if len(head) < 5:
            raise ConnectionError("the server closed the connection")
        return head[:1], self._reader.read(int.from_bytes(head[1:]) - 4)
