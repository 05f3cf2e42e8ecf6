"""Connections on which both ends send requests, with PySyncObj's format as the example."""

import os
import pickle
import struct
import zlib

import pytest

from crosswind import ClusterError, Raft
from crosswind._raft_messages import AppendEntriesReply, RequestVoteReply
from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.commits import commit_needs_majority
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.system.pysyncobj import Recorded
from tests.clusters.wire.traffic import ACCEPTED, APPEND, Wire, json_line, line

CALLER = False
SERVER = True


def frame(end, message):
    data = zlib.compress(pickle.dumps(message, 2))
    return end, struct.pack("i", len(data)) + data


def election(end, term, last):
    request = {"type": "request_vote", "term": term, "last_log_index": last[0], "last_log_term": last[1]}
    return [frame(end, request), frame(not end, {"type": "response_vote", "term": term})]


def append(end, term, previous, commit, *entries):
    message = {"type": "append_entries", "term": term, "commit_index": commit, "entries": list(entries)}
    return frame(end, message | {"prevLogIdx": previous[0], "prevLogTerm": previous[1]})


def ack(end, index):
    return frame(end, {"type": "next_node_idx", "next_node_idx": index + 1, "reset": False, "success": True})


@pytest.mark.parametrize("end", [CALLER, SERVER])
def test_either_end_may_lead_while_the_other_sends_requests_too(end):
    traffic = [
        frame(CALLER, "a:4321"),
        *election(end, 2, (1, 0)),
        append(end, 2, (1, 0), 1, (b"\xff", 2, 2), (b"", 3, 2)),
        append(not end, 1, (1, 0), 1),
        ack(not end, 3),
    ]
    wire = Wire(Recorded.raft).carry(traffic)
    assert wire.gaps == []
    assert wire.bodies[1] == RequestVoteReply(2, True)
    assert wire.bodies[-1] == AppendEntriesReply(2, True, 3)


@pytest.mark.parametrize(("commit", "kinds"), [(1, []), (2, ["committed-old-term"])])
def test_the_commit_of_an_older_entry_is_found(commit, kinds):
    traffic = [
        *election(CALLER, 1, (1, 0)),
        append(CALLER, 1, (1, 0), 1, (b"old", 2, 1)),
        *election(SERVER, 2, (2, 1)),
        append(SERVER, 2, (2, 1), 1, (b"new", 3, 2)),
        ack(CALLER, 2),
        append(SERVER, 2, (3, 2), commit),
    ]
    wire = Wire(Recorded.raft).carry(traffic)
    wire.now_ns += 1
    wire.carry([])
    recording = Recording(lambda: wire.lines(object))
    anomalies = commit_needs_majority(recording, Conditions.of(recording, History()))
    assert [anomaly.kind for anomaly in anomalies] == kinds


@pytest.mark.parametrize(("is_acknowledged", "kinds"), [(True, []), (False, ["commit-without-majority"])])
def test_a_reply_that_may_be_late_counts_for_a_commit_but_shows_no_term(is_acknowledged, kinds):
    traffic = [
        *election(CALLER, 1, (1, 0)),
        append(CALLER, 1, (1, 0), 1, (b"old", 2, 1)),
        *election(CALLER, 3, (2, 1)),
        append(CALLER, 3, (2, 1), 1, (b"new", 3, 3)),
        ack(SERVER, 3 if is_acknowledged else 2),
        append(CALLER, 3, (3, 3), 3),
    ]
    wire = Wire(Recorded.raft).carry(traffic)
    assert wire.bodies[-2].term == 0
    wire.now_ns += 1
    wire.carry([])
    recording = Recording(lambda: wire.lines(object))
    anomalies = commit_needs_majority(recording, Conditions.of(recording, History()))
    assert [anomaly.kind for anomaly in anomalies] == kinds


def test_a_pickle_is_never_run(tmp_path):
    class MakesFolder:
        def __reduce__(self):
            return os.mkdir, (str(tmp_path / "made"),)

    [gap] = Wire(Recorded.raft).carry([frame(CALLER, MakesFolder())]).gaps
    assert "expected plain data" in gap
    assert not (tmp_path / "made").exists()


def test_a_snapshot_leaves_a_gap():
    [gap] = Wire(Recorded.raft).carry([frame(CALLER, {"type": "append_entries", "serialized": None})]).gaps
    assert "snapshot" in gap


def test_a_success_must_name_its_index():
    wire = Wire(Raft(decode=json_line, duplex=True)).carry([line(SERVER, APPEND), line(CALLER, ACCEPTED)])
    assert "match_index" in wire.transcript.refusal


def test_replies_cannot_also_be_paired_by_their_order():
    with pytest.raises(ClusterError, match="in_order"):
        Wire(Raft(duplex=True, in_order=True))
