"""The usual causes of each pattern that the messages of a stall can show (checkers/raft/liveness/causes/)."""

from __future__ import annotations

_BLOCKED_BY_ABSENT = (
    "one loop calls the peers in turn, or waits for all of them, and the absent peer blocks it"
)
_FULL_CHANNEL = (
    "it sends to a channel or a queue that nobody reads any more, such as that of a client that gave up"
)
_LEAKED_SLOT = (
    "a flag or a counter of requests in flight is not reset after an error, a timeout or a snapshot"
)
_BACKOFF = "the backoff after failed calls has no low cap. gRPC's default grows to 120 s"
_STUCK_APPLIER = (
    "the loop that applies entries is blocked, has ended, or waits for an index that a snapshot has skipped"
)

USUAL_CAUSES = {
    "answers-nothing": (
        "a path returns without releasing the lock, or takes it twice, perhaps in the handler of a message above",
        "it holds the lock during a call to a peer",
        _FULL_CHANNEL,
        "at its start, it waits for all peers before it serves",
    ),
    "unanswered-appends": (
        "a request is too large for the transport or for its timeout, because a batch or a snapshot has no limit",
        "the handler returns an error, or waits for something that never comes",
    ),
    "peer-neglected": (
        _BACKOFF,
        "the sender for this peer has ended with an error. Look for that in the node's stderr.log",
        "it waits in a call without a timeout, or never dials again",
        _LEAKED_SLOT,
        _BLOCKED_BY_ABSENT,
        "the entries that the peer needs were compacted, and no snapshot is sent",
    ),
    "snapshot-repeats": (
        "the leader does not move nextIndex and matchIndex past the snapshot",
        "the follower drops the snapshot, or afterwards refuses the entry that follows it",
        "the snapshot is too large for the transport, or takes longer than its timeout",
    ),
    "term-ignored": (
        "the handler of a reply does not adopt its later term, or does so only after a success",
        "a request with a later term is refused before that term is adopted",
    ),
    "same-refusal": (
        "the leader does not lower nextIndex after a refusal, or a bound such as an old matchIndex stops it",
        "the follower's hint is wrong by one, or is its log's length although an earlier entry conflicts",
        "the follower looks for prevLogIndex in its log, but that entry is in its snapshot",
        "the follower refuses conflicting entries, and does not remove its own",
    ),
    "repair-restarts": (
        "nextIndex is raised for each new entry or heartbeat, or by a late reply",
        "a refused request does not reset the election timer, so each new term begins the repair again",
        "the follower accepts entries without replacing those that conflict",
    ),
    "slow-repair": (
        "nextIndex goes back in small steps, and not straight to the follower's last index or its conflicting term",
        "after a refusal, the leader waits for the next heartbeat before it tries again",
    ),
    "entries-withheld": (
        "entries are sent only when a client writes, and a heartbeat or its reply starts no repair",
        _LEAKED_SLOT,
        "the entries were compacted, and no snapshot is sent",
    ),
    "same-entries": (
        "the handler of a success does not advance nextIndex and matchIndex, or takes the reply for a stale one",
        "the reply comes after the call's timeout",
    ),
    "slow-transfer": (
        "the leader sends one small batch for each heartbeat, and not the next as soon as the last is acknowledged",
        "the follower syncs each entry by itself",
    ),
    "commit-stands": (
        "the majority is computed wrongly: the leader does not count itself, or it takes the lowest matchIndex",
        "the search for the new commit index stops at an entry of an earlier term",
        "matchIndex is not updated, or the commit index is computed only when all peers have answered",
    ),
    "no-own-entry": (
        "a new leader appends no entry of its own, but takes no write until its older entries are committed",
    ),
    "not-answered": (
        _STUCK_APPLIER,
        _FULL_CHANNEL,
        "the client's handler waits for all peers, or for another index or term than that of its entry",
    ),
    "no-new-entries": (
        "a limit on pending writes is used up: a commit, an error or a lost term gives back less than was taken",
        "flow control waits for a follower that is absent",
        "the leader refuses writes because of a flag that it never resets",
        _LEAKED_SLOT,
        _STUCK_APPLIER,
        "your class's `Client` does not send to the node that it is given",
    ),
    "nobody-stands": (
        "the election timer is not started again after a node has stepped down, restarted or installed a snapshot",
        _BLOCKED_BY_ABSENT,
        "a node never dials a peer again after an error",
        _BACKOFF,
    ),
    "stands-once": (
        "a candidate has no timer, so it never stands again after a lost election",
        _BLOCKED_BY_ABSENT,
    ),
    "wins-in-vain": (
        "the candidate counts the votes only when all peers have answered, and by then its term is over",
        "it does not count its own vote, or needs too many",
        "the new leader's sender for this peer has ended, is blocked, or waits in a long backoff",
    ),
    "votes-unanswered": (
        "a node ignores candidates while it knows a leader, and never forgets that leader",
        "two candidates hold their locks while they call each other",
    ),
    "winner-never-stands": (
        "the election timer is reset by every RequestVote or every later term, and not only by a granted vote",
        "the election timer is not started again after a node has stepped down, restarted or installed a snapshot",
        "the node cannot call its peers: its sender has ended, never dials again, or waits in a long backoff",
    ),
    "split-votes": (
        "the election timeout is not drawn anew for each election, or all nodes use the same seed",
        "the timer is checked so seldom that all nodes stand at once",
    ),
    "vote-refused": (
        "the voter demands both a last term and a last index that are no lower, or it refuses an equal log",
        "votedFor is not cleared in a new term",
        "a node refuses candidates while it knows a leader, and never forgets that leader",
    ),
    "leader-stands": (
        "the election timer still runs after the node has won",
        "check-quorum does not count all replies, such as those to heartbeats",
    ),
    "late-heartbeats": (
        "heartbeats are not sent while there is nothing new, or their interval is too close to the election timeout",
        _BLOCKED_BY_ABSENT,
        "the leader steps down without need, for example because check-quorum does not count all replies",
        "heartbeats wait behind writes, syncs or a snapshot",
    ),
    "timer-not-reset": (
        "AppendEntries resets the election timer only on some paths: with entries, without entries, or on success",
        "a timer that has already fired is not drained when it is reset",
    ),
    "no-pre-vote": (
        "a candidate raises its term before it has won the pre-vote",
        "a node grants a pre-vote although it hears a leader, or adopts a pre-vote's term",
    ),
    "deaf-leader": ("check-quorum counts requests that were sent, or failed calls, and not only replies",),
    "no-pattern": ("not known; all messages are in nodes/raft.jsonl of the run's directory",),
}
