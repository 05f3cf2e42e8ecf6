"""A message belongs to the process that sent it, and only Raft's nodes vote."""

import pytest

from crosswind import Raft
from crosswind._raft_messages import Message, Setup
from tests.checkers.raft.transcripts import verdicts_on
from tests.clusters.wire.remedies import follow
from tests.clusters.wire.traffic import ACCEPTED, APPEND, GRANTED, VOTE, Wire, post

FIVE = {node: {"raft": 1} for node in "abcde"}


def elected_by_one_vote(raft, roles, *other_traffic):
    wire = Wire(raft, FIVE, dict(zip(FIVE, roles, strict=True)))
    wire.carry(post("/vote", VOTE, GRANTED) + post("/append", APPEND, ACCEPTED))
    for traffic in other_traffic:
        for server in "cde":
            wire.carry(traffic, "a", server)
    wire.now_ns += 1
    return wire.flush()


@pytest.mark.parametrize(
    ("roles", "other_traffic", "voters", "validity"),
    [
        pytest.param("rrrww", [], "abc", "yes", id="workers"),
        pytest.param("rrrrr", [], "abcde", "no", id="silent-voters"),
        pytest.param("abcde", [[]], "abcde", "no", id="services-that-are-down"),
        pytest.param("rrrww", [post("/task", {"job": 1}, {})], "abc", "yes", id="workers-on-the-same-port"),
    ],
)
def test_only_a_role_that_never_speaks_raft_has_no_vote(roles, other_traffic, voters, validity):
    wire = elected_by_one_vote(Raft(), roles, *other_traffic)
    assert wire.lines(Setup)[0].voters == tuple(voters)
    assert verdicts_on(wire)["single-leader"].valid == validity


def test_the_mapping_says_who_was_not_heard():
    assert (
        elected_by_one_vote(Raft(), "rrwww").lines(Setup)[0].mapping[-1].endswith("never spoke Raft: c, d, e")
    )
    advice = elected_by_one_vote(Raft(), "rrrrr").lines(Setup)[0].mapping[-1]
    assert verdicts_on(elected_by_one_vote(follow(Raft(), advice), "rrrrr"))["single-leader"].valid == "yes"


def test_a_field_that_names_the_receiver_identifies_no_caller():
    request = {"term": 2, "lastLogIndex": 0, "lastLogTerm": 0}
    wire = Wire(Raft())
    for caller, server in (("a", "b"), ("a", "c"), ("", "b")):
        wire.carry(post("/vote", request | {"nodeId": server}, GRANTED), caller, server)
    assert len(wire.bodies) == 4
    assert "identified" in wire.gaps[0]


@pytest.mark.parametrize(("delay_ns", "boot"), [(10**6, 0), (2 * 10**9, 2)])
def test_a_caller_that_is_gone_may_be_the_process_before_a_restart(delay_ns, boot):
    wire = Wire(Raft())
    wire.transcript.note_start("a", 0)
    wire.carry(post("/vote", VOTE, GRANTED))
    wire.transcript.note_start("a", 10**10)
    wire.now_ns = 10**10 + delay_ns
    assert wire.carry(post("/vote", VOTE, GRANTED), "", "c").lines(Message)[2].sender_boot == boot


def test_bad_bytes_of_an_unidentified_caller_are_a_gap_once_nodes_are_such_callers():
    wire = Wire(Raft()).carry(post("/vote", VOTE, GRANTED)).carry([(False, b"something else")], "")
    assert wire.gaps == []
    wire.carry(post("/vote", VOTE, GRANTED), "", "c").carry([(False, b"something else")], "")
    assert len(wire.gaps) == 1


def two_reigns(raft, *links):
    """Let the caller of each link win term 2, and send an entry."""
    wire = Wire(raft, {node: {"one": 1, "two": 2} for node in "abcd"})
    append = APPEND | {"entries": [{"term": 2, "command": "x"}]}
    for call in (post("/vote", VOTE, GRANTED), post("/append", append, ACCEPTED)):
        for link in links:
            wire.carry(call, *link)
            wire.now_ns += 1
    return wire.flush()


@pytest.mark.parametrize(
    "links",
    [
        pytest.param([("a", "b", 1), ("c", "d", 1)], id="own-nodes"),
        pytest.param([("a", "b", 1), ("a", "c", 1), ("c", "b", 2)], id="own-ports"),
    ],
)
def test_two_groups_on_their_own_links_are_not_judged_as_one(links):
    wire = two_reigns(Raft(), *links)
    assert verdicts_on(wire)["single-leader"].valid == "unknown"
    one_group = two_reigns(follow(Raft(), wire.transcript.misfit()), *links)
    assert verdicts_on(one_group)["single-leader"].valid == "yes"


@pytest.mark.parametrize(
    ("raft", "second_link"), [(Raft(), ("c", "b", 1)), (Raft(voters=tuple("abcd")), ("c", "d", 1))]
)
def test_two_leaders_of_one_group_remain_a_violation(raft, second_link):
    anomalies = verdicts_on(two_reigns(raft, ("a", "b", 1), second_link))["single-leader"].anomalies
    assert "two-leaders" in {anomaly.kind for anomaly in anomalies}
