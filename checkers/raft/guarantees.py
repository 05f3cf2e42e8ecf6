"""Raft's guarantees about votes, leaders, entries and commits, stated over facts that any source can give.

Event logs, the simulator's watchdog and recorded messages all show that a node voted, led, or held an entry. A source
passes each such fact with its proof, gets back the earlier fact that contradicts it, and words the anomaly.
`Commits` needs the nodes' logs and disks. Messages show neither, so messages/commits.py infers its rules from replies.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Generic, Literal, NamedTuple, TypeVar

Proof = TypeVar("Proof")
# {a violation's name in the stored runs of earlier releases: its name today}
RENAMED_KINDS = {
    "commit-of-earlier-term": "committed-old-term",
    "commit-not-durable": "commit-without-majority",
    "lost-commit": "leader-incomplete",
}


def majority_of(voters: Collection[str]) -> int:
    """Return the size of the smallest majority."""
    return len(voters) // 2 + 1


class Choice(NamedTuple, Generic[Proof]):
    """The node that got a vote or led a term, and what shows that."""

    node: str
    proof: Proof


class Elections(Generic[Proof]):
    """A node has one vote in a term, and a term has one leader, whom a majority elected (Raft, §5.2).

    votes:   {(voter, term): its first vote}
    leaders: {term: its first leader}
    """

    def __init__(self, voters: Collection[str]) -> None:
        self.voters = voters
        self.votes: dict[tuple[str, int], Choice[Proof]] = {}
        self.leaders: dict[int, Choice[Proof]] = {}
        self._supporters: dict[tuple[str, int], set[str]] = {}

    def voted(self, voter: str, term: int, candidate: str, proof: Proof) -> Choice[Proof] | None:
        """Record a vote. Return the voter's earlier vote in this term, if that was for another candidate."""
        self._supporters.setdefault((candidate, term), set()).add(voter)
        first = self.votes.setdefault((voter, term), Choice(candidate, proof))
        return None if first.node == candidate else first

    def led(self, leader: str, term: int, proof: Proof) -> Choice[Proof] | None:
        """Record a leader. Return the term's earlier leader, if that was another node."""
        first = self.leaders.setdefault(term, Choice(leader, proof))
        return None if first.node == leader else first

    def supporters(self, candidate: str, term: int) -> list[str]:
        """Return the voters that voted for a candidate. A learner's vote does not count."""
        return sorted(self._supporters.get((candidate, term), set()).intersection(self.voters))

    def is_elected(self, candidate: str, term: int) -> bool:
        return len(self.supporters(candidate, term)) >= majority_of(self.voters)


class Mismatch(NamedTuple, Generic[Proof]):
    """How an entry differs from an earlier one with its index and term. The other fields are of that earlier one."""

    kind: Literal["log-mismatch", "prefix-mismatch"]
    previous_term: int | None
    proof: Proof


class Entries(Generic[Proof]):
    """Entries with the same index and term are equal, and so are all entries before them (Raft, §5.3).

    By induction, it is enough to compare each entry's content and the term of the entry before it.
    """

    def __init__(self) -> None:
        self._known: dict[tuple[int, int], tuple[str, int | None, Proof]] = {}

    def __len__(self) -> int:
        return len(self._known)

    def held(
        self, index: int, term: int, digest: str, previous_term: int | None, proof: Proof
    ) -> Mismatch[Proof] | None:
        """Record that a log held an entry, and return any mismatch. `previous_term` is None if it is not known."""
        sighting = (digest, previous_term, proof)
        known_digest, known_previous_term, known_proof = self._known.setdefault((index, term), sighting)
        if known_digest != digest:
            return Mismatch("log-mismatch", known_previous_term, known_proof)
        if known_previous_term is None:
            # Keep this sighting instead of the first, since it may know the previous term.
            self._known[index, term] = sighting
        elif previous_term not in (None, known_previous_term):
            return Mismatch("prefix-mismatch", known_previous_term, known_proof)
        return None


class Commit(NamedTuple, Generic[Proof]):
    """An entry that a node has committed. term: the node's own term at that time"""

    entry_index: int
    entry_term: int
    term: int
    proof: Proof


class BrokenRule(NamedTuple, Generic[Proof]):
    """A violation of a rule for commits. text: goes on from the node's name. proof: that of the commit"""

    kind: Literal["committed-old-term", "commit-without-majority", "leader-incomplete"]
    text: str
    proof: Proof


class Commits(Generic[Proof]):
    """A leader commits an entry of its own term once a majority has it, and all later leaders have it (Raft, §5.4).

    highest: {term: the last entry that was committed in it}. By `Entries`, a log that has it has all before it
    """

    def __init__(self, voters: Collection[str]) -> None:
        self._voters = voters
        self.highest: dict[int, Commit[Proof]] = {}

    def counted(self, commit: Commit[Proof]) -> BrokenRule[Proof] | None:
        """Check an entry that a leader has committed by counting its replicas."""
        if commit.entry_term == commit.term:
            return None
        text = (
            f"committed entry {commit.entry_index} of term {commit.entry_term} while leading term {commit.term}; a"
            " leader may commit only entries of its own term by counting replicas (Raft, §5.4.2)"
        )
        return BrokenRule("committed-old-term", text, commit.proof)

    def committed(self, commit: Commit[Proof], holders: Collection[str]) -> BrokenRule[Proof] | None:
        """Record a commit, and check that the nodes with the entry on their disks are a majority."""
        if self.highest.get(commit.term, commit).entry_index <= commit.entry_index:
            self.highest[commit.term] = commit
        if len(holders) >= majority_of(self._voters):
            return None
        text = (
            f"committed entry {commit.entry_index} of term {commit.entry_term}, but only {len(holders)} of"
            f" {len(self._voters)} nodes had it on disk ({', '.join(sorted(holders)) or 'none'})"
        )
        return BrokenRule("commit-without-majority", text, commit.proof)

    def elected(
        self, term: int, term_at: Callable[[int], int | None], compacted_index: int
    ) -> BrokenRule[Proof] | None:
        """Check that a new leader has what was committed in earlier terms. A later term may commit after its election.

        term_at:         index -> the term of that entry in the leader's log, or None if it has no such entry
        compacted_index: its snapshot has replaced the entries up to this one
        """
        for _, commit in sorted(self.highest.items()):
            if commit.term >= term or commit.entry_index <= compacted_index:
                continue
            held_term = term_at(commit.entry_index)
            if held_term != commit.entry_term:
                held_entry = "no entry" if held_term is None else f"an entry of term {held_term}"
                text = (
                    f"became leader of term {term} without entry {commit.entry_index} of term {commit.entry_term},"
                    f" which was committed in term {commit.term}; its log has {held_entry} there"
                )
                return BrokenRule("leader-incomplete", text, commit.proof)
        return None
