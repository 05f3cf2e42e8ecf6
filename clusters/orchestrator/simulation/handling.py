"""Checks the state changes and the promises in each message that a simulated node handles or sends."""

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
        self._patience_ns = patience_ns
        self._quorum = len(node.nodes) // 2 + 1
        # What the message that is being handled must not change: the whole state, or only the next election.
        self._state: tuple[object, ...] | None = None
        self._due_ns: int | None = None
        # (boot, when it last heard from a leader, on the node's own clock).
        self._led: tuple[int, int] = (0, 0)
        # {(candidate, term): whether the node heard from a leader whenever the candidate asked for a pre-vote}
        self._content: dict[tuple[str, int], bool] = {}
        # {(leader, term): its newest read round that the node has heard of}
        self._rounds: dict[tuple[str, int], int] = {}
        # The last term that the node led.
        self._tenure = _Tenure(0, 0)

    def begins(self, src: str, message: Message) -> None:
        """Note a message before the node handles it."""
        core = self._core
        if core is None:
            return
        self._state = _state(core, src) if message.term < core.current_term else None
        self._due_ns = None
        if isinstance(message, AppendEntriesReply):
            if message.term == core.current_term and core.state is State.LEADER:
                of = self._tenure_of(message.term)
                of.confirmed[src] = max(message.round, of.confirmed.get(src, 0))
                if message.success:
                    of.acknowledged[src] = max(message.match_index, of.acknowledged.get(src, 0))
        elif isinstance(message, RequestVote):
            if core.state is not State.LEADER:
                self._due_ns = core.election_due_ns
            if message.pre_vote:
                asked = src, message.term
                self._content[asked] = self._content.get(asked, True) and self._hears_leader(core)
        elif isinstance(message, (AppendEntries, InstallSnapshot)) and message.term >= core.current_term:
            self._led = self._node.boot, self._node.local_ns()
            if isinstance(message, AppendEntries):
                led = src, message.term
                self._rounds[led] = max(message.round, self._rounds.get(led, 0))

    def ends(self, src: str, message: Message) -> None:
        """Check what the message has changed, once the node has handled it."""
        core = self._core
        if core is None:
            return
        term = core.current_term
        if message.term > term and not _is_hypothetical(message):
            self._object("term-ignored", f"it stays in term {term} after a message of term {message.term}")
        if self._state is not None and self._state != _state(core, src):
            self._object(
                "old-message-obeyed",
                f"a message of term {message.term} from {src} changes its state, though it is in term {term}",
            )
        elif self._due_ns not in (None, core.election_due_ns) and not _has_voted(core, src, message):
            self._object(
                "election-postponed",
                f"it waits longer for its next election after it refused to vote for {src}; only its leader, or"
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
            rounds = self._tenure_of(message.term).rounds
            if not rounds or rounds[-1][1] < message.round:
                rounds.append((self._node.loop.now_ns, message.round))
        elif isinstance(message, AppendEntriesReply):
            heard = self._rounds.get((to, message.term), 0)
            if message.round > heard:
                self._object(
                    "round-differs",
                    f"it confirms read round {message.round} to {to} in term {message.term}, in which it has"
                    f" heard only of {heard}",
                )
        elif isinstance(message, RequestVoteReply) and message.pre_vote and message.vote_granted:
            self._watching.supports(self._node.name, message.term, to)
            if self._content.get((to, message.term), False):
                self._object(
                    "needless-pre-vote",
                    f"it supports an election of {to} in term {message.term}, though it heard from a leader"
                    " less than its shortest election timeout ago",
                )

    def answers_read(self, asked_ns: int) -> None:
        """Check that a majority has confirmed the leader after the read arrived (Ongaro's dissertation, 6.4)."""
        of = self._tenure
        since = next((number for sent_ns, number in of.rounds if sent_ns >= asked_ns), None)
        by = [peer for peer, number in of.confirmed.items() if since is not None and number >= since]
        if len(by) + 1 < self._quorum:
            self._object(
                "read-unconfirmed",
                f"it answers a read, though only {len(by) + 1} of {len(self._node.nodes)} nodes have"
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
        boot, led_ns = self._led
        lately = boot == self._node.boot and self._node.local_ns() - led_ns < self._patience_ns
        return core.state is State.LEADER or lately

    def _check_match(self, of: _Tenure, follower: str, match: int) -> None:
        """Check the leader's match index for a follower: the last entry that it believes the follower has."""
        before = of.matches.get(follower, 0)
        acknowledged = of.acknowledged.get(follower, 0)
        of.matches[follower] = match
        if match < before:
            message = f"as the leader it takes {follower} to have {match} entries, after it knew of {before}"
            self._object("match-fell", message)
        elif match > acknowledged:
            self._object(
                "match-unheard",
                f"as the leader of term {of.term} it takes {follower} to have its entries up to {match}, but"
                f" {follower} has acknowledged only {acknowledged} in that term",
            )

    def _object(self, kind: str, message: str) -> None:
        self._watching.object(kind, message, self._node.loop.now_ns, self._node.name)


def _state(core: RaftNode, src: str) -> tuple[object, ...]:
    """Return the parts of the node's state that must not change when a message from an earlier term arrives."""
    log = core.log
    leads = core.state is State.LEADER
    return (
        *(core.state, core.current_term, core.voted_for, core.commit_index, log.last_index, log.last_term),
        core.progress[src].match_index if leads else core.election_due_ns,
        len(core.ballot.granted) if core.ballot is not None else 0,
    )


def _has_voted(core: RaftNode, candidate: str, message: Message) -> bool:
    """Return whether the node has granted the vote that this message asks for."""
    is_earnest = isinstance(message, RequestVote) and not message.pre_vote
    return is_earnest and (core.current_term, core.voted_for) == (message.term, candidate)


def _is_hypothetical(message: Message) -> bool:
    """Return whether a message asks for or grants a pre-vote. Its term may be one that no node has entered."""
    if isinstance(message, RequestVoteReply):
        return message.pre_vote and message.vote_granted
    return isinstance(message, RequestVote) and message.pre_vote
