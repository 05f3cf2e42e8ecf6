"""Each pattern is named for the messages that show it. The messages repeat once a second."""

import pytest

from crosswind.checkers.raft.liveness.causes import why_no_write
from crosswind.reports.raft.stalls import USUAL_CAUSES
from tests.checkers.build import write
from tests.checkers.raft.scenes import NS, Scene

REFUSED = "\nb → a  append refused, term=1"
ACCEPTED = "\nb → a  append accepted, term=1"
B_STANDS = "b → c  RequestVote term={+0} last=1@1"
C_STANDS = "\nc → b  RequestVote term={+0} last=1@1\nb → c  vote refused, term={+0}"
B_WINS = B_STANDS + "\nc → b  vote granted, term={+0}"
B_LEADS = "\nb → c  AppendEntries term={+0} prev=1@1 [] commit=1\nc → b  append accepted, term={+0}"

# The nodes a and b are left.
WITH_LEADER = {
    "answers-nothing": "a → b  AppendEntries term=1 prev=1@1 [2@1] commit=1",
    "unanswered-appends": "a → b  AppendEntries term=1 prev=1@1 [2@1] commit=1\nb → c  PreVote term=2 last=1@1",
    "peer-neglected": "a → c  AppendEntries term=1 prev=1@1 [2@1] commit=1",
    "snapshot-repeats": "a → b  InstallSnapshot term=1 last=9@1\na → b  AppendEntries term=1 prev=9@1 [] commit=9"
    + REFUSED,
    "term-ignored": "a → b  AppendEntries term=1 prev=1@1 [] commit=1\nb → a  append refused, term=7",
    "same-refusal": "a → b  AppendEntries term=1 prev=9@1 [] commit=9" + REFUSED,
    "slow-repair": "a → b  AppendEntries term=1 prev={900-}@1 [] commit=900" + REFUSED,
    "repair-restarts": "a → b  AppendEntries term=1 prev={+9}@1 [] commit=9" + REFUSED,
    "same-entries": "a → b  AppendEntries term=1 prev=1@1 [2@1] commit=1" + ACCEPTED,
    "slow-transfer": "a → b  AppendEntries term=1 prev={+0}@1 [{+1}@1] commit=900" + ACCEPTED,
    "entries-withheld": "a → c  AppendEntries term=1 prev=8@1 [9@1] commit=9\nc → a  append accepted, term=1\n"
    "a → b  AppendEntries term=1 prev=1@1 [] commit=9" + ACCEPTED,
    "commit-stands": "a → b  AppendEntries term=1 prev={+0}@1 [{+1}@1] commit=1" + ACCEPTED,
    "no-own-entry": "a → b  AppendEntries term=2 prev=2@1 [] commit=1\nb → a  append accepted, term=2",
    "not-answered": "a → b  AppendEntries term=1 prev={+0}@1 [{+1}@1] commit={+0}" + ACCEPTED,
    "no-new-entries": "a → b  AppendEntries term=1 prev=1@1 [] commit=1" + ACCEPTED,
    "no-pattern": "a → b  AppendEntries term=1 prev=0@0 [] commit=0",
}
# The nodes b and c are left.
WITHOUT_LEADER = {
    "nobody-stands": "",
    "wins-in-vain": B_WINS,
    "winner-never-stands": "b → c  RequestVote term={+0} last=0@0\nc → b  vote refused, term={+0}",
    "split-votes": B_STANDS + "\nc → b  vote refused, term={+0}" + C_STANDS,
    "votes-unanswered": B_STANDS + "\nc → b  RequestVote term={+0} last=1@1",
    "vote-refused": "b → c  PreVote term=2 last=1@1\nc → b  vote refused, term=1\nc → b  PreVote term=2 last=0@0",
    "leader-stands": B_WINS + B_LEADS,
    "timer-not-reset": B_WINS + B_LEADS + "\nc → b  RequestVote term={+1} last=1@1",
    "late-heartbeats": "c → b  RequestVote term={+0} last=1@1\n" + B_WINS + B_LEADS,
}


@pytest.mark.parametrize("pattern", [*WITH_LEADER, *WITHOUT_LEADER])
def test_a_pattern_is_named_with_a_few_messages(pattern):
    scene = Scene().repeat(5, 25, (WITH_LEADER | WITHOUT_LEADER)[pattern])
    present = ("a", "b") if pattern in WITH_LEADER else ("b", "c")
    cause = why_no_write(scene.history(), present, 5 * NS, 25 * NS)
    assert cause.pattern == pattern
    assert 1 < len(cause.as_events()) <= 8
    assert USUAL_CAUSES[pattern]


def test_a_candidate_that_gives_up_is_told_from_nodes_that_never_stand():
    scene = Scene().repeat(6, 7, C_STANDS)
    assert why_no_write(scene.history(), ("b", "c"), 5 * NS, 25 * NS).pattern == "stands-once"


def test_no_silence_is_claimed_after_the_recording_has_ended():
    cause = why_no_write(Scene(10).history(), ("b", "c"), 5 * NS, 25 * NS)
    assert "not recorded" in cause.text


def test_a_node_whose_term_rises_unheard_is_not_said_to_lack_a_timer():
    scene = Scene().repeat(5, 25, "b → c  RequestVote term={+0} last=0@0\nc → b  vote refused, term={+1}")
    assert why_no_write(scene.history(), ("b", "c"), 5 * NS, 25 * NS).pattern == "peer-neglected"


def test_a_leader_that_takes_no_writes_is_quoted():
    scene = Scene().repeat(5, 25, WITH_LEADER["no-new-entries"])
    scene.did.append(write(99, "k", 99, 6000, 6010, type="fail", node="a", error="too many proposals"))
    assert why_no_write(scene.history(), ("a", "b"), 5 * NS, 25 * NS).text.endswith(
        'got "too many proposals"'
    )
