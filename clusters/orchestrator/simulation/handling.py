"""Checks the state changes and the promises in each message that a simulated node handles or sends.

A read round is a numbered round of heartbeats. By answering it, a majority confirms that the leader still leads, so
that the leader may answer the reads that arrived before the round.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from crosswind.clusters.orchestrator.simulation.watching import Watched, Watching
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind.system.orchestrator.raft.node import RaftNode
from crosswind.system.orchestrator.raft.roles import State


@dataclass(slots=True)
class _Tenure:
    """The replies that a leader has received from its followers in one term.

    boot, term:   the boot and the term in which the node leads
    acknowledged: {follower: the last entry that it has acknowledged}
    matches:      {follower: the leader's match index for it}
    confirmed:    {follower: the newest read round that it has confirmed}
    rounds:       (send time of the first message, round number) for each read round
    """

    boot: int
    term: int
    acknowledged: dict[str, int] = field(default_factory=dict)
    matches: dict[str, int] = field(default_factory=dict)
    confirmed: dict[str, int] = field(default_factory=dict)
    rounds: list[tuple[int, int]] = field(default_factory=list)


class Handling:
    """Checks the messages that one node handles and sends.

    patience_ns: the node's shortest election timeout
    """

    def __init__(self, node: Watched, watching: Watching, patience_ns: int) -> None:
        self._node = node
        self._watching = watching
        self._election_min_ns = patience_ns
        self._quorum = len(node.nodes) // 2 + 1
        # Set while the node handles a message of an earlier term: its state before, which must not change.
        self._state_before_stale_message: tuple[object, ...] | None = None
        # Set while the node handles a vote request: when its next election was due before.
        self._election_due_before_ns: int | None = None
        # (boot, when it last heard from a leader, on the node's own clock).
        self._leader_heard: tuple[int, int] = (0, 0)
        # {(candidate, term): whether the node had a leader each time that the candidate asked for a pre-vote}
        self._must_refuse_pre_vote: dict[tuple[str, int], bool] = {}
        # {(leader, term): its newest read round that the node has heard of}
        self._heard_rounds: dict[tuple[str, int], int] = {}
        # The last term that the node led.
        self._tenure = _Tenure(0, 0)

    def begins(self, src: str, message: Message) -> None:
        """Record the node's state and what a message tells it, before it handles the message from `src`.

        `ends` and `sends` later compare the node's reaction with these records.
        """
        core = self._core
        if core is None:
            return
        is_stale = message.term < core.current_term
        self._state_before_stale_message = _protected_state(core, src) if is_stale else None
        self._election_due_before_ns = None

        if isinstance(message, AppendEntriesReply):
            # Record what a follower confirms to this leader. A tenure is the node's leadership of one term.
            if message.term == core.current_term and core.state is State.LEADER:
                tenure = self._tenure_of(message.term)
                tenure.confirmed[src] = max(message.round, tenure.confirmed.get(src, 0))
                if message.success:
                    tenure.acknowledged[src] = max(message.match_index, tenure.acknowledged.get(src, 0))
        elif isinstance(message, RequestVote):
            # A request for a vote may postpone the node's own election only if the node grants it.
            if core.state is not State.LEADER:
                self._election_due_before_ns = core.election_due_ns
            if message.pre_vote:
                # A node that hears from a leader must refuse a pre-vote. A candidate may ask several times, and a reply
                # does not show which request it answers. So we require a refusal only if the node had a leader at
                # every request of this election.
                election = src, message.term
                had_leader_so_far = self._must_refuse_pre_vote.get(election, True)
                self._must_refuse_pre_vote[election] = had_leader_so_far and self._hears_leader(core)
        elif isinstance(message, (AppendEntries, InstallSnapshot)) and not is_stale:
            # The node hears from a current leader. Record when, and the newest read round of that leader.
            self._leader_heard = self._node.boot, self._node.local_ns()
            if isinstance(message, AppendEntries):
                leadership = src, message.term
                self._heard_rounds[leadership] = max(message.round, self._heard_rounds.get(leadership, 0))

    def ends(self, src: str, message: Message) -> None:
        """Check what the message has changed, once the node has handled it."""
        core = self._core
        if core is None:
            return
        term = core.current_term
        # A node must adopt any newer term that it sees. The term of a pre-vote is an exception, because it is only
        # proposed, and perhaps no node has entered it.
        if message.term > term and not _is_hypothetical(message):
            self._report("term-ignored", f"stays in term {term} after a message of term {message.term}")

        state_before = self._state_before_stale_message
        obeyed_stale_message = state_before is not None and state_before != _protected_state(core, src)
        moved_election = (
            self._election_due_before_ns is not None and self._election_due_before_ns != core.election_due_ns
        )
        if obeyed_stale_message:
            self._report(
                "old-message-obeyed",
                f"a message of term {message.term} from {src} changes its state, though it is in term {term}",
                is_sentence=True,
            )
        elif moved_election and not _has_voted(core, src, message):
            self._report(
                "election-postponed",
                f"waits longer for its next election after it refused to vote for {src}; only its leader, or"
                " a vote that it grants, may postpone it (Raft, 5.2)",
            )

        if isinstance(message, AppendEntriesReply) and core.state is State.LEADER:
            self._check_match(self._tenure_of(term), src, core.progress[src].match_index)

    def sends(self, to: str, message: Message) -> None:
        """Check the read round number or the pre-vote in an outgoing message."""
        if isinstance(message, AppendEntries):
            core = self._core
            if core is None or core.state is not State.LEADER or core.current_term != message.term:
                return
            # Record when each read round is first sent. `rounds` holds (send time, round number), oldest first.
            rounds = self._tenure_of(message.term).rounds
            is_new_round = not rounds or rounds[-1][1] < message.round
            if is_new_round:
                rounds.append((self._node.loop.now_ns, message.round))
        elif isinstance(message, AppendEntriesReply):
            # A follower may confirm only a round of which it has heard.
            heard_round = self._heard_rounds.get((to, message.term), 0)
            if message.round > heard_round:
                self._report(
                    "round-differs",
                    f"confirms read round {message.round} to {to} in term {message.term}, in which it has"
                    f" heard only of {heard_round}",
                )
        elif isinstance(message, RequestVoteReply) and message.pre_vote and message.vote_granted:
            # Record the granted pre-vote. A node that still hears from a leader must not grant one.
            self._watching.supports(self._node.name, message.term, to)
            if self._must_refuse_pre_vote.get((to, message.term), False):
                self._report(
                    "needless-pre-vote",
                    f"supports an election of {to} in term {message.term}, though it heard from a leader"
                    " less than its shortest election timeout ago",
                )

    def answers_read(self, asked_ns: int) -> None:
        """Check that a majority has confirmed the leader after the read arrived (Ongaro's dissertation, 6.4)."""
        tenure = self._tenure
        # Only a round that was sent after the read arrived can confirm it.
        first_round = next((number for sent_ns, number in tenure.rounds if sent_ns >= asked_ns), None)
        confirming_count = 1  # The leader counts itself.
        if first_round is not None:
            confirming_count += sum(number >= first_round for number in tenure.confirmed.values())
        if confirming_count < self._quorum:
            self._report(
                "read-unconfirmed",
                f"answers a read, though only {confirming_count} of {len(self._node.nodes)} nodes have"
                " confirmed since the read began that it leads",
            )

    @property
    def _core(self) -> RaftNode | None:
        replica = self._node.replica
        return replica.node if replica is not None else None

    def _tenure_of(self, term: int) -> _Tenure:
        if (self._tenure.boot, self._tenure.term) != (self._node.boot, term):
            self._tenure = _Tenure(self._node.boot, term)
        return self._tenure

    def _hears_leader(self, core: RaftNode) -> bool:
        boot, heard_ns = self._leader_heard
        heard_lately = boot == self._node.boot and self._node.local_ns() - heard_ns < self._election_min_ns
        return core.state is State.LEADER or heard_lately

    def _check_match(self, tenure: _Tenure, follower: str, match_index: int) -> None:
        """Check the leader's match index for a follower: the last entry that it believes the follower has."""
        previous_index = tenure.matches.get(follower, 0)
        acknowledged = tenure.acknowledged.get(follower, 0)
        tenure.matches[follower] = match_index
        if match_index < previous_index:
            message = (
                f"as the leader it takes {follower} to have {match_index} entries,"
                f" after it knew of {previous_index}"
            )
            self._report("match-fell", message, is_sentence=True)
        elif match_index > acknowledged:
            self._report(
                "match-unheard",
                f"as the leader of term {tenure.term} it takes {follower} to have its entries up to {match_index}, but"
                f" {follower} has acknowledged only {acknowledged} in that term",
                is_sentence=True,
            )

    def _report(self, kind: str, message: str, *, is_sentence: bool = False) -> None:
        self._watching.object(kind, message, self._node.loop.now_ns, self._node.name, is_sentence=is_sentence)


def _protected_state(core: RaftNode, src: str) -> tuple[object, ...]:
    """Return the parts of the node's state that must not change when a message from an earlier term arrives."""
    return (
        core.state,
        core.current_term,
        core.voted_for,
        core.commit_index,
        core.log.last_index,
        core.log.last_term,
        core.progress[src].match_index if core.state is State.LEADER else core.election_due_ns,
        len(core.ballot.granted) if core.ballot is not None else 0,
    )


def _has_voted(core: RaftNode, candidate: str, message: Message) -> bool:
    """Return whether the node has granted the vote that this message asks for."""
    asks_for_real_vote = isinstance(message, RequestVote) and not message.pre_vote
    return asks_for_real_vote and (core.current_term, core.voted_for) == (message.term, candidate)


def _is_hypothetical(message: Message) -> bool:
    """Return whether a message asks for or grants a pre-vote. Its term may be one that no node has entered."""
    if isinstance(message, RequestVoteReply):
        return message.pre_vote and message.vote_granted
    return isinstance(message, RequestVote) and message.pre_vote
