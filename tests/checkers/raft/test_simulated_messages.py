"""The rules for messages blame no correct run of the simulator, and each is the first to blame some broken one."""

from dataclasses import replace

import pytest

from crosswind.reports.raft.lessons import LESSONS
from crosswind.system.orchestrator.control_plane.replica import Lost, Replica
from crosswind.system.orchestrator.control_plane.state_machine import Applied, StateMachine
from crosswind.system.orchestrator.raft.follower import Following
from crosswind.system.orchestrator.raft.log import EntryKind
from crosswind.system.orchestrator.raft.messages import AppendEntries, RequestVote
from crosswind.system.orchestrator.raft.node import RaftNode
from crosswind.system.orchestrator.raft.roles import Roles, State
from tests.checkers.raft.wiretap import first_alarm, verdicts_of

SEEDS = range(150)


@pytest.mark.slow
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


MUTANTS = [
    ("half-quorum", "no-majority"),
    ("vote-in-memory", "two-votes"),
    ("any-log", "vote-for-less"),
    ("eager-truncate", "log-lost"),
    ("stale-cache", "prefix-mismatch"),
    ("figure-eight", "committed-old-term"),
    ("nameless-log", "leader-incomplete"),
    ("applied-again", "duplicate-apply"),
]


@pytest.mark.long
@pytest.mark.parametrize(("mutant", "kind"), MUTANTS)
def test_a_mutant_breaks_its_rule_first(mutant, kind):
    assert kind in first_kinds(mutant)


@pytest.mark.long
def test_two_leaders_come_first_where_votes_cannot_be_counted():
    assert "two-leaders" in first_kinds("half-quorum", fixed_members=False)


@pytest.mark.long
def test_a_term_that_a_restart_loses_is_seen_to_fall(monkeypatch):
    def remember_in_memory(node, term, voted_for):
        node.current_term = term
        node.voted_for = voted_for

    monkeypatch.setattr(RaftNode, "remember", remember_in_memory)
    assert "term-fell" in first_kinds()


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


def stamp_entries(request):
    stamp = b" " * (request.leader_commit % 5)
    return replace(
        request, entries=tuple(replace(entry, command=entry.command + stamp) for entry in request.entries)
    )


def accept_old_terms(node, now_ns, src, request):
    if request.term < node.current_term:
        node.send(src, node._acknowledgement(request))
    else:
        Following.on_append_entries(node, now_ns, src, request)


def answer_with_previous_term(node, request):
    return replace(Following._acknowledgement(node, request), term=request.prev_log_term or request.term)


SUCCESS = Applied(1, "applied", {"index": 1})


def take_loss_for_success(replica, now_ns, kind, command, done, submit=Replica.submit):
    submit(
        replica,
        now_ns,
        kind,
        command,
        lambda outcome: done(SUCCESS if isinstance(outcome, Lost) else outcome),
    )


def skip_some_writes(machine, index, command, execute=StateMachine._execute):
    if index % 7 == 0 and command.get("op") != "cas":
        return {"index": index}
    return execute(machine, index, command)


# {the anomaly: the class, its method, and a broken one}
BUGS = {
    "never-stood": (RaftNode, "become_follower", keep_leading),
    "term-fell": (RaftNode, "_acknowledgement", answer_with_previous_term),
    "old-message-obeyed": (RaftNode, "on_append_entries", accept_old_terms),
    "false-claim": (
        RaftNode,
        "send",
        sending(RequestVote, lambda request: replace(request, last_log_term=request.term)),
    ),
    "log-mismatch": (RaftNode, "send", sending(AppendEntries, stamp_entries)),
    "misplaced-entry": (RaftNode, "send", sending(AppendEntries, skip_second_entry)),
    "leader-log-changed": (RaftNode, "send", sending(AppendEntries, guess_term_in_heartbeat)),
    "commit-without-majority": (RaftNode, "commit_candidate", lambda node: node.durable_index),
    "answered-before-commit": (Replica, "submit", take_loss_for_success),
    "answered-for-other-entry": (Replica, "submit", take_loss_for_success),
    "wrong-content": (StateMachine, "_execute", skip_some_writes),
    "stale-read": (StateMachine, "_execute", skip_some_writes),
}


@pytest.mark.long
@pytest.mark.parametrize("kind", BUGS)
def test_a_bug_that_no_mutant_has_breaks_its_rule_first(kind, monkeypatch):
    monkeypatch.setattr(*BUGS[kind])
    assert kind in first_kinds()


def write_behind(replica, now_ns, kind, command, done, submit=Replica.submit):
    """Answer every other write at once, and propose it only after the next one."""
    if kind is not EntryKind.COMMAND or replica.node.state is not State.LEADER or b'"cas"' in command:
        submit(replica, now_ns, kind, command, done)
    elif held := vars(replica).pop("held", None):
        submit(replica, now_ns, kind, command, done)
        submit(replica, now_ns, kind, held, lambda outcome: None)
    else:
        replica.held = command
        replica._answer(done, SUCCESS)


@pytest.mark.long
def test_the_order_of_writes_comes_first_where_commits_cannot_be_counted(monkeypatch):
    monkeypatch.setattr(Replica, "submit", write_behind)
    assert "real-time-order" in first_kinds(fixed_members=False)


def test_each_rule_has_a_broken_program():
    kinds = {*(kind for _, kind in MUTANTS), *BUGS, "two-leaders", "real-time-order"}
    assert kinds == set(LESSONS)
