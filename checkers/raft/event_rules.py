"""The watchdog's rules for the event logs of simulated nodes. watchdog.py lists their violations."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from crosswind.checkers.raft.guarantees import Commit, Commits, Elections, Entries, majority_of
from crosswind.checkers.raft.state import State


@dataclass(slots=True)
class ObservedNode:
    """The observed state of one node.

    disk:  the terms of the log entries that are synced to its disk, from index 1 on
    first_held: {log index: the lowest term stored on disk at that index since the node started}
    snapshot_index: the index of the last entry in its durable snapshot
    unsynced: the records that the node was writing when it stopped
    before: two versions of `disk` at the time the node stopped: one without and one with the unsynced records
    disk_term, disk_vote: the term and the vote that are synced to its disk
    promised: the highest term in its event log
    """

    disk: list[int] = field(default_factory=list)
    first_held: dict[int, int] = field(default_factory=dict)
    disk_term: int = 0
    disk_vote: str | None = None
    promised: int = 0
    commit_index: int = 0
    applied_index: int = 0
    snapshot_index: int = 0
    unsynced: Sequence[Any] = ()
    before: tuple[list[int], ...] = ()

    def holds(self, index: int, term: int) -> bool:
        """Return whether the disk holds this entry, in the log or in a snapshot."""
        in_log = index <= len(self.disk) and self.disk[index - 1] == term
        return in_log or index <= self.snapshot_index

    def hold(self, term: int) -> None:
        """Record that the next entry is on the disk."""
        self.disk.append(term)
        index = len(self.disk)
        self.first_held[index] = min(term, self.first_held.get(index, term))


class _Report(Protocol):
    """A function that reports a violation; see `Watchdog.object`."""

    def __call__(
        self, kind: str, message: str, time_ns: int, node: str, *, is_sentence: bool = False
    ) -> None: ...


class EventRules:
    """Checks each event against all earlier ones, and keeps what they show of the cluster.

    The watchdog adds what no event log shows: the disks in `nodes`, and the messages of elections.

    term_at: (node, index) -> the term of that entry in the node's in-memory log, or None if there is no such entry
    terms: node -> the terms of all entries of its log, from index 1 on, with None for compacted entries
    report: takes the kind, the message, the time and the node of a violation
    on_commit: is called whenever a node's commit index grows
    """

    def __init__(
        self,
        nodes: Sequence[str],
        term_at: Callable[[str, int], int | None],
        terms: Callable[[str], list[int | None]],
        report: _Report,
        on_commit: Callable[[], None],
    ) -> None:
        self._report = report
        self._on_commit = on_commit
        # The reference state machine, after all entries that any node has applied.
        self.state = State()
        # (kind, command) of each entry of `state`.
        self.commands: list[tuple[str, str]] = []
        self.nodes = {node: ObservedNode() for node in nodes}
        self.quorum = majority_of(nodes)
        self._term_at = term_at
        self._terms = terms
        self.elections: Elections[None] = Elections(nodes)
        # {(term, candidate): the nodes that granted it a pre-vote for that term}. The watchdog fills this in.
        self.supporters: dict[tuple[int, str], set[str]] = {}
        # The pairs (term, candidate) in which the candidate has asked for votes.
        self.candidates: set[tuple[int, str]] = set()
        # The terms in which an election has begun.
        self.begun: set[int] = set()
        # {node: a term that it has just entered, before any election in that term was seen}
        self._entered_first: dict[str, int] = {}
        self._entries: Entries[None] = Entries()
        self._commits: Commits[None] = Commits(nodes)
        # The term of every committed entry, from index 1 on.
        self.ledger: list[int] = []
        # {index: the term, digest and outcome with which the entry was first applied}
        self._applied: dict[int, tuple[int, str, str]] = {}
        # {index: the term of that entry, and the digest of the state after it}
        self._states: dict[int, tuple[int, str]] = {}
        self._handlers = {
            "boot": self._boot,
            "term": self._term,
            "vote": self._vote,
            "role": self._role,
            "append": self._append,
            "truncate": self._truncate,
            "commit": self._commit,
            "apply": self._apply,
            "snapshot": self._snapshot,
        }

    def check(self, node: str, time_ns: int, event: str, fields: dict[str, Any]) -> None:
        """Check the next event of a node."""
        if node in self._entered_first:
            self._check_election_started(node, time_ns, event, fields)
        handler = self._handlers.get(event)
        if handler is not None:
            handler(node, time_ns, fields)

    def _check_recovered(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a restarted node recovered the log that was on its disk when it stopped."""
        observed = self.nodes[node]
        base = fields["base_index"]  # the last index in the node's snapshot
        last_index = fields["last_index"]
        last_term = fields["last_term"]
        # The records that the node was writing may or may not have reached the disk, so two logs are possible. Both are
        # kept in `before`, where `_append` compares the recovered entries with them.
        observed.before = observed.disk, _terms_after(observed.disk, self.ledger, observed.unsynced)
        possible_ends = [_last_entry(terms) for terms in observed.before]

        # There is one more correct outcome: the node restarts with a snapshot from the leader, and no entry after it.
        # Such a snapshot replaces the log on the disk if that log lacks the snapshot's last entry. We look that entry
        # up with a slice, which is empty if the log is too short.
        has_only_snapshot = base == last_index and base >= observed.snapshot_index
        is_replaced = has_only_snapshot and observed.disk[base - 1 : base] != [last_term]
        if (last_index, last_term) not in possible_ends and not is_replaced:
            synced_index, synced_term = possible_ends[0]
            message = (
                f"restarted with a log up to entry {last_index} of term {last_term}, though its disk held entries up to"
                f" {synced_index} of term {synced_term}"
            )
            self._report("entries-lost", message, time_ns, node)

    def _boot(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a node starts with the log, term and vote that it had, and reset what is known of it."""
        observed = self.nodes[node]
        self._check_recovered(node, time_ns, fields)
        term = fields["term"]
        vote = fields["voted_for"]
        # A candidate may crash when its disk holds the term, but before its event log does. So this event may be the
        # only sign that the term's election has begun.
        self.begun.add(term)
        # `promised` is the highest term in the node's event log so far.
        if term < observed.promised:
            self._report(
                "term-fell", f"restarted in term {term} after term {observed.promised}", time_ns, node
            )
        earlier_vote = self.elections.votes.get((node, term))
        if earlier_vote is not None and vote != earlier_vote.node:
            message = f"voted for {earlier_vote.node} in term {term}, but restarted with the vote {vote or 'missing'}"
            self._report("vote-forgotten", message, time_ns, node)
        elif vote is not None:
            # Its disk held the vote, but its event log did not yet.
            self.elections.voted(node, term, vote, None)

        # The snapshot holds committed entries, whose terms are in `ledger`. The `append` events that follow add the
        # recovered entries after the snapshot.
        observed.disk = self.ledger[: fields["base_index"]]
        observed.first_held = {}
        observed.disk_term = term
        observed.disk_vote = vote
        observed.commit_index = observed.applied_index = observed.snapshot_index = fields["base_index"]

    def _term(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        observed = self.nodes[node]
        if fields["term"] < observed.promised:
            self._report(
                "term-fell", f"went to term {fields['term']} after term {observed.promised}", time_ns, node
            )
        observed.promised = max(observed.promised, fields["term"])
        if fields["term"] not in self.begun:
            self.begun.add(fields["term"])
            self._entered_first[node] = fields["term"]

    def _check_election_started(self, node: str, time_ns: int, event: str, fields: dict[str, Any]) -> None:
        """Check that the first node to enter a term votes for itself at once (Raft, 5.1 and 5.2)."""
        term = self._entered_first.pop(node)
        if event != "boot" and (event, fields.get("for")) != ("vote", node):
            self._report(
                "term-without-election",
                f"was the first to enter term {term}, but did not start an election",
                time_ns,
                node,
            )

    def _vote(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        term = fields["term"]
        candidate = fields["for"]
        if first_vote := self.elections.voted(node, term, candidate, None):
            self._report(
                "two-votes", f"voted for {first_vote.node} and for {candidate} in term {term}", time_ns, node
            )
        elif candidate == node:
            self._check_support(node, time_ns, term)
        elif (term, candidate) not in self.candidates:
            message = f"voted for {candidate} in term {term}, which did not ask for votes in that term"
            self._report("vote-unasked", message, time_ns, node)

    def _check_support(self, node: str, time_ns: int, term: int) -> None:
        """Check that a majority has granted a pre-vote to a node that votes for itself."""
        supporters = self.supporters.get((term, node), {node})
        if len(supporters) < self.quorum:
            message = (
                f"voted for itself in term {term}, though only {len(supporters)} of {len(self.nodes)} nodes had"
                " agreed that an election is needed; a node that was cut off would so depose a working leader"
                " (Ongaro's dissertation, 9.6)"
            )
            self._report("no-pre-vote", message, time_ns, node)

    def _role(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a new leader is the only one of its term, has a majority's votes, and has all commits."""
        if fields["role"] != "leader":
            return
        term = fields["term"]
        if first_leader := self.elections.led(node, term, None):
            self._report(
                "two-leaders",
                f"became leader of term {term}, but {first_leader.node} leads that term already",
                time_ns,
                node,
            )
            return

        if not self.elections.is_elected(node, term):
            voters = self.elections.supporters(node, term)
            message = (
                f"became leader of term {term} with votes of only {len(voters)} of {len(self.nodes)} nodes"
                f" ({', '.join(voters) or 'none'})"
            )
            self._report("no-majority", message, time_ns, node)

        terms = self._terms(node)
        terms_by_index = dict(enumerate(terms, 1))
        if broken := self._commits.elected(term, terms_by_index.get, compacted_index=terms.count(None)):
            self._report(broken.kind, broken.text, time_ns, node)

    def _append(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that appended entries match those of other nodes, and that recovered ones were on the disk."""
        # Whether the node read these entries from its disk after a restart.
        recovered = fields.get("recovered")
        observed = self.nodes[node]
        for index, term, _, digest in fields["entries"]:
            if recovered:
                observed.hold(term)
                # `before` has the two logs that the disk may have held. The slice is empty if a log is too short.
                if all(terms[index - 1 : index] != [term] for terms in observed.before):
                    message = f"restarted with an entry {index} of term {term}, which its disk did not hold"
                    self._report("entries-lost", message, time_ns, node)

            # The event does not give the previous entry's term, so we read it from the node's log in memory. If that
            # log no longer has the appended entry, the previous term is unknown.
            previous_term = self._term_at(node, index - 1) if self._term_at(node, index) == term else None
            mismatch = self._entries.held(index, term, digest, previous_term, None)
            if mismatch is None:
                continue
            if mismatch.kind == "log-mismatch":
                self._report(
                    "log-mismatch",
                    f"has another entry {index} of term {term} than other nodes",
                    time_ns,
                    node,
                )
            else:
                message = (
                    f"has an entry of term {previous_term} before entry {index} of term {term}; another node has one"
                    f" of term {mismatch.previous_term} there"
                )
                self._report("log-mismatch", message, time_ns, node)

    def _truncate(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        first = fields["from_index"]
        committed = self.nodes[node].commit_index
        if first <= committed:
            message = (
                f"deleted its log from entry {first} on, although it had committed up to entry {committed}"
            )
            self._report("truncated-committed", message, time_ns, node)

    def _commit(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a node's commit index grows, and check each entry that it thereby commits."""
        observed = self.nodes[node]
        index = fields["index"]
        term = fields["term"]
        if index <= observed.commit_index:
            self._report(
                "commit-fell",
                f"lowered its commit index from {observed.commit_index} to {index}",
                time_ns,
                node,
            )
            return
        self._on_commit()
        if fields["role"] == "leader":
            commit = Commit(index, self._term_at(node, index) or 0, term, None)
            if broken := self._commits.counted(commit):
                self._report(broken.kind, broken.text, time_ns, node)
        for committed_index in range(observed.commit_index + 1, index + 1):
            self._commit_one(node, time_ns, committed_index, term)
        observed.commit_index = index

    def _commit_one(self, node: str, time_ns: int, index: int, term: int) -> None:
        """Check that an entry equals the one committed at its index before, or else that a majority has it on disk.

        term: the node's current term, in which it commits the entry
        """
        entry_term = self._term_at(node, index)
        # `_terms` has None for a compacted entry. The slice is empty if the log does not reach the index.
        if entry_term is None and None in self._terms(node)[index - 1 : index]:
            return  # a snapshot has replaced the entry since
        if entry_term is None:
            self._report(
                "commit-of-nothing", f"committed entry {index}, which its log does not have", time_ns, node
            )
            return

        # The ledger has the terms of all entries that any node has committed so far.
        if index <= len(self.ledger):
            if self.ledger[index - 1] != entry_term:
                message = (
                    f"committed entry {index} of term {entry_term}, but an entry of term"
                    f" {self.ledger[index - 1]} was already committed there"
                )
                self._report("commit-differs", message, time_ns, node)
            return

        holders = [name for name, observed in self.nodes.items() if observed.holds(index, entry_term)]
        if broken := self._commits.committed(Commit(index, entry_term, term, None), holders):
            self._report(broken.kind, broken.text, time_ns, node)
        self.ledger.append(entry_term)

    def _apply(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a node applies entries in order, and with the same result as other nodes."""
        observed = self.nodes[node]
        index = fields["index"]
        if index != observed.applied_index + 1:
            self._report(
                "apply-order",
                f"applied entry {index} right after entry {observed.applied_index}",
                time_ns,
                node,
            )
        observed.applied_index = index
        result = (fields["term"], fields["digest"], fields["outcome"])
        first_result = self._applied.get(index)
        if first_result is None:
            # This node is the first to apply the entry, so only the reference state machine can check it.
            self._applied[index] = result
            self._check_outcome(node, time_ns, fields)
        elif first_result != result:
            message = (
                f"applied {_describe(result)} at index {index},"
                f" but another node applied {_describe(first_result)} there"
            )
            self._report("apply-differs", message, time_ns, node)

    def _snapshot(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a snapshot matches the state of other nodes at the same index.

        If the node restored the snapshot, also check that this did not undo any applied entries.
        """
        observed = self.nodes[node]
        index = fields["index"]
        self.check_state(node, time_ns, index, (fields["term"], fields["digest"]))
        if not fields["restored"]:
            return
        if index < observed.applied_index:
            message = (
                f"restored its state after entry {index}, though it had applied {observed.applied_index}"
            )
            self._report("state-went-back", message, time_ns, node)
        observed.applied_index = index
        observed.commit_index = max(index, observed.commit_index)
        observed.snapshot_index = max(index, observed.snapshot_index)

    def check_state(self, node: str, time_ns: int, index: int, seen: tuple[int, str]) -> None:
        """Check that a node's state after entry `index`, given as (term, digest), equals that of other nodes."""
        first_seen = self._states.setdefault(index, seen)
        if first_seen != seen:
            term, digest = seen
            other_term, other_digest = first_seen
            if digest != other_digest:
                message = (
                    f"its state after entry {index} has digest {digest}; another node's has {other_digest}"
                    ", so they have applied, saved or restored it differently"
                )
            else:
                message = f"its state after entry {index} has term {term}; another node's has {other_term}"
            self._report("state-differs", message, time_ns, node, is_sentence=True)

    def _check_outcome(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check the outcome that a node reports for an entry that no other node has applied yet."""
        index = fields["index"]
        outcome = fields["outcome"]
        if index != self.state.index + 1:
            return  # entries were left out
        self.commands.append((fields["kind"], fields["command"]))
        expected = self.state.apply(index, fields["kind"], fields["command"])
        if outcome != expected:
            message = f"took entry {index} for {outcome!r}, but it is {expected!r}: {fields['command']}"
            kind = "applied-twice" if (outcome, expected) == ("applied", "duplicate") else "wrong-outcome"
            self._report(kind, message, time_ns, node)


def _last_entry(terms: Sequence[int]) -> tuple[int, int]:
    """Return the last entry of a log as (index, term)."""
    return len(terms), terms[-1] if terms else 0


def _terms_after(terms: Sequence[int], committed: Sequence[int], records: Iterable[Any]) -> list[int]:
    """Apply the disk `records` to a log whose entries have the given `terms`, and return the new list of terms."""
    after = list(terms)
    for record in records:
        if hasattr(record, "entry"):  # an append
            after.append(record.entry.term)
        elif hasattr(record, "from_index"):  # a truncation
            del after[record.from_index - 1 :]
        elif hasattr(record, "base_index"):  # a rewrite of the log after a snapshot
            after = [*committed[: record.base_index], *(entry.term for entry in record.entries)]
    return after


def _describe(applied: tuple[int, str, str]) -> str:
    term, digest, outcome = applied
    return f"an entry of term {term} (digest {digest}, {outcome})"
