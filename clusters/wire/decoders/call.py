"""What all decoders share."""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Protocol

MAX_MESSAGE_BYTES = 2**27
# With this size of its window, zlib takes either header.
GZIP_OR_DEFLATE = 32 + zlib.MAX_WBITS
# The keys of a call's metadata. Like HTTP/2's pseudo-headers, they begin with a colon.
STATUS = ":status"
QUERY = ":query"
BODY = ":body"


class Unreadable(Exception):
    """Raised with the reason why traffic cannot be read."""


class UnknownFormat(Unreadable):
    """Raised if a connection begins like no known format.

    is_final: False if these bytes may still turn out to be a prefix, so that the decoder takes more
    """

    def __init__(self, first_bytes: bytes, *, is_final: bool) -> None:
        super().__init__(
            "the format is none of gRPC, JSON over HTTP or TCP, net/rpc and hashicorp/raft; read it with"
            " Raft(decode=…), or name Raft's port with Raft(port=…)"
        )
        self.first_bytes = first_bytes
        self.is_final = is_final


@dataclass(slots=True)
class Call:
    """A request or a reply.

    name:       the method or the path; "" if the format has none
    channel:    a reply has the channel of its request
    is_stream:  whether the channel may carry many requests and many replies
    has_schema: whether `fields` also has the fields that the sender left out
    is_error:   whether the reply reports that the call failed
    problem:    why this one message has no fields, although the connection can be read further
    metadata:   what HTTP tells besides the fields
    unparsed:   a message of gRPC whose definition is not known
    prefix:     the bytes with which the caller has chosen this protocol on a port that has several
    is_dropped: whether the user's `decode` has returned None for it. It has no fields, and no place in the order

    The rest is set by the translation:
    is_translated: whether it has changed the fields
    kind:          which of the paper's messages this is, if it has said so
    is_ignored:    whether it has found no message. The call then only keeps the requests and replies in step
    is_one_way:    whether it is a library's message, to which the transport's reply is only a receipt
    """

    name: str
    channel: int
    fields: Mapping[str, Any] = field(default_factory=dict)
    is_stream: bool = False
    has_schema: bool = True
    is_error: bool = False
    problem: str = ""
    metadata: Mapping[str, Any] = field(default_factory=dict)
    is_translated: bool = False
    kind: str | None = None
    is_ignored: bool = False
    is_one_way: bool = False
    unparsed: bytes = b""
    prefix: bytes = b""
    is_dropped: bool = False


class Typed:
    """A value that its format has sent with the name of its type. That is the name of its class."""


class Decoder(Protocol):
    def feed(self, is_reply: bool, data: bytes) -> Iterator[Call]:
        """Yield the messages that end in the next bytes of one direction. After Unreadable, feed no more."""


def check_size(size_bytes: int) -> None:
    if size_bytes > MAX_MESSAGE_BYTES:
        raise Unreadable(f"a message is longer than {MAX_MESSAGE_BYTES >> 20} MiB")
