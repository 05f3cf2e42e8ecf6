"""The mapping, the pairing of replies, and what a transcript adds to each message."""

import asyncio
import contextlib
import re

import pytest

from crosswind import ClusterError, Raft
from crosswind._raft_messages import (
    AppendEntries,
    AppendEntriesReply,
    End,
    Gap,
    Message,
    RequestVote,
    RequestVoteReply,
    Setup,
    decode_line,
)
from crosswind.clusters.machine import capture
from crosswind.clusters.wire import recorder
from crosswind.clusters.wire.declaration import Declaration
from crosswind.system.description import Description
from tests.clusters.wire.traffic import ACCEPTED, APPEND, GRANTED, PORTS, VOTE, Wire, json_line, line, post


@pytest.mark.parametrize(
    ("fields", "is_refused"), [({"epoch": 2, "length": 5, "last_epoch": 1}, True), ({"node": 2}, False)]
)
def test_calls_without_any_known_name_end_the_start_with_the_line_to_write(fields, is_refused, tmp_path):
    reader = recorder.RaftRecorder(Declaration.of(Raft(), PORTS, Wire), tmp_path)
    reader.transcript = Wire(Raft()).carry(post("/elect", fields, {})).transcript
    reader.check(expects_messages=False)
    refusal = pytest.raises(ClusterError, match=re.escape('calls={"/elect": "RequestVote"}'))
    with refusal if is_refused else contextlib.nullcontext():
        reader.check(expects_messages=True)


def test_json_may_leave_out_zeros_and_the_mapping_says_so():
    wire = Wire(Raft()).carry(post("/vote", {"term": "1", "candidateId": "a"}, {"term": 3}, status=409))
    assert wire.bodies == [RequestVote(1, 0, 0), RequestVoteReply(3, False)]
    assert "last_log_index=(left out)" in wire.lines(Setup)[0].mapping[0]


def test_an_error_is_no_reply_and_other_traffic_no_gap():
    wire = Wire(Raft(port="raft"))
    wire.carry(post("/put", {"key": "term"}, "done") + post("/vote", VOTE, {"error": "stopped"}, status=500))
    wire.carry([(False, b"gossip in a format of its own")], port=2)
    assert wire.bodies == [RequestVote(2, 5, 1)]
    assert wire.gaps == []


def test_a_reply_may_be_a_call_of_its_own():
    wire = Wire(Raft(fields={"ok": None})).carry(post("/raft", VOTE, {"ok": True}))
    wire.carry(post("/raft", GRANTED, {"ok": True}), "b", "a")
    assert wire.bodies == [RequestVote(2, 5, 1), RequestVoteReply(2, True)]


def test_replies_in_a_pipeline_are_paired_only_if_the_class_says_that_they_are_in_order():
    traffic = [line(False, APPEND)] * 2 + [line(True, ACCEPTED)] * 2
    assert "in_order=True" in Wire(Raft(decode=json_line)).carry(traffic).gaps[0]
    ordered = Wire(Raft(decode=json_line, in_order=True)).carry(traffic)
    assert [message.call for message in ordered.lines(Message)] == [1, 2, 1, 2]


def _entries(raft, *entries):
    wire = Wire(raft).carry(post("/append", APPEND | {"entries": entries}, ACCEPTED))
    return wire, wire.bodies[0].entries


def test_a_digest_covers_the_command_and_nothing_else():
    _, (first, same, other) = _entries(
        Raft(),
        {"term": 1, "command": {"k": "x", "v": 1}, "applied": False},
        {"term": 1, "command": {"v": 1, "k": "x", "ttl": None}, "applied": True},
        {"term": 1, "command": {"k": "x", "v": 2}, "applied": False},
    )
    assert first.digest == same.digest
    assert first.digest != other.digest


def test_operations_are_told_only_if_the_function_never_fails():
    raft = Raft(operation=lambda entry: ("write", entry["key"].encode(), 3))
    wire, (entry,) = _entries(raft, {"term": 1, "key": "x"})
    assert entry.operation == ("write", "x", 3)
    assert wire.lines(Setup)[0].tells_operations

    wire, _ = _entries(raft, {"term": 1})
    assert "`operation` raised KeyError" in wire.gaps[0]
    assert not wire.lines(Setup)[0].tells_operations


def test_an_unidentified_caller_is_known_by_what_it_calls_itself():
    wire = Wire(Raft()).carry(post("/vote", VOTE, GRANTED)).carry(post("/vote", VOTE, GRANTED), "", "c")
    assert [message.sender for message in wire.lines(Message)] == ["a", "b", "a", "c"]
    assert wire.gaps == []
    wire.carry(post("/vote", VOTE | {"candidateId": "b"}, GRANTED), "", "c")
    assert "identified" in wire.gaps[0]


def test_a_message_has_its_times_and_the_starts_of_the_processes_that_talked():
    wire = Wire(Raft())
    for node, time_ns in (("a", 0), ("b", 0), ("b", 5), ("a", 6)):
        wire.transcript.note_start(node, time_ns)
    (_, request), (_, reply) = post("/vote", VOTE, GRANTED)
    connection = wire.capture.open("a", "b", 1)
    connection.see(False, request)
    wire.now_ns = 9
    connection.note_passed(False, len(request))
    connection.see(True, reply)
    wire.transcript.feed(wire.capture.take())
    found = [(it.seen_ns, it.passed_ns, it.sender_boot, it.receiver_boot) for it in wire.lines(Message)]
    assert found == [(1, 9, 1, 2), (9, None, 2, 1)]


def test_the_leader_is_who_sends_entries_in_the_highest_term_until_it_falls_silent():
    wire = Wire(Raft()).carry(post("/append", APPEND, ACCEPTED))
    wire.carry(post("/append", APPEND | {"term": 1}, ACCEPTED), "c")
    assert wire.bodies[2] == AppendEntries(1, 5, 1, 4)
    assert wire.transcript.leader(silence_s=1) == "a"
    wire.now_ns = 2 * 10**9
    assert wire.carry([]).transcript.leader(silence_s=1) is None


def test_a_capture_that_overflows_leaves_a_gap(monkeypatch):
    monkeypatch.setattr(capture, "MAX_BACKLOG_BYTES", 1)
    wire = Wire(Raft()).carry([(False, bytes(2**20))], caller="client").carry([])
    assert "lower --rate" in wire.gaps[0]


@pytest.mark.parametrize(("max_bytes", "kinds"), [(1, [Message] * 2), (10**6, [Message] * 4 + [Gap])])
def test_a_recording_that_is_full_or_has_lost_its_source_says_so(tmp_path, monkeypatch, max_bytes, kinds):
    monkeypatch.setattr(recorder, "MAX_STORED_BYTES", max_bytes)
    source = capture.Capture(lambda: 1)
    connection = source.open("a", "b", 1, reports_passing=False)
    calls = [post("/vote", VOTE, GRANTED)] * 2

    async def take():
        if not calls:
            raise ClusterError("the supervisor has ended")
        for is_reply, data in calls.pop():
            connection.see(is_reply, data)
        return source.take()

    async def record():
        recording = recorder.RaftRecorder(Declaration.of(Raft(), PORTS, Wire), tmp_path)
        recording.start(take)
        await recording.save(tmp_path / "nodes")
        recording.stop()

    asyncio.run(record())
    lines = list(map(decode_line, (tmp_path / "nodes/raft.jsonl").read_bytes().splitlines()))
    assert list(map(type, lines)) == [*kinds, Setup, End]
    assert ("only the first 2" in lines[-2].mapping[-1]) == (max_bytes == 1)


@pytest.mark.parametrize(
    ("raft", "text"),
    [
        (Raft("missing.proto"), "there is no file"),
        (Raft(re), "defines no gRPC service"),
        (Raft(3), "expected a .proto file"),
        (Raft(fields={"term": "epoch"}), "expected None or one of"),
        (Raft(calls=["Ping"]), "expected {your name"),
        (Raft(operation="write"), "expected a function"),
        (Raft(translate={}), "expected a function"),
        (Raft(port="peer"), "expected one of gossip, raft"),
        (Raft(voters=["d"]), "some of a, b, c"),
    ],
)
def test_a_wrong_argument_is_refused(raft, text):
    with pytest.raises(ClusterError, match=re.escape(text)):
        Wire(raft)


def test_a_class_may_still_use_the_name_for_something_else():
    class Store:
        raft = 7001

    assert not Description.of(Store).has_leaders


@pytest.mark.parametrize(("reported", "kept"), [(0, None), (6, 6), (7, 7), (8, None)])
def test_a_match_index_is_kept_only_within_its_request(reported, kept):
    request = APPEND | {"entries": [{"term": 2}] * 2}
    wire = Wire(Raft()).carry(post("/append", request, ACCEPTED | {"matchIndex": reported}))
    assert wire.bodies[1].match_index == kept


def test_an_empty_command_equals_one_that_is_left_out():
    _, (left_out, empty, other) = _entries(
        Raft(), {"term": 1}, {"term": 1, "cmd": None}, {"term": 1, "cmd": "x"}
    )
    assert empty == left_out
    assert other != left_out


@pytest.mark.parametrize(
    ("fields", "unread"), [({}, "body"), ({"Entry.body": "command"}, ""), ({"Entry.body": None}, "")]
)
def test_a_field_that_may_hold_the_command_is_noted(fields, unread):
    wire, _ = _entries(Raft(fields=fields), {"term": 1}, {"term": 1, "applied": True, "body": "x"})
    assert wire.lines(Setup)[0].unread_field == unread


@pytest.mark.parametrize(("calls", "noted"), [({}, "/rpc members"), ({"/rpc members": None}, "")])
def test_a_call_that_may_change_the_members_is_noted_unless_it_is_ignored(calls, noted):
    (setup,) = Wire(Raft(calls=calls)).carry(post("/rpc", {"type": "members"}, {})).lines(Setup)
    assert setup.membership_call == noted
    assert setup.fixed_members


@pytest.mark.parametrize(
    ("field", "offset", "reported"),
    [("logEnd", 0, 9), ("nextIndex", 1, 9), ("port", 80, None), ("commitIndex", -1, None)],
)
def test_a_follower_may_report_its_log_in_any_field_that_follows_it(field, offset, reported):
    wire = Wire(Raft()).carry(
        post("/append", APPEND | {"entries": [{"term": 2}]}, ACCEPTED | {field: 6 + offset})
    )
    wire.carry(post("/append", APPEND, ACCEPTED | {field: 9 + offset}))
    assert [body.reported_index for body in wire.bodies[1::2]] == [None, reported]


def test_the_reply_to_a_heartbeat_is_read_if_it_tells_of_the_log():
    wire = Wire(Raft())
    for reply in ({"term": 2, "success": True}, {"term": 2, "matchIndex": 7}):
        wire.carry(post("/heartbeat", {"term": 2, "leaderId": "a"}, reply))
    assert [body.reported_index for body in wire.bodies if not isinstance(body, AppendEntries)] == [7]


def test_a_translation_gets_what_http_tells_besides_the_body():
    seen = []
    Wire(Raft(translate=lambda *call: seen.append(call))).carry(post("/vote?term=2", {"a": 1}, "no", 409))
    assert seen == [
        ("/vote", {"a": 1, ":query": {"term": "2"}}),
        ("/voteReply", {":status": 409, ":body": b'"no"\n'}),
    ]


def test_a_longer_pattern_makes_an_exception():
    wire = Wire(Raft(calls={"/*": None, "/*/ask": "RequestVote"}))
    wire.carry(post("/b/ask", VOTE, GRANTED) + post("/key", 17, "done"))
    assert wire.bodies == [RequestVote(2, 5, 1), RequestVoteReply(2, True)]
    assert wire.gaps == []


def test_the_mapping_names_the_fields_of_entries_that_are_not_compared():
    wire, _ = _entries(Raft(), {"term": 1, "method": "PUT", "key": "x", "applied": True})
    assert wire.lines(Setup)[0].mapping[2:4] == (
        "Entry: term, command=key+method",
        "not compared in entries: applied",
    )


def test_a_heartbeat_of_its_own_may_carry_the_commit_index():
    heartbeat = post("/heartbeat", {"term": 2, "leaderId": "a", "commit": 7}, ACCEPTED)
    wire = Wire(Raft()).carry(heartbeat)
    assert wire.bodies == [AppendEntries(2, 0, 0, 7)]
    assert "mapped to AppendEntries" in wire.lines(Setup)[0].mapping[1]
    assert Wire(Raft(calls={"/heartbeat": "AppendEntries"})).carry(heartbeat).bodies[1].success


def test_a_refusal_may_have_an_error_as_its_status_and_no_term():
    wire = Wire(Raft()).carry(post("/append", APPEND, {"success": False}, status=409))
    assert wire.bodies[1] == AppendEntriesReply(0, False)
