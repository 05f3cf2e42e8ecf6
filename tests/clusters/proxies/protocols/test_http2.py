"""The rarer traffic of HTTP/2 and gRPC."""

import pytest

from crosswind.clusters.proxies.exchanges import Watcher
from crosswind.clusters.proxies.http2 import build
from tests.clusters.proxies.protocols.talk_http2 import (
    END_HEADERS,
    END_STREAM,
    GRPC,
    OPEN,
    RST_STREAM,
    Peer,
    data,
)
from tests.clusters.proxies.protocols.talks import replies, watch

STOP, CANCEL = (build(RST_STREAM, code.to_bytes(4), stream=1) for code in (0, 8))


@pytest.mark.parametrize(
    "reply",
    [
        lambda server: server.headers(1, {":status": "200", "content-type": "text/html"}),
        lambda server: server.headers(1, {":status": "200"} | GRPC, END_STREAM),
        lambda server: server.begin(1) + data(1, b"", END_STREAM),
        lambda server: server.begin(1) + server.headers(1, {"a": "b"}, END_STREAM),
    ],
)
def test_a_call_without_a_status_has_failed(reply):
    assert replies(watch([OPEN, (Peer().call(1), reply(Peer()))]))[-1].endswith("Pay -> UNKNOWN")


def fail(request_flags, reply_flags):
    """Give a 502. Return the watcher, and what the caller and the server get."""
    watcher = Watcher()
    request = Peer().headers(1, {":method": "POST", ":path": "/"}) + data(1, flags=request_flags)
    piece = watch([OPEN, (request, Peer().headers(1, {":status": "200"}, reply_flags))], watcher=watcher)[-1]
    watcher.give_error(piece)
    return watcher, *watcher.forward(piece)


def test_an_error_stops_a_caller_that_is_still_sending():
    _, to_caller, to_server = fail(0, END_STREAM)
    assert (to_caller.endswith(STOP), to_server) == (True, CANCEL)
    _, to_caller, to_server = fail(END_STREAM, END_STREAM)
    assert (to_caller.endswith(STOP), to_server) == (False, b"")


def test_a_stream_that_a_failed_one_promises_stays_hidden():
    watcher, *_ = fail(END_STREAM, 0)
    promise = build(5, b"\0\0\0\2\x82", flags=END_HEADERS, stream=1)
    pieces = watcher.replied(promise + Peer().headers(2, {":status": "200"}))
    cancel = build(RST_STREAM, b"\0\0\0\x08", stream=2)
    assert list(map(watcher.forward, pieces)) == [(b"", cancel), (b"", b"")]
