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
from crosswind.clusters.proxies.exchanges.exchange import Side
from crosswind.clusters.proxies.exchanges.parser import Parser, starts_with
from crosswind.clusters.proxies.exchanges.stream import InFlight, Parsing, Stream, Unreadable

_STARTS = [f"{method} {target}".encode() for method in HTTPMethod for target in ("/", "http://", "*")]
# A part of a path that names a route. Any other part may be an id or a token.
_ROUTE = re.compile(r"|v\d{1,2}|[_.]?[A-Za-z][a-z]{0,14}(?:[-_.:][a-z]{1,14}|\.?[A-Z][a-z]{2,14}){0,3}")
_BEFORE_SECRET = re.compile(OF_PATHS, re.IGNORECASE)
_MOST_HEADER_BYTES = 128 * 1024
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
        return may_be_http(first) and (b" " in first or None)

    def requests(self, stream: Stream) -> Parsing[None]:
        # The name of a request that waits for its body, and that body so far.
        waiting = ""
        body = bytearray()

        def name(event: object) -> None:
            nonlocal waiting
            exchange = stream.exchange
            if isinstance(event, h11.Request):
                method = event.method[:20]
                target = event.target.decode("latin-1")
                headers = dict(event.headers)
                exchange.operation = operations.in_head(target, headers)
                exchange.note = _idempotency(
                    b"&".join([event.target, *map(b"=".join, headers.items())]).replace(b'"', b"")
                )
                waiting = f"{method.decode()} {route(target)}"
                exchange.is_buffered = (
                    method == b"POST"
                    and not exchange.operation
                    and operations.may_be_in_body(target, headers)
                )
                if not self._in_flight:
                    exchange.refusal = _gateway_error(HTTPStatus.SERVICE_UNAVAILABLE, method == b"HEAD")
                self._in_flight.add(exchange, method)
            elif waiting and isinstance(event, h11.Data):
                body.extend(event.data)
            if waiting and exchange.is_buffered:
                if not isinstance(event, h11.EndOfMessage) and len(body) <= operations.BODY_BYTES:
                    return
                exchange.operation = operations.in_body(bytes(body))
                exchange.note = exchange.note or _idempotency(bytes(body))
                body.clear()
            exchange.name = waiting or exchange.name
            waiting = ""

        while True:
            yield from stream.begin("http")
            yield from _message(stream, h11.Connection(h11.SERVER, _MOST_HEADER_BYTES), name)

    def replies(self, stream: Stream) -> Parsing[None]:
        def name(event: object) -> None:
            if isinstance(event, h11.Response):
                stream.exchange.outcome = str(event.status_code)
                if event.status_code == HTTPStatus.SERVICE_UNAVAILABLE and b"retry-after" in dict(
                    event.headers
                ):
                    stream.exchange.note = "Retry-After"
                if not stream.exchange.routine:
                    stream.exchange.failure = _gateway_error(HTTPStatus.BAD_GATEWAY, method == b"HEAD")

        def name_notice(event: object) -> None:
            """Name an unrequested error response, such as 408, that a server sends before it closes the connection."""
            if isinstance(event, h11.Response):
                if event.status_code < 400:
                    raise Unreadable
                stream.exchange.name = "notice"
                stream.exchange.routine = True
                name(event)

        while True:
            yield from stream.begin("http")
            on_event = name_notice
            method = b"GET"
            if self._in_flight:
                exchange, method = self._in_flight.popleft()
                stream.answer(exchange)
                on_event = name
            # The method decides whether the response has a body.
            # This request offers no upgrade, so h11 refuses a 101 and the rest is watched by turns.
            reader = h11.Connection(h11.CLIENT, _MOST_HEADER_BYTES)
            reader.send(h11.Request(method=method, target="/", headers=[("Host", "watched")]))
            reader.send(h11.EndOfMessage())
            yield from _message(stream, reader, on_event)


def _idempotency(text: bytes) -> str:
    """Return a note that tells idempotency keys apart without showing them."""
    found = _IDEMPOTENCY.search(text)
    return f"idempotency key {hash(found[1]) & 0xFFFFFF:06x}" if found else ""


def _message(stream: Stream, reader: h11.Connection, on_event: Callable[[object], None]) -> Parsing[None]:
    data = b""
    while True:
        try:
            event = reader.next_event()
        except (h11.ProtocolError, ValueError):
            raise Unreadable from None
        if event is h11.NEED_DATA:
            stream.skip(len(data))
            data = yield from stream.peek(_SLICE_BYTES)
            reader.receive_data(data.translate(_READABLE))
        elif isinstance(event, h11.EndOfMessage):
            stream.skip(len(data) - len(reader.trailing_data[0]))
            on_event(event)
            return
        elif event is h11.PAUSED:  # a tunnel
            raise Unreadable
        else:
            on_event(event)


def route(target: str) -> str:
    """Return the path without its query, and with * for ids and tokens."""
    parts = re.split(r"[?#]", re.sub(r"^\w+://[^/]*", "", target))[0].split("/")[:9]
    return "/".join(
        part if _ROUTE.fullmatch(part) and not _BEFORE_SECRET.search(before) else "*"
        for before, part in zip(["", *parts], parts, strict=False)
    )
