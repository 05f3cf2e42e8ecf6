"""For each violation that messages can prove: the rule, its place in Raft's paper, and the usual causes."""

from __future__ import annotations

from enum import Enum, auto
from typing import NamedTuple

from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.proof import messages_of
from crosswind.checkers.runs.replicas import KIND as REPLICAS_DIFFER
from crosswind.checkers.verdict import Anomaly


class Clue(Enum):
    """What may have happened to a node before it broke a rule. clues.py looks for these."""

    RESTART = auto()  # of that node, within the proof
    ANY_RESTART = auto()  # of any node, at any earlier time
    # The others are messages that the node got.
    LEADER = auto()  # an AppendEntries of its current term
    VOTE = auto()
    SNAPSHOT = auto()
    LATER_TERM = auto()
    OLD_REQUEST = auto()  # of an earlier term
    OLD_REPLY = auto()  # to a request of an earlier term
    SHORT_REQUEST = auto()  # an AppendEntries that ends before what the node has acknowledged
    OVERLAP = auto()  # entries for places at which the node may have some
    COMMIT_BEYOND = auto()  # an accepted AppendEntries whose leaderCommit is beyond its last entry


class Cause(NamedTuple):
    """A usual cause, and what would speak for it."""

    text: str
    clue: Clue | None = None


class Lesson(NamedTuple):
    rule: str
    section: str
    causes: tuple[str | Cause, ...]

    @property
    def title(self) -> str:
        return f"{self.rule} (Raft, §{self.section})"


_UNSAVED_VOTE = "currentTerm and votedFor are not saved and synced before the reply, or not read at the start"
_SNAPSHOT_OFFSET = Cause(
    "a log index is taken for a position in the log after a snapshot has shortened it", Clue.SNAPSHOT
)
_UNSAVED_TRUNCATION = Cause(
    "replaced entries stay in the file or in a cache, and come back from there", Clue.OVERLAP
)
_UNCHECKED_PREVIOUS = Cause(
    "AppendEntries does not compare prevLogTerm, or keeps entries that conflict with the leader's",
    Clue.OVERLAP,
)
_EAGER_TRUNCATION = Cause(
    "AppendEntries cuts the log although no entry conflicts, so a late request removes newer entries",
    Clue.SHORT_REQUEST,
)
_WRONG_COMPARISON = (
    "RequestVote does not compare the last terms first, and the lengths only if these are equal"
)

LESSONS = {
    "two-leaders": Lesson(
        "A term has at most one leader",
        "5.2",
        (
            Cause(_UNSAVED_VOTE, Clue.ANY_RESTART),
            Cause("a candidate counts votes of another term", Clue.OLD_REPLY),
            "the nodes disagree about the members",
        ),
    ),
    "no-majority": Lesson(
        "A leader needs the votes of a majority in its term",
        "5.2",
        (
            "the candidate counts a late reply from an earlier election, a refusal, or one voter twice",
            "the majority is computed from the peers alone, or from those that answer",
        ),
    ),
    "never-stood": Lesson(
        "Only the winner of a term's election sends entries in it",
        "5.2",
        (
            Cause(
                "the sender of AppendEntries reads currentTerm without checking, under the same lock,"
                " that it still leads",
                Clue.LATER_TERM,
            ),
            Cause("a leader adopts a later term without becoming a follower", Clue.LATER_TERM),
            Cause("a candidate wins by late votes from an earlier term, or without any", Clue.OLD_REPLY),
        ),
    ),
    "two-votes": Lesson(
        "A node votes for at most one candidate in a term",
        "5.2",
        (
            Cause(f"after a restart: {_UNSAVED_VOTE}", Clue.RESTART),
            Cause(
                "votedFor is cleared without a new term, for example whenever the node becomes a follower",
                Clue.LEADER,
            ),
            "RequestVote does not check votedFor, or does not set it",
        ),
    ),
    "term-fell": Lesson(
        "A node's term never falls, not even in a restart",
        "5.1",
        (
            Cause(f"after a restart: {_UNSAVED_VOTE}", Clue.RESTART),
            Cause("a handler adopts a message's term without checking that it is later", Clue.OLD_REQUEST),
            Cause("the term of a late reply is adopted", Clue.OLD_REPLY),
        ),
    ),
    "old-message-obeyed": Lesson(
        "A node refuses requests from an earlier term",
        "5.1",
        ("the handler does not compare the request's term with currentTerm, or goes on after it has",),
    ),
    "log-lost": Lesson(
        "A node keeps the entries that it has acknowledged",
        "5.3",
        (
            Cause(
                "after a restart: entries are not saved and synced before the reply, or not read at the start",
                Clue.RESTART,
            ),
            _EAGER_TRUNCATION,
            Cause(
                "InstallSnapshot drops later entries, or AppendEntries mishandles entries that a snapshot covers",
                Clue.SNAPSHOT,
            ),
            "a candidate reports another entry than its last, for example when a snapshot has emptied its log",
        ),
    ),
    "vote-for-less": Lesson(
        "A vote goes only to a log that is as up to date as the voter's",
        "5.4.1",
        (
            _WRONG_COMPARISON,
            Cause(
                "after a restart of the voter: its entries are not saved and synced before the reply",
                Clue.RESTART,
            ),
            _EAGER_TRUNCATION,
            Cause("the voter overlooks the entries in its snapshot", Clue.SNAPSHOT),
        ),
    ),
    "false-claim": Lesson(
        "A candidate tells the truth about its log",
        "5.4.1",
        (
            "lastLogTerm is taken from currentTerm, and not from the last entry",
            "lastLogIndex is a counter that is not lowered when the log is cut, or has a snapshot's index twice",
            "a node that is not the leader appends a client's command to its log",
            _UNSAVED_TRUNCATION,
        ),
    ),
    "log-mismatch": Lesson(
        "Entries with the same index and term are equal",
        "5.3",
        (
            Cause(
                "a node that is no longer the leader appends a client's command under the new term",
                Clue.LATER_TERM,
            ),
            Cause("a follower appends entries at its log's end, and not after prevLogIndex", Clue.OVERLAP),
            _UNSAVED_TRUNCATION,
            Cause("a node leads a term again after a restart", Clue.ANY_RESTART),
            _SNAPSHOT_OFFSET,
        ),
    ),
    "prefix-mismatch": Lesson(
        "Logs that share an entry are equal before it",
        "5.3",
        (_UNCHECKED_PREVIOUS, _UNSAVED_TRUNCATION, _SNAPSHOT_OFFSET),
    ),
    "misplaced-entry": Lesson(
        "A request's entries follow prevLogIndex without a gap",
        "5.3",
        (
            Cause(
                "as a follower, the node appended entries that it had already, or that its snapshot covers",
                Clue.OVERLAP,
            ),
            _SNAPSHOT_OFFSET,
        ),
    ),
    "leader-log-changed": Lesson(
        "A leader never overwrites its own log",
        "5.3",
        (
            "prevLogTerm, or an entry's term, is not read from the log at that index",
            Cause(
                "AppendEntries does not refuse a request of an earlier term, so an old leader changed this log",
                Clue.OLD_REQUEST,
            ),
            Cause("a node leads a term again after a restart", Clue.ANY_RESTART),
            _SNAPSHOT_OFFSET,
        ),
    ),
    "commit-without-majority": Lesson(
        "A leader commits only what a majority has acknowledged",
        "5.3",
        (
            "matchIndex is set from the leader's present log, and not from the request that was answered",
            Cause(
                "a reply from an earlier term is counted, or matchIndex is not reset after an election",
                Clue.OLD_REPLY,
            ),
            "the majority is too small, or the leader counts itself twice",
        ),
    ),
    "committed-old-term": Lesson(
        "A leader counts replicas only for entries of its own term",
        "5.4.2",
        ("the code that advances commitIndex does not check log[N].term == currentTerm (figure 8)",),
    ),
    "leader-incomplete": Lesson(
        "A new leader has all committed entries",
        "5.4",
        (
            Cause(_WRONG_COMPARISON, Clue.VOTE),
            Cause("nodes have lost acknowledged entries in a restart", Clue.ANY_RESTART),
            Cause("a leader counts its own copy of an entry before it has synced it", Clue.ANY_RESTART),
            _UNCHECKED_PREVIOUS,
        ),
    ),
    "answered-before-commit": Lesson(
        "A client learns of a write only after it is committed",
        "5.3",
        (
            "the handler answers once the entry is in the leader's log, or when its wait ends for another reason",
            "entries are applied before they are committed",
            "the class's client takes an error for a success, or its `operation` misses some entries",
        ),
    ),
    "answered-for-other-entry": Lesson(
        "A client gets the result of its own entry",
        "8",
        (
            Cause(
                "a follower commits up to leaderCommit in its own log, and not only the entries that the request has"
                " matched",
                Clue.COMMIT_BEYOND,
            ),
            Cause(
                "the handler waits for an index, and does not check that the entry there still has its term",
                Clue.LATER_TERM,
            ),
        ),
    ),
    "duplicate-apply": Lesson(
        "A command takes effect once",
        "8",
        (
            "a client or a forwarding node retries, and the state machine does not know the request's number",
            Cause("entries are applied again after a restart or a snapshot", Clue.SNAPSHOT),
        ),
    ),
    "wrong-content": Lesson(
        "Every node applies all entries, in the log's order",
        "5.4.3",
        (
            "entries are applied concurrently",
            Cause("a snapshot's state does not belong to its index", Clue.SNAPSHOT),
        ),
    ),
    "real-time-order": Lesson(
        "The log's order fits real time", "8", ("a write was answered before its entry had its final place",)
    ),
    "stale-read": Lesson(
        "A read returns the latest completed write",
        "8",
        (
            "a node answers from its own state, although no majority has confirmed that it still leads",
            Cause("a new leader answers before it has applied an entry of its own term", Clue.VOTE),
            Cause("a snapshot has replaced a newer state", Clue.SNAPSHOT),
        ),
    ),
}
STALE_READS = ("stale-read", "reads-go-back")
# The anomalies that need no message for their proof. In a user's Raft, messages still explain them (background.py).
_EXPLAINED_BY_MESSAGES = {
    **dict.fromkeys(STALE_READS, LESSONS["stale-read"]),
    REPLICAS_DIFFER: Lesson(
        "The same log gives every node the same state",
        "5.4.3",
        (
            Cause(
                "after a restart: entries are applied to a state that already has them, or some are skipped",
                Clue.RESTART,
            ),
            Cause(
                "a snapshot lacks a part of the state, does not belong to its index, or is merged into the old state",
                Clue.SNAPSHOT,
            ),
            Cause(
                "a follower applies its own entries up to leaderCommit, also unmatched ones",
                Clue.COMMIT_BEYOND,
            ),
            "applying an entry depends on the clock, on chance, on the order of a map or on the node's role",
            "the class's `state` returns an index that does not belong to its data",
        ),
    ),
}


def is_users_raft(history: History) -> bool:
    return history.raft is not None and "system" in history.facts


def lesson_in(history: History, anomaly: Anomaly) -> Lesson | None:
    """Return the lesson of an anomaly that a run's messages prove or explain, and None for any other."""
    if is_users_raft(history) and anomaly.kind in _EXPLAINED_BY_MESSAGES:
        return _EXPLAINED_BY_MESSAGES[anomaly.kind]
    return lesson_of(anomaly)


def with_section(rule: str) -> str:
    """Return a rule with its place in the paper, if it has one, so that it has one name whichever checker found it."""
    lessons = (*LESSONS.values(), *_EXPLAINED_BY_MESSAGES.values())
    return next((lesson.title for lesson in lessons if lesson.rule == rule), rule)


def lesson_of(anomaly: Anomaly) -> Lesson | None:
    """Return the lesson of an anomaly that the recorded messages show, and None for any other."""
    # A write that no node ever sent has no message to show.
    is_from_messages = messages_of(anomaly) or anomaly.kind == "answered-before-commit"
    return LESSONS.get(anomaly.kind) if is_from_messages else None
