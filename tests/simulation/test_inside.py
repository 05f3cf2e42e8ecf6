"""What watches a simulated cluster from inside, shown by planted bugs. What it is told is told by hand in
tests/checkers/raft/test_watchdog.py."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest

from crosswind.checkers.raft.watchdog import Watchdog
from crosswind.clusters.orchestrator.simulation.checks import Checks
from crosswind.clusters.orchestrator.simulation.knobs import Knobs
from crosswind.clusters.orchestrator.simulation.node import SimNode
from crosswind.clusters.orchestrator.simulation.probes import Probes
from crosswind.harness import simulation
from crosswind.harness.planning.plan import Plan
from crosswind.harness.search.probe import probe
from crosswind.system.orchestrator.client import Client
from crosswind.system.orchestrator.control_plane.replica import Replica
from crosswind.system.orchestrator.raft.messages import AppendEntries, AppendEntriesReply, RequestVote
from crosswind.system.orchestrator.raft.node import RaftNode, State
from crosswind.system.orchestrator.raft.roles import Ballot
from tests.checkers.raft.story import A, B, C

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("mutant", "kind", "workload"),
    [
        ("leads-alone", "leads-alone", "append"),
        ("any-log", "vote-for-less", "append"),
        ("local-reads", "read-unconfirmed", "append"),
        ("fixed-timeout", "same-timeout", "append"),
        ("strict-vote", "vote-refused", "register"),
    ],
)
def test_a_node_is_asked_and_gives_itself_away(mutant: str, kind: str, workload: str) -> None:
    for seed in range(1, 20):
        plan = Plan(workload, ("swarm",), seed, "simulator", rate=8.0, concurrency=5)
        if kind in probe(replace(plan, mutant=mutant)).kinds:
            assert probe(plan).kinds == frozenset()
            return
    pytest.fail("it did not in 19 seeds")


@pytest.mark.parametrize("method", ["on_append_entries", "on_request_vote"])
def test_who_does_not_wait_for_a_leader_gives_itself_away(
    monkeypatch: pytest.MonkeyPatch, method: str
) -> None:
    right: Callable[..., None] = getattr(RaftNode, method)

    def impatient(self: RaftNode, *heard: Any) -> None:
        due_ns = self.election_due_ns
        right(self, *heard)
        self.election_due_ns = due_ns

    monkeypatch.setattr(RaftNode, method, impatient)
    plans = (Plan("append", ("swarm",), seed, "simulator", rate=8.0, concurrency=5) for seed in range(1, 30))
    assert any("needless-election" in probe(plan).kinds for plan in plans)


def test_who_steps_down_although_it_is_heard_gives_itself_away(monkeypatch: pytest.MonkeyPatch) -> None:
    right = RaftNode.check_quorum

    def hears_nobody(self: RaftNode, now_ns: int) -> None:
        for progress in self.progress.values():
            progress.answered = False
        right(self, now_ns)

    monkeypatch.setattr(RaftNode, "check_quorum", hears_nobody)
    (first, *_) = probe(Plan("append", ("none",), 1, "simulator")).findings
    assert first.kind == "needless-step-down"


def test_who_has_stepped_down_leads_no_more_though_its_disk_is_late_to_say_so() -> None:
    """The seed that showed it: while the node's syncs took a second, its event log still had it lead."""
    found = probe(Plan("append", ("swarm",), 22384, "simulator", rate=8.0, concurrency=5))
    assert not found.findings
    for state, complaints in ((State.LEADER, 1), (State.FOLLOWER, 0)):
        probes, _, objected = probed(state=state, led_since_ns=1)
        probes.timer_fired()
        assert objected == ["leads-alone"] * complaints


def test_whoever_stood_before_it_gave_away_its_vote_was_not_impatient() -> None:
    """Seed 65690: what it asked for first left it no sooner than its vote for another."""
    probes, node, objected = probed(ballot=Ballot(4, True, set()))
    probes.timer_fired()
    probes.heard(B, AppendEntries(3, B, 0, 0, (), 0, 0))
    probes.timer_fired()
    assert not objected
    node.replica.node.ballot = Ballot(4, True, set())
    probes.timer_fired()
    assert objected == ["needless-election"]


on_append_entries = RaftNode.on_append_entries
on_request_vote = RaftNode.on_request_vote
on_append_entries_reply = RaftNode.on_append_entries_reply
become_leader = RaftNode.become_leader
refusal = RaftNode._refusal
rewrite = RaftNode._rewrite
broadcast_heartbeat = RaftNode.broadcast_heartbeat


def obeys_old_leaders(self: RaftNode, now_ns: int, src: str, message: AppendEntries) -> None:
    self.reset_election_timer(now_ns)
    on_append_entries(self, now_ns, src, message)


def waits_after_a_refusal(self: RaftNode, now_ns: int, src: str, message: RequestVote) -> None:
    on_request_vote(self, now_ns, src, message)
    self.reset_election_timer(now_ns)


def confirms_old_rounds(self: RaftNode, message: AppendEntries) -> AppendEntriesReply:
    return replace(refusal(self, message), round=message.round)


def trusts_its_own_sending(self: RaftNode, now_ns: int, src: str, message: AppendEntriesReply) -> None:
    on_append_entries_reply(self, now_ns, src, message)
    if self.state is State.LEADER:
        self.progress[src].match_index = self.progress[src].next_index - 1


def begins_with_nothing(self: RaftNode, now_ns: int) -> None:
    """Without an entry of its own term."""
    become_leader(self, now_ns)
    self.truncate_from(self.log.last_index)


def is_silent_for_long(self: RaftNode, now_ns: int) -> None:
    broadcast_heartbeat(self, now_ns)
    self.heartbeat_due_ns = now_ns + self.config.election_max_ns


def loses_the_last_entry(self: RaftNode) -> None:
    """As it writes its log anew."""
    rewrite(self)
    record: Any = self.outputs.records[-1]
    self.outputs.records[-1] = replace(record, entries=record.entries[:-1])


@pytest.mark.parametrize(
    ("method", "wrong", "kind"),
    [
        ("broadcast_heartbeat", is_silent_for_long, "silent-leader"),
        ("_rewrite", loses_the_last_entry, "entries-lost"),
        ("compact", lambda self, index: None, "log-grows"),
        ("on_append_entries", obeys_old_leaders, "old-message-obeyed"),
        ("on_request_vote", waits_after_a_refusal, "election-postponed"),
        ("_refusal", confirms_old_rounds, "round-differs"),
        ("on_append_entries_reply", trusts_its_own_sending, "match-unheard"),
        ("become_leader", begins_with_nothing, "no-own-entry"),
        ("confirmed_round", lambda self: self.round, "read-unconfirmed"),
    ],
)
def test_a_node_gives_itself_away_as_it_handles_a_message(
    monkeypatch: pytest.MonkeyPatch, method: str, wrong: Any, kind: str
) -> None:
    monkeypatch.setattr(RaftNode, method, wrong)
    plans = (Plan("append", ("swarm",), seed, "simulator", rate=8.0, concurrency=5) for seed in range(1, 20))
    found = next(kinds for plan in plans if (kinds := probe(plan).kinds))
    assert kind in found


def probed(
    state: State = State.FOLLOWER, led_since_ns: int | None = None, ballot: Ballot | None = None
) -> tuple[Probes, Any, list[str]]:
    """(what watches a node of three, the node, the kinds of what it objects to)."""
    objected: list[str] = []
    watching: Any = SimpleNamespace(
        object=lambda kind, *_: objected.append(kind),
        is_deposed=lambda _: False,
        waits=lambda *_: None,
    )
    core = SimpleNamespace(state=state, current_term=3, ballot=ballot, election_due_ns=9_500_000_000)
    node: Any = SimpleNamespace(
        name=A,
        boot=1,
        nodes=(A, B, C),
        loop=SimpleNamespace(now_ns=9_000_000_000),
        local_ns=lambda: 9_000_000_000,
        led_since_ns=led_since_ns,
        replica=SimpleNamespace(node=core),
    )
    return Probes(node, watching, (300, 600), lambda *_: None), node, objected


@pytest.mark.parametrize("left_out", ["apply", "commit"])
def test_who_tells_less_than_it_does_gives_itself_away(
    monkeypatch: pytest.MonkeyPatch, left_out: str
) -> None:
    right = SimNode.write

    def silent(self: SimNode, event: str, **fields: Any) -> None:
        if event != left_out:
            right(self, event, **fields)

    monkeypatch.setattr(SimNode, "write", silent)
    assert "untold" in probe(Plan("append", ("none",), 1, "simulator")).kinds


def says_nothing(self: Replica) -> None:
    """Of what it was asked while it led."""


def says_everything_twice(self: Replica, done: Callable[[Any], None], outcome: Any) -> None:
    self._answers += [(done, outcome), (done, outcome)]


@pytest.mark.parametrize(
    ("method", "wrong", "kind", "shell"),
    [
        ("_give_up_lost_tenure", says_nothing, "unanswered", False),
        ("_give_up_lost_tenure", says_nothing, "unanswered", True),
        ("_answer", says_everything_twice, "answered-twice", False),
    ],
)
def test_every_request_is_answered_once(
    monkeypatch: pytest.MonkeyPatch, method: str, wrong: Any, kind: str, shell: bool
) -> None:
    """Whose clients would not notice, since they ask another after a while."""
    plan = Plan("append", ("partition",), 1, "simulator")
    monkeypatch.setattr(Replica, method, wrong)
    tuned = replace(simulation.tuning(plan), knobs=Knobs(shell=shell))
    assert kind in probe(plan, tuning=tuned, to_the_end=True).kinds


def test_a_run_in_which_time_stands_still_comes_to_an_end(monkeypatch: pytest.MonkeyPatch) -> None:
    right = RaftNode.start_pre_vote
    times = count()

    def again_at_once(self: RaftNode, now_ns: int) -> None:
        right(self, now_ns)
        self.election_due_ns = now_ns - next(times)

    monkeypatch.setattr(RaftNode, "start_pre_vote", again_at_once)
    monkeypatch.setattr("crosswind.clusters.machine.loop.MOST_EVENTS", 5_000)
    (finding,) = probe(Plan("append", ("none",), 1, "simulator")).findings
    assert (finding.by, finding.kind) == ("progress", "no-end")
    assert "stuck in a loop" in finding.message


@pytest.mark.parametrize("owner", [RaftNode, Client])
def test_an_endless_loop_comes_to_an_end(monkeypatch: pytest.MonkeyPatch, owner: type) -> None:
    """In a node, which ends by it, and in a client."""

    def endless(*_: Any, **__: Any) -> None:
        while True:
            pass

    monkeypatch.setattr(owner, "start_pre_vote" if owner is RaftNode else "_command", endless)
    monkeypatch.setattr(simulation, "ENDLESS_S", 0.2)
    findings = probe(Plan("append", ("none",), 1, "simulator")).findings
    assert any("stuck in a loop" in finding.message for finding in findings), findings


def test_whoever_is_answered_or_cut_off_by_a_crash_no_longer_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    told: list[str] = []
    for method in ("asked", "answered"):
        monkeypatch.setattr(Watchdog, method, lambda *_, method=method: told.append(method))
    found = probe(Plan("register", ("kill",), 7, "simulator"))
    assert not found.findings
    assert told.count("asked") == told.count("answered") > 300


def test_a_run_that_is_stopped_in_the_middle_does_not_blame_nodes_for_what_is_pending(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Every violation would have a consequence of its own."""

    def looks(self: Checks) -> None:
        if self._node._unanswered:
            self.object("cause", "")

    monkeypatch.setattr(Checks, "looks", looks)
    monkeypatch.setattr("crosswind.checkers.raft.watchdog.PATIENCE_NS", 0)
    assert probe(Plan("append", ("none",), 1, "simulator")).kinds == {"cause"}
