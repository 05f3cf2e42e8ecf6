"""Decodes the bodies of HTTP/1. One may be compressed, and hold any number of JSON objects or etcd's stream."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from dataclasses import replace
from urllib.parse import parse_qsl

import h11

from crosswind.clusters.wire.decoders import rafthttp
from crosswind.clusters.wire.decoders.call import BODY, QUERY, STATUS, Call, Unreadable
from crosswind.clusters.wire.decoders.json_body import Decompressor, JsonObjects

# h11 parses a reply only after a request. Of that request, it only matters whether it was HEAD.
_GET = h11.Request(method="GET", target="/", headers=[("Host", "node")])
_HEAD = h11.Request(method="HEAD", target="/", headers=[("Host", "node")])


class _Reading:
    """One message that is being read. Each has a parser of its own, so that the two directions are independent."""

    def __init__(self, call: Call, answers: h11.Request | None = None) -> None:
        self.call = call
        self.parser = h11.Connection(h11.CLIENT if answers else h11.SERVER)
        if answers:
            self.parser.send(_HEAD if answers.method == b"HEAD" else _GET)
        self._answers = answers
        self._etcd_body: rafthttp.EtcdBody | None = None
        self._objects = JsonObjects()
        self._decompressor: Decompressor | None = None
        self._ends_with_connection = False
        self._is_empty = True

    def begin(self, head: h11.Request | h11.Response) -> None:
        headers = dict(head.headers)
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
            reading = self._readings.pop(is_reply, None) or self._begin(is_reply)
            reading.parser.receive_data(data)
            while not isinstance(event := _next_event(reading.parser), h11.EndOfMessage):
                if isinstance(event, h11.Request):
                    reading.begin(event)
                    self._unanswered.append((reading.call, event))
                elif isinstance(event, h11.Response):
                    reading.begin(event)
                elif isinstance(event, h11.Data):
                    yield from reading.add(event)
                elif not isinstance(event, h11.InformationalResponse):
                    self._readings[is_reply] = reading
                    return
            yield from reading.end()
            data, _ = reading.parser.trailing_data

    def _begin(self, is_reply: bool) -> _Reading:
        if not is_reply:
            self._request_count += 1
            return _Reading(Call("", self._request_count, has_schema=False))
        if not self._unanswered:  # A server may report a timeout without a request.
            return _Reading(Call("", 0, has_schema=False), _GET)
        call, request = self._unanswered.popleft()
        return _Reading(Call(call.name, call.channel, has_schema=False), request)


def _next_event(parser: h11.Connection) -> object:
    try:
        return parser.next_event()
    except h11.ProtocolError:
        raise Unreadable("a message is not valid HTTP/1, or switches to another protocol") from None
