"""Raft's guarantees about votes, leaders and entries, stated over facts that any source can give.

Event logs, the simulator's watchdog and recorded messages all show that a node voted, led, or held an entry. A source
passes each such fact with its proof, gets back the earlier fact that contradicts it, and words the anomaly.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Generic, Literal, NamedTuple, TypeVar

Proof = TypeVar("Proof")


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
