"""MongoDB's polls and passing errors."""

import bson
import pytest

from crosswind.clusters.proxies.exchanges import Watcher
from tests.clusters.proxies.protocols.talk_mongodb import (
    COMMIT,
    HELLO,
    LARGE,
    OK,
    TAKE,
    TOPOLOGY,
    cursor,
    frame,
    hello,
    message,
    step,
    within,
)
from tests.clusters.proxies.protocols.talks import watch

INSERT = {"insert": "jobs", "documents": [LARGE]}
RETRYABLE = {"txnNumber": bson.Int64(1)}


def exchanges(*talk, first=HELLO):
    return [it.exchange for it in watch([first, *talk]) if it.names and it.side == "request"][1:]


def refuse(command, *before, first=HELLO):
    """Return what the server gets instead of a command, and what the caller gets."""
    watcher = Watcher()
    watch([first, *before], watcher=watcher)
    (request,) = watcher.sent(message(command, 9))
    watcher.give_error(request)
    stand_in, _ = watcher.forward(request)
    (reply,) = watcher.replied(message(OK, 10, 9))
    given, _ = watcher.forward(reply)
    assert stand_in[4:8] == given[8:12] == (9).to_bytes(4, "little")
    return bson.decode(stand_in[21:]), bson.decode(given[21:])


def test_polls_are_equal_whatever_their_session_and_time():
    def poll(number, query):
        time = {"$clusterTime": {"clusterTime": bson.Timestamp(number, 1)}}
        request = TAKE | {"query": query, "txnNumber": number, "lsid": {"id": number}} | time
        return step(request, {"lastErrorObject": {"n": 0}} | time, number=number)

    first, second, other = exchanges(poll(1, {}), poll(2, {}), poll(3, {"a": 1}))
    assert first.harmless
    assert (first.request, first.reply) == (second.request, second.reply)
    assert other.request != first.request


@pytest.mark.parametrize(
    ("command", "reply", "is_harmless"),
    [
        ({"find": "jobs"}, cursor(LARGE), True),
        ({"aggregate": "jobs", "pipeline": [{"$match": {}}]}, cursor(), True),
        ({"aggregate": "jobs", "pipeline": [{"$merge": "sums"}]}, cursor(), False),
        ({"aggregate": "jobs", "pipeline": [{"$match": LARGE}, {"$out": "sums"}]}, cursor(), False),
        ({"getMore": 1, "collection": "jobs"}, cursor(batch="nextBatch"), True),
        ({"getMore": 1, "collection": "jobs"}, cursor({}, batch="nextBatch"), False),
        ({"update": "jobs"}, {"n": 0}, True),
        ({"update": "jobs"}, {"n": 1}, False),
        (TAKE, {"lastErrorObject": {"n": 1}, "value": None}, False),
        ({"mapReduce": "jobs"}, {"values": []}, False),
    ],
)
def test_only_what_changed_nothing_is_harmless(command, reply, is_harmless):
    assert exchanges(step(command, reply))[0].harmless == is_harmless


@pytest.mark.parametrize("count", [0, 1])
def test_a_commit_on_another_connection_is_harmless_only_without_writes(count):
    exchanges(step(within(5, {"delete": "jobs", "deletes": [LARGE]}, starts=True), {"n": count}))
    (commit,) = exchanges(step(within(5, COMMIT), {}))
    assert commit.name == f"commitTransaction of {'delete jobs' if count else 'nothing'}"
    assert commit.harmless == (not count)


def test_a_refused_write_does_not_reach_the_server():
    stand_in, error = refuse(INSERT | RETRYABLE)
    assert stand_in == {"ping": 1, "$db": "admin"}
    assert (error["ok"], error["code"], error["errorLabels"]) == (0, 10107, ["RetryableWriteError"])
    assert error["topologyVersion"] == TOPOLOGY
    assert "errorLabels" not in refuse(INSERT)[1]
    assert refuse(INSERT, first=hello())[1]["codeName"] == "InterruptedAtShutdown"


@pytest.mark.parametrize("command", [INSERT, COMMIT])
def test_a_transient_error_really_aborts_the_transaction(command):
    stand_in, error = refuse(within(7, command), step(within(7, INSERT, starts=True), {"n": 1}))
    assert stand_in == within(7, {"abortTransaction": 1, "$db": "admin"})
    assert error["errorLabels"] == ["TransientTransactionError"]


def test_a_repeated_commit_cannot_be_refused():
    commit = step(within(8, COMMIT), {})
    _, first, second = exchanges(step(within(8, INSERT, starts=True), {"n": 1}), commit, commit)
    assert first.refusal
    assert second.refusal is None


def test_only_a_write_that_waited_for_other_members_fails_after_it_has_acted():
    done = step(INSERT | RETRYABLE, {"n": 1})
    waited, did_not_wait = exchanges(done, step(INSERT | {"writeConcern": {"w": 1}}, {"n": 1}))
    given = bson.decode(waited.failure.reply[21:])
    assert (given["ok"], given["n"], given["writeConcernError"]["code"]) == (1, 1, 11602)
    assert did_not_wait.failure is None
    assert exchanges(done, first=hello())[0].failure is None


def test_compression_names_the_remedy():
    assert "set no `compressors`" in watch([HELLO, (frame(2012, bytes(20), 1, 0), b"")])[-1].exchange.problem


def old_query(collection, document):
    query = bytes(4) + collection + bytes(9) + bson.encode(document)
    return frame(2004, query, 3, 0), frame(1, bytes(20) + bson.encode(OK | {"n": 1}), 4, 3)


def test_a_write_in_an_op_query_gets_no_error_in_another_format():
    (write,) = exchanges(old_query(b"shop.$cmd", INSERT))
    assert (write.name, write.refusal, write.failure) == ("insert jobs", None, None)


def test_the_filter_of_an_op_query_is_no_command():
    (query,) = exchanges(old_query(b"shop.jobs", {"update": "swordfish"}))
    assert query.name == "turn"


def test_a_write_that_waits_for_no_member_has_no_write_concern_error():
    assert exchanges(step(INSERT | {"writeConcern": {"w": 0}}, {"n": 1}))[0].failure is None
