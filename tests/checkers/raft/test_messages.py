"""What a verdict on Raft's messages says, and what it leaves undecided. test_cases.py tests the rules."""

from dataclasses import replace

import pytest
from msgspec import structs

from crosswind import Raft
from crosswind._raft_messages import Message
from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.raft.messages.verdicts import by_messages, checkers_of
from tests.checkers.raft.transcripts import BEGINNING, PAPER, Story, verdicts_on
from tests.clusters.wire.dialects import Dialect
from tests.clusters.wire.remedies import follow
from tests.clusters.wire.traffic import post
from tests.clusters.wire.transports import Http

OPERATION = PAPER.dialect.operation
_, *LINES = BEGINNING.splitlines(keepends=True)
ONLY_ELECTION = "".join(["fresh\n", *LINES[:2]])
WITHOUT_ELECTION = "".join(["fresh\n", *LINES[2:]])
SECOND_ELECTION = """
    c → b  RequestVote term=2 last=1@1
    b → c  vote granted, term=2
"""


def validities(verdicts):
    return {verdict.valid for verdict in verdicts.values()}


def test_a_whole_recording_passes_and_one_with_a_gap_is_undecided():
    assert validities(Story().verdicts()) == {"yes"}
    verdicts = Story("a → b  bad bytes").verdicts()
    assert validities(verdicts) == {"unknown"}
    assert verdicts["one-vote"].summary.startswith("messages from a to b are missing: the format is none of")


def test_a_recording_without_an_election_is_vacuous():
    assert validities(Story(WITHOUT_ELECTION).verdicts()) == {"vacuous"}


def test_a_founder_that_keeps_its_term_passes_without_the_checker_of_votes():
    wire = Story(WITHOUT_ELECTION, fixed_members=False).record()
    verdicts = verdicts_on(wire)
    applied = checkers_of(History([], raft=Recording(lambda: wire.lines(object))))
    assert {verdicts[name].valid for name in applied} == {"yes"}
    assert set(verdicts) - applied == {"one-vote"}
    assert "one-vote was not checked" in " ".join(verdicts["single-leader"].warnings)


@pytest.mark.parametrize("term", [1, 2])
def test_only_the_founder_may_lead_without_votes(term):
    story = Story(
        WITHOUT_ELECTION + f"c → b  AppendEntries term={term} prev=1@1 [] commit=0", fixed_members=False
    )
    assert story.verdicts()["single-leader"].valid != "yes"


@pytest.mark.parametrize("has_led", [False, True])
def test_a_leader_without_a_majority_is_shown_with_the_old_vote_that_it_may_have_counted(has_led):
    text = """
      + c → b  AppendEntries term=2 prev=1@1 [] commit=0
        c → b  RequestVote term=3 last=1@1
        c → b  AppendEntries term=3 prev=1@1 [] commit=0
    """
    (anomaly,) = Story(SECOND_ELECTION + text, broken=has_led).verdicts()["single-leader"].anomalies
    is_shown = "vote granted, term=2" in [event["text"] for event in anomaly.events]
    assert is_shown != has_led


def test_a_pass_claims_no_majority_if_the_members_changed():
    verdict = Story(fixed_members=False).verdicts()["single-leader"]
    assert verdict.valid == "yes"
    assert verdict.summary == (
        "one leader per term in 1 term; undecided whether a majority elected each leader, since the members are not"
        " fixed"
    )
    assert verdict.evidence["undecided"] == ["never-stood", "no-majority"]
    assert "undecided whether a majority elected each leader" in verdict.warnings[0]
    assert "committed-log was not checked" in verdict.warnings[1]


def write(value):
    return f"""
        p0     invoke write {value}
        a → b  AppendEntries term=1 prev=1@1 [2@1:write={value}] commit=0
        b → a  append accepted, term=1
        p0     ok write {value}
    """


def test_a_write_whose_index_was_used_twice_is_not_called_unsent():
    (anomaly,) = Story(write(7) + write(8), operation=OPERATION).verdicts()["committed-log"].anomalies
    assert anomaly.message.endswith("another entry had already been sent with the same index and term")


def test_operations_that_fit_no_write_blame_nobody():
    verdict = Story(write(7), operation=lambda entry: ("write", "/keys/k", 7)).verdicts()["committed-log"]
    assert verdict.valid == "unknown"
    assert "/keys/k" in verdict.summary
    assert Story(write(7), operation=OPERATION).verdicts()["committed-log"].valid == "yes"


@pytest.mark.parametrize(("are_refused", "validity"), [(False, "unknown"), (True, "no")])
def test_replies_that_were_never_read_blame_nobody(are_refused, validity):
    text = """
        a → b  AppendEntries term=1 prev=0@0 [1@1] commit=0
        b → a  append refused, term=1
        a → b  AppendEntries term=1 prev=1@1 [2@1] commit=1
      + b → a  append refused, term=1
        a → b  AppendEntries term=1 prev=2@1 [3@1] commit=2
      + b → a  append refused, term=1
    """
    verdict = Story(ONLY_ELECTION + text, broken=are_refused).verdicts()["leader-completeness"]
    assert verdict.valid == validity
    assert ("no reply that accepts AppendEntries was read" in verdict.summary) is not are_refused


def founded(raft, text=""):
    story = Story(WITHOUT_ELECTION + SECOND_ELECTION + text)
    story.raft = replace(raft, voters=story.raft.voters)
    return story.verdicts()


def joined(raft, text=""):
    story = Story(text)
    story.raft = replace(raft, voters=story.raft.voters)
    return verdicts_on(story.record().carry(post("/join", {}, {})))


@pytest.mark.parametrize(("judge", "choice"), [(founded, 0), (joined, 0), (joined, 1)])
@pytest.mark.parametrize("checker", ["single-leader", "leader-completeness"])
def test_a_mere_sign_of_other_members_is_no_pass(judge, choice, checker):
    verdict = judge(Raft())[checker]
    assert verdict.valid == "unknown"
    assert "write Raft(…, fixed_members=False)" in verdict.summary
    assert judge(follow(Raft(), verdict.summary, choice))[checker].valid == "yes"


@pytest.mark.parametrize("judge", [founded, joined])
def test_an_entry_that_sets_the_members_explains_such_a_sign(judge):
    assert validities(judge(Raft(), "a → b  AppendEntries term=1 prev=1@1 [2@1:members] commit=0")) == {"yes"}


def test_entries_whose_command_was_not_read_are_no_pass():
    story = Story(
        "a → b  AppendEntries term=1 prev=1@1 [2@1:x] commit=0", Http(Dialect(names={"command": "body"}))
    )
    verdict = story.verdicts()["log-matching"]
    assert verdict.valid == "unknown"
    story.raft = follow(story.raft, verdict.summary)
    assert story.verdicts()["log-matching"].summary == "2 entries were the same whenever a leader sent them"


def test_a_pass_says_if_the_entries_own_indices_were_not_believed():
    text = """
        a → b  AppendEntries term=1 prev=1@1 [2@1:index=1] commit=0
        a → b  AppendEntries term=1 prev=2@1 [3@1:index=1] commit=0
    """
    assert "misplaced-entry" in Story(text).verdicts()["log-matching"].evidence["undecided"]


@pytest.mark.parametrize(
    ("match", "undecided"), [(" match=1", None), ("", ["commit-without-majority", "vote-for-less"])]
)
def test_a_pass_says_what_replies_without_requests_leave_undecided(match, undecided):
    text = f"""
        a → b  AppendEntries term=1 prev=0@0 [1@1] commit=0
        b → a  append accepted, term=1{match} (one-way)
        a → b  AppendEntries term=1 prev=1@1 [] commit=1
    """
    verdicts = Story(ONLY_ELECTION + text).verdicts()
    assert "undecided whether a running node went back on a term" in verdicts["monotone"].summary
    assert verdicts["leader-completeness"].evidence.get("undecided") == undecided
    assert "undecided" not in Story().verdicts()["monotone"].summary


def test_a_proof_shows_no_request_that_went_to_another_follower():
    text = """
        a → c  AppendEntries term=1 prev=0@0 [1@1] commit=0
        a → b  AppendEntries term=1 prev=0@0 [1@1] commit=0
        b → a  append accepted, term=1 match=1 (one-way)
        b      start
        b → c  RequestVote term=2 last=0@0
    """
    anomaly, *_ = Story(ONLY_ELECTION + text).verdicts()["monotone"].anomalies
    assert [(event["node"], event["to"]) for event in anomaly.events] == [("b", "a"), ("b", "c")]


def test_a_field_that_never_occurred_proves_nothing_until_the_user_vouches_for_it():
    text = "b → c  RequestVote term=2 last=0@0"
    transport = Http(Dialect(omits_zeros=True))
    verdict = Story(text, transport).verdicts()["monotone"]
    assert verdict.valid == "unknown"
    fields = follow(Raft(), verdict.summary).fields
    (anomaly,) = Story(text, transport, fields=fields).verdicts()["monotone"].anomalies
    assert anomaly.kind == "log-lost"


def test_a_boot_that_an_earlier_release_stored_wrongly_blames_nobody():
    text = """
        b      start
        b      start
        b → a  RequestVote term=2 last=1@1
        c → b  RequestVote term=3 last=1@1
        b → c  vote granted, term=3
        b → c  RequestVote term=2 last=1@1
    """
    lines = Story(text).record().lines(object)
    request, vote = (at for at, line in enumerate(lines) if isinstance(line, Message) and line.body.term == 3)
    lines[request] = structs.replace(lines[request], receiver_boot=1)
    lines[vote] = structs.replace(lines[vote], sender_boot=1)
    assert by_messages("monotone", History([], raft=Recording(lambda: lines))).valid == "yes"


def test_a_field_that_never_occurred_excuses_only_the_proofs_that_have_it():
    text = """
        a → b  AppendEntries term=1 prev=1@1 [2@1] commit=1
        b → a  append refused, term=1
    """
    (anomaly,) = Story(text, Http(Dialect(omits_zeros=True))).verdicts()["monotone"].anomalies
    assert anomaly.kind == "log-lost"


STALE_TAIL = f"""
    {ONLY_ELECTION}
    a → b  AppendEntries term=1 prev=0@0 [1@1] commit=0
    b → a  append accepted, term=1 match=1
    a → c  AppendEntries term=1 prev=1@1 [2@1] commit=1
    b → c  RequestVote term=2 last=1@1
    c → b  vote granted, term=2
    b → a  AppendEntries term=2 prev=1@1 [2@2] commit=1
    b → a  AppendEntries term=2 prev=1@1 [] commit=1
    a → b  append accepted, term=2 match=2
    b → a  AppendEntries term=2 prev=2@2 [] commit=2
"""


def test_a_pass_says_if_a_follower_may_have_reported_an_entry_of_another_term():
    assert Story(STALE_TAIL).verdicts()["leader-completeness"].evidence["undecided"] == [
        "commit-without-majority"
    ]


@pytest.mark.parametrize(("is_held", "validity"), [(False, "yes"), (True, "no")])
def test_a_follower_cannot_report_an_entry_that_a_proxy_has_held(is_held, validity):
    lines = Story(STALE_TAIL).record().lines(object)
    messages = [line for line in lines if isinstance(line, Message)]
    held = messages[-4] if is_held else None
    lines = [
        structs.replace(line, passed_ns=line.seen_ns) if line in messages and line is not held else line
        for line in lines
    ]
    assert by_messages("leader-completeness", History([], raft=Recording(lambda: lines))).valid == validity


@pytest.mark.parametrize(
    ("fault", "next_request", "warns"),
    [
        ("kill", "prev=0@0 [1@1 2@2]", True),
        ("kill", "prev=1@1 [2@2]", False),
        ("wipe", "prev=0@0 [1@1 2@2]", False),
        ("pause", "prev=0@0 [1@1 2@2]", False),
    ],
)
def test_entries_that_a_later_leader_sends_again_give_only_a_warning(fault, next_request, warns):
    story = Story(f"""
        b      fault {fault}
        a → b  RequestVote term=2 last=1@1
        b → a  vote granted, term=2
        a → b  AppendEntries term=2 prev=1@1 [2@2] commit=1
        b → a  append refused, term=2
        a → b  AppendEntries term=2 {next_request} commit=1
        b → a  append accepted, term=2
    """)
    verdict = story.verdicts()["monotone"]
    assert verdict.valid == "yes"
    assert any("b had acknowledged entry 1" in warning for warning in verdict.warnings) == warns
