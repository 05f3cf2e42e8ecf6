"""Bugs of replication and commitment."""

from __future__ import annotations

from collections import deque

from crosswind.system.orchestrator.mutants.mutant import Mutant, Place, before
from crosswind.system.orchestrator.raft.leader import Progress
from crosswind.system.orchestrator.raft.log import Log, LogEntry
from crosswind.system.orchestrator.raft.messages import AppendEntries, AppendEntriesReply
from crosswind.system.orchestrator.raft.node import RaftNode

NODE = "crosswind.system.orchestrator.raft.node:RaftNode"
LOG = "crosswind.system.orchestrator.raft.log:Log"
_batch = before(LOG, "batch")
_on_acknowledged = before(NODE, "_on_acknowledged")
_go_back = before(NODE, "_go_back")
_follower_commit = before(NODE, "follower_commit")


def _any_term_commits(self: RaftNode, index: int) -> bool:
    return True


def _trust_the_leader(self: RaftNode, message: AppendEntries) -> int:
    """Adopt the leader's commit index, even if the follower's entries up to that index may differ from the leader's."""
    return min(message.leader_commit, self.log.last_index)


def _truncate_always(self: RaftNode, message: AppendEntries) -> None:
    """Truncate the log at the message's first entry in every case, even if the message is outdated."""
    if self.log.last_index > message.prev_log_index:
        self.truncate_from(message.prev_log_index + 1)
    for entry in message.entries:
        self.append(entry)


def _index_is_enough(self: RaftNode, index: int, term: int) -> bool:
    return self.log.term_at(index) is not None


def _all_i_have(self: RaftNode, message: AppendEntries) -> int:
    """Acknowledge the follower's whole log, including entries that the message did not contain."""
    return self.log.last_index


def _from_the_cache(self: Log, first: int, max_entries: int, max_bytes: int) -> tuple[LogEntry, ...]:
    """Send entries from a cache that is not updated when entries in the log are replaced."""
    cache: dict[int, LogEntry] = self.__dict__.setdefault("_cached", {})
    return tuple(
        cache.setdefault(entry.index, entry) for entry in _batch(self, first, max_entries, max_bytes)
    )


def _believe_the_latest(self: RaftNode, progress: Progress, message: AppendEntriesReply) -> None:
    """Set the follower's match index from the acknowledgement that arrived last, even if that one is outdated."""
    if message.match_index < progress.match_index:
        progress.next_index = message.match_index + 1
        progress.match_index = message.match_index
    _on_acknowledged(self, progress, message)


def _keep_the_window(self: RaftNode, progress: Progress, next_index: int) -> None:
    """Keep counting messages as in flight after the follower has refused them."""
    inflight = deque(progress.inflight)
    _go_back(self, progress, next_index)
    progress.inflight.extend(inflight)


def _commit_with_entries(self: RaftNode, message: AppendEntries) -> int:
    """Ignore the commit index in heartbeats, so a follower commits the last entry only when another entry arrives."""
    return _follower_commit(self, message) if message.entries else self.commit_index


COMMITS = (
    Mutant(
        "C01",
        "figure-eight",
        "an entry of an earlier term is committed by counting (figure 8)",
        ("logcabin#44", "PySyncObj#169"),
        Place(NODE, "may_commit", _any_term_commits),
        unseen="three leaders must fall in a row, each before its no-op is on a majority",
    ),
    Mutant(
        "C02",
        "trusting-follower",
        "a follower commits everything up to the leader's commit index, not only what it has verified",
        ("scylladb#9965", "copycat#265", "CCF#8172"),
        Place(NODE, "follower_commit", _trust_the_leader),
    ),
    Mutant(
        "C04",
        "eager-truncate",
        "a follower truncates on every AppendEntries, old ones too",
        ("hashicorp/raft#113",),
        Place(NODE, "take_entries", _truncate_always),
    ),
    Mutant(
        "C06",
        "index-only",
        "prevLogIndex is checked, prevLogTerm is not",
        ("Raft paper, 5.3",),
        Place(NODE, "log_matches_at", _index_is_enough),
    ),
    Mutant(
        "C07",
        "own-last-index",
        "a follower acknowledges its own last index, not this message's last entry",
        ("CCF#6016", "ravendb#9330"),
        Place(NODE, "acknowledged", _all_i_have),
    ),
    Mutant(
        "C09",
        "stale-cache",
        "the cache of entries to send is not truncated with the log",
        ("cockroach#63302",),
        Place(LOG, "batch", _from_the_cache),
    ),
    Mutant(
        "C12",
        "match-goes-back",
        "a late acknowledgement moves matchIndex back",
        ("Raft paper, figure 2",),
        Place(NODE, "_on_acknowledged", _believe_the_latest),
    ),
    Mutant(
        "C13",
        "window-leaks",
        "refused messages count as in flight for ever, until no more may be sent",
        ("Ongaro's dissertation, 10.2.2",),
        Place(NODE, "_go_back", _keep_the_window),
    ),
    Mutant(
        "C14",
        "deaf-to-heartbeats",
        "a follower does not learn from heartbeats what is committed",
        ("akka-raft#33",),
        Place(NODE, "follower_commit", _commit_with_entries),
    ),
)
