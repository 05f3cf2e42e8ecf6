"""Each thing that a correct Raft may do, beside the nearest thing that only a broken one does."""

import pytest

from crosswind._raft_messages import AppendEntriesReply, Entry, InstallSnapshot, RequestVoteReply
from crosswind.checkers.released_faults import released
from tests.checkers.raft.talk import Talk

TWINS = []


def twins(kind):
    """Register a story whose broken version has this first alarm, and whose correct version has none."""

    def register(story):
        TWINS.append(pytest.param(story, kind, id=story.__name__))
        return story

    return register


@twins("two-votes")
def pre_votes_bind_nobody(talk, broken):
    talk.answer(talk.ask("a", "b", 2, is_pre_vote=not broken))
    talk.elect("c", 2)


@twins("two-votes")
def a_wiped_node_forgets_its_vote(talk, broken):
    talk.elect("a", 2)
    talk.fault("kill" if broken else "wipe", "b")
    talk.elect("c", 2)


@twins("two-votes")
def a_candidate_may_crash_before_it_saves_its_own_vote(talk, broken):
    talk.ask("b", "a", 2)
    talk.fault("pause" if broken else "kill", "b")
    talk.elect("c", 2)


@twins("no-majority")
def a_learner_has_no_vote(talk, broken):
    talk.elect("c", 2, voter="learner" if broken else "b")
    talk.append("c", "b", 2, (1, 1))


@twins("no-majority")
def a_gap_may_hide_a_vote(talk, broken):
    talk.ask("c", "b", 2)
    if not broken:
        talk.gap()
    talk.append("c", "b", 2, (1, 1))
    talk.gap()


@twins("never-stood")
def the_last_member_elects_itself(talk, broken):
    talk.replicate("a", "bc", 1, (1, 1), [Entry(1, "", is_configuration=not broken)])
    talk.append("a", "b", 2, (2, 1))


@twins("two-leaders")
def no_change_of_members_allows_two_leaders(talk, broken):
    talk.fault("membership", "b")
    talk.append("c", "b", 1 if broken else 2, (1, 1))


@twins("term-fell")
def a_reply_may_leave_late(talk, broken):
    request = talk.append("a", "b", 1, (1, 1))
    talk.elect("c", 2)
    talk.answer(talk.append("a", "b", 1, (1, 1)) if broken else request)


@twins("old-message-obeyed")
def a_refusal_may_have_any_of_three_terms(talk, broken):
    talk.elect("c", 2)
    for term in (0, 1, 2):
        talk.answer(talk.append("a", "b", 1, (1, 1)), yes=broken and term == 2, term=term)


@twins("log-lost")
def requests_overtake_each_other(talk, broken):
    early = talk.append("a", "b", 1, (2, 1), [1])
    talk.replicate("a", "b", 1, (1, 1), [1])
    talk.answer(talk.append("a", "b", 1, (2, 1), [1]) if broken else early, yes=False)


@twins("log-lost")
def a_snapshot_explains_a_refusal(talk, broken):
    if not broken:
        talk.send("a", "b", InstallSnapshot(1, 5, 1))
    talk.answer(talk.append("a", "b", 1, (1, 1)), yes=False)


@twins("log-lost")
def a_failing_disk_explains_a_refusal(talk, broken):
    talk.fault("latency" if broken else "disk", "b", actions=["inject"])
    talk.answer(talk.append("a", "b", 1, (1, 1), [1]), yes=False)


@twins("log-lost")
def an_unchecked_heartbeat_promises_nothing(talk, broken):
    talk.replicate("a", "b", 1, *(((1, 1), [1]) if broken else ((2, 1), [])))
    talk.ask("b", "c", 2)


@twins("vote-for-less")
def a_later_leader_may_cut_the_log(talk, broken):
    talk.replicate("a", "b", 1, (1, 1), [1])
    talk.fault("pause", "a")
    if not broken:
        talk.elect("c", 2, voter="a")
        talk.append("c", "b", 2, (1, 1))
    talk.elect("c", 3)


@twins("false-claim")
def a_silent_winner_has_entries_of_its_term(talk, broken):
    talk.answer(talk.ask("c", "b", 2), yes=not broken)
    talk.ask("c", "b", 3, last=(2, 2))


@twins("log-mismatch")
def an_entry_is_sent_again(talk, broken):
    talk.append("a", "b", 1, (1, 1), [Entry(1, "x")])
    talk.append("a", "c", 1, (1, 1), [Entry(1, "y" if broken else "x")])


@twins("misplaced-entry")
def entries_may_count_from_another_start(talk, broken):
    talk.append("a", "b", 1, (1, 1), [Entry(1, "", 3), Entry(1, "", 3 if broken else 4)])


@twins("commit-without-majority")
def a_new_leader_inherits_the_commit_index(talk, broken):
    talk.answer(talk.append("a", "c", 1, (1, 1), [1]), yes=not broken, term=0)
    talk.elect("c", 2, last=(2, 1))
    talk.append("c", "b", 2, (2, 1), commit=2)


@twins("leader-log-changed")
def a_deposed_sender_may_read_the_new_log(talk, broken):
    talk.append("a", "b", 1, (1, 1), [1])
    talk.elect("c", 2)
    talk.replicate("c", "b" if broken else "a", 2, (1, 1), [2])
    talk.append("a", "b", 1, (1, 1), [2], commit=2)


@twins("committed-old-term")
def an_old_entry_is_safe_on_all_nodes(talk, broken):
    talk.elect("a", 2, last=(2, 1))
    talk.replicate("a", "b" if broken else "bc", 2, (1, 1), [1])
    talk.append("a", "b", 2, (2, 1), commit=2)


@twins("leader-incomplete")
def a_late_winner_need_not_have_later_commits(talk, broken):
    talk.gap()
    talk.append("a", "b", 3, (1, 1), [3], commit=2)
    term = 4 if broken else 2
    talk.ask("c", "b", term)
    talk.append("c", "b", term, (1, 1))


def start_again(talk, last=(0, 0)):
    """Forget the usual beginning, and elect `a` with an empty log that it calls `last`."""
    del talk.lines[1:]
    talk.elect("a", 1, last)


@twins("log-lost")
def candidates_may_count_from_another_start(talk, broken):
    start_again(talk, last=(-1, 0))
    talk.replicate("a", "bc", 1, (0, 0), [1, 1, 1])
    talk.ask("b", "c", 2, last=(1 if broken else 2, 1))


@twins("commit-without-majority")
def the_commit_index_may_be_a_count(talk, broken):
    start_again(talk, last=(-1, 0))
    talk.replicate("a", "b", 1, (-1, 0), [1, 1])
    talk.append("a", "b", 1, (1, 1), commit=2)
    talk.append("a", "b", 1, (1, 1), [1], commit=3 if broken else 2)


@twins("commit-without-majority")
def a_commit_index_that_begins_at_the_first_index_need_be_no_count(talk, broken):
    start_again(talk, last=(-1, 0))
    talk.replicate("a", "b", 1, (-1, 0), [1, 1])
    talk.append("a", "b", 1, (1, 1), [1], commit=2 if broken else 1)


@twins("log-mismatch")
def zero_may_be_the_first_index_and_the_one_before_it(talk, broken):
    start_again(talk)
    x, y, z = (Entry(1, digest) for digest in "xyz")
    talk.replicate("a", "b", 1, (0, 0), [x, y])
    talk.replicate("a", "b", 1, (1, 1), [z])
    talk.replicate("a", "c", 1, (0, 0), [x, y, y if broken else z])


@twins("log-mismatch")
def a_leader_may_repeat_the_last_entry_of_its_first_request(talk, broken):
    start_again(talk)
    x, y, z = (Entry(1, digest) for digest in "xyz")
    talk.replicate("a", "b", 1, (0, 0), [x, y])
    talk.replicate("a", "b", 1, (1, 1), [y, z])
    talk.replicate("a", "c", 1, (0, 0), [x, y, y if broken else z])


@twins("log-lost")
def a_busy_follower_takes_the_same_request_later(talk, broken):
    talk.replicate("a", "b", 1, (1, 1), [1])
    talk.answer(talk.append("a", "b", 1, (2, 1), [1]), yes=False)
    talk.replicate("a", "b", 1, *(((1, 1), [1, 1]) if broken else ((2, 1), [1])))
    talk.answer(talk.append("a", "b", 1, (3, 1), [1]), yes=False)


@twins("log-lost")
def no_snapshot_explains_a_refusal_if_earlier_entries_are_taken_next(talk, broken):
    talk.replicate("a", "bc", 1, (1, 1), [1, 1])
    talk.append("a", "b", 1, (3, 1), [1], commit=3)
    talk.answer(talk.append("a", "b", 1, (3, 1), [1], commit=3), yes=False)
    talk.replicate("a", "b", 1, *(((1, 1), [1] * 3) if broken else ((0, 0), [1] * 4)), commit=3)


@twins("log-lost")
def a_follower_may_report_the_end_of_its_log(talk, broken):
    talk.append("a", "b", 1, (1, 1), [1])
    talk.elect("c", 2, voter="a")
    talk.append("c", "a", 2, (1, 1), [2, 2])
    talk.append("c", "b", 2, (1, 1))
    talk.tell("b", "c", AppendEntriesReply(2, True, match_index=2))
    if broken:
        talk.append("c", "b", 2, (1, 1), [2, 2])
        talk.tell("b", "c", AppendEntriesReply(2, True, match_index=3))
    talk.ask("b", "a", 3, last=(2, 1))


@twins("vote-for-less")
def a_vote_may_be_a_call_of_its_own(talk, broken):
    talk.replicate("a", "b", 1, (1, 1), [1])
    talk.ask("c", "b", 2)
    talk.tell("b", "c", RequestVoteReply(2, vote_granted=broken))


@twins("term-fell")
def a_request_may_leave_late_but_not_after_a_restart(talk, broken):
    talk.boots["b"] = 1
    talk.elect("c", 3)
    talk.boots["b"] = 2 if broken else 1
    talk.ask("b", "a", 2)


@twins("term-fell")
def a_refusal_of_its_own_may_repeat_an_old_term(talk, broken):
    talk.boots["b"] = 1
    talk.elect("c", 3)
    talk.boots["b"] = 2
    talk.tell("b", "a", AppendEntriesReply(1, success=broken))


@twins("false-claim")
def a_candidate_may_claim_the_length_of_its_log(talk, broken):
    talk.append("a", "b", 1, (1, 1), [1])
    talk.ask("b", "c", 2, last=(4 if broken else 3, 1))


def take(talk, previous, entries, match_index):
    request = talk.append("a", "b", 1, previous, entries)
    talk.send("b", "a", AppendEntriesReply(1, True, match_index), request.call)


@twins("commit-without-majority")
def a_follower_may_take_only_a_part(talk, broken):
    start_again(talk)
    take(talk, (0, 0), [1], match_index=1)
    take(talk, (1, 1), [1, 1], match_index=2)
    talk.append("a", "b", 1, (3, 1), commit=3 if broken else 2)


@twins("commit-without-majority")
def a_follower_may_confirm_the_rest_in_a_heartbeat(talk, broken):
    start_again(talk)
    take(talk, (0, 0), [1], match_index=1)
    take(talk, (1, 1), [1, 1], match_index=2)
    take(talk, (1, 1), [], match_index=None)
    talk.append("a", "b", 1, (3, 1), [1], commit=4 if broken else 3)


@twins("commit-without-majority")
def a_match_index_may_count_from_another_start(talk, broken):
    start_again(talk)
    take(talk, (0, 0), [1, 1], match_index=1)
    talk.append("a", "b", 1, (2, 1), [1], commit=3 if broken else 2)


@twins("two-votes")
def only_the_wiped_node_forgets_its_vote(talk, broken):
    talk.facts["declared"] = {"wipe": released("bit-rot")}
    talk.elect("a", 2)
    talk.fault("wipe", "c" if broken else "b")
    talk.elect("c", 2)


@twins("never-stood")
def the_second_entry_of_a_log_that_begins_at_zero_changes_the_members(talk, broken):
    start_again(talk)
    entries = [Entry(1, "", is_configuration=broken), Entry(1, "", is_configuration=not broken)]
    talk.replicate("a", "bc", 1, (-1, 0), entries)
    talk.append("a", "b", 2, (1, 1))


@twins("log-lost")
def an_older_snapshot_explains_that_earlier_entries_are_taken(talk, broken):
    talk.replicate("a", "bc", 1, (1, 1), [1, 1])
    talk.append("a", "b", 1, (3, 1), [1], commit=3)
    talk.answer(talk.append("a", "b", 1, (3, 1), [1], commit=3), yes=False)
    if not broken:
        talk.send("a", "b", InstallSnapshot(1, 2, 1))
    talk.replicate("a", "b", 1, (2, 1), [1, 1], commit=3)


def write(talk, value, index, f="write", *, is_early=False):
    talk.op("invoke", f, ["k", value])
    request = talk.append("a", "b", 1, (index - 1, 1), [Entry(1, "", operation=(f, "k", str(value)))])
    if is_early:
        talk.op("ok", f, ["k", value])
    talk.answer(request)
    if not is_early:
        talk.op("ok", f, ["k", value])
    talk.append("a", "b", 1, (index, 1), commit=index)


def read(talk, value):
    talk.op("invoke", "read", ["k", None])
    talk.op("ok", "read", ["k", value])


@twins("answered-before-commit")
def an_answer_may_precede_the_news_of_its_commit(talk, broken):
    write(talk, 7, 2, is_early=broken)


@twins("answered-for-other-entry")
def another_leader_takes_the_index(talk, broken):
    talk.op("invoke", "write", ["k", 7])
    talk.append("a", "b", 1, (1, 1), [Entry(1, "", operation=("write", "k", 7))])
    talk.elect("c", 2)
    talk.replicate("c", "b", 2, (1, 1), [2])
    talk.append("c", "a", 2, (2, 2), commit=2)
    talk.op("ok" if broken else "info", "write", ["k", 7])


@twins("duplicate-apply")
def a_copy_in_the_log_has_no_effect(talk, broken):
    write(talk, 7, 2)
    write(talk, 8, 3)
    talk.replicate("a", "b", 1, (3, 1), [Entry(1, "", operation=("write", "k", 7))])
    talk.append("a", "b", 1, (4, 1), commit=4)
    read(talk, 7 if broken else 8)


@twins("stale-read")
def a_delete_explains_an_empty_read(talk, broken):
    write(talk, 7, 2)
    if not broken:
        talk.op("invoke", "delete", ["k", None], process=1)
    read(talk, None)


@twins("real-time-order")
def concurrent_writes_may_have_any_order(talk, broken):
    talk.fault("membership", "c")
    talk.op("invoke", "write", ["k", 7], process=1)
    if broken:
        talk.op("ok", "write", ["k", 7], process=1)
    write(talk, 8, 2)
    talk.replicate("a", "b", 1, (2, 1), [Entry(1, "", operation=("write", "k", 7))], commit=2)
    talk.append("a", "b", 1, (3, 1), commit=3)
    if not broken:
        talk.op("ok", "write", ["k", 7], process=1)


@twins("wrong-content")
def a_list_has_the_order_of_the_log(talk, broken):
    write(talk, 7, 2, "append")
    write(talk, 8, 3, "append")
    read(talk, [8, 7] if broken else [7, 8])


@pytest.mark.parametrize(("story", "kind"), TWINS)
@pytest.mark.parametrize("broken", [False, True])
def test_only_the_broken_twin_is_blamed(story, kind, broken):
    talk = Talk(tells_operations=True)
    story(talk, broken)
    assert talk.alarms()[:1] == ([kind] if broken else [])


def validities(talk):
    return {verdict.valid for verdict in talk.verdicts().values()}


def test_a_whole_recording_passes_and_one_with_a_gap_is_undecided():
    talk = Talk()
    assert validities(talk) == {"yes"}
    talk.gap()
    assert validities(talk) == {"unknown"}
    assert talk.verdicts()["one-vote"].summary == "messages from a to b are missing: bad bytes"


def test_a_recording_without_an_election_is_vacuous():
    talk = Talk()
    del talk.lines[1:3]
    assert validities(talk) == {"vacuous"}


@pytest.mark.parametrize("has_led", [False, True])
def test_a_leader_without_a_majority_is_shown_with_the_old_vote_that_it_may_have_counted(has_led):
    talk = Talk()
    talk.elect("c", 2)
    if has_led:
        talk.append("c", "b", 2, (1, 1))
    talk.ask("c", "b", 3)
    talk.append("c", "b", 3, (1, 1))

    (anomaly,) = talk.verdicts()["single-leader"].anomalies
    is_shown = "vote granted, term=2" in [event["text"] for event in anomaly.events]
    assert is_shown != has_led


def test_a_pass_claims_no_majority_if_the_members_changed():
    verdict = Talk(fixed_members=False).verdicts()["single-leader"]
    assert verdict.valid == "yes"
    assert verdict.summary == (
        "one leader per term in 1 term; undecided whether a majority elected each leader, since the members are not"
        " fixed"
    )
    assert verdict.evidence["undecided"] == ["never-stood", "no-majority"]
    assert "undecided whether a majority elected each leader" in verdict.warnings[0]
    assert "committed-log was not checked" in verdict.warnings[1]


def test_a_write_whose_index_was_used_twice_is_not_called_unsent():
    talk = Talk(tells_operations=True)
    for value in (7, 8):
        talk.op("invoke", "write", ["k", value])
        talk.replicate("a", "b", 1, (1, 1), [Entry(1, str(value), operation=("write", "k", value))])
        talk.op("ok", "write", ["k", value])

    (anomaly,) = talk.verdicts()["committed-log"].anomalies
    assert anomaly.message.endswith("another entry had already been sent with the same index and term")


def test_operations_that_fit_no_write_blame_nobody():
    talk = Talk(tells_operations=True)
    talk.op("invoke", "write", ["k", 7])
    talk.replicate("a", "b", 1, (1, 1), [Entry(1, "", operation=("write", "/keys/k", 7))])
    talk.op("ok", "write", ["k", 7])
    verdict = talk.verdicts()["committed-log"]
    assert verdict.valid == "unknown"
    assert "/keys/k" in verdict.summary


@pytest.mark.parametrize(("are_refused", "validity"), [(False, "unknown"), (True, "no")])
def test_replies_that_were_never_read_blame_nobody(are_refused, validity):
    talk = Talk()
    start_again(talk)
    for index in range(3):
        request = talk.append("a", "b", 1, (index, min(index, 1)), [1], commit=index)
        if are_refused:
            talk.answer(request, yes=False)
    verdict = talk.verdicts()["leader-completeness"]
    assert verdict.valid == validity
    assert ("no reply that accepts AppendEntries was read" in verdict.summary) is not are_refused


def founded(**setup):
    talk = Talk(**setup)
    talk.elect("c", 2)
    del talk.lines[1:3]
    return talk


def joined(**setup):
    return Talk(membership_call="/join", **setup)


@pytest.mark.parametrize("begin", [founded, joined])
@pytest.mark.parametrize("checker", ["single-leader", "leader-completeness"])
def test_a_mere_sign_of_other_members_is_no_pass(begin, checker):
    verdict = begin().verdicts()[checker]
    assert verdict.valid == "unknown"
    assert "write Raft(…, fixed_members=False)" in verdict.summary
    assert begin(fixed_members=False).verdicts()[checker].valid == "yes"


@pytest.mark.parametrize("begin", [founded, joined])
def test_an_entry_that_sets_the_members_explains_such_a_sign(begin):
    talk = begin()
    talk.append("a", "b", 1, (1, 1), [Entry(1, "", is_configuration=True)])
    assert validities(talk) == {"yes"}


def test_entries_whose_command_was_not_read_are_no_pass():
    talk = Talk(unread_field="body")
    verdict = talk.verdicts()["log-matching"]
    assert verdict.valid == "unknown"
    assert 'fields={"Entry.body": "command"}' in verdict.summary
    talk.append("a", "b", 1, (1, 1), [Entry(1, "x")])
    assert talk.verdicts()["log-matching"].summary == "2 entries were the same whenever a leader sent them"


@pytest.mark.parametrize(("match_index", "undecided"), [(1, None), (None, ["vote-for-less"])])
def test_a_pass_says_what_replies_without_requests_leave_undecided(match_index, undecided):
    talk = Talk()
    start_again(talk)
    talk.append("a", "b", 1, (0, 0), [1])
    talk.tell("b", "a", AppendEntriesReply(1, True, match_index))
    talk.append("a", "b", 1, (1, 1), commit=1)
    verdicts = talk.verdicts()
    assert "undecided whether a running node went back on a term" in verdicts["monotone"].summary
    assert verdicts["leader-completeness"].evidence.get("undecided") == undecided
    assert "undecided" not in Talk().verdicts()["monotone"].summary
