"""Decodes JSON in the bodies of HTTP/1."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterator
from typing import Any

import h11

from crosswind.clusters.wire.decoders.call import Call, Unreadable, check_size

# h11 parses a reply only after a request. Of that request, it only matters whether it was HEAD.
_GET = h11.Request(method="GET", target="/", headers=[("Host", "node")])
_HEAD = h11.Request(method="HEAD", target="/", headers=[("Host", "node")])


class _Reading:
    """One message that is being read. Each has a parser of its own, so that the two directions are independent."""

    def __init__(self, call: Call, answers: h11.Request | None = None) -> None:
        self.call = call
        self.parser = h11.Connection(h11.CLIENT if answers else h11.SERVER)
        if answers:
            self.parser.send(answers)
        self._body = bytearray()
        self.is_complete = False

    def add(self, data: bytes | bytearray) -> bool:
        """Add to the body, and return whether that completes it.

        A receiver may act as soon as the JSON is complete, before HTTP's message has ended.
        """
        if self.is_complete:
            return False
        self._body += data
        check_size(len(self._body))
        if data.rstrip().endswith(b"}") and (fields := _parse(self._body)) is not None:
            self.call.fields = fields
            self.is_complete = True
        return self.is_complete

    def without_fields(self) -> Call:
        if self._body.strip():
            self.call.problem = f"the body of {self.call.name!r:.100} is no JSON object"
        return self.call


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
                    reading.call.name = event.target.partition(b"?")[0].decode("latin-1")
                    self._unanswered.append((reading.call, _HEAD if event.method == b"HEAD" else _GET))
                elif isinstance(event, h11.Response | h11.InformationalResponse):
                    reading.call.is_error = event.status_code >= 300
                elif not isinstance(event, h11.Data):
                    self._readings[is_reply] = reading
                    return
                elif reading.add(event.data):
                    yield reading.call
            if not reading.is_complete:
                yield reading.without_fields()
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


def _parse(body: bytearray) -> dict[str, Any] | None:
    try:
        value = json.loads(body)
    except (ValueError, RecursionError):
        return None
    return value if isinstance(value, dict) else None
