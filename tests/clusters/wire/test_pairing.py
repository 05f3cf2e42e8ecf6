"""How a reply on a stream finds its request, and that no violation rests on `in_order` alone."""

from random import Random

import pytest

from crosswind import ClusterError, Raft
from crosswind._raft_messages import AppendEntries, AppendEntriesReply, Message, RequestVote, RequestVoteReply
from tests.checkers.raft.transcripts import verdicts_on
from tests.checkers.raft.wiretap import first_alarm
from tests.clusters.wire.pipelines import BUGS, HABITS, Cluster, decode
from tests.clusters.wire.remedies import follow
from tests.clusters.wire.traffic import ACCEPTED, APPEND, GRANTED, VOTE, Wire, json_line, line, post

ANONYMOUS_VOTE = {"term": 2, "lastLogIndex": 5, "lastLogTerm": 1}
REFUSED = {"term": 2, "success": False}


def calls_of(wire):
    return [message.call for message in wire.lines(Message)]


def test_decode_may_name_the_call():
    traffic = [
        line(False, ANONYMOUS_VOTE | {"call": "PreVote"}),
        line(True, ACCEPTED | {"call": "PreVoteReply"}),
    ]
    wire = Wire(Raft(decode=json_line)).carry(traffic)
    assert wire.bodies == [RequestVote(2, 5, 1, True), RequestVoteReply(2, True, True)]
    assert calls_of(wire) == [1, 1]


def test_a_call_without_a_name_gets_advice_that_keeps_the_other_calls():
    wire = Wire(Raft(decode=json_line)).carry([line(False, ANONYMOUS_VOTE)])
    with pytest.raises(ClusterError, match='return it with a field "call"') as refusal:
        wire.recorder.check(expects_messages=False)
    assert "calls=" not in str(refusal.value)


def test_a_format_may_have_its_own_field_named_call():
    seen = []

    def translate(call, fields):
        seen.append(fields["call"])
        return fields

    named_alike = {"call": "AppendEntries"}
    traffic = [
        *(line(False, VOTE | {"call": "ask"}), line(True, GRANTED | {"call": "ask"})),
        *(line(False, APPEND | named_alike), line(True, {"term": 3} | named_alike)),
    ]
    wire = Wire(Raft(decode=json_line, translate=translate)).carry(traffic)
    assert wire.bodies[2:] == [AppendEntries(2, 5, 1, 4), AppendEntriesReply(3, False)]
    assert calls_of(wire) == [1, 1, 2, 2]
    assert seen == ["ask", "ask", "AppendEntries", "AppendEntries"]


@pytest.mark.parametrize("in_order", [False, True])
@pytest.mark.parametrize(("name", "fields"), [("request_id", {}), ("seq", {"seq": "request_id"})])
def test_an_id_pairs_replies_in_any_order(name, fields, in_order):
    requests = [
        line(False, request | {name: number}) for number, request in enumerate((VOTE, APPEND, APPEND))
    ]
    replies = [line(True, ACCEPTED | {name: number}) for number in (2, 0)]
    wire = Wire(Raft(decode=json_line, fields=fields, in_order=in_order)).carry(requests + replies)
    assert calls_of(wire) == [1, 2, 3, 3, 1]
    assert wire.bodies[3:] == [AppendEntriesReply(2, True), RequestVoteReply(2, True)]


def test_an_id_pairs_the_replies_in_a_batch():
    requests = [APPEND | {"requestId": name} for name in "xy"]
    replies = [ACCEPTED | {"requestId": name} for name in "yx"]
    assert calls_of(Wire(Raft()).carry(post("/append", requests, replies))) == [1, 2, 2, 1]


@pytest.mark.parametrize(
    ("request_ids", "reply_ids"),
    [("xy", [None, None]), ("xy", "uv"), ("xx", "xx")],
    ids=["none", "other", "constant"],
)
def test_an_id_that_tells_no_request_leaves_the_order_to_pair(request_ids, reply_ids):
    traffic = [line(False, APPEND | {"request_id": name}) for name in request_ids]
    traffic += [line(True, ACCEPTED | {"request_id": name}) for name in reply_ids]
    assert calls_of(Wire(Raft(decode=json_line, in_order=True)).carry(traffic)) == [1, 2, 1, 2]
    assert Wire(Raft(decode=json_line)).carry(traffic).transcript.refusal


def test_an_id_that_fits_only_by_chance_can_be_ignored():
    traffic = []
    for request_id, reply_id in ((1, 1), (7, 2)):
        traffic += [
            line(False, APPEND | {"request_id": request_id}),
            line(True, ACCEPTED | {"request_id": reply_id}),
        ]
    raft = Raft(decode=json_line)
    mended = follow(raft, Wire(raft).carry(traffic).transcript.refusal)
    assert calls_of(Wire(mended).carry(traffic)) == [1, 1, 2, 2]


@pytest.mark.parametrize(
    "traffic",
    [
        [line(False, APPEND), line(False, VOTE), line(True, GRANTED)],
        [line(False, VOTE), line(False, APPEND), line(True, ACCEPTED | {"type": "AppendReply"})],
        [line(False, APPEND), line(True, ACCEPTED), line(True, REFUSED)],
        [line(False, {"hello": 1}), line(False, APPEND), line(True, ACCEPTED)],
    ],
    ids=["vote-first", "append-first", "two-replies", "no-reply"],
)
def test_replies_that_refute_the_order_end_the_run_with_the_line_to_write(traffic):
    wire = Wire(Raft(decode=json_line, in_order=True)).carry(traffic)
    with pytest.raises(ClusterError, match=r'in_order=True does not hold.*"request_id"'):
        wire.recorder.check(expects_messages=False)
    assert {verdict.valid for verdict in verdicts_on(wire).values()} == {"unknown"}


def append(previous, commit=0):
    position = {"prevLogIndex": previous, "prevLogTerm": min(previous, 1), "leaderCommit": commit}
    return line(False, {"term": 1, **position, "entries": [{"term": 1, "command": f"x{previous}"}]})


def vote(term, last):
    return line(False, {"term": term, "candidateId": "", "lastLogIndex": last, "lastLogTerm": min(last, 1)})


YES = line(True, {"term": 1, "success": True})
NO = line(True, {"term": 1, "success": False})


def completeness_after(pipeline, claimed_index=None):
    """Judge a's pipeline to b, after which b votes for a log that ends at `claimed_index`."""
    wire = Wire(Raft(decode=decode, in_order=True))
    to_c = [vote(1, 0), YES, append(0), YES, append(1, commit=1), NO, append(2), NO]
    election = [vote(2, claimed_index), line(True, {"term": 2, "success": True})] if claimed_index else []
    for link, traffic in (("ac", to_c), ("ab", [append(0), YES, *pipeline]), ("cb", election)):
        connection = wire.capture.open(*link, 1, reports_passing=False)
        for is_reply, data in traffic:
            wire.now_ns += 1
            connection.see(is_reply, data)
    wire.now_ns += 1
    return verdicts_on(wire.flush())["leader-completeness"]


@pytest.mark.parametrize(
    ("pipeline", "claimed_index"),
    [
        pytest.param([append(1), append(2), YES], 1, id="either-request-has-entry-2"),
        pytest.param([append(1), append(2), YES, YES], 2, id="two-replies-cover-entry-3"),
        pytest.param([append(2), append(1), YES, YES], 2, id="all-were-accepted"),
        pytest.param([append(1), append(2), NO, NO, append(3, commit=2)], None, id="all-were-refused"),
        pytest.param([append(1), append(2), append(3, commit=2), YES], None, id="no-reply-had-come"),
    ],
)
def test_a_violation_in_every_order_fails(pipeline, claimed_index):
    (anomaly,) = completeness_after(pipeline, claimed_index).anomalies
    assert anomaly.kind == ("vote-for-less" if claimed_index else "commit-without-majority")


@pytest.mark.parametrize(
    ("pipeline", "claimed_index"),
    [
        pytest.param([append(2), append(1), YES, NO], 2, id="replies-swapped"),
        pytest.param([append(2), append(1), YES], 2, id="refusal-lost"),
        pytest.param([append(1), append(2), YES, append(3, commit=3)], None, id="acceptance-lost"),
        pytest.param([line(False, {"dropped": 1}), append(1), YES], 1, id="reply-to-a-dropped-request"),
    ],
)
def test_a_violation_in_only_the_claimed_order_is_undecided(pipeline, claimed_index):
    verdict = completeness_after(pipeline, claimed_index)
    assert verdict.valid == "unknown"
    assert "depends on in_order=True" in verdict.summary
    assert '"request_id"' in verdict.summary


def test_a_greeting_that_decode_drops_casts_doubt_only_on_the_next_replies():
    pipeline = [line(False, {"dropped": 1}), *[append(0), YES] * 3, append(1), YES]
    assert completeness_after(pipeline, 1).valid == "no"


@pytest.mark.parametrize(("is_pre_vote", "kinds"), [(True, []), (False, ["two-votes"])])
def test_a_pre_vote_that_is_granted_with_the_voters_own_term_is_no_vote(is_pre_vote, kinds):
    granted = {"call": "RequestVoteReply", "term": 1, "granted": True, "request_id": 1}
    wire = Wire(Raft(decode=json_line))
    for candidate, request in (("a", {"term": 1}), ("c", {"term": 1 + is_pre_vote, "pre_vote": is_pre_vote})):
        request |= {"call": "RequestVote", "last_log_index": 0, "last_log_term": 0, "request_id": 1}
        wire.now_ns += 1
        wire.carry([line(False, request), line(True, granted)], candidate, "b")
    assert [anomaly.kind for anomaly in verdicts_on(wire)["one-vote"].anomalies] == kinds
    assert len(wire.bodies) == 4


def seeds(quick_count, long_count):
    long_seeds = pytest.param(range(quick_count, long_count), marks=pytest.mark.long)
    return pytest.mark.parametrize("seeds", [range(quick_count), long_seeds], ids=len)


@seeds(12, 600)
def test_a_correct_store_never_fails_whatever_its_order(seeds):
    outcomes = set()
    for seed in seeds:
        rng = Random(seed)
        style = rng.choice(("ids", "named", "granted", "bare", "bare"))
        habits = rng.sample(HABITS, rng.choice((0, 1, 1, 2)))
        verdicts = verdicts_on(
            Cluster(seed, style, habits, habits_from=rng.choice((0, 100, 250))).run()
        ).values()
        assert first_alarm(verdicts) is None, seed
        undecided = [verdict.summary for verdict in verdicts if verdict.valid != "yes"]
        assert all("request_id" in summary for summary in undecided), seed
        assert not undecided or (habits and style != "ids"), seed
        outcomes.add(bool(undecided))
    assert outcomes == {False, True}


@seeds(3, 30)
@pytest.mark.parametrize("bug", BUGS)
def test_a_broken_store_in_the_right_order_never_passes_and_mostly_fails(bug, seeds):
    validities = []
    for seed in seeds:
        if first_alarm(verdicts_on(Cluster(seed, "ids", bug=bug).run()).values()):
            validities.append(
                {verdict.valid for verdict in verdicts_on(Cluster(seed, "bare", bug=bug).run()).values()}
            )
    assert {"yes"} not in validities
    assert sum("no" in found for found in validities) > 0.8 * len(validities)
