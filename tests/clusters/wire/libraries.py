"""Builds the traffic of etcd-io/raft and raft-rs, in the ways that systems carry it."""

import base64
import json

import hpack
from hyperframe.frame import DataFrame, HeadersFrame

from crosswind.clusters.proxies.http2 import CLIENT_PREFACE

PROPOSAL, APPEND, APPEND_REPLY, VOTE, VOTE_REPLY, SNAPSHOT, HEARTBEAT, HEARTBEAT_REPLY = range(2, 10)
_NUMBERS = {"log_term": 5, "index": 6, "entries": 7, "commit": 8, "snapshot": 9, "reject": 10}
_CHUNKED = b"Transfer-Encoding: chunked\r\n\r\n"


def _varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def protobuf(fields):
    """Encode {a field's number: a number, bytes, or a list of these}."""
    data = b""
    for number, values in fields.items():
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                data += _varint(number << 3) + _varint(value)
            else:
                data += _varint(number << 3 | 2) + _varint(len(value)) + value
    return data


def message(kind, term, **fields):
    return protobuf(
        {1: kind, 2: 2**63 + 2, 3: 1, 4: term} | {_NUMBERS[name]: fields[name] for name in fields}
    )


def entry(index, term, kind=0):
    return protobuf({1: kind, 2: term, 3: index, 4: b"command"})


def posted(*bodies, path=b"/raft"):
    traffic = []
    for body in bodies:
        head = b"POST %s HTTP/1.1\r\nHost: b\r\nContent-Length: %d\r\n\r\n" % (path, len(body))
        traffic += [(False, head + body), (True, b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")]
    return traffic


def over_grpc(*bodies):
    headers = HeadersFrame(1, hpack.Encoder().encode({":path": "/Raft/Send"}), flags=["END_HEADERS"])
    frames = [(False, DataFrame(1, len(body).to_bytes(5) + body).serialize()) for body in bodies]
    return [
        (False, CLIENT_PREFACE + headers.serialize()),
        *frames,
        (True, DataFrame(1, bytes(5)).serialize()),
    ]


def sized(data):
    return len(data).to_bytes(8) + data


def _chunk(data):
    return b"%x\r\n%s\r\n" % (len(data), data)


def _etcd_head(request):
    return request + b" HTTP/1.1\r\nHost: b\r\nX-Etcd-Cluster-ID: 1\r\n"


def streamed(stream, *items):
    return [
        (False, _etcd_head(b"GET /raft/stream/%s/1" % stream) + b"\r\n"),
        (True, b"HTTP/1.1 200 OK\r\n" + _CHUNKED),
        *((True, _chunk(item)) for item in items),
    ]


_APPEND = message(APPEND, 2, index=5, log_term=1, commit=4, entries=[entry(6, 2, kind=1)])
_SNAPSHOT = message(SNAPSHOT, 2, snapshot=protobuf({1: b"data", 2: protobuf({2: 5, 3: 1})}))
_KEEP_ALIVE = protobuf({1: HEARTBEAT, 2: 0, 3: 0, 4: 0})
_EACH_KIND = [
    message(17, 2),
    message(18, 1, reject=1),
    message(VOTE, 2, index=5, log_term=1),
    message(VOTE_REPLY, 2),
    message(PROPOSAL, 0, entries=[entry(0, 0)]),
    _APPEND,
    message(APPEND_REPLY, 2, index=6),
    message(APPEND_REPLY, 2, index=6, reject=1),
    message(APPEND_REPLY, 3),
    message(HEARTBEAT, 2, commit=6),
    message(HEARTBEAT_REPLY, 2),
    _SNAPSHOT,
]
# {format: traffic with a message of each kind}
CARRIERS = {
    "raftpb-post": posted(*_EACH_KIND),
    "raftpb-batch": posted(protobuf({1: [protobuf({1: 3, 2: 1, 3: 2, 4: data}) for data in _EACH_KIND]})),
    "raftpb-base64": posted(
        json.dumps([{"m": base64.b64encode(data).decode()} for data in _EACH_KIND]).encode()
    ),
    "raftpb-grpc": over_grpc(*_EACH_KIND),
    "raftpb-grpc-bytes": over_grpc(*(protobuf({1: data}) for data in _EACH_KIND)),
    "etcd-messages": streamed(b"message", *map(sized, [_KEEP_ALIVE, *_EACH_KIND])),
}
ETCD_ENTRIES = streamed(
    b"msgapp",
    b"\0\2" + sized(_APPEND),
    b"\1" + (2).to_bytes(8) + sized(entry(7, 2)) + sized(entry(8, 2)) + (6).to_bytes(8),
    b"\0\1" + (0).to_bytes(8) + (8).to_bytes(8),
)
ETCD_SNAPSHOT = [
    (False, _etcd_head(b"POST /raft/snapshot") + _CHUNKED + _chunk(sized(_SNAPSHOT) + b"file") + _chunk(b"")),
    (True, b"HTTP/1.1 204 No Content\r\n\r\n"),
]
