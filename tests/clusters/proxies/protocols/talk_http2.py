"""Talks in HTTP/2 and gRPC."""

from hpack import Encoder

from crosswind.clusters.proxies.http2 import (
    CLIENT_PREFACE,
    CONTINUATION,
    DATA,
    HEADERS,
    PING,
    SETTINGS,
    build,
)

END_STREAM = 1
END_HEADERS = 4
PADDED = 8
RST_STREAM = 3
MESSAGE = b"\0\0\0\0\x09swordfish"
GRPC = {"content-type": "application/grpc"}
OPEN = (CLIENT_PREFACE + build(SETTINGS), build(SETTINGS, b"\0\1\0\1\0\0"))


class Peer:
    """One end of a connection. Its headers refer to those that it has sent before."""

    def __init__(self):
        self.encoder = Encoder()

    def headers(self, stream, fields, flags=0, continued=False):
        block = self.encoder.encode(fields, huffman=False)
        if continued:
            first = build(HEADERS, block[:1], flags=flags, stream=stream)
            return first + build(CONTINUATION, block[1:], flags=END_HEADERS, stream=stream)
        return build(HEADERS, block, flags=flags | END_HEADERS, stream=stream)

    def call(self, stream, path="/shop.v1.Bank/Pay", flags=END_STREAM, **how):
        fields = {":method": "POST", ":path": path, "authorization": "swordfish"} | GRPC
        return self.headers(stream, fields, **how) + data(stream, flags=flags)

    def begin(self, stream):
        return self.headers(stream, {":status": "200"} | GRPC) + data(stream)

    def end(self, stream, status=0):
        return self.headers(stream, {"grpc-status": str(status), "grpc-message": "swordfish"}, END_STREAM)


def data(stream, payload=MESSAGE, flags=0):
    return build(DATA, payload, flags=flags, stream=stream)


def _grpc():
    caller = Peer()
    server = Peer()
    server.encoder.header_table_size = 65536
    pay = "/shop.v1.Bank/Pay"
    watch = "/shop.v1.Bank/Watch"
    return [
        (b"", OPEN[1]),  # the server may speak first
        (OPEN[0] + caller.call(1), server.begin(1) + server.end(1), f"{pay} -> ok"),
        (caller.call(3, continued=True) + caller.call(5, watch, 0), build(PING, b"8" * 8)),
        (b"", server.begin(5) + server.end(3, 10), f"{watch} -> ok", f"{pay} -> ABORTED"),
        (data(5, MESSAGE[:3]), b""),
        (data(5, b"\2" + MESSAGE[3:] + b"\0\0", PADDED), b"", f"message of {watch}"),
        (b"", data(5) + server.end(5, 14), f"message of {watch} -> pushed", f"end of {watch} -> UNAVAILABLE"),
        (caller.call(7), build(RST_STREAM, b"\0\0\0\7", stream=7), f"{pay} -> reset"),
        (caller.call(9) + build(RST_STREAM, b"\0\0\0\x08", stream=9), server.begin(9), "cancel"),
        (caller.call(11), server.headers(11, {":status": "503"}, END_STREAM), f"{pay} -> 503"),
    ]


def _plain():
    caller = Peer()
    server = Peer()
    get = {":method": "GET", ":path": "/orders/17?token=swordfish"}
    return [
        (OPEN[0] + caller.headers(1, get, END_STREAM), OPEN[1] + server.headers(1, {":status": "103"})),
        (b"", server.headers(1, {":status": "200"}) + data(1, flags=END_STREAM), "GET /orders/* -> 200"),
        (caller.headers(3, get, END_STREAM), server.headers(3, {":status": "404"}), "GET /orders/* -> 404"),
    ]


TALKS = {"grpc": _grpc(), "http2": _plain()}
HUGE = [
    [OPEN, (Peer().call(1, flags=0) + b"\xff\xff\xff\0\0\0\0\0\1", b"")],
    [OPEN, (b"\xff\xff\xff\1\0\0\0\0\1", b"")],
]
