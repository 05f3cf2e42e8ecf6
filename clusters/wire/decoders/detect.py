"""Chooses a connection's decoder by the caller's first bytes."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING

from crosswind.clusters.wire.decoders import json_tcp
from crosswind.clusters.wire.decoders.call import Call, Decoder, UnknownFormat, Unreadable, check_size
from crosswind.clusters.wire.decoders.gob import NetRpc
from crosswind.clusters.wire.decoders.grpc import Grpc
from crosswind.clusters.wire.decoders.hashicorp import Hashicorp
from crosswind.clusters.wire.decoders.http import JsonOverHttp

if TYPE_CHECKING:
    from crosswind.clusters.wire.decoders.protos import Methods

# Enough to tell the formats apart, and less than any call of Raft.
_FIRST_BYTES = 14
# How HTTP, hashicorp/raft and gob may begin. A shorter message of any other format must not go unnoticed.
_KNOWN_BEGINNING = re.compile(
    rb"[A-Z]{0,7}|[A-Z]{3,7} ([/h*].*)?|(.|[A-Z]*)[\x00-\x04]([\x81-\x8f].*)?|.([\x7f\xff].*)?", re.DOTALL
)
# A call's number, a map, and a key. Consul's and Nomad's other RPCs look alike, but have `Seq` and `ServiceMethod`.
_HASHICORP = re.compile(rb"(?P<prefix>.{0,8}?)[\x00-\x04][\x81-\x8f][\xa1-\xbf](?!Se)[A-Z]", re.DOTALL)


class AnyFormat:
    """A decoder for all formats that Crosswind knows."""

    def __init__(self, methods: Methods) -> None:
        self._methods = methods
        self._decoder: Decoder | None = None
        self._early = (bytearray(), bytearray())

    def feed(self, is_reply: bool, data: bytes) -> Iterator[Call]:
        if self._decoder:
            yield from self._decoder.feed(is_reply, data)
            return
        self._early[is_reply].extend(data)
        request, greeting = self._early
        check_size(len(greeting))
        first = bytes(request[:_FIRST_BYTES])
        json_decoder = json_tcp.decoder_for(first)
        is_undecided = _KNOWN_BEGINNING.fullmatch(first) or json_tcp.UNDECIDED_BEGINNING.fullmatch(first)
        if json_decoder is None and len(first) < _FIRST_BYTES and is_undecided:
            return
        self._decoder = json_decoder or self._choose(first)
        if greeting and list(self._decoder.feed(True, bytes(greeting))):
            raise Unreadable("a reply came before any request")
        yield from self._decoder.feed(False, bytes(request))

    def _choose(self, first: bytes) -> Decoder:
        if first.startswith(b"PRI * HTTP/2"):
            return Grpc(self._methods)
        if first.startswith(b"CONNECT "):
            return NetRpc(over_http=True)
        if b"\x03\x01\x01\x07Req" in first:  # This begins the definition of the type `Request`.
            return NetRpc(over_http=False)
        if re.match(rb"[A-Z]{3,7} (/|http)", first):
            return JsonOverHttp()
        is_final = len(first) == _FIRST_BYTES
        if is_final and (match := _HASHICORP.match(first)):
            return Hashicorp(match["prefix"])
        if b"\x16\x03" in first[:3]:  # It may follow a prefix too.
            raise Unreadable("the connection is encrypted with TLS; turn TLS off between the nodes")
        raise UnknownFormat(first, is_final=is_final)
