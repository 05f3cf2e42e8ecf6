"""The cache of heads changes nothing about what is read."""

from random import Random

from crosswind.clusters.wire.decoders import http
from crosswind.clusters.wire.decoders.call import Unreadable

REQUESTS = [b"POST /a?group=1 HTTP/1.1", b"HEAD /b HTTP/1.1", b"GET /c HTTP/1.0"]
REPLIES = [b"HTTP/1.1 200 OK", b"HTTP/1.1 204 No Content", b"HTTP/1.1 100 Continue", b"HTTP/1.0 500 Error"]
BODIES = [b"", b'{"term":1}', b'{"term":2}', bytes(10), b"\r\n\r\n", b"2\r\n{}\r\n0\r\n\r\n", b"0\r\n\r\n"]


def draw_message(rng, is_reply):
    body = rng.choice(BODIES)
    length = b"Content-Length: %d" % (len(body) + rng.choice([0, 0, 0, 0, 1, -1]))
    framing = rng.choice([length, length, length, b"Transfer-Encoding: chunked", b"Upgrade: other"])
    lines = [rng.choice(REPLIES if is_reply else REQUESTS), b"Host: node", framing, b"", body]
    return rng.choice([b"\r\n", b"\r\n", b"\n"]).join(lines) * rng.choice([1, 1, 1, 2])


def decode(traffic):
    decoder = http.JsonOverHttp()
    calls = []
    try:
        for is_reply, data in traffic:
            calls.extend(decoder.feed(is_reply, data))
    except Unreadable as error:
        calls.append(str(error))
    return calls


def test_a_cached_head_gives_the_same_calls(monkeypatch):
    rng = Random(1)
    cases = [[(is_reply, draw_message(rng, is_reply)) for is_reply in (False, True) * 2] for _ in range(600)]
    assert any(http._split_whole_message(traffic[0][1], None) for traffic in cases)

    with_cache = list(map(decode, cases))
    monkeypatch.setattr(http, "_MAX_CACHED_BYTES", 0)
    assert with_cache == list(map(decode, cases))
