"""Checks that a simulated node describes its log correctly in replies, in vote requests and in its own state."""

from __future__ import annotations

from crosswind.clusters.orchestrator.simulation.watching import Watched, Watching
from crosswind.system.orchestrator.raft.log import Log
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Message,
    RequestVote,
)
from crosswind.system.orchestrator.raft.node import RaftNode
from crosswind.system.orchestrator.raft.roles import Ballot

Hint = tuple[int, int]


class Claims:
    """Checks what one node claims about its log. Each start of the node creates a new instance."""

    def __init__(self, node: Watched, watching: Watching) -> None:
        self._node = node
        self._watching = watching
        # {(leader, term, previous entry): what is due: the last entry to acknowledge, or the hint of a refusal}
        self._accepts: dict[tuple[str, int, int], list[int]] = {}
        self._refuses: dict[tuple[str, int, int], list[Hint]] = {}
        # Whether the message that is being handled must be accepted.
        self._is_welcome = False
        # The last ballot, and {(term, whether for pre-votes): the ends of the log when the node asked for votes}.
        # The messages of a ballot may wait for the disk until the next one has begun.
        self._ballot: Ballot | None = None
        self._log_ends: dict[tuple[int, bool], list[tuple[int, int]]] = {}
        # The last entry that the node took for durable, and its term.
        self._durable: tuple[int, int | None] = 0, None

    def begins(self, src: str, message: Message) -> None:
        """Note a message before the node handles it."""
        core = self._look_at_core()
        if core is None or not isinstance(message, AppendEntries):
            return
        log = core.log
        previous = message.prev_log_index
        asked = src, max(message.term, core.current_term), previous
        matches = previous < log.base_index or log.term_at(previous) == message.prev_log_term
        self._is_welcome = matches and message.term >= core.current_term
        if self._is_welcome:
            last = previous + len(message.entries)
            due = last if message.entries else min(last, core.durable_index)
            self._accepts.setdefault(asked, []).append(due)
        else:
            self._refuses.setdefault(asked, []).append(_hint(log, previous))

    def ends(self, src: str, message: Message) -> None:
        """Check the log once the node has handled the message."""
        core = self._look_at_core()
        if core is None or not isinstance(message, AppendEntries) or not self._is_welcome:
            return
        for entry in message.entries:
            if entry.index > core.log.base_index and core.log.term_at(entry.index) != entry.term:
                self._object(
                    "log-mismatch",
                    f"accepted entry {entry.index} of term {entry.term} from {src}, but its log has"
                    f" {_said(core.log, entry.index)} there (Raft, 5.3)",
                )
                return

    def timer_fired(self) -> None:
        """Record the last log entry if the timer that has just fired made the node start an election."""
        self._look_at_core()

    def sends(self, to: str, message: Message) -> None:
        """Check a message when it leaves the node."""
        if self._look_at_core() is None:
            return
        if isinstance(message, RequestVote):
            self._check_candidate(message)
        elif isinstance(message, AppendEntriesReply):
            (self._check_acknowledgement if message.success else self._check_refusal)(to, message)

    def _look_at_core(self) -> RaftNode | None:
        """Note the node's ballot, check its durable index, and return its Raft core; None if it is down."""
        replica = self._node.replica
        if replica is None:
            return None
        core = replica.node
        if core.ballot is not None and core.ballot is not self._ballot:
            self._ballot = core.ballot
            log_ends = self._log_ends.setdefault((core.ballot.term, core.ballot.pre_vote), [])
            log_ends.append((core.log.last_term, core.log.last_index))
        index = core.durable_index
        durable = index, core.log.term_at(index)
        if durable != self._durable:
            self._durable = durable
            if (
                index
                and durable[1] is not None
                and not self._watching.holds(self._node.name, index, durable[1])
            ):
                self._object(
                    "entries-not-durable",
                    f"takes entry {index} of term {durable[1]} for durable, which its disk does not hold",
                )
        return core

    def _check_acknowledgement(self, leader: str, message: AppendEntriesReply) -> None:
        """Check that a follower acknowledges all entries that it has accepted from the leader."""
        due = self._accepts.get((leader, message.term, message.prev_log_index), [])
        fitting = [index for index in due if index <= message.match_index]
        if fitting:
            due.remove(max(fitting))
        elif due:
            self._object(
                "false-claim",
                f"acknowledged entries up to {message.match_index} to {leader}, though it has them up to {min(due)}",
            )

    def _check_refusal(self, leader: str, message: AppendEntriesReply) -> None:
        """Check that a follower refuses entries only if its log does not match, and sends the correct conflict hint."""
        previous = message.prev_log_index
        due = self._refuses.get((leader, message.term, previous), [])
        hint = message.conflict_term, message.conflict_index
        if not due:
            self._object(
                "append-refused",
                f"refused what follows entry {previous} from {leader} in term {message.term}, though it has that"
                " entry (Raft, 5.3)",
            )
        elif hint in due:
            due.remove(hint)
        else:
            self._object(
                "false-claim",
                f"refused what follows entry {previous} from {leader}, and names entry {hint[1]} and term {hint[0]} as"
                f" the place of the conflict; it is entry {due[0][1]} and term {due[0][0]} (Raft, 5.3)",
            )

    def _check_candidate(self, message: RequestVote) -> None:
        """Check that a candidate's vote request gives the true index and term of its last log entry."""
        log_ends = self._log_ends.get((message.term, message.pre_vote), [])
        said_term = message.last_log_term
        said_index = message.last_log_index
        if log_ends and (said_term, said_index) not in log_ends:
            term, index = log_ends[-1]
            self._object(
                "false-claim",
                f"asks for votes in term {message.term} with a log up to entry {said_index} of term {said_term},"
                f" but its log ends with entry {index} of term {term} (Raft, 5.4.1)",
            )

    def _object(self, kind: str, message: str) -> None:
        self._watching.object(kind, message, self._node.loop.now_ns, self._node.name)


def _hint(log: Log, previous: int) -> Hint:
    """Return the conflict hint (term, index) that a follower should send when it refuses entries.

    `term` is the term of the entry at index `previous`, or 0 if the log has no such entry. `index` is the index of the
    first entry with that term, or the last index plus 1 if there is none.
    """
    term = log.term_at(previous) or 0
    same = (index for index in range(log.base_index + 1, log.last_index + 1) if log.term_at(index) == term)
    return term, next(same, log.last_index + 1)


def _said(log: Log, index: int) -> str:
    term = log.term_at(index)
    return "none" if term is None else f"one of term {term}"
