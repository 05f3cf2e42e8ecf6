"""Each format gives the same messages however its bytes are split, and bad bytes give a gap."""

import json
import struct
from pathlib import Path
from random import Random
from unittest.mock import ANY

import pytest

from crosswind import Raft
from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    Entry,
    HeartbeatReply,
    InstallSnapshot,
    InstallSnapshotReply,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind.clusters.wire.decoders.gob import Gob
from tests.checkers.raft.transcripts import verdicts_on
from tests.clusters.wire.libraries import CARRIERS
from tests.clusters.wire.traffic import FORMATS, GRANTED, SAMPLES, VOTE, Wire, framed, json_line, line

_GOB_ENTRIES = (
    Entry(1, ANY, command_type="Put"),
    Entry(2, ANY),
    Entry(2, ANY),
    Entry(3, ANY, command_type="Put"),
)
_GOB = [
    (1, AppendEntries(1, -1, -1, -1)),
    (2, AppendEntries(2**40, 0, 0, 0, _GOB_ENTRIES)),
    (3, AppendEntries(9, 4, 3, 2)),
    (1, AppendEntriesReply(1, False)),
    (2, AppendEntriesReply(2**40, True)),
]
_VOTE = [(1, RequestVote(2, 5, 1)), (1, RequestVoteReply(2, True))]
_STREAMED = [_VOTE[0], (2, AppendEntries(2, 5, 1, 4)), _VOTE[1], (2, AppendEntriesReply(2, True))]
_NEW_MEMBERS = AppendEntries(2, 5, 1, 4, (Entry(2, ANY, 6, is_configuration=True),))
_EACH_KIND = [
    RequestVote(2, 0, 0, is_pre_vote=True),
    RequestVoteReply(1, False, is_pre_vote=True),
    RequestVote(2, 5, 1),
    RequestVoteReply(2, True),
    _NEW_MEMBERS,
    AppendEntriesReply(2, True, 6),
    AppendEntriesReply(2, False, 0),
    AppendEntriesReply(3, False, 0),
    AppendEntries(2, 0, 0, 6),
    HeartbeatReply(2),
    InstallSnapshot(2, 5, 1),
]
EXPECTED = {
    **{name: [(None, body) for body in _EACH_KIND] for name in CARRIERS},
    "etcd-entries": [
        (None, _NEW_MEMBERS),
        (None, AppendEntries(2, 6, 2, 6, (Entry(2, ANY, 7), Entry(2, ANY, 8)))),
        (None, AppendEntries(2, 8, 2, 8)),
    ],
    "etcd-snapshot": [(None, InstallSnapshot(2, 5, 1))],
    "streamed": _STREAMED,
    "gzip": _STREAMED,
    "grpc": [
        (1, RequestVote(2, 0, 0, is_pre_vote=True)),
        (2, AppendEntries(2, 0, 0, 0, (Entry(2, ANY, 1),))),
        (None, AppendEntriesReply(2, True, 1)),
        (1, RequestVoteReply(1, False)),
    ],
    "http": [*_VOTE, (2, AppendEntries(2, 5, 1, 4)), (2, AppendEntriesReply(2, True))],
    "gob": _GOB,
    "gob-over-http": _GOB,
    "hashicorp": [
        (1, RequestVote(2, 5, 1, is_pre_vote=True)),
        (2, _NEW_MEMBERS),
        (1, RequestVoteReply(2, True, is_pre_vote=True)),
        (3, InstallSnapshot(2, 5, 1)),
        (3, InstallSnapshotReply(2, True)),
    ],
    **dict.fromkeys(("function", "json-lines", "json-after-length", "json-after-digits"), _VOTE),
}
EXPECTED |= dict.fromkeys(("hashicorp-byte", "hashicorp-word"), EXPECTED["hashicorp"])


@pytest.mark.parametrize("name", FORMATS)
def test_messages_do_not_depend_on_how_the_bytes_are_split(name):
    raft, traffic = FORMATS[name]
    for size in (1, 2, 7, 50, 10_000):
        pieces = [(side, data[at : at + size]) for side, data in traffic for at in range(0, len(data), size)]
        wire = Wire(raft).carry(pieces)
        assert wire.gaps == []
        assert [(message.call, message.body) for message in wire.lines(Message)] == EXPECTED[name]


@pytest.mark.parametrize("rounds", [40, pytest.param(1000, marks=pytest.mark.long)])
@pytest.mark.parametrize("name", FORMATS)
def test_bad_bytes_give_gaps_and_leave_earlier_messages_as_they_are(name, rounds):
    raft, traffic = FORMATS[name]
    whole = Wire(raft).carry(traffic).bodies
    rng = Random(name)
    reasons = set()
    for _ in range(rounds):
        index = rng.randrange(len(traffic))
        side, data = traffic[index]
        at = rng.randrange(len(data))
        cut_off = Wire(raft).carry([*traffic[:index], (side, data[:at])])
        earlier = cut_off.bodies
        assert earlier == whole[: len(earlier)]
        assert cut_off.gaps == []

        noise = rng.choice([rng.randbytes(1), rng.randbytes(9), data[at : at + 2] * 1500, b"\xf8" * 9, b""])
        rest = noise + data[at + rng.choice([1, len(noise)]) :]
        damaged = Wire(raft).carry([*traffic[:index], (side, data[:at]), (side, rest), *traffic[index + 1 :]])
        assert damaged.bodies[: len(earlier)] == earlier
        reasons.update(damaged.gaps)
    assert reasons


FRAMES = {
    "bare": bytes,
    "indented": lambda body: json.dumps(json.loads(body), indent=2).encode() + b"\r\n",
    "padded-digits": lambda body: b"%-10d%s" % (len(body), body),
    "with-its-header": lambda body: (len(body) + 4).to_bytes(4) + body,
    "with-a-newline": lambda body: (len(body) + 1).to_bytes(4) + body + b"\n",
    **{
        code: lambda body, code=code: struct.pack(code, len(body)) + body
        for code in (">H", "<H", ">I", "<I", ">Q", "<Q")
    },
}


# The bytes of these lengths look like JSON, like white space, or like a shorter length in the other byte order.
@pytest.mark.parametrize("size", [0x7B, 0x10A, 0x201, 0x102, 0x227B, 0x3131])
@pytest.mark.parametrize("name", FRAMES)
def test_json_on_tcp_is_read_in_any_framing(name, size):
    vote = json.dumps(VOTE).encode().ljust(size - 1).replace(b"}", b" ") + b"}"
    _, reply = framed(FRAMES[name])
    request = FRAMES[name](vote)
    wire = Wire(Raft()).carry([(False, request[:4]), (False, request[4:]), reply] * 2)
    assert wire.gaps == []
    assert wire.bodies == [RequestVote(2, 5, 1), RequestVoteReply(2, True)] * 2


@pytest.mark.parametrize(("term", "kinds"), [(3, []), (2, ["two-votes"])])
def test_json_may_be_one_message_for_each_connection(term, kinds):
    wire = Wire(Raft())
    for candidate, asked_term in (("a", 2), ("c", term)):
        for sender, receiver, fields in ((candidate, "b", VOTE), ("b", candidate, GRANTED)):
            wire.carry([(False, json.dumps(fields | {"term": asked_term}).encode())], sender, receiver)
    assert len(wire.bodies) == 4
    assert [anomaly.kind for anomaly in verdicts_on(wire)["one-vote"].anomalies] == kinds


def test_gob_reads_interfaces_within_interfaces():
    values = list(Gob().feed((SAMPLES / "net_rpc.requests").read_bytes()))
    put = {"Key": "x", "Value": {"Pair": [-300, 0]}, "Tags": {"a": 1.5}, "At": ANY}
    assert [entry["Command"] for entry in values[3]["Entries"]] == [put, None, 7, put]


@pytest.mark.slow
def test_a_proto_file_reads_like_its_generated_module():
    pytest.importorskip("grpc_tools")
    (proto,) = (Path(__file__).parents[3] / "proto").rglob("raft.proto")
    assert Wire(Raft(proto)).carry(FORMATS["grpc"][1]).bodies == [body for _, body in EXPECTED["grpc"]]


@pytest.mark.parametrize(
    ("raft", "traffic", "reason"),
    [
        (Raft(), [(False, b"\x16\x03\x01" + bytes(50))], "encrypted with TLS"),
        (Raft(), [(False, b"something of its own")], "Raft(decode=…)"),
        (Raft(), [(False, b"v 1\n")], "Raft(decode=…)"),
        (Raft(), [FORMATS["streamed"][1][0], (False, b"4\r\nping\r\n")], "is no JSON object"),
        (Raft(), [FORMATS["gzip"][1][0], (False, b"4\r\nping\r\n")], "not the gzip"),
        (Raft(), [line(False, VOTE), (True, b"OK\n")], "has other bytes too"),
        (Raft(), [(False, b'\0\0\0\5{"a":1}')], "no JSON object after its length"),
        (Raft(), FORMATS["grpc"][1], 'Raft("raft.proto")'),
        (Raft(decode=json_line), [(False, b"{\n")], "`decode` raised JSONDecodeError"),
        (Raft(decode=json_line), [(False, b"[]\n")], "`decode` returned a list"),
        (Raft(decode=lambda stream: None), [(False, b"x")], "`decode` read nothing"),
    ],
)
def test_a_gap_says_why_a_link_cannot_be_read(raft, traffic, reason):
    assert reason in Wire(raft).carry(traffic).gaps[0]


@pytest.mark.parametrize(("name", "kinds"), [(b"main.Put", []), (b"main.Del", ["log-mismatch"])])
def test_commands_of_gob_may_differ_only_in_their_types(name, kinds):
    raft, (requests, replies) = FORMATS["gob"]
    wire = Wire(raft).carry([requests, replies])
    wire.carry([(False, requests[1].replace(b"main.Put", name)), replies], "a", "c")
    assert [anomaly.kind for anomaly in verdicts_on(wire)["log-matching"].anomalies] == kinds
