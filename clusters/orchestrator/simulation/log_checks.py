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

# The conflict hint of a refusal: (term, index).
Hint = tuple[int, int]


class Claims:
    """Checks what one node claims about its log. Each start of the node creates a new instance."""

    def __init__(self, node: Watched, watching: Watching) -> None:
        self._node = node
        self._watching = watching
        # The next two dicts say what the node's outstanding replies must contain. Their keys are
        # (leader, term, index of the entry before the message's entries).
        # For each message that the node must accept: the last entry that it must acknowledge.
        self._expected_acknowledgements: dict[tuple[str, int, int], list[int]] = {}
        # For each message that the node must refuse: the conflict hint that it must give.
        self._expected_hints: dict[tuple[str, int, int], list[Hint]] = {}
        # Whether the message that is being handled must be accepted.
        self._must_accept = False
        # The node's latest ballot, which is one round of asking for votes or pre-votes.
        self._ballot: Ballot | None = None
        # {(term, is a pre-vote): the (term, index) of the log's last entry at each such ballot}. Earlier ballots are
        # kept, because their messages may wait for the disk until the next ballot has begun.
        self._log_ends: dict[tuple[int, bool], list[tuple[int, int]]] = {}
        # (index, term) of the last entry that the node considers durable.
        self._durable: tuple[int, int | None] = 0, None

    def begins(self, src: str, message: Message) -> None:
        """Work out which reply an AppendEntries message must get, before the node handles it."""
        core = self._observe_core()
        if core is None or not isinstance(message, AppendEntries):
            return
        log = core.log
        previous = message.prev_log_index
        # The reply will carry the higher of the two terms, and repeat the index of the previous entry.
        reply_term = max(message.term, core.current_term)
        reply_key = src, reply_term, previous
        # Entries before `base_index` are in the node's snapshot. They are committed, so they always match.
        log_matches = previous < log.base_index or log.term_at(previous) == message.prev_log_term
        self._must_accept = log_matches and message.term >= core.current_term

        if self._must_accept:
            last_index = previous + len(message.entries)
            # The reply to a heartbeat need not acknowledge more than is durable now.
            expected_index = last_index if message.entries else min(last_index, core.durable_index)
            self._expected_acknowledgements.setdefault(reply_key, []).append(expected_index)
        else:
            self._expected_hints.setdefault(reply_key, []).append(_conflict_hint(log, previous))

    def ends(self, src: str, message: Message) -> None:
        """Check the log once the node has handled the message."""
        core = self._observe_core()
        if core is None or not isinstance(message, AppendEntries) or not self._must_accept:
            return
        for entry in message.entries:
            if entry.index > core.log.base_index and core.log.term_at(entry.index) != entry.term:
                self._report(
                    "log-mismatch",
                    f"accepted entry {entry.index} of term {entry.term} from {src}, but its log has"
                    f" {_describe_entry(core.log, entry.index)} there (Raft, 5.3)",
                )
                return

    def timer_fired(self) -> None:
        """Record the last log entry if the timer that has just fired made the node start an election."""
        self._observe_core()

    def sends(self, to: str, message: Message) -> None:
        """Check a message when it leaves the node."""
        if self._observe_core() is None:
            return
        if isinstance(message, RequestVote):
            self._check_candidate(message)
        elif isinstance(message, AppendEntriesReply):
            if message.success:
                self._check_acknowledgement(to, message)
            else:
                self._check_refusal(to, message)

    def _observe_core(self) -> RaftNode | None:
        """Note the node's ballot, check its durable index, and return its Raft core; None if it is down."""
        replica = self._node.replica
        if replica is None:
            return None
        core = replica.node
        if core.ballot is not None and core.ballot is not self._ballot:
            # The node has begun an election. Its requests for votes must describe the log as it is now.
            self._ballot = core.ballot
            log_ends = self._log_ends.setdefault((core.ballot.term, core.ballot.pre_vote), [])
            log_ends.append((core.log.last_term, core.log.last_index))

        # Whenever the last entry that the node considers durable changes, check that its disk really holds that entry.
        index = core.durable_index
        term = core.log.term_at(index)
        if (index, term) != self._durable:
            self._durable = index, term
            # Index 0 is no entry, and the term is None if the log no longer has the entry. Neither can be checked.
            if index and term is not None and not self._watching.holds(self._node.name, index, term):
                self._report(
                    "entries-not-durable",
                    f"takes entry {index} of term {term} for durable, which its disk does not hold",
                )
        return core

    def _check_acknowledgement(self, leader: str, message: AppendEntriesReply) -> None:
        """Check that a follower acknowledges all entries that it has accepted from the leader."""
        expected = self._expected_acknowledgements.get((leader, message.term, message.prev_log_index), [])
        covered = [index for index in expected if index <= message.match_index]
        if covered:
            expected.remove(max(covered))
        elif expected:
            self._report(
                "false-claim",
                f"acknowledged entries up to {message.match_index} to {leader},"
                f" though it has them up to {min(expected)}",
            )

    def _check_refusal(self, leader: str, message: AppendEntriesReply) -> None:
        """Check that a follower refuses entries only if its log does not match, and sends the correct conflict hint."""
        previous = message.prev_log_index
        expected_hints = self._expected_hints.get((leader, message.term, previous), [])
        hint = message.conflict_term, message.conflict_index
        if not expected_hints:  # `begins` records a hint for each message that may be refused.
            self._report(
                "append-refused",
                f"refused what follows entry {previous} from {leader} in term {message.term}, though it has that"
                " entry (Raft, 5.3)",
            )
        elif hint in expected_hints:
            expected_hints.remove(hint)
        else:
            expected_term, expected_index = expected_hints[0]
            self._report(
                "false-claim",
                f"refused what follows entry {previous} from {leader}, and names entry {message.conflict_index} and"
                f" term {message.conflict_term} as the place of the conflict; it is entry {expected_index} and"
                f" term {expected_term} (Raft, 5.3)",
            )

    def _check_candidate(self, message: RequestVote) -> None:
        """Check that a candidate's vote request gives the true index and term of its last log entry."""
        log_ends = self._log_ends.get((message.term, message.pre_vote), [])
        claimed_end = message.last_log_term, message.last_log_index
        if log_ends and claimed_end not in log_ends:
            term, index = log_ends[-1]
            self._report(
                "false-claim",
                f"asks for votes in term {message.term} with a log up to entry {message.last_log_index}"
                f" of term {message.last_log_term}, but its log ends with entry {index} of term {term} (Raft, 5.4.1)",
            )

    def _report(self, kind: str, message: str) -> None:
        self._watching.object(kind, message, self._node.loop.now_ns, self._node.name)


def _conflict_hint(log: Log, previous: int) -> Hint:
    """Return the conflict hint (term, index) that a follower should send when it refuses entries.

    `term` is the term of the entry at index `previous`, or 0 if the log has no such entry. `index` is the index of the
    first entry with that term, or the last index plus 1 if there is none.
    """
    term = log.term_at(previous) or 0
    indices_of_term = (
        index for index in range(log.base_index + 1, log.last_index + 1) if log.term_at(index) == term
    )
    return term, next(indices_of_term, log.last_index + 1)


def _describe_entry(log: Log, index: int) -> str:
    term = log.term_at(index)
    return "none" if term is None else f"one of term {term}"
