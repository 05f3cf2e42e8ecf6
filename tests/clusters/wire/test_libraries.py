"""`Raft()` alone reads the messages of Raft libraries, and a scenario can steer them."""

import json

import msgpack
import pytest

from crosswind import Raft
from crosswind._raft_messages import AppendEntries, RequestVote, RequestVoteReply, Setup
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.wire.interception import Interception
from crosswind.nemesis.raft.traffic import Fate, Match, Traffic
from tests.checkers.raft.transcripts import verdicts_on
from tests.clusters.wire import traffic
from tests.clusters.wire.libraries import (
    APPEND,
    APPEND_REPLY,
    HEARTBEAT,
    HEARTBEAT_REPLY,
    VOTE,
    VOTE_REPLY,
    entry,
    message,
    over_grpc,
    posted,
    protobuf,
    sized,
    streamed,
)
from tests.clusters.wire.traffic import FORMATS, Wire, post

ACK = message(APPEND_REPLY, 2, index=4)
YAMUX = b"\4\0\1\0\1" + bytes(20)


def lead(wire, leader="a", *, reply=ACK, wrap=bytes):
    """Let a node win term 2 with b's vote, and commit an entry after b's reply."""
    for sender, receiver, data in (
        (leader, "b", message(VOTE, 2, index=3, log_term=1)),
        ("b", leader, message(VOTE_REPLY, 2)),
        (leader, "b", message(APPEND, 2, index=3, log_term=1, commit=3)),
        ("b", leader, message(APPEND_REPLY, 2, index=3)),
        (leader, "b", message(APPEND, 2, index=3, log_term=1, commit=3, entries=[entry(4, 2)])),
        ("b", leader, reply),
        (leader, "b", message(HEARTBEAT, 2, commit=4)),
    ):
        wire.carry(posted(wrap(data)), sender, receiver)
        wire.now_ns += 1
    return wire.flush()


def alarms(wire):
    return {anomaly.kind for verdict in verdicts_on(wire).values() for anomaly in verdict.anomalies}


def validities(wire):
    return {verdict.valid for verdict in verdicts_on(wire).values()}


def test_a_commit_after_an_acknowledgement_passes():
    assert validities(lead(Wire(Raft()))) == {"yes"}


@pytest.mark.parametrize(
    "reply",
    [message(HEARTBEAT_REPLY, 2), message(APPEND_REPLY, 2), message(APPEND_REPLY, 2, index=4, reject=1)],
)
def test_no_other_reply_acknowledges_entries(reply):
    assert alarms(lead(Wire(Raft()), reply=reply)) == {"commit-without-majority"}


@pytest.mark.parametrize(
    "names",
    [{"type": 3, "logTerm": 1, "rejectHint": 0}, {"msg_type": "MsgAppend", "log_term": 1, "reject_hint": 0}],
)
def test_the_fields_may_have_the_names_of_either_library(names):
    fields = {"to": 2, "from": 1, "term": 2, "index": 5, "commit": 4, "reject": False, **names}
    assert Wire(Raft()).carry(post("/send", {"message": fields}, {})).bodies == [AppendEntries(2, 5, 1, 4)]


def test_a_translation_may_only_unwrap_the_message():
    raft = Raft(translate=lambda call, fields: {"message": fields[":body"][4:]})
    wire = Wire(raft).carry(posted(b"head" + message(VOTE, 2)))
    assert (wire.bodies, wire.gaps) == ([RequestVote(2, 0, 0)], [])


def test_a_function_may_only_frame_the_messages():
    raft = Raft(decode=lambda stream: {"message": stream.read(int.from_bytes(stream.read(8)))})
    wire = Wire(raft).carry([(False, sized(message(VOTE, 2))), (True, sized(message(VOTE_REPLY, 2)))])
    assert (wire.bodies, wire.gaps) == ([RequestVote(2, 0, 0), RequestVoteReply(2, True)], [])


def test_a_translation_that_reads_the_message_itself_wins():
    raft = Raft(translate=lambda call, fields: traffic.VOTE if call == "/vote" else None)
    assert Wire(raft).carry(posted(ACK, path=b"/vote")).bodies == [RequestVote(2, 5, 1)]


@pytest.mark.parametrize(
    ("damaged", "reason"),
    [
        (posted(ACK, ACK[:-1]), "something else than a message of etcd-io/raft"),
        (over_grpc(protobuf({1: [ACK, ACK[:-1]]})), "something else than a message of etcd-io/raft"),
        (streamed(b"message", sized(message(99, 2))), "something else than a message of etcd-io/raft"),
        (streamed(b"message", sized(ACK[:-1])), "etcd's transport is malformed"),
        (streamed(b"message", b"\xff" * 8), "longer than 128 MiB"),
        (streamed(b"msgapp", b"\1"), "etcd's transport is malformed"),
    ],
    ids=range(6),
)
def test_a_damaged_message_is_a_gap(damaged, reason):
    (gap,) = Wire(Raft()).carry(damaged).gaps
    assert reason in gap


def two_groups(**arguments):
    """Return a wire on which a leads the groups 7 and 8, and c leads group 8 in the same term."""
    wire = Wire(Raft(**arguments))
    for group, leader in ((7, "a"), (8, "a"), (8, "c")):
        lead(wire, leader, wrap=lambda data, group=group: protobuf({1: group, 4: data}))
    return wire


def test_remedies_lead_from_an_unnamed_field_to_one_group():
    fields = {"envelope.1": "group"}
    assert validities(two_groups()) == {"unknown"}
    assert f"fields={json.dumps(fields)}" in two_groups().transcript.misfit()
    assert 'Raft(…, group="7")' in two_groups(fields=fields).transcript.refusal
    assert validities(two_groups(fields=fields, group="7")) == {"yes"}
    assert alarms(two_groups(fields=fields, group=8)) == {"two-leaders", "two-votes"}


def test_a_group_that_does_not_exist_is_refused_with_those_that_do():
    with pytest.raises(ClusterError, match="other groups than 9, such as 7, 8"):
        two_groups(fields={"envelope.1": "group"}, group=9).recorder.check_confirmed()


def test_a_group_keeps_its_field_in_a_batch_of_one_short_message():
    wire = Wire(Raft(fields={"envelope.1": "group"}, group=7))
    for group, leader in ((7, "a"), (8, "c")):
        lead(wire, leader, wrap=lambda data, group=group: protobuf({1: [protobuf({1: group, 2: data})]}))
    assert validities(wire) == {"yes"}


def test_a_prefix_tells_the_groups_of_hashicorps_transport_apart():
    ((_, request), *replies) = FORMATS["hashicorp-byte"][1]

    def two_prefixes(raft):
        return (
            Wire(raft).carry([(False, request), *replies]).carry([(False, b"\x0c" + request[1:]), *replies])
        )

    assert "several Raft groups" in two_prefixes(Raft()).transcript.refusal
    assert two_prefixes(Raft(group=12)).bodies == Wire(Raft()).carry(FORMATS["hashicorp-byte"][1]).bodies


def test_protobufs_json_is_read_without_its_zeros():
    vote = {"type": "MsgVote", "to": "2", "from": "1", "term": "2", "index": "5", "logTerm": "1"}
    granted = {"type": "MsgVoteResp", "to": "1", "from": "2", "term": "2"}
    wire = Wire(Raft()).carry(posted(json.dumps(vote).encode()), "a", "b")
    wire.carry(posted(json.dumps(granted).encode()), "b", "a")
    assert wire.bodies == [RequestVote(2, 5, 1), RequestVoteReply(2, True)]


def test_gos_json_may_have_only_the_fields_that_are_set():
    snapshot = {"metadata": {"conf_state": {"voters": [1, 2]}, "index": 5, "term": 1}}
    messages = [
        {"type": 17, "logTerm": 0, "index": 0},
        {"type": 18, "reject": True},
        {"type": VOTE, "logTerm": 1, "index": 5},
        {"type": VOTE_REPLY},
        {"type": 2, "entries": [{"Data": "eA=="}]},
        {"type": APPEND, "logTerm": 1, "index": 5, "commit": 4},
        {"type": APPEND_REPLY, "index": 6},
        {"type": APPEND_REPLY, "index": 6, "logTerm": 1, "reject": True, "rejectHint": 5},
        {"type": HEARTBEAT, "commit": 6, "context": "eA=="},
        {"type": HEARTBEAT_REPLY},
        {"type": 7, "snapshot": snapshot},
    ]
    zeros = {"logTerm": 0, "index": 0, "commit": 0, "reject": False, "rejectHint": 0}

    def read(defaults):
        bodies = [
            json.dumps({"to": 2, "from": 1, "term": 2} | defaults | fields).encode() for fields in messages
        ]
        return Wire(Raft()).carry(posted(*bodies, path=b"/raft?shard=1"))

    assert read({}).gaps == []
    assert len(read({}).bodies) == len(messages) - 1
    assert read({}).bodies == read(zeros).bodies


@pytest.mark.parametrize("number", range(2, 10))
def test_a_system_may_number_its_own_calls_like_the_library(number):
    vote = {"type": number, "to": 2, "from": 1, "term": 2, "lastLogIndex": 5, "lastLogTerm": 1}
    wire = Wire(Raft()).carry(post("/vote", vote, traffic.GRANTED))
    assert wire.bodies == [RequestVote(2, 5, 1), RequestVoteReply(2, True)]


def test_a_counter_in_the_envelope_is_no_group():
    wire = Wire(Raft())
    assert validities(lead(wire, wrap=lambda data: protobuf({1: wire.now_ns, 4: data}))) == {"yes"}


def test_a_reply_belongs_to_the_group_of_its_request():
    wire = Wire(Raft(group="x"))
    for group in "xy":
        wire.carry(post("/vote", traffic.VOTE | {"shard": group}, traffic.GRANTED))
    assert wire.bodies == [RequestVote(2, 5, 1), RequestVoteReply(2, True)]


@pytest.mark.parametrize("other", [YAMUX, b"\0" + msgpack.packb({"Seq": 1, "ServiceMethod": "Status.Ping"})])
def test_other_protocols_on_the_port_are_a_gap_only_until_the_prefix_is_known(other):
    wire = Wire(Raft()).carry([(False, other)])
    assert len(wire.gaps) == 1
    wire.carry(FORMATS["hashicorp-byte"][1]).carry([(False, other)])
    assert (wire.gaps, wire.transcript.obstacle()) == ([], None)
    assert "do not begin with 0x01" in " ".join(wire.lines(Setup)[0].mapping)


@pytest.mark.parametrize(("data", "port"), [(b"\1" + YAMUX, 1), (YAMUX, 2), (b"\3\x16\3" + bytes(20), 1)])
def test_what_may_be_raft_stays_a_gap(data, port):
    assert Wire(Raft()).carry(FORMATS["hashicorp-byte"][1]).carry([(False, data)], port=port).gaps


def intercepted(wire, fate, pieces):
    """Give heartbeats a fate, and send pieces over a new connection. Return the traffic and the proxies' orders."""
    rules = Traffic("abc", lambda: None)
    rules.add_rule(Match(["append"]), fate)
    wire.transcript.interception = Interception(rules.add)
    connection = wire.capture.open("a", "b", 1)
    for piece in pieces:
        connection.see(*piece)
    wire.flush()
    return rules, wire.transcript.interception.take_orders()


def test_a_cut_message_frees_its_stream_at_once_and_can_never_arrive():
    rules, orders = intercepted(
        lead(Wire(Raft())), Fate.CUT, streamed(b"message", sized(message(HEARTBEAT, 2)))
    )
    (sent,) = rules.sent
    assert orders["resets"] == [sent.message.connection]
    rules.deliver(sent)
    assert sent.parcel.state == "lost"


def test_that_reset_spares_an_earlier_message_on_its_way():
    pieces = streamed(b"message", sized(ACK), sized(message(HEARTBEAT, 2)))
    _, orders = intercepted(lead(Wire(Raft())), Fate.CUT, pieces)
    assert orders["resets"] == []


def test_a_held_post_frees_its_senders_queue_and_can_still_arrive():
    rules, orders = intercepted(lead(Wire(Raft())), Fate.HOLD, posted(message(HEARTBEAT, 2))[:1])
    (sent,) = rules.sent
    assert orders["disconnects"] == [(sent.message.connection, False)]
    rules.deliver(sent)
    assert sent.parcel.state == "released"


@pytest.mark.parametrize("fate", [Fate.CUT, Fate.HOLD])
def test_a_call_that_awaits_its_reply_keeps_its_connection(fate):
    call = post("/append", traffic.APPEND, traffic.ACCEPTED)
    _, orders = intercepted(Wire(Raft()).carry(call), fate, call[:1])
    assert (orders["resets"], orders["disconnects"]) == ([], [])
