"""What cannot be read is refused before the first fault, and its remedy gives the right verdict.

Each case is a correct store and its twin, in which a node votes twice. test_dialects.py draws many more dialects.
"""

import json
from itertools import count
from urllib.parse import urlencode

import pytest

from crosswind import ClusterError, Raft
from crosswind._raft_messages import InstallSnapshot, Setup
from tests.checkers.raft.transcripts import verdicts_on
from tests.checkers.raft.wiretap import first_alarm
from tests.clusters.wire.remedies import follow
from tests.clusters.wire.traffic import Wire, json_line, line, post


def vote(term, candidate, last):
    request = {"term": term, "candidateId": candidate, "lastLogIndex": last, "lastLogTerm": min(last, 1)}
    return "/vote", request


def append(previous):
    position = {"prevLogIndex": previous, "prevLogTerm": min(previous, 1), "leaderCommit": previous}
    return "/append", {
        "term": 1,
        "leaderId": "a",
        **position,
        "entries": [{"term": 1, "command": f"x{previous}"}],
    }


def calls(*, is_rehearsal, broken=False):
    """Yield (caller, server, path, request, reply)."""
    for server in "bc":
        yield "a", server, *vote(1, "a", 0), {"term": 1, "success": True}
    for previous in range(4):
        for server in "bc":
            yield "a", server, *append(previous), {"term": 1, "success": True}
    if not is_rehearsal:
        yield "c", "b", *vote(2, "c", 4), {"term": 2, "success": True}
        yield "a", "b", *append(4), {"term": 2, "success": False}
        yield "a", "b", *vote(2, "a", 5), {"term": 2, "success": broken}


def run(raft, speak, **options):
    """Let `speak` turn each call into traffic, or into (that, the traffic of a call in the other direction)."""
    wire = Wire(raft)
    for caller, server, *call in calls(**options):
        traffic = speak(*call)
        there, back = traffic if isinstance(traffic, tuple) else (traffic, [])
        wire.now_ns += 1
        wire.carry(there, caller, server).carry(back, server, caller)
    wire.now_ns += 1
    return wire.flush()


def refusal_of(raft, speak):
    with pytest.raises(ClusterError) as refusal:
        run(raft, speak, is_rehearsal=True).recorder.check_confirmed()
    assert "\n" not in str(refusal.value)
    return str(refusal.value)


def check_verdicts(raft, speak):
    run(raft, speak, is_rehearsal=True).recorder.check_confirmed()
    verdicts = verdicts_on(run(raft, speak, is_rehearsal=False)).values()
    assert [verdict.summary for verdict in verdicts if verdict.valid != "yes"] == []
    assert (
        first_alarm(verdicts_on(run(raft, speak, is_rehearsal=False, broken=True)).values()).kind
        == "two-votes"
    )


def replying(yes, no, status_of_no=200):
    def speak(path, request, reply):
        is_yes = reply["success"]
        return post(
            path, request, {"term": reply["term"], **(yes if is_yes else no)}, 200 if is_yes else status_of_no
        )

    return speak


def renaming(**names):
    def speak(path, request, reply):
        text = json.dumps([path, request, reply])
        for ours, theirs in names.items():
            text = text.replace(f'{ours}"', f'{theirs}"')
        return post(*json.loads(text))

    return speak


def adding(**fields):
    return lambda path, request, reply: post(path, request | fields, reply)


def pre_voting(pre_vote, real_vote, pre_vote_path="/vote"):
    def speak(path, request, reply):
        if path != "/vote":
            return post(path, request, reply)
        granted = {"term": request["term"] - 1, "success": True}
        return post(pre_vote_path, request | pre_vote, granted) + post(path, request | real_vote, reply)

    return speak


def raw(path, body, reply=b"", status=200):
    request = f"PUT {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body
    return [
        (False, request),
        (True, b"HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s" % (status, len(reply), reply)),
    ]


def beside(other_traffic):
    return lambda *call: (post(*call), other_traffic)


def forwarding(path, request, reply):
    return post(path, request, reply), raw(f"/kv/{request.get('prevLogIndex')}", b"17")


def one_way(receipt):
    def speak(path, request, reply):
        messages = (request | {"type": path}, reply | {"type": f"{path} reply"})
        return tuple(raw("/raft", json.dumps(message).encode(), receipt) for message in messages)

    return speak


def acks_by_name(path, request, reply):
    if path == "/vote":
        return post(path, request, reply)
    return post(path, request, {}), post(
        "/appended", {"term": reply["term"], "code": int(reply["success"])}, {}
    )


def to_reply_paths(path, request, reply):
    reply = {"term": reply["term"], "reject": not reply["success"]}
    return post(path, request, {}), post(f"{path}Reply", reply, {})


def by_status_alone(path, request, reply):
    return raw(path, json.dumps(request).encode(), status=200 if reply["success"] else 409)


def in_batches(path, request, reply):
    return post(path, [request] * 2, [reply] * 2)


def in_one_struct(path, request, reply):
    zeros = {"lastLogTerm": 0, "prevLogIndex": 0, "entries": None, "success": False, "granted": False}
    outcome = "granted" if path == "/vote" else "success"
    reply = {"type": f"{path}_res", "term": reply["term"], outcome: reply["success"]}
    return post("/raft", zeros | request | {"type": path}, {}), post("/raft", zeros | reply, {})


def with_snapshot(path, request, reply):
    snapshot = post("/snapshot", {"term": 1, "upTo": 1, "lastIncludedTerm": 1}, {})
    return post(path, request, reply) + (snapshot if path == "/append" else [])


def with_snapshot_in_shared_struct(path, request, reply):
    fields = {"Term": 1, "Index": 0, "LogTerm": 0, "Snap": {"Index": 2, "Term": 1}}
    snapshot = post("/snapshot", fields, {}) if request.get("leaderCommit") == 2 else []
    return post(path, request, reply) + snapshot


def moving(ours, theirs):
    """Speak like a store that has a field with the paper's name, but sets another."""

    def speak(path, request, reply):
        return post(path, request | {ours: 0, theirs: request[ours]} if ours in request else request, reply)

    return speak


def fetching_snapshots(path, request, reply):
    snapshot = post("/snapshot", {}, {"term": 1, "lastIncludedIndex": 1, "lastIncludedTerm": 1})
    return post(path, request, reply), snapshot if path == "/append" else []


def with_headers(path, request, reply):
    request["header"] = {"epoch": request.pop("term")}
    if path == "/append":
        request["base"] = {"epoch": request.pop("prevLogTerm")}
        request["entries"][0]["log_id"] = {"epoch": request["entries"][0].pop("term")}
    return post(path, request, reply)


def bundled_without_yes(path, request, reply):
    number = 0 if path == "/vote" else 2
    reply = {"type": number + 1, "term": reply["term"], **({} if reply["success"] else {"reject": True})}
    return tuple(post("/raft", {"batch": [message]}, {}) for message in (request | {"type": number}, reply))


def unbundle(call, fields):
    return [message | {"call": KINDS[message["type"]]} for message in fields.get("batch", [])]


PATH_ENDS = count()
REJECT = replying({"reject": False}, {"reject": True})
ENUM = replying({"status": "SUCCESS"}, {"status": "STALE"})
SWAPPED = renaming(prevLogIndex="x", prevLogTerm="y")
# {case: (the class's first attempt, how the store speaks, which line of each refusal is right)}
WITH_A_LINE = {
    "reject": (Raft(), REJECT, [0]),
    "reject-named-as-success": (Raft(fields={"reject": "success"}), REJECT, [0]),
    "reject-ignored": (Raft(fields={"reject": None}), REJECT, [0]),
    "reject-translated-wrongly": (
        Raft(
            translate=lambda call, fields: (
                fields | {"success": fields["reject"]} if "Reply" in call else fields
            )
        ),
        REJECT,
        [0],
    ),
    "reject-left-out": (Raft(), replying({}, {"reject": True}), [0]),
    "number": (Raft(), replying({"result": 1}, {"result": 2}), [0]),
    "zero-for-success": (Raft(), replying({"success": 0}, {"success": 1}), [0]),
    "enum": (Raft(), ENUM, [0]),
    "enum-named-as-success": (Raft(fields={"status": "success"}), ENUM, [0]),
    "unused-success": (Raft(), replying({"ok": False, "code": 1}, {"ok": False, "code": 2}), [0]),
    "flag-beside-a-constant": (
        Raft(),
        replying({"status": "ok", "done": True}, {"status": "ok", "done": False}),
        [0],
    ),
    "flag-beside-a-receipt": (Raft(), replying({"ok": True, "success": True}, {"ok": True}), [0, 0]),
    "node-in-the-path": (Raft(), lambda path, *call: REJECT(f"{path}/{next(PATH_ENDS)}", *call), [0]),
    "status": (Raft(), replying({}, {}, 409), [0]),
    "status-alone": (Raft(), by_status_alone, [0]),
    "no-term": (Raft(), lambda path, request, reply: post(path, request, {"ok": reply["success"]}), [0, 0]),
    "receipt": (Raft(), one_way(b'{"ok": true}'), [1]),
    "receipt-as-text": (Raft(), one_way(b"OK"), [0]),
    "reply-like-a-request": (Raft(), acks_by_name, [0, 0]),
    "reply-named-like-a-receipt": (Raft(), to_reply_paths, [0]),
    "batches": (Raft(), in_batches, [0]),
    "term": (Raft(), renaming(term="epoch"), [0]),
    "terms-in-headers": (Raft(), with_headers, [0, 0, 0]),
    "after-a-translation": (Raft(translate=unbundle), bundled_without_yes, [0]),
    "command": (Raft(), renaming(command="msg"), [0]),
    "append-with-other-names": (
        Raft(),
        renaming(append="log", prevLogIndex="prefixLen", prevLogTerm="prefixTerm", entries="suffix"),
        [0, 0, 0],
    ),
    "two-terms": (Raft(), adding(currentTerm=0), [0, 0]),
    "claim": (Raft(), renaming(lastLogIndex="tip"), [0]),
    "positions": (Raft(), SWAPPED, [0]),
    "positions-swapped": (Raft(fields={"x": "prev_log_term", "y": "prev_log_index"}), SWAPPED, [0]),
    "claim-named-like-a-position": (
        Raft(),
        renaming(lastLogIndex="prevLogIndex", lastLogTerm="prevLogTerm"),
        [0],
    ),
    "no-previous-term": (Raft(fields={"prevLogTerm": None}), post, [0]),
    "one-struct": (Raft(), in_one_struct, [0]),
    "region": (Raft(), lambda path, request, reply: post(path, request | {"region": path}, reply), [1]),
    "fetched-snapshot": (Raft(), fetching_snapshots, [0]),
    "snapshot-with-other-names": (Raft(), with_snapshot, [0]),
    "unused-commit": (Raft(), moving("leaderCommit", "stable"), [0]),
    "unused-previous-term": (Raft(), moving("prevLogTerm", "base"), [0]),
    "unused-term": (Raft(), moving("term", "epoch"), [0]),
    "entries": (Raft(), renaming(entries="suffix"), [0]),
    "pre-vote-by-flag": (Raft(), pre_voting({"dry": True}, {}), [0]),
    "pre-vote-by-number": (Raft(), pre_voting({"type": 1}, {"type": 2}), [0]),
    "pre-vote-by-text": (Raft(), pre_voting({"phase": "pre"}, {"phase": "real"}), [0]),
    "pre-vote-by-path": (Raft(), pre_voting({}, {}, "/probe"), [0]),
    "vote-with-another-name": (Raft(), renaming(vote="propose"), [0]),
    "forwarded-writes": (Raft(), forwarding, [0]),
    "other-call": (Raft(), beside(post("/hello", {"term": 1}, {})), [0]),
    "other-reply": (Raft(), beside(post("/debug", {}, {"prevLogIndex": 1})), [1]),
    "other-meaning": (Raft(), adding(preVote=5), [0]),
}


@pytest.mark.slow
@pytest.mark.parametrize("case", WITH_A_LINE)
def test_the_printed_line_gives_the_right_verdict(case):
    raft, speak, choices = WITH_A_LINE[case]
    for choice in choices:
        assert first_alarm(verdicts_on(run(raft, speak, is_rehearsal=False)).values()) is None
        raft = follow(raft, refusal_of(raft, speak), choice)
    check_verdicts(raft, speak)


@pytest.mark.parametrize(
    "fields",
    [{}, {"InstallSnapshot.Index": "last_included_index", "InstallSnapshot.LogTerm": "last_included_term"}],
    ids=["proposed", "named-wrongly"],
)
def test_a_snapshots_position_is_read_from_the_fields_that_are_set(fields):
    raft = Raft(fields=fields, calls={"/snapshot": "InstallSnapshot"})
    for _ in range(1 if fields else 2):
        raft = follow(raft, refusal_of(raft, with_snapshot_in_shared_struct))
    check_verdicts(raft, with_snapshot_in_shared_struct)
    assert InstallSnapshot(1, 2, 1) in run(raft, with_snapshot_in_shared_struct, is_rehearsal=True).bodies


@pytest.mark.parametrize("field", ["lastLogIndex", "lastLogTerm"])
def test_a_claim_that_is_always_zero_is_a_bug_unless_another_field_holds_it(field):
    def with_the_bug(path, request, reply):
        return post(path, request | {field: 0, "version": 1} if path == "/vote" else request, reply)

    assert first_alarm(verdicts_on(run(Raft(), with_the_bug, is_rehearsal=False)).values()) is not None

    speak = moving(field, "tip")
    verdict = verdicts_on(run(Raft(), speak, is_rehearsal=False))["monotone"]
    assert verdict.valid == "unknown"
    check_verdicts(follow(Raft(), verdict.summary), speak)
    insisting = Raft(fields={"last_log_index": "last_log_index", "last_log_term": "last_log_term"})
    assert first_alarm(verdicts_on(run(insisting, speak, is_rehearsal=False)).values()) is not None


def in_a_query(path, request, reply):
    return post(f"{path}?{urlencode(request)}", {}, reply) if path == "/vote" else post(path, request, reply)


def wrapped(path, request, reply):
    return post(path, request, {"ok": True, "result": reply})


def with_empty_heartbeats(path, request, reply):
    heartbeat = post(path, request | {"entries": {}}, reply) if path == "/append" else []
    return heartbeat + post(path, request, reply)


def pre_voting_in_term_zero(path, request, reply):
    return post("/prevote", {"lastLogIndex": 0, "lastLogTerm": 0}, {"granted": True}) + post(
        path, request, reply
    )


def with_timestamps(path, request, reply):
    return post(path, request | {"time": request["term"]}, reply | {"votedFor": request.get("candidateId")})


@pytest.mark.parametrize(
    "speak", [post, in_a_query, wrapped, with_empty_heartbeats, pre_voting_in_term_zero, with_timestamps]
)
def test_some_habits_need_no_line(speak):
    check_verdicts(Raft(), speak)


@pytest.mark.parametrize(
    "no",
    [{"ok": True, "result": {"term": 2}}, {"ok": True, "term": 2, "given": False}],
    ids=["left-out", "unknown"],
)
def test_a_receipt_that_only_the_first_refusal_gives_away_blames_nobody(no):
    def speak(path, request, reply):
        yes = (
            {"ok": True, "result": reply}
            if "result" in no
            else {"ok": True, "term": reply["term"], "given": True}
        )
        return post(path, request, reply if path == "/append" else yes if reply["success"] else no)

    verdict = verdicts_on(run(Raft(), speak, is_rehearsal=False))["one-vote"]
    assert verdict.valid == "unknown"
    check_verdicts(follow(Raft(), verdict.summary), speak)


def test_an_enum_may_have_one_yes_for_heartbeats_and_one_for_entries():
    def speak(path, request, reply):
        if path == "/vote":
            return post(path, request, reply)
        heartbeat = replying({"status": "ALIVE"}, {"status": "STALE"})(path, request | {"entries": []}, reply)
        return heartbeat + ENUM(path, request, reply)

    check_verdicts(follow(Raft(), refusal_of(Raft(), speak)), speak)


@pytest.mark.parametrize("no", [{}, {"granted": 0}])
def test_a_user_can_insist_that_a_leader_had_no_vote(no):
    def speak(path, request, reply):
        return post(path, request, {"term": 1, **no} if path == "/vote" else reply)

    assert 'write fields={"vote_granted": "vote_granted"} instead' in refusal_of(Raft(), speak)
    wire = run(Raft(fields={"vote_granted": "vote_granted"}), speak, is_rehearsal=True)
    assert first_alarm(verdicts_on(wire).values()).kind == "no-majority"


def entries_as_pairs(path, request, reply):
    if "entries" in request:
        request = request | {"entries": [list(entry.values()) for entry in request["entries"]]}
    return post(path, request, reply)


def name_entries(call, fields):
    if call == "/append":
        fields["entries"] = [{"term": term, "command": command} for term, command in fields["entries"]]
    return fields


def only_entries_have_indices(path, request, reply):
    if "entries" in request:
        request["entries"][0]["index"] = request.pop("prevLogIndex") + 1
    return post(path, request, reply)


def compute_previous(call, fields):
    return fields | {"prev_log_index": fields["entries"][0]["index"] - 1} if call == "/append" else fields


def in_hex(path, request, reply):
    return raw(path, *(json.dumps(message).encode().hex().encode() for message in (request, reply)))


KINDS = ["RequestVote", "RequestVoteReply", "AppendEntries", "AppendEntriesReply"]


def by_numbers(path, request, reply):
    number = 0 if path == "/vote" else 2
    reply = {"t": number + 1, "term": reply["term"], "reject": not reply["success"]}
    return post("/raft", request | {"t": number}, {}), post("/raft", reply, {})


def name_kinds(call, fields):
    if "t" not in fields:
        return None
    return fields | {"call": KINDS[fields["t"]], "success": not fields.get("reject")}


def by_polling(path, request, reply):
    number = 0 if path == "/vote" else 2
    return [], post("/poll", {}, request | {"t": number}) + by_numbers(path, request, reply)[1]


def in_bundles(path, request, reply):
    return post(
        "/raft", {"bundle": {"messages": [{"ping": 1}, request]}}, {"bundle": {"messages": [{}, reply]}}
    )


def in_lines(path, request, reply):
    return [line(False, request), line(True, reply)]


def test_the_empty_logs_of_the_first_election_are_not_doubted():
    wire = Wire(Raft())
    for slot, voter in enumerate("bc"):
        request = {"term": 1, "lastLogIndex": 0, "lastLogTerm": 0, "peerSlot": slot}
        wire.now_ns += 1
        wire.carry(post("/vote", request, {"term": 1, "voteGranted": True}), "a", voter)
    for caller, server, path, *call in calls(is_rehearsal=True):
        if path != "/vote":
            wire.now_ns += 1
            wire.carry(post(path, *call), caller, server)
    wire.flush().recorder.check_confirmed()
    assert [setup.misfit for setup in wire.lines(Setup)] == [""]


def test_json_lines_need_no_line():
    check_verdicts(Raft(), in_lines)


def in_one_way_lines(path, request, reply):
    return [line(False, request)], [line(False, reply | {"type": "vote" if path == "/vote" else "done"})]


def reject_in_all_calls(call, fields):
    return fields | {"success": not fields["reject"]}


def reject_in_replies(call, fields):
    return reject_in_all_calls(call, fields) if call.endswith("Reply") else fields


# {case: (the class's first attempt, how the store speaks, the advice, what a user writes after it)}
WITH_ADVICE = {
    "entries": (Raft(), entries_as_pairs, "to a dict with Raft(translate=…)", Raft(translate=name_entries)),
    "computed": (
        Raft(),
        only_entries_have_indices,
        '"prev_log_index": YOUR_EXPRESSION',
        Raft(translate=compute_previous),
    ),
    "body": (
        Raft(),
        in_hex,
        'read fields[":body"]',
        Raft(translate=lambda call, fields: json.loads(bytes.fromhex(fields[":body"].decode()))),
    ),
    "kinds": (Raft(), by_numbers, "tell them apart with Raft(translate=…)", Raft(translate=name_kinds)),
    "polling": (
        Raft(calls={"/raft": None}),
        by_polling,
        "seems to hold AppendEntries",
        Raft(translate=name_kinds),
    ),
    "bundles": (
        Raft(),
        in_bundles,
        "unpack it with Raft(translate=…)",
        Raft(translate=lambda call, fields: fields["bundle"]["messages"], in_order=True),
    ),
    "outcome": (
        Raft(),
        replying({"hint": 7}, {"hint": -1}),
        '"success": YOUR_EXPRESSION',
        Raft(
            translate=lambda call, fields: (
                fields | {"success": fields["hint"] > 0} if "hint" in fields else fields
            )
        ),
    ),
    "reply-as-a-call": (
        Raft(decode=json_line, calls={"done": None}),
        in_one_way_lines,
        '{"YOUR_CALL": "AppendEntriesReply"}',
        Raft(decode=json_line, calls={"done": "AppendEntriesReply"}),
    ),
    "unknown-call": (
        Raft(fields={"term": None, "lastLogTerm": None}, calls={"/append": None}),
        post,
        'calls={"/vote": "RequestVote"}',
        Raft(calls={"/vote": "RequestVote"}),
    ),
    "list": (
        Raft(),
        lambda path, request, reply: post("/raft", {"batch": [request]}, {"batch": [reply]}),
        "unpack it",
        Raft(translate=lambda call, fields: fields["batch"]),
    ),
    "format": (
        Raft(),
        lambda *call: [(side, data.hex().encode() + b"\n") for side, data in in_lines(*call)],
        "read it with Raft(decode=…)",
        Raft(decode=lambda stream: json.loads(bytes.fromhex(stream.readline().decode()))),
    ),
    "framing": (
        Raft(decode=lambda stream: stream.read(9999)),
        in_lines,
        "where a message ends",
        Raft(decode=json_line),
    ),
    "error": (
        Raft(translate=reject_in_all_calls),
        REJECT,
        "raised KeyError",
        Raft(translate=reject_in_replies),
    ),
    "result": (Raft(translate=lambda call, fields: "x"), post, "expected a dict", Raft()),
    "kind": (
        Raft(translate=lambda call, fields: {"call": "Vote"}),
        post,
        "expected one of RequestVote",
        Raft(),
    ),
}


@pytest.mark.parametrize("case", WITH_ADVICE)
def test_the_advice_gives_the_right_verdict(case):
    first_attempt, speak, advice, mended = WITH_ADVICE[case]
    assert advice in refusal_of(first_attempt, speak)
    check_verdicts(mended, speak)


def test_the_stored_mapping_has_the_line_too():
    (setup,) = run(Raft(), REJECT, is_rehearsal=True).lines(Setup)
    check_verdicts(follow(Raft(), setup.mapping[-1]), REJECT)


def test_a_port_keeps_another_protocol_out():
    def check(raft):
        wire = run(raft, post, is_rehearsal=True).carry([(False, b"gossip")], port=2)
        wire.recorder.check_confirmed()
        return {verdict.valid for verdict in verdicts_on(wire).values()}

    with pytest.raises(ClusterError, match=r"Raft\(port=…\)"):
        check(Raft())
    assert check(Raft(port="raft")) == {"yes"}


@pytest.mark.parametrize("caller", ["a", ""])
def test_an_unknown_format_is_refused_after_seconds_however_slow_the_elections_are(caller):
    wire = Wire(Raft()).carry([(False, b"v 1 a 0 0\n")], caller)
    wire.recorder.check(expects_messages=False)
    wire.now_ns += 4 * 10**9
    with pytest.raises(ClusterError, match=r"Raft\(decode=…\)"):
        wire.flush().recorder.check(expects_messages=False)


@pytest.mark.parametrize(("path", "kind"), [("/vote", "no-majority"), ("/append", "commit-without-majority")])
def test_a_leader_that_takes_no_for_yes_is_blamed_without_any_fault(path, kind):
    def speak(called, request, reply):
        return post(called, request, reply | {"success": called != path, "conflictIndex": 0})

    wire = run(Raft(), speak, is_rehearsal=True)
    wire.recorder.check_confirmed()
    assert first_alarm(verdicts_on(wire).values()).kind == kind


def test_a_field_that_only_looks_like_a_pre_vote_can_be_ignored():
    def retrying(path, request, reply):
        return post(path, request | {"attempt": 1}, reply) + post(path, request | {"attempt": 2}, reply)

    assert "map the field that differs to None" in refusal_of(Raft(), retrying)
    check_verdicts(Raft(fields={"attempt": None}), retrying)
