"""Injects a transient error in the usual way: by replacing the messages of one exchange."""

from __future__ import annotations

from dataclasses import dataclass

from crosswind.clusters.proxies.exchanges.exchange import Piece


@dataclass(frozen=True, slots=True)
class Replace:
    """A transient error that replaces the reply. When used as `Exchange.refusal`, it also replaces the request.

    reply:   what the caller gets. None: the server's own reply to `request`
    request: what the server gets instead of a refused request, such as a ROLLBACK. It must cause one reply.
             None: the server gets nothing more, and `reply` must make the caller close the connection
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
