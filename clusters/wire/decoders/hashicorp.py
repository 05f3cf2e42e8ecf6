"""Decodes the TCP transport of hashicorp/raft.

All its values are MessagePack. A request is the call's number and a map. A reply is an error's text and a map. Replies
come in the order of their requests, also in a pipeline.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import Any

import msgpack

from crosswind.clusters.wire.decoders.call import MAX_MESSAGE_BYTES, Call, Unreadable

_CALLS = ("AppendEntries", "RequestVote", "InstallSnapshot", "TimeoutNow", "RequestPreVote")
_ENTRY_TYPES = dict(enumerate(("Command", "Noop", "AddPeer", "RemovePeer", "Barrier", "Configuration")))
_MALFORMED = "a message is not one of hashicorp/raft's transport"
# The library reserves memory for a whole array as soon as it has read the length.
_MAX_ITEMS = 2**16


class Hashicorp:
    """The decoder of one connection. `prefix` is what the caller sends before its first request."""

    def __init__(self, prefix: bytes = b"") -> None:
        self._prefix = prefix
        self._unread_prefix = prefix
        # Go's library writes bytes as texts, so texts need not be UTF-8.
        self._unpackers = [
            msgpack.Unpacker(raw=True, max_buffer_size=MAX_MESSAGE_BYTES, max_array_len=_MAX_ITEMS)
            for _ in range(2)
        ]
        self._first_values: dict[bool, Any] = {}
        self._unanswered: deque[tuple[str, int]] = deque()
        self._request_count = 0
        # A snapshot's raw bytes follow its request. The caller then closes the connection.
        self._is_in_snapshot = False

    def feed(self, is_reply: bool, data: bytes) -> Iterator[Call]:
        if self._is_in_snapshot and not is_reply:
            return
        if not is_reply:
            data = data.removeprefix(self._unread_prefix)
            self._unread_prefix = b""
        unpacker = self._unpackers[is_reply]
        try:
            unpacker.feed(data)
            for value in unpacker:
                if is_reply not in self._first_values:
                    self._first_values[is_reply] = value
                elif is_reply:
                    yield self._reply(self._first_values.pop(is_reply), value)
                else:
                    yield self._request(self._first_values.pop(is_reply), value)
                    if self._is_in_snapshot:
                        return
        except (ValueError, TypeError, msgpack.UnpackException):
            raise Unreadable(_MALFORMED) from None

    def _request(self, number: Any, value: object) -> Call:
        if number not in range(len(_CALLS)):
            raise Unreadable(_MALFORMED)
        name = _CALLS[number]
        fields = _fields(value)
        if fields.get("Entries"):
            fields["Entries"] = list(map(_fields, fields["Entries"]))
            for entry in fields["Entries"]:
                entry["Type"] = _ENTRY_TYPES.get(entry.get("Type"), "")
        if self._prefix:  # A system with several groups may give each a prefix of its own.
            fields["group"] = int.from_bytes(self._prefix)
        self._is_in_snapshot = name == "InstallSnapshot"
        self._request_count += 1
        self._unanswered.append((name, self._request_count))
        return Call(name, self._request_count, fields, prefix=self._prefix)

    def _reply(self, error: object, value: object) -> Call:
        if not self._unanswered:
            raise Unreadable(_MALFORMED)
        name, channel = self._unanswered.popleft()
        return Call(name, channel, is_error=True) if error else Call(name, channel, _fields(value))


def _fields(value: object) -> dict[str, Any]:
    if not isinstance(value, dict):
        raise Unreadable(_MALFORMED)
    return {name.decode(): item for name, item in value.items()}
