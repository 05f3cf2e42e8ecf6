"""Builds traffic in each format, and reads it as a run would."""

import gzip
import json
from pathlib import Path

import hpack
import msgpack
from hyperframe.frame import ContinuationFrame, DataFrame, HeadersFrame, SettingsFrame

from crosswind import Raft
from crosswind._raft_messages import Gap, Message, decode_line, encode_line
from crosswind.clusters.machine.capture import Capture
from crosswind.clusters.proxies.http2 import CLIENT_PREFACE
from crosswind.clusters.wire.declaration import Declaration
from crosswind.clusters.wire.recorder import RaftRecorder
from crosswind.clusters.wire.transcript import Transcript
from crosswind.system.orchestrator.pb import raft_pb2
from tests.clusters.wire.libraries import CARRIERS, ETCD_ENTRIES, ETCD_SNAPSHOT

SAMPLES = Path(__file__).with_name("samples")
PORTS = {node: {"raft": 1, "gossip": 2} for node in "abc"}
VOTE = {"term": 2, "candidateId": "a", "lastLogIndex": 5, "lastLogTerm": 1}
GRANTED = {"term": 2, "voteGranted": True}
APPEND = {"term": 2, "leaderId": "a", "prevLogIndex": 5, "prevLogTerm": 1, "leaderCommit": 4, "entries": None}
ACCEPTED = {"term": 2, "success": True}


class Wire:
    """A transcript of the nodes a, b and c. Traffic is a list of (is_reply, bytes)."""

    def __init__(self, raft, ports=PORTS, roles=None):
        self.now_ns = 1
        self.capture = Capture(lambda: self.now_ns)
        self._lines = []
        self.transcript = Transcript(Declaration.of(raft, ports, Wire, roles), self._lines.append)
        self.recorder = RaftRecorder(Declaration.of(raft, ports, Wire, roles), Path())
        self.recorder.transcript = self.transcript

    def carry(self, traffic, caller="a", server="b", port=1):
        connection = self.capture.open(caller, server, port, reports_passing=False)
        for is_reply, data in traffic:
            connection.see(is_reply, data)
        connection.close()
        return self.flush()

    def flush(self):
        while True:
            batch = self.capture.take()
            self.transcript.feed(batch)
            if not batch["has_more"]:
                return self

    def lines(self, kind):
        stored = map(encode_line, [*self._lines, *self.transcript.last_lines()])
        return [line for line in map(decode_line, stored) if isinstance(line, kind)]

    @property
    def bodies(self):
        return [message.body for message in self.lines(Message)]

    @property
    def gaps(self):
        return [gap.reason for gap in self.lines(Gap)]


def post(path, request, reply, status=200):
    """Return a call over HTTP. The reply is chunked."""
    body = json.dumps(request).encode()
    chunk = json.dumps(reply).encode() + b"\n"
    head = f"POST {path} HTTP/1.1\r\nHost: b\r\nContent-Length: {len(body)}\r\n\r\n".encode()
    reply_head = f"HTTP/1.1 {status} X\r\nTransfer-Encoding: chunked\r\n\r\n{len(chunk):x}\r\n".encode()
    return [(False, head + body), (True, reply_head + chunk + b"\r\n0\r\n\r\n")]


def json_line(stream):
    return json.loads(stream.readline())


def line(is_reply, fields):
    return is_reply, json.dumps(fields).encode() + b"\n"


def framed(frame):
    """Return a vote and its reply on plain TCP. `frame` gets the bytes of each."""
    return [(False, frame(json.dumps(VOTE).encode())), (True, frame(json.dumps(GRANTED).encode()))]


def _streamed(encoding, encode):
    """Return two requests in one body that does not end, and their replies in another."""

    def chunk(fields):
        data = encode(json.dumps(fields | {"note": 'a "}" \\'}).encode() + b"\n")
        return b"%x\r\n%s\r\n" % (len(data), data)

    headers = f"Content-Encoding: {encoding}\r\nTransfer-Encoding: chunked\r\n\r\n".encode()
    return [
        (False, b"POST /raft HTTP/1.1\r\nHost: b\r\n" + headers + chunk(VOTE) + chunk(APPEND)),
        (True, b"HTTP/1.1 200 OK\r\n" + headers + chunk(GRANTED) + chunk(ACCEPTED)),
    ]


def _grpc():
    encoder = hpack.Encoder()

    def headers(stream, method):
        block = encoder.encode({":path": f"/crosswind.raft.v1.RaftService/{method}"})
        first = HeadersFrame(stream, block[:1], flags=["PRIORITY"])
        return first.serialize() + ContinuationFrame(stream, block[1:], flags=["END_HEADERS"]).serialize()

    def data(stream, message, is_compressed=False):
        body = message.SerializeToString()
        body = gzip.compress(body, mtime=0) if is_compressed else body
        whole = bytes([is_compressed]) + len(body).to_bytes(4) + body
        padded = DataFrame(stream, whole[:3], flags=["PADDED"], pad_length=2)
        return padded.serialize() + DataFrame(stream, whole[3:]).serialize()

    append = raft_pb2.AppendEntriesRequest(term=2, entries=[{"index": 1, "term": 2, "command": b"x"}])
    return [
        (True, SettingsFrame().serialize()),
        (False, CLIENT_PREFACE + headers(1, "RequestVote") + headers(3, "AppendEntries")),
        (False, data(1, raft_pb2.RequestVoteRequest(term=2, pre_vote=True)) + data(3, append, True)),
        (True, data(3, raft_pb2.AppendEntriesResponse(term=2, success=True, match_index=1))),
        (True, data(1, raft_pb2.RequestVoteResponse(term=1))),
    ]


def _hashicorp():
    def pack(*values):
        return b"".join(msgpack.packb(value, use_bin_type=False) for value in values)

    last = {"Term": 2, "LastLogIndex": 5, "LastLogTerm": 1}
    entry = {"Index": 6, "Term": 2, "Type": 5, "Data": b"\xff"}
    append = {"Term": 2, "PrevLogEntry": 5, "PrevLogTerm": 1, "LeaderCommitIndex": 4, "Entries": [entry]}
    return [
        (False, pack(4, last, 0, append)),
        (True, pack("", {"Term": 2, "Granted": True}, "shut down", None)),
        (False, pack(2, last | {"Size": 3}) + b"\xc1\xc1\xc1"),
        (True, pack("", {"Term": 2, "Success": True})),
    ]


_GOB = [
    (False, (SAMPLES / "net_rpc.requests").read_bytes()),
    (True, (SAMPLES / "net_rpc.replies").read_bytes()),
]
_CONNECT = [(False, b"CONNECT /_goRPC_ HTTP/1.0\n\n"), (True, b"HTTP/1.0 200 Connected to Go RPC\n\n")]

# {format: (its declaration, some traffic)}
FORMATS = {
    "grpc": (Raft(raft_pb2), _grpc()),
    "http": (Raft(), post("/vote", VOTE, GRANTED) + post("/append", APPEND, ACCEPTED)),
    "streamed": (Raft(in_order=True), _streamed("identity", bytes)),
    "gzip": (Raft(in_order=True), _streamed("gzip", lambda data: gzip.compress(data, mtime=0))),
    "gob": (Raft(), _GOB),
    "gob-over-http": (Raft(), _CONNECT + _GOB),
    "hashicorp": (Raft(), _hashicorp()),
    "hashicorp-byte": (Raft(), [(False, b"\1"), *_hashicorp()]),
    "hashicorp-word": (Raft(), [(False, b"RAFT"), *_hashicorp()]),
    "etcd-entries": (Raft(), ETCD_ENTRIES),
    "etcd-snapshot": (Raft(), ETCD_SNAPSHOT),
    **{name: (Raft(), traffic) for name, traffic in CARRIERS.items()},
    "json-lines": (Raft(), framed(lambda body: body + b"\n")),
    "json-after-length": (Raft(), framed(lambda body: len(body).to_bytes(4) + body)),
    "json-after-digits": (Raft(), framed(lambda body: b"%d\n%s" % (len(body), body))),
    "function": (Raft(decode=json_line), [line(False, {"type": "v", "data": VOTE}), line(True, GRANTED)]),
}
