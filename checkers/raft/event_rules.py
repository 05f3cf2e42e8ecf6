"""The watchdog's rules for the event logs of simulated nodes. watchdog.py lists their violations."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from crosswind.checkers.raft.state import State


@dataclass(slots=True)
class ObservedNode:
    """The observed state of one node.

    disk:  the terms of the log entries that are synced to its disk, from index 1 on
    first_held: {log index: the lowest term stored on disk at that index since the node started}
    snapshot_index: the index of the last entry in its durable snapshot
    unsynced: the records that the node was writing when it stopped
    before: two versions of `disk` at the time the node stopped: one without and one with the unsynced records
    promised: the highest term in its event log
    votes: {term: the candidate that the node voted for}
    """

    disk: list[int] = field(default_factory=list)
    first_held: dict[int, int] = field(default_factory=dict)
    disk_term: int = 0
    disk_vote: str | None = None
    promised: int = 0
    votes: dict[int, str] = field(default_factory=dict)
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


class EventRules:
    """Checks each event against all earlier ones, and keeps what they show of the cluster.

    The watchdog adds what no event log shows: the disks in `nodes`, and the messages of elections.

    term_at, terms: as for the watchdog
    report: takes the kind, the message, the time and the node of a violation
    on_commit: is called whenever a node's commit index grows
    """

    def __init__(
        self,
        nodes: Sequence[str],
        term_at: Callable[[str, int], int | None],
        terms: Callable[[str], list[int | None]],
        report: Callable[[str, str, int, str], None],
        on_commit: Callable[[], None],
    ) -> None:
        self._report = report
        self._on_commit = on_commit
        self.state = State()
        # (kind, command) of each entry of `state`.
        self.commands: list[tuple[str, str]] = []
        self.nodes = {node: ObservedNode() for node in nodes}
        self.quorum = len(nodes) // 2 + 1
        self._term_at = term_at
        self._terms = terms
        self.leaders: dict[int, str] = {}
        # {(term, candidate): the nodes that support its election}, and the candidates that asked for votes.
        self.supporters: dict[tuple[int, str], set[str]] = {}
        self.candidates: set[tuple[int, str]] = set()
        # Terms with an election, and {node: a term without one that it has just entered}.
        self.begun: set[int] = set()
        self._first_in: dict[str, int] = {}
        self._entries: dict[tuple[int, int], tuple[str, int]] = {}
        # Of every committed index from 1 on: the entry's term, and the term in which it was first committed.
        self.ledger: list[int] = []
        self._committed_in: list[int] = []
        self._applied: dict[int, tuple[int, str, str]] = {}
        # {index: the term of that entry, and the digest of the state after it}
        self._states: dict[int, tuple[int, str]] = {}
        self._take = {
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
        if node in self._first_in:
            self._check_begin(node, time_ns, event, fields)
        take = self._take.get(event)
        if take is not None:
            take(node, time_ns, fields)

    def _check_recovered(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a restarted node recovered the log that was on its disk when it stopped."""
        of = self.nodes[node]
        base = fields["base_index"]
        of.before = of.disk, _after(of.disk, self.ledger, of.unsynced)
        ends = [_end(terms) for terms in of.before]
        found = fields["last_index"], fields["last_term"]
        # A leader's snapshot replaces a log that lacks the snapshot's last entry.
        is_replaced = base == found[0] >= of.snapshot_index and of.disk[base - 1 : base] != [found[1]]
        if found not in ends and not is_replaced:
            (index, term) = ends[0]
            (last, last_term) = found
            message = (
                f"restarted with a log up to entry {last} of term {last_term}, though its disk held entries up to"
                f" {index} of term {term}"
            )
            self._report("entries-lost", message, time_ns, node)

    def _boot(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        of = self.nodes[node]
        self._check_recovered(node, time_ns, fields)
        term = fields["term"]
        vote = fields["voted_for"]
        # A candidate may crash when its disk holds the term, but before its event log does.
        self.begun.add(term)
        if term < of.promised:
            self._report("term-fell", f"restarted in term {term} after term {of.promised}", time_ns, node)
        known = of.votes.get(term)
        if known is not None and vote != known:
            message = f"voted for {known} in term {term}, but restarted with the vote {vote or 'missing'}"
            self._report("vote-forgotten", message, time_ns, node)
        elif vote is not None:
            of.votes[term] = vote  # its disk held the vote, but its event log did not yet
        of.disk = self.ledger[: fields["base_index"]]
        of.first_held = {}
        of.disk_term = term
        of.disk_vote = vote
        of.commit_index = of.applied_index = of.snapshot_index = fields["base_index"]

    def _term(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        of = self.nodes[node]
        if fields["term"] < of.promised:
            self._report(
                "term-fell", f"went to term {fields['term']} after term {of.promised}", time_ns, node
            )
        of.promised = max(of.promised, fields["term"])
        if fields["term"] not in self.begun:
            self.begun.add(fields["term"])
            self._first_in[node] = fields["term"]

    def _check_begin(self, node: str, time_ns: int, event: str, fields: dict[str, Any]) -> None:
        """Check that the first node to enter a term votes for itself at once (Raft, 5.1 and 5.2)."""
        term = self._first_in.pop(node)
        if event != "boot" and (event, fields.get("for")) != ("vote", node):
            self._report(
                "term-without-election",
                f"was the first to enter term {term}, but did not start an election",
                time_ns,
                node,
            )

    def _vote(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        of = self.nodes[node]
        term = fields["term"]
        candidate = fields["for"]
        known = of.votes.setdefault(term, candidate)
        if known != candidate:
            self._report("two-votes", f"voted for {known} and for {candidate} in term {term}", time_ns, node)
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
        if fields["role"] != "leader":
            return
        term = fields["term"]
        known = self.leaders.setdefault(term, node)
        if known != node:
            self._report(
                "two-leaders",
                f"became leader of term {term}, but {known} leads that term already",
                time_ns,
                node,
            )
            return
        voters = [name for name, of in self.nodes.items() if of.votes.get(term) == node]
        if len(voters) < self.quorum:
            message = (
                f"became leader of term {term} with votes of only {len(voters)} of {len(self.nodes)} nodes"
                f" ({', '.join(voters) or 'none'})"
            )
            self._report("no-majority", message, time_ns, node)
        # Only commits of earlier terms: a later term's commit may come after this election was decided.
        terms = self._terms(node)
        for index, (entry_term, committed_in) in enumerate(
            zip(self.ledger, self._committed_in, strict=True), 1
        ):
            if committed_in < term and (index > len(terms) or terms[index - 1] not in (entry_term, None)):
                has = f"an entry of term {terms[index - 1]}" if index <= len(terms) else "no entry"
                message = (
                    f"became leader of term {term} without entry {index} of term {entry_term}, which was"
                    f" committed in term {committed_in}; its log has {has} there"
                )
                self._report("lost-commit", message, time_ns, node)
                return

    def _append(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        recovered = fields.get("recovered")
        of = self.nodes[node]
        for index, term, _, digest in fields["entries"]:
            if recovered:
                of.hold(term)
                if all(terms[index - 1 : index] != [term] for terms in of.before):
                    message = f"restarted with an entry {index} of term {term}, which its disk did not hold"
                    self._report("entries-lost", message, time_ns, node)
            # If the log in memory has changed since, the entry before this one is unknown.
            before = self._term_at(node, index - 1) if self._term_at(node, index) == term else None
            known = self._entries.setdefault((index, term), (digest, before if before is not None else -1))
            if known[0] != digest:
                self._report(
                    "log-mismatch",
                    f"has another entry {index} of term {term} than other nodes",
                    time_ns,
                    node,
                )
            elif before is not None and known[1] >= 0 and known[1] != before:
                message = (
                    f"has an entry of term {before} before entry {index} of term {term}; another node has one"
                    f" of term {known[1]} there"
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
        of = self.nodes[node]
        index = fields["index"]
        term = fields["term"]
        if index <= of.commit_index:
            self._report(
                "commit-fell", f"lowered its commit index from {of.commit_index} to {index}", time_ns, node
            )
            return
        self._on_commit()
        if fields["role"] == "leader" and self._term_at(node, index) != term:
            message = (
                f"committed entry {index} of term {self._term_at(node, index)} while leading term {term}; a"
                " leader may commit only entries of its own term by counting replicas (Raft, §5.4.2)"
            )
            self._report("commit-of-earlier-term", message, time_ns, node)
        for one in range(of.commit_index + 1, index + 1):
            self._commit_one(node, time_ns, one, term)
        of.commit_index = index

    def _commit_one(self, node: str, time_ns: int, index: int, term: int) -> None:
        entry_term = self._term_at(node, index)
        if entry_term is None and None in self._terms(node)[index - 1 : index]:
            return  # a snapshot has replaced the entry since
        if entry_term is None:
            self._report(
                "commit-of-nothing", f"committed entry {index}, which its log does not have", time_ns, node
            )
            return
        if index <= len(self.ledger):
            if self.ledger[index - 1] != entry_term:
                message = (
                    f"committed entry {index} of term {entry_term}, but an entry of term"
                    f" {self.ledger[index - 1]} was already committed there"
                )
                self._report("commit-differs", message, time_ns, node)
            return
        holders = [name for name, of in self.nodes.items() if of.holds(index, entry_term)]
        if len(holders) < self.quorum:
            message = (
                f"committed entry {index} of term {entry_term}, but only {len(holders)} of {len(self.nodes)}"
                f" nodes had it on disk ({', '.join(holders) or 'none'})"
            )
            self._report("commit-not-durable", message, time_ns, node)
        self.ledger.append(entry_term)
        self._committed_in.append(term)

    def _apply(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        of = self.nodes[node]
        index = fields["index"]
        if index != of.applied_index + 1:
            self._report(
                "apply-order", f"applied entry {index} right after entry {of.applied_index}", time_ns, node
            )
        of.applied_index = index
        seen = (fields["term"], fields["digest"], fields["outcome"])
        known = self._applied.get(index)
        if known is None:
            self._applied[index] = seen
            self._check_outcome(node, time_ns, fields)
        elif known != seen:
            message = f"applied {_describe(seen)} at index {index}, but another node applied {_describe(known)} there"
            self._report("apply-differs", message, time_ns, node)

    def _snapshot(self, node: str, time_ns: int, fields: dict[str, Any]) -> None:
        """Check that a snapshot matches the state of other nodes at the same index.

        If the node restored the snapshot, also check that this did not undo any applied entries.
        """
        of = self.nodes[node]
        index = fields["index"]
        self.check_state(node, time_ns, index, (fields["term"], fields["digest"]))
        if not fields["restored"]:
            return
        if index < of.applied_index:
            message = f"restored its state after entry {index}, though it had applied {of.applied_index}"
            self._report("state-went-back", message, time_ns, node)
        of.applied_index = index
        of.commit_index = max(index, of.commit_index)
        of.snapshot_index = max(index, of.snapshot_index)

    def check_state(self, node: str, time_ns: int, index: int, seen: tuple[int, str]) -> None:
        known = self._states.setdefault(index, seen)
        if known != seen:
            what = "digest" if seen[1] != known[1] else "term"
            has, other = (seen[1], known[1]) if seen[1] != known[1] else (seen[0], known[0])
            message = f"its state after entry {index} has {what} {has}; another node's has {other}"
            self._report("state-differs", message, time_ns, node)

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


def _end(terms: Sequence[int]) -> tuple[int, int]:
    """Return the last entry of a log as (index, term)."""
    return len(terms), terms[-1] if terms else 0


def _after(terms: Sequence[int], committed: Sequence[int], records: Iterable[Any]) -> list[int]:
    """Apply the disk `records` to a log whose entries have the given `terms`, and return the new list of terms."""
    after = list(terms)
    for record in records:
        if hasattr(record, "entry"):
            after.append(record.entry.term)
        elif hasattr(record, "from_index"):
            del after[record.from_index - 1 :]
        elif hasattr(record, "base_index"):
            after = [*committed[: record.base_index], *(entry.term for entry in record.entries)]
    return after


def _describe(applied: tuple[int, str, str]) -> str:
    term, digest, outcome = applied
    return f"an entry of term {term} (digest {digest}, {outcome})"
