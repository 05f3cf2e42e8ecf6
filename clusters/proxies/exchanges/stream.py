"""The input of the parsers. A parser is a generator that yields whenever it needs more bytes."""

from __future__ import annotations

from collections import deque
from collections.abc import Generator
from typing import Generic, TypeVar

from crosswind.clusters.proxies.exchanges.exchange import Exchange, Piece, Side

K = TypeVar("K")
T = TypeVar("T")
Parsing = Generator[None, None, T]

MOST_IN_FLIGHT = 50_000
# Requests behind this many others keep only the start of their text.
MOST_WITH_TEXT = 256
# How many prepared statements, or other things with a name, a parser remembers.
MOST_STORED = 1024


class Unreadable(Exception):
    """Raised if the parser cannot read the rest of the connection. `problem` tells the user why, in one line."""

    def __init__(self, protocol: str = "unknown", problem: str = "") -> None:
        self.protocol = protocol
        self.problem = problem


class Stream:
    """One direction of a connection. It stores only the latest chunk of bytes, and splits that chunk into pieces."""

    def __init__(self, side: Side) -> None:
        self.side: Side = side
        self.exchange = Exchange("unknown")
        self.is_within_message = False
        # Where in the chunk the current message began, or -1 if it began in an earlier chunk.
        self._begun_at = -1
        self._data = b""
        # The bytes from `_start` to `_position` have been read, but are not yet part of a piece.
        self._start = 0
        self._position = 0
        self._pieces: list[Piece] = []

    def feed(self, data: bytes) -> None:
        """Give the parser the next chunk."""
        self._data = data
        self._start = 0
        self._position = 0
        self._begun_at = -1

    def pieces(self) -> list[Piece]:
        """Return the pieces of the chunk, once the parser has read it."""
        self.skip_rest()
        self.cut()
        pieces = self._pieces
        self._pieces = []
        self.feed(b"")
        return pieces

    def cut(self, detail: object = None) -> None:
        """Create a Piece from the bytes that were read since the previous piece, and attach `detail` to it."""
        if data := self._data[self._start : self._position]:
            self._add(data, self.exchange, detail)
            self._start = self._position

    def also_answer(self, exchange: Exchange) -> None:
        """Record that the current message also answers another request, by adding an empty piece to that exchange."""
        self._add(b"", exchange)

    def _add(self, data: bytes, exchange: Exchange, detail: object = None) -> None:
        """Add a piece with these bytes of an exchange.

        The piece's label is the exchange's name, such as "GET -> empty", or None if too little of the message has
        arrived. In a request or a reply, only the first piece with a label can carry an error for a fault to inject.

        `exchange.named` lists the sides that have had a piece with a label. `exchange.begun` lists the sides whose
        first bytes have been forwarded.
        """
        side = self.side
        label = exchange.label(self.side)
        is_first_label = bool(label) and side not in exchange.named
        error = None
        if is_first_label:
            exchange.check()
            exchange.named += (side,)
            # A fault can replace a message only if none of its bytes has been forwarded.
            if data and side not in exchange.begun:
                error = exchange.refusal if side == "request" else exchange.failure

        # Bytes that wait in the proxy have not been forwarded, so they do not count as the start of the message.
        waits_in_proxy = side == "request" and exchange.is_buffered and not label
        if side not in exchange.begun and not waits_in_proxy:
            exchange.begun += (side,)
        exchange.remember(side, data)
        self._pieces.append(Piece(data, side, exchange, label, is_first_label, error, detail))

    def rewind(self) -> None:
        """Move the read position back to the end of the last piece, so that another parser can take over."""
        self._position = self._start
        self.is_within_message = False

    def begin(self, protocol: str) -> Parsing[Exchange]:
        """End the last message, wait for the next, and return a new exchange for it."""
        self.cut()
        self.is_within_message = False
        yield from self.peek(1)
        self.is_within_message = True
        if self._begun_at == self._position:
            raise RuntimeError("a parser began a new message without reading any byte of the previous one")
        self._begun_at = self._position
        self.exchange = Exchange(protocol)
        return self.exchange

    def answer(self, exchange: Exchange) -> None:
        """Make the current message part of an earlier exchange, such as the reply to its request."""
        if exchange is not self.exchange:
            exchange.remember(self.side, self.exchange.text(self.side))
            exchange.begun = tuple({*exchange.begun, *self.exchange.begun})
            self.exchange = exchange

    def peek(self, most: int) -> Parsing[bytes]:
        """Return between 1 and `most` bytes without consuming them."""
        while self._position == len(self._data):
            yield
        return self._data[self._position : self._position + most]

    def skip(self, size: int) -> None:
        """Consume `size` of the bytes that `peek` has returned."""
        if not 0 <= size <= len(self._data) - self._position:
            raise ValueError("a parser skipped bytes that it had not peeked at")
        self._position += size

    def skip_rest(self) -> None:
        """Read the rest of the chunk."""
        self._position = len(self._data)

    def read(self, size: int, keep: int = 256) -> Parsing[bytes]:
        """Read `size` bytes and return the first `keep`."""
        if size < 0:
            raise Unreadable
        start = b""
        while size:
            data = yield from self.peek(size)
            start += data[: keep - len(start)]
            self._position += len(data)
            size -= len(data)
        return start

    def line(self, keep: int = 256) -> Parsing[bytes]:
        """Read a line and return its first `keep` bytes, without the line end."""
        start = b""
        while True:
            data, end, _ = (yield from self.peek(keep)).partition(b"\n")
            start += data[: keep - len(start)]
            self._position += len(data) + len(end)
            if end:
                return start.removesuffix(b"\r")


class InFlight(deque[tuple[Exchange, T]], Generic[T]):
    """The requests that await a reply, oldest first. Each is stored with the data needed to parse its reply."""

    def add(self, exchange: Exchange, facts: T) -> None:
        """Append a request. If many requests are waiting, truncate their texts. Raises Unreadable at the limit."""
        if len(self) >= MOST_IN_FLIGHT:
            raise Unreadable
        if len(self) > MOST_WITH_TEXT:
            previous = self[-1][0]
            previous.request = previous.request[:128]
        self.append((exchange, facts))


class ById(dict[int, tuple[Exchange, T]], Generic[T]):
    """The requests that wait for a reply, by their ids, for a protocol whose replies come in any order."""

    def add(self, key: int, exchange: Exchange, facts: T) -> None:
        """Add a request. If many requests are waiting, truncate their texts. Raises Unreadable at the limit."""
        if len(self) >= MOST_IN_FLIGHT:
            raise Unreadable
        if len(self) > MOST_WITH_TEXT:
            previous = next(reversed(self.values()))[0]
            previous.request = previous.request[:128]
        self[key] = exchange, facts


def store(known: dict[K, T], key: K, value: T) -> None:
    """Remember a value, and forget the oldest if there are too many."""
    known[key] = value
    if len(known) > MOST_STORED:
        del known[next(iter(known))]
