"""Raft's messages (Ongaro and Ousterhout 2014, figure 2).

Never change a message: in the simulator its sender and its receiver share the object.
The classes are not frozen because creating a frozen object takes five times as long.
"""

from __future__ import annotations

from dataclasses import dataclass

from crosswind.system.orchestrator.raft.log import LogEntry
from crosswind.system.orchestrator.raft.records import Snapshot


@dataclass(slots=True)
class RequestVote:
    """A candidate asks for a vote in `term`.

    pre_vote: ask only whether the vote would be granted (Ongaro's dissertation, 9.6);
              in that case, `term` is the term that the candidate would use for the real election
    """

    term: int
    candidate_id: str
    last_log_index: int
    last_log_term: int
    pre_vote: bool = False


@dataclass(slots=True)
class RequestVoteReply:
    """A reply to a vote request. `term` is the voter's current term, or the proposed term for a granted pre-vote."""

    term: int
    vote_granted: bool
    pre_vote: bool = False


@dataclass(slots=True)
class AppendEntries:
    """Replicates `entries`, which follow the entry (prev_log_index, prev_log_term). A heartbeat has no entries.

    round: the number of the leader's newest read round (reads.py); the reply repeats it
    """

    term: int
    leader_id: str
    prev_log_index: int
    prev_log_term: int
    entries: tuple[LogEntry, ...]
    leader_commit: int
    round: int = 0


@dataclass(slots=True)
class AppendEntriesReply:
    """The reply to the AppendEntries with this round and prev_log_index.

    match_index:    on success, the last index that matches the leader's log and is durable on this node
    conflict_term:  on failure, the term of this node's entry at prev_log_index; 0 if there is none
    conflict_index: the first index of conflict_term, or the index after this node's last entry
    """

    term: int
    success: bool
    match_index: int
    round: int
    prev_log_index: int
    conflict_term: int = 0
    conflict_index: int = 0


@dataclass(slots=True)
class InstallSnapshot:
    """Sends a snapshot to a follower that needs compacted entries (Raft, section 7). There is no reply: the
    follower answers the next AppendEntries."""

    term: int
    leader_id: str
    snapshot: Snapshot


Message = RequestVote | RequestVoteReply | AppendEntries | AppendEntriesReply | InstallSnapshot
