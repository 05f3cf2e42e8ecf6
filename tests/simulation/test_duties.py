"""What a simulated node must do by itself (clusters/orchestrator/simulation/duties.py), shown by planted bugs."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import repeat
from typing import Any

import pytest

from crosswind.harness.planning.plan import Plan
from crosswind.harness.search.probe import probe
from crosswind.system.orchestrator.control_plane import state_machine
from crosswind.system.orchestrator.control_plane.replica import Replica
from crosswind.system.orchestrator.control_plane.requests import Requests
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.control_plane.wal import Wal
from crosswind.system.orchestrator.pb.worker_pb2 import HeartbeatResponse
from crosswind.system.orchestrator.raft.log import EntryKind
from crosswind.system.orchestrator.raft.messages import RequestVote
from crosswind.system.orchestrator.raft.node import RaftNode, State
from crosswind.system.orchestrator.raft.records import Recovered
from crosswind.system.orchestrator.worker import agent

pytestmark = pytest.mark.slow

Method = Callable[..., Any]
LATER_NS = 3_600_000_000_000


def skips_late_candidates(right: Method) -> Method:
    def on_request_vote(self: RaftNode, now_ns: int, src: str, message: Any) -> None:
        if message.term >= self.current_term:
            right(self, now_ns, src, message)

    return on_request_vote


def sends_a_snapshot_once(right: Method) -> Method:
    def broadcast_heartbeat(self: RaftNode, now_ns: int) -> None:
        for progress in self.progress.values():
            progress.snapshot_due_ns *= LATER_NS
        right(self, now_ns)

    return broadcast_heartbeat


def sends_a_snapshot_always(right: Method) -> Method:
    def broadcast_heartbeat(self: RaftNode, now_ns: int) -> None:
        for progress in self.progress.values():
            progress.snapshot_due_ns = 0
        right(self, now_ns)

    return broadcast_heartbeat


def stands_no_more(right: Method) -> Method:
    """After it has led."""

    def become_follower(self: RaftNode, *args: Any) -> None:
        has_led = self.state is State.LEADER
        right(self, *args)
        if has_led:
            self.election_due_ns += LATER_NS

    return become_follower


def waits_for_late_votes(right: Method) -> Method:
    """Instead of asking again."""

    def start_pre_vote(self: RaftNode, now_ns: int) -> None:
        if self.ballot is None:
            right(self, now_ns)
        else:
            self.reset_election_timer(now_ns)

    return start_pre_vote


def hears_of_commits_with_entries(right: Method) -> Method:
    return lambda self, message: right(self, message) if message.entries else self.commit_index


def needs_one_more(right: Method) -> Method:
    return lambda self, own, others: sorted([own, *others])[0]


def ignores_the_window(right: Method) -> Method:
    def replicate(self: RaftNode) -> None:
        config = self.config
        self.config = replace(self.config, max_inflight=1_000)
        right(self)
        self.config = config

    return replicate


def states_its_own_term(right: Method) -> Method:
    """As that of its last entry."""

    def _open_ballot(self: RaftNode, term: int, pre_vote: bool) -> None:
        right(self, term, pre_vote)
        for outgoing in self.outputs.messages:
            if isinstance(outgoing.message, RequestVote):
                outgoing.message.last_log_term = self.current_term

    return _open_ballot


def refuses_after_a_snapshot(right: Method) -> Method:
    return lambda self, index, term: self.log.term_at(index) == term


def trusts_its_leader_for_long(right: Method) -> Method:
    return lambda self, now_ns: right(self, now_ns - LATER_NS if self.heard_leader_ns else now_ns)


def drops_what_is_not_committed(right: Method) -> Method:
    """When it is deposed."""

    def become_follower(self: RaftNode, *args: Any) -> None:
        has_led = self.state is State.LEADER
        right(self, *args)
        if has_led and self.log.last_index > self.commit_index:
            self.truncate_from(self.commit_index + 1)

    return become_follower


def stays_a_candidate(right: Method) -> Method:
    def become_follower(self: RaftNode, now_ns: int, term: int, leader_id: str | None = None) -> None:
        if self.state is not State.CANDIDATE or term > self.current_term:
            right(self, now_ns, term, leader_id)

    return become_follower


def ticks_always(right: Method) -> Method:
    def on_time(self: Replica, now_ns: int) -> None:
        right(self, now_ns)
        if self.node.state is State.LEADER:
            self.node.propose(now_ns, EntryKind.COMMAND, state_machine.TICK)

    return on_time


def never_ticks(right: Method) -> Method:
    return lambda self, now_ns: self.node.on_time(now_ns)


def remembers_everything(right: Method) -> Method:
    def _apply(self: Replica, entry: Any) -> None:
        right(self, entry)
        vars(self).setdefault("applied", []).append(entry)

    return _apply


def syncs_nothing(right: Method) -> Method:
    return lambda self, length_bytes: self._store_synced(length_bytes)


def keeps_the_last_piece(right: Method) -> Method:
    """Of a long list in a snapshot."""

    def restore(self: StateMachine, data: bytes) -> None:
        right(self, data)
        self.lists = {key: values[-1 - (len(values) - 1) % 1000 :] for key, values in self.lists.items()}

    return restore


def settles_in_memory_only(right: Method) -> Method:
    def settle(self: Recovered) -> None:
        right(self)

    return settle


def keeps_nothing_for_a_new_snapshot(right: Method) -> Method:
    return lambda self, index: index


def counts_late_votes(right: Method) -> Method:
    def on_request_vote_reply(self: RaftNode, now_ns: int, src: str, message: Any) -> None:
        term = self.ballot.term if self.ballot is not None else message.term
        right(self, now_ns, src, replace(message, term=term))

    return on_request_vote_reply


def takes_all_for_durable(right: Method) -> Method:
    """After each sync."""

    def note_durable(self: RaftNode, mark: int) -> None:
        right(self, mark)
        self.durable_index = self.log.last_index

    return note_durable


def installs_longer_snapshots_only(right: Method) -> Method:
    return lambda self, snapshot: snapshot.index > self.log.last_index


def goes_back_one_by_one(right: Method) -> Method:
    """When the logs differ."""
    return lambda self, message: replace(right(self, message), conflict_index=message.prev_log_index)


def acknowledges_what_is_committed(right: Method) -> Method:
    return lambda self, message: min(right(self, message), self.commit_index)


def promises_before_it_syncs(right: Method) -> Method:
    def sync(self: Wal, length_bytes: int) -> None:
        self._store_synced(length_bytes)
        right(self, length_bytes)

    return sync


def reports_before_it_syncs(right: Method) -> Method:
    def _run(self: Wal, on_durable: Callable[[int], None], _: Any) -> None:
        while self._wait():
            on_durable(self.write_queued())
            self.sync(self.length_bytes)

    return _run


def answers_at_once(right: Method) -> Method:
    return lambda self, done, outcome: done(outcome)


def shows_what_is_in_memory(right: Method) -> Method:
    return lambda self: replace(right(self), last_log_index=self.node.log.last_index)


def confirms_reads_late(right: Method) -> Method:
    """Only after one more entry."""

    def _serve_reads(self: Replica) -> None:
        if self._confirmed_reads[0][0] < self.applied_index:
            right(self)

    return _serve_reads


def always_leads(right: Method) -> Method:
    return lambda self, worker: HeartbeatResponse(known=True)


@pytest.mark.parametrize(
    ("owner", "method", "wrong", "kind", "seed"),
    [
        (RaftNode, "on_request_vote", skips_late_candidates, "unanswered", 5),
        (RaftNode, "broadcast_heartbeat", sends_a_snapshot_once, "left-behind", 5),
        (RaftNode, "broadcast_heartbeat", sends_a_snapshot_always, "message-storm", 5),
        (RaftNode, "become_follower", stands_no_more, "no-election", 4),
        (RaftNode, "hears_leader", trusts_its_leader_for_long, "vote-refused", 1),
        (RaftNode, "become_follower", drops_what_is_not_committed, "entries-lost", 3),
        (RaftNode, "start_pre_vote", waits_for_late_votes, "no-election", 2),
        (RaftNode, "follower_commit", hears_of_commits_with_entries, "commit-late", 1),
        (RaftNode, "reached_by_quorum", needs_one_more, "commit-late", 1),
        (RaftNode, "replicate", ignores_the_window, "sent-too-much", 1),
        (RaftNode, "_open_ballot", states_its_own_term, "false-claim", 1),
        (RaftNode, "log_matches_at", refuses_after_a_snapshot, "append-refused", 3),
        (RaftNode, "become_follower", stays_a_candidate, "leader-ignored", 1),
        (RaftNode, "on_request_vote_reply", counts_late_votes, "old-message-obeyed", 23),
        (RaftNode, "_compaction_limit", keeps_nothing_for_a_new_snapshot, "left-behind", 5),
        (Recovered, "settle", settles_in_memory_only, "bad-restart", 3),
        (RaftNode, "note_durable", takes_all_for_durable, "entries-not-durable", 1),
        (RaftNode, "needs", installs_longer_snapshots_only, "snapshot-ignored", 24),
        (RaftNode, "_refusal", goes_back_one_by_one, "false-claim", 1),
        (RaftNode, "acknowledged", acknowledges_what_is_committed, "false-claim", 1),
        (Wal, "sync", promises_before_it_syncs, "not-synced", 1),
        (Wal, "_run", reports_before_it_syncs, "not-synced", 1),
        (Replica, "_answer", answers_at_once, "untold", 2),
        (Replica, "status", shows_what_is_in_memory, "status-differs", 1),
        (Replica, "_serve_reads", confirms_reads_late, "unanswered", 2),
        (Requests, "_heartbeat", always_leads, "wrong-answer", 8),
        (Replica, "on_time", ticks_always, "wrong-ticks", 1),
        (Replica, "on_time", never_ticks, "wrong-ticks", 5),
        (Replica, "_apply", remembers_everything, "memory-leak", 4),
        (Wal, "sync", syncs_nothing, "not-synced", 1),
        (StateMachine, "restore", keeps_the_last_piece, "state-differs", 16),
    ],
)
def test_a_node_that_neglects_a_duty_is_found(
    monkeypatch: pytest.MonkeyPatch,
    owner: type,
    method: str,
    wrong: Callable[[Method], Method],
    kind: str,
    seed: int,
) -> None:
    """From the seed on, which is one that shows it soon."""
    monkeypatch.setattr(owner, method, wrong(getattr(owner, method)))
    seeds = range(seed, seed + 20)
    plans = (Plan("append", ("swarm",), seed, "simulator", rate=8.0, concurrency=5) for seed in seeds)
    found = next(findings for plan in plans if (findings := probe(plan).findings))
    assert found[0].kind == kind, found[0]


def test_a_worker_that_gives_up_for_long_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agent, "retry_delays_s", lambda _: repeat(30.0))
    plans = (Plan("append", ("swarm",), seed, "simulator", rate=8.0, concurrency=5) for seed in range(8, 20))
    found = next(findings for plan in plans if (findings := probe(plan).findings))
    assert found[0].kind == "silent-worker", found[0]


@pytest.mark.parametrize(
    ("workload", "seed"),
    [
        # The disk was slow, and the log had grown when a request for votes left the node.
        ("register", 802297),
        # The same, and no message had come in between.
        ("register", 130957),
        # A leader's snapshot had to wait, since the node had just saved its own.
        ("append", 86548),
    ],
)
def test_a_node_that_is_only_late_neglects_nothing(workload: str, seed: int) -> None:
    assert not probe(Plan(workload, ("swarm",), seed, "simulator", rate=8.0, concurrency=5)).findings
