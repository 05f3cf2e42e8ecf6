"""The rules for messages blame no correct run of the simulator, and each is the first to blame some broken one."""

from dataclasses import replace

import pytest

from crosswind.system.orchestrator.raft.messages import AppendEntries, RequestVote
from crosswind.system.orchestrator.raft.node import RaftNode
from crosswind.system.orchestrator.raft.roles import Roles, State
from tests.checkers.raft.wiretap import first_alarm, verdicts_of

SEEDS = range(150)


@pytest.mark.parametrize("seeds", [range(3), pytest.param(range(3, 100), marks=pytest.mark.long)], ids=len)
def test_the_correct_code_is_never_blamed(seeds):
    for seed in seeds:
        whole, lossy = verdicts_of(seed)
        assert first_alarm(whole + lossy) is None, seed
        assert whole[0].valid == "yes", seed


def first_kinds(mutant=None, **setup):
    for seed in SEEDS:
        whole, _ = verdicts_of(seed, mutant, **setup)
        if alarm := first_alarm(whole):
            yield alarm.kind


@pytest.mark.long
@pytest.mark.parametrize(
    ("mutant", "kind"),
    [
        ("half-quorum", "no-majority"),
        ("vote-in-memory", "two-votes"),
        ("vote-in-memory", "term-fell"),
        ("any-log", "vote-for-less"),
        ("eager-truncate", "log-lost"),
        ("stale-cache", "prefix-mismatch"),
        ("figure-eight", "committed-old-term"),
        ("nameless-log", "leader-incomplete"),
        ("applied-again", "duplicate-apply"),
    ],
)
def test_a_mutant_breaks_its_rule_first(mutant, kind):
    assert kind in first_kinds(mutant)


@pytest.mark.long
def test_two_leaders_come_first_where_votes_cannot_be_counted():
    assert "two-leaders" in first_kinds("half-quorum", fixed_members=False)


def sending(kind, change):
    def send(node, to, message):
        Roles.send(node, to, change(message) if isinstance(message, kind) else message)

    return send


def keep_leading(node, now_ns, term, leader_id=None):
    if node.state is State.LEADER and term > node.current_term:
        node.remember(term, voted_for=None)
    else:
        Roles.become_follower(node, now_ns, term, leader_id)


def skip_second_entry(request):
    return replace(request, entries=request.entries[:1] + request.entries[2:])


def guess_term_in_heartbeat(request):
    return request if request.entries else replace(request, prev_log_term=request.term)


BUGS = {
    "never-stood": ("become_follower", keep_leading),
    "false-claim": (
        "send",
        sending(RequestVote, lambda request: replace(request, last_log_term=request.term)),
    ),
    "misplaced-entry": ("send", sending(AppendEntries, skip_second_entry)),
    "leader-log-changed": ("send", sending(AppendEntries, guess_term_in_heartbeat)),
    "commit-without-majority": ("commit_candidate", lambda node: node.durable_index),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", BUGS)
def test_a_bug_that_no_mutant_has_breaks_its_rule_first(kind, monkeypatch):
    monkeypatch.setattr(RaftNode, *BUGS[kind])
    assert kind in first_kinds()
