"""Injects a transient error by replacing the request or the reply of one exchange. Most protocols use this method."""

from __future__ import annotations

from dataclasses import dataclass

from crosswind.clusters.proxies.exchanges.exchange import Piece


@dataclass(frozen=True, slots=True)
class Replace:
    """A transient error that replaces the reply. When used as `Exchange.refusal`, it also replaces the request.

    reply:   the bytes sent to the caller. If None, the caller gets the server's own reply to `request`
    request: the bytes sent to the server instead of the refused request, such as a ROLLBACK. The server must
             answer them with exactly one reply.
             If None, nothing more is sent to the server, and `reply` must make the caller close the connection
    """

    name: str
    reply: bytes | None
    request: bytes | None = None

    def rewrite(self, struck: Piece, piece: Piece) -> tuple[bytes, bytes] | None:
        if struck.side == "request" and self.request is None:
            return (b"", (self.reply or b"") if piece is struck else b"") if piece.side == "request" else None
        if piece.exchange is not struck.exchange:
            return None
        if piece.side == "reply":
            return None if self.reply is None else (self.reply if piece.names else b"", b"")
        if struck.side == "request":
            return (self.request or b"") if piece is struck else b"", b""
        return None
