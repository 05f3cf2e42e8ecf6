"""Decodes the bodies of HTTP/1. One may be compressed, and hold any number of JSON objects or etcd's stream."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property, lru_cache
from urllib.parse import parse_qsl

import h11

from crosswind.clusters.wire.decoders import rafthttp
from crosswind.clusters.wire.decoders.call import BODY, QUERY, STATUS, Call, Unreadable
from crosswind.clusters.wire.decoders.json_body import Decompressor, JsonObjects

# h11 parses a reply only after a request. Of that request, it only matters whether it was HEAD.
_GET = h11.Request(method="GET", target="/", headers=[("Host", "node")])
_HEAD = h11.Request(method="HEAD", target="/", headers=[("Host", "node")])
# The heads of messages up to this size are cached. A longer message costs far more than its head.
_MAX_CACHED_BYTES = 4096
_END_OF_HEAD = b"\r\n\r\n"


class _Reading:
    """One message that is being read. Each has a parser of its own, so that the two directions are independent."""

    def __init__(self, call: Call, answers: h11.Request | None = None) -> None:
        self.call = call
        self.answered_method = answers.method if answers else None
        self._answers = answers
        self._etcd_body: rafthttp.EtcdBody | None = None
        self._objects = JsonObjects()
        self._decompressor: Decompressor | None = None
        self._ends_with_connection = False
        self._is_empty = True

    @cached_property
    def parser(self) -> h11.Connection:
        return _new_parser(self.answered_method)

    def begin(self, head: h11.Request | h11.Response) -> None:
        headers = {name.lower(): value for name, value in head.headers.raw_items()}
        if headers.get(b"content-encoding", b"").lower() in (b"gzip", b"x-gzip", b"deflate"):
            self._decompressor = Decompressor()
        if isinstance(head, h11.Request):
            self.call.name, _, query = head.target.decode("latin-1").partition("?")
            self._etcd_body = rafthttp.body_of(head, is_reply=False)
            if query:
                self.call.metadata = {QUERY: dict(parse_qsl(query, keep_blank_values=True))}
        else:
            self.call.is_error = head.status_code >= 300
            if self._answers and not self.call.is_error:
                self._etcd_body = rafthttp.body_of(self._answers, is_reply=True)
            self.call.metadata = {STATUS: head.status_code}
            self._ends_with_connection = headers.keys().isdisjoint({b"content-length", b"transfer-encoding"})

    def add(self, piece: h11.Data) -> Iterator[Call]:
        """Yield a call for each object that is now complete. A receiver may act on it before the body has ended."""
        head = self.call
        data = bytes(piece.data)
        if self._decompressor:
            data = self._decompressor.feed(data)
        if self._etcd_body:
            for message in self._etcd_body.feed(data):
                yield Call(rafthttp.CALL, head.channel, message, is_one_way=True)
            return
        for fields in self._objects.feed(data):
            self._is_empty = False
            yield Call(
                head.name,
                head.channel,
                fields,
                has_schema=False,
                is_error=head.is_error,
                metadata=head.metadata,
            )
        # A body without a length may never end, so other bytes are reported piece by piece.
        if not self._objects.is_json and (piece.chunk_end or self._ends_with_connection):
            yield from self._other_bytes()

    def end(self) -> Iterator[Call]:
        yield from self._other_bytes()
        if self._is_empty and not self._etcd_body:
            yield self.call

    def _other_bytes(self) -> Iterator[Call]:
        if rest := self._objects.take_rest():
            self._is_empty = False
            problem = f"the body of {self.call.name!r:.100} is no JSON object"
            yield replace(self.call, problem=problem, metadata={**self.call.metadata, BODY: rest})


class JsonOverHttp:
    """The decoder of one connection. A call's name is its path."""

    def __init__(self) -> None:
        self._readings: dict[bool, _Reading] = {}
        self._unanswered: deque[tuple[Call, h11.Request]] = deque()
        self._request_count = 0

    def feed(self, is_reply: bool, data: bytes) -> Iterator[Call]:
        while data:
            reading = self._readings.pop(is_reply, None)
            if reading is None:
                reading = self._begin(is_reply)
                if whole_message := _split_whole_message(data, reading.answered_method):
                    yield from self._read_whole(reading, *whole_message)
                    return

            reading.parser.receive_data(data)
            while not isinstance(event := _next_event(reading.parser), h11.EndOfMessage):
                if isinstance(event, h11.Request | h11.Response):
                    self._read_head(reading, event)
                elif isinstance(event, h11.Data):
                    yield from reading.add(event)
                elif not isinstance(event, h11.InformationalResponse):
                    self._readings[is_reply] = reading
                    return
            yield from reading.end()
            data, _ = reading.parser.trailing_data

    def _read_whole(self, reading: _Reading, head: h11.Request | h11.Response, body: bytes) -> Iterator[Call]:
        self._read_head(reading, head)
        if body:
            yield from reading.add(h11.Data(body))
        yield from reading.end()

    def _read_head(self, reading: _Reading, head: h11.Request | h11.Response) -> None:
        reading.begin(head)
        if isinstance(head, h11.Request):
            self._unanswered.append((reading.call, head))

    def _begin(self, is_reply: bool) -> _Reading:
        if not is_reply:
            self._request_count += 1
            return _Reading(Call("", self._request_count, has_schema=False))
        if not self._unanswered:  # A server may report a timeout without a request.
            return _Reading(Call("", 0, has_schema=False), _GET)
        call, request = self._unanswered.popleft()
        return _Reading(Call(call.name, call.channel, has_schema=False), request)


def _new_parser(answered_method: bytes | None) -> h11.Connection:
    """Return a parser for the reply to this method, or for a request if it is None."""
    if answered_method is None:
        return h11.Connection(h11.SERVER)
    parser = h11.Connection(h11.CLIENT)
    parser.send(_HEAD if answered_method == b"HEAD" else _GET)
    return parser


def _split_whole_message(
    data: bytes, answered_method: bytes | None
) -> tuple[h11.Request | h11.Response, bytes] | None:
    """Return the head and the body, if the data is exactly one short message without chunks.

    A node that sends each message in a POST repeats a few heads all the time. Parsing each of them again would cost
    as much as all other work on a message.
    """
    if len(data) > _MAX_CACHED_BYTES:
        return None
    lines, end, body = data.partition(_END_OF_HEAD)
    head = _parse_head(lines + end, len(body), answered_method) if end else None
    return (head, body) if head else None


@lru_cache(maxsize=1024)
def _parse_head(
    data: bytes, body_size: int, answered_method: bytes | None
) -> h11.Request | h11.Response | None:
    """Return the head in the data, if h11 ends its message after exactly so many further bytes."""
    body = bytes(body_size)
    parser = _new_parser(answered_method)
    parser.receive_data(data + body)
    try:
        head = parser.next_event()
        if parser.trailing_data[0] != body or (body and parser.next_event() != h11.Data(body)):
            return None
        has_ended = isinstance(parser.next_event(), h11.EndOfMessage)
    except h11.ProtocolError:
        return None
    return head if has_ended and isinstance(head, h11.Request | h11.Response) else None


def _next_event(parser: h11.Connection) -> object:
    try:
        return parser.next_event()
    except h11.ProtocolError:
        raise Unreadable("a message is not valid HTTP/1, or switches to another protocol") from None
