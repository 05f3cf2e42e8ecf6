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
        """Return (bytes for the piece's receiver, bytes for its sender), or None to forward the piece unchanged.

        A piece is a part of one request or reply. `struck` is the piece that the fault hit, and `piece` is that one or
        any later piece of the connection.
        """
        if struck.side == "request" and self.request is None:
            return self._answer_in_proxy(struck, piece)
        if piece.exchange is not struck.exchange:
            return None

        # One piece of a message carries the whole replacement, and its other pieces are dropped. In a reply, that is
        # the first piece with a label (`piece.names`). In a request, it is the piece that the fault hit.
        if piece.side == "reply" and self.reply is not None:
            to_caller = self.reply if piece.names else b""
            return to_caller, b""
        if piece.side == "request" and struck.side == "request" and self.request is not None:
            to_server = self.request if piece is struck else b""
            return to_server, b""
        return None

    def _answer_in_proxy(self, struck: Piece, piece: Piece) -> tuple[bytes, bytes] | None:
        """Send `reply` back for the struck request, and keep all further requests from the server."""
        if piece.side != "request":
            return None
        if piece is struck:
            return b"", self.reply or b""
        return b"", b""
