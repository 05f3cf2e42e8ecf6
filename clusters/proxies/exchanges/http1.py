"""A parser for HTTP/1.0 and 1.1, based on h11.

A message is labelled when its headers have arrived. A POST with a JSON body is labelled when the body has arrived.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cache
from http import HTTPMethod, HTTPStatus

import h11

from crosswind._secret_words import OF_PATHS
from crosswind.clusters.proxies.exchanges import operations
from crosswind.clusters.proxies.exchanges.errors import Replace
from crosswind.clusters.proxies.exchanges.exchange import Exchange, Side
from crosswind.clusters.proxies.exchanges.parser import Parser, starts_with
from crosswind.clusters.proxies.exchanges.stream import InFlight, Parsing, Stream, Unreadable

_STARTS = [f"{method} {target}".encode() for method in HTTPMethod for target in ("/", "http://", "*")]
# A part of a path that names a route. Any other part may be an id or a token.
_ROUTE = re.compile(r"|v\d{1,2}|[_.]?[A-Za-z][a-z]{0,14}(?:[-_.:][a-z]{1,14}|\.?[A-Z][a-z]{2,14}){0,3}")
_BEFORE_SECRET = re.compile(OF_PATHS, re.IGNORECASE)
_MAX_HEADER_BYTES = 128 * 1024
# h11 copies what follows a message, so it gets small slices.
_SLICE_BYTES = 4096
# Servers accept raw UTF-8 in a target and NUL in a header, but h11 does not. No name contains these bytes.
_READABLE = bytes.maketrans(bytes([0, *range(128, 256)]), b"~" * 129)
_IDEMPOTENCY = re.compile(rb'idempoten(?:cy|ce)[-_]?key(?:=|" *: *"?)([^&",}]+)', re.IGNORECASE)


def error_page(status: HTTPStatus) -> bytes:
    """Return the body of a gateway's error response. It is always HTML, whichever format the service itself uses."""
    return f"<html><body><h1>{status.value} {status.phrase}</h1></body></html>\n".encode()


@cache
def _gateway_error(status: HTTPStatus, is_head: bool) -> Replace:
    """Return a gateway's response."""
    name = f"{status.value} {status.phrase}"
    page = error_page(status)
    head = f"HTTP/1.1 {name}\r\nContent-Type: text/html\r\nContent-Length: {len(page)}\r\nConnection: close\r\n\r\n"
    return Replace(name, head.encode() + (b"" if is_head else page))


def may_be_http(first: bytes) -> bool:
    """Tell whether a connection's first bytes can be the start of a request."""
    line, end, _ = first.partition(b"\n")
    if end:
        return line.rstrip().endswith((b" HTTP/1.1", b" HTTP/1.0"))
    return any(start.startswith(line[: len(start)]) for start in _STARTS)


class Http(Parser):
    def __init__(self) -> None:
        self._in_flight: InFlight[bytes] = InFlight()  # with the method

    @staticmethod
    def recognises(side: Side, first: bytes) -> bool | None:
        if side == "reply":
            return starts_with(first, b"HTTP/1.")
        if not may_be_http(first):
            return False
        # Wait for the space after the method.
        return True if b" " in first else None

    def requests(self, stream: Stream) -> Parsing[None]:
        """Read the caller's requests with h11, and name each one."""
        # The name of a request that waits for its body, and that body so far.
        pending_name = ""
        body = bytearray()

        def on_event(event: object) -> None:
            """Name the request at its head, or after its body if the body may name an operation, as in GraphQL."""
            nonlocal pending_name
            exchange = stream.exchange
            if isinstance(event, h11.Request):
                pending_name = self._note_head(exchange, event)
            elif pending_name and isinstance(event, h11.Data):
                body.extend(event.data)
            if not pending_name:
                return

            if exchange.is_buffered:  # The name waits until the body is complete, or is too long to be read.
                needs_more = not isinstance(event, h11.EndOfMessage) and len(body) <= operations.BODY_BYTES
                if needs_more:
                    return
                exchange.operation = operations.in_body(bytes(body))
                exchange.note = exchange.note or _idempotency_note(bytes(body))
                body.clear()
            exchange.name = pending_name
            pending_name = ""

        while True:
            yield from stream.begin("http")
            yield from _read_message(stream, h11.Connection(h11.SERVER, _MAX_HEADER_BYTES), on_event)

    def _note_head(self, exchange: Exchange, head: h11.Request) -> str:
        """Fill in the exchange from a request's head, and queue it for its reply. Return the name that it will get."""
        method = head.method[:20]
        target = head.target.decode("latin-1")
        headers = dict(head.headers)
        exchange.operation = operations.in_head(target, headers)

        # The headers are written like a query, so that one pattern finds an idempotency key in both.
        as_query = b"&".join([head.target, *map(b"=".join, headers.items())]).replace(b'"', b"")
        exchange.note = _idempotency_note(as_query)
        name = f"{method.decode()} {route(target)}"
        # If only the body can name the operation, the proxy holds the request back until it has read the body.
        exchange.is_buffered = (
            method == b"POST" and not exchange.operation and operations.may_be_in_body(target, headers)
        )
        # An injected 503 comes from the proxy, which sends it at once. If an earlier request were still unanswered, the
        # caller would take the 503 for the reply to that earlier request. So we offer the error only if none is.
        if not self._in_flight:
            exchange.refusal = _gateway_error(HTTPStatus.SERVICE_UNAVAILABLE, is_head=method == b"HEAD")
        self._in_flight.add(exchange, method)
        return name

    def replies(self, stream: Stream) -> Parsing[None]:
        """Read the server's responses with h11, pair each with the oldest unanswered request, and set its outcome."""

        def name_reply(event: object) -> None:
            """Name the reply to a request. `method` is that request's method, which the loop below sets."""
            if not isinstance(event, h11.Response):
                return
            stream.exchange.outcome = str(event.status_code)
            is_unavailable = event.status_code == HTTPStatus.SERVICE_UNAVAILABLE
            if is_unavailable and b"retry-after" in dict(event.headers):
                stream.exchange.note = "Retry-After"
            # A fault may replace the reply by a 502, which a gateway gives although the server has acted.
            if not stream.exchange.routine:
                stream.exchange.failure = _gateway_error(HTTPStatus.BAD_GATEWAY, is_head=method == b"HEAD")

        def name_notice(event: object) -> None:
            """Name an unrequested error response, such as 408, that a server sends before it closes the connection."""
            if isinstance(event, h11.Response):
                if event.status_code < 400:
                    raise Unreadable
                stream.exchange.name = "notice"
                stream.exchange.routine = True
                name_reply(event)

        while True:
            yield from stream.begin("http")
            # Without a waiting request, the response is a notice, which is parsed like the reply to a GET.
            on_event = name_notice
            method = b"GET"
            if self._in_flight:
                exchange, method = self._in_flight.popleft()
                stream.answer(exchange)
                on_event = name_reply

            # h11 parses a response only after it has sent a request, so give it a dummy one with the real method,
            # which decides whether the response has a body. The dummy offers no upgrade, so h11 refuses a 101, and
            # the rest of the connection is then treated as an unknown protocol.
            reader = h11.Connection(h11.CLIENT, _MAX_HEADER_BYTES)
            reader.send(h11.Request(method=method, target="/", headers=[("Host", "watched")]))
            reader.send(h11.EndOfMessage())
            yield from _read_message(stream, reader, on_event)


def _idempotency_note(text: bytes) -> str:
    """Return a note that tells idempotency keys apart without showing them."""
    match = _IDEMPOTENCY.search(text)
    return f"idempotency key {hash(match[1]) & 0xFFFFFF:06x}" if match else ""


def _read_message(
    stream: Stream, reader: h11.Connection, on_event: Callable[[object], None]
) -> Parsing[None]:
    """Read one message with h11, and pass each of its events to `on_event`."""
    # The slice that h11 got last. It is consumed only when it is clear how much of it belongs to this message.
    data = b""
    while True:
        try:
            event = reader.next_event()
        except (h11.ProtocolError, ValueError):
            raise Unreadable from None
        if event is h11.NEED_DATA:
            stream.skip(len(data))
            data = yield from stream.peek(_SLICE_BYTES)
            reader.receive_data(data.translate(_READABLE))  # Replace the bytes that only h11 would refuse.
        elif isinstance(event, h11.EndOfMessage):
            after_message, _ = reader.trailing_data
            stream.skip(len(data) - len(after_message))
            on_event(event)
            return
        elif event is h11.PAUSED:  # The connection has become a tunnel, whose bytes are no longer HTTP.
            raise Unreadable
        else:
            on_event(event)


def route(target: str) -> str:
    """Return the path without its query, and with * for ids and tokens."""
    without_host = re.sub(r"^\w+://[^/]*", "", target)
    path = re.split(r"[?#]", without_host)[0]
    parts = path.split("/")[:9]
    masked_parts = []
    for previous_part, part in zip(["", *parts], parts, strict=False):
        is_route_name = _ROUTE.fullmatch(part) and not _BEFORE_SECRET.search(previous_part)
        masked_parts.append(part if is_route_name else "*")
    return "/".join(masked_parts)
