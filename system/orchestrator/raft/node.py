"""A Raft node as a pure state machine, without I/O, clock or randomness.

Messages, times and completed writes go in. Messages, records, committed entries, events and reads come out.
The class is built in layers, one file each:

    ledger.py    term, vote and log, and how much of them is durable
    roles.py     follower, candidate, leader; timers; when a message may leave
    follower.py  AppendEntries received
    leader.py    AppendEntries sent; commitment
    reads.py     linearizable reads
    election.py  pre-votes and votes
    node.py      the inputs and outputs
"""

from __future__ import annotations

from crosswind.system.orchestrator.raft.election import Election
from crosswind.system.orchestrator.raft.leader import NotLeaderError
from crosswind.system.orchestrator.raft.ledger import RaftInvariantError
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    InstallSnapshot,
    Message,
    RequestVote,
    RequestVoteReply,
)
from crosswind.system.orchestrator.raft.outputs import Outputs
from crosswind.system.orchestrator.raft.roles import RaftConfig, State

__all__ = ["MessageRefusedError", "NotLeaderError", "RaftConfig", "RaftInvariantError", "RaftNode", "State"]


# The furthest that a message may take a node's term forward. One message with a higher term could otherwise use up
# all terms. A node that was away for years still finds its cluster within this.
MAX_TERM_STEP = 2**32


class MessageRefusedError(ValueError):
    """Raised for a message that a correct node would never send. The message is ignored."""


class RaftNode(Election):
    """A complete Raft node. Its inputs are on_message, on_time, on_durable, on_snapshot, propose and request_read.

    After a batch of inputs, `take` returns the work to be done. All times come from one monotonic clock.
    Any input may raise RaftInvariantError: then the node must stop and send nothing more.
    """

    @property
    def next_deadline_ns(self) -> int:
        """Return the time at which `on_time` must be called next."""
        if self.state is State.LEADER:
            return min(self.heartbeat_due_ns, self.quorum_check_due_ns)
        return self.election_due_ns

    def on_time(self, now_ns: int) -> None:
        if self.state is not State.LEADER:
            if now_ns >= self.election_due_ns:
                self.start_pre_vote(now_ns)
            return
        if now_ns >= self.quorum_check_due_ns:
            self.check_quorum(now_ns)
        if self.state is State.LEADER and now_ns >= self.heartbeat_due_ns:
            self.broadcast_heartbeat(now_ns)

    def on_durable(self, now_ns: int, mark: int) -> None:
        """Note that every record up to the sequence number `mark` is synced."""
        self.note_durable(mark)
        if self.state is State.LEADER:
            self.advance_commit()
        else:
            self.count_own_vote(now_ns)

    def on_message(self, now_ns: int, src: str, message: Message) -> None:
        """Handle a peer's message. Raises MessageRefusedError if no voter of this cluster can have sent it."""
        self._check(src, message)
        # A pre-vote only asks about a future term, so it must not make this node adopt that term.
        if message.term > self.current_term and not _is_hypothetical(message):
            self.become_follower(now_ns, message.term)
        if isinstance(message, AppendEntries):
            self.on_append_entries(now_ns, src, message)
        elif isinstance(message, AppendEntriesReply):
            self.on_append_entries_reply(now_ns, src, message)
            if self.state is State.LEADER:
                # The reply may complete the majority that confirms this leader for the waiting reads.
                self.release_reads()
        elif isinstance(message, RequestVote):
            self.on_request_vote(now_ns, src, message)
        elif isinstance(message, InstallSnapshot):
            self.on_install_snapshot(now_ns, message)
        else:
            self.on_request_vote_reply(now_ns, src, message)

    def take(self, now_ns: int) -> Outputs:
        """Return and clear the pending outputs, such as records to persist, messages to send and entries to apply."""
        if self.state is State.LEADER:
            self.start_read_round(now_ns)
            self.replicate()
        outputs = self.outputs
        self.outputs = Outputs()
        outputs.mark = self.mark
        return outputs

    def _check(self, src: str, message: Message) -> None:
        """Raise MessageRefusedError if the sender is no voter, or if the message's terms or indices are impossible."""
        if src not in self.peers:
            raise MessageRefusedError(
                f"message from {src!r}; expected one of {', '.join(self.peers) or 'no other voter'}"
            )
        if not 0 <= message.term <= self.current_term + MAX_TERM_STEP:
            raise MessageRefusedError(
                f"term {message.term} from {src}; expected at most {MAX_TERM_STEP} above {self.current_term}"
            )
        if isinstance(message, InstallSnapshot) and not 0 < message.snapshot.term <= message.term:
            raise MessageRefusedError(
                f"snapshot of term {message.snapshot.term} from {src}; expected 1 to {message.term}"
            )
        if isinstance(message, AppendEntries):
            for position, entry in enumerate(message.entries, start=message.prev_log_index + 1):
                if entry.index != position or entry.term > message.term:
                    raise MessageRefusedError(
                        f"entry {entry.index} of term {entry.term} from {src} in term {message.term};"
                        f" expected entry {position} of no later term"
                    )


def _is_hypothetical(message: Message) -> bool:
    """Return whether the message is a pre-vote request or a granted pre-vote.

    The term in such a message is only proposed: the candidate has not entered it yet.
    """
    if isinstance(message, RequestVote):
        return message.pre_vote
    return isinstance(message, RequestVoteReply) and message.pre_vote and message.vote_granted
