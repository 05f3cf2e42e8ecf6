"""Measures how well one reading of the replies' yes and no explains the elections and the commits."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from crosswind._raft_messages import AppendEntries
from crosswind.clusters.wire.confirmation.samples import Sample, Samples


class Contradictions(NamedTuple):
    """How often a reading contradicts what the nodes did. Unmarked pre-votes look like double votes, too."""

    certain: int
    double_votes: int = 0


def count_contradictions(samples: Samples, kind: str, accepted: Sequence[Sample]) -> Contradictions:
    """Count what would be wrong if exactly these replies said yes."""
    binding = [reply for reply in accepted if not reply.is_pre_vote]
    for_earlier_term = sum(reply.body.term > reply.term for reply in binding)
    if kind == "AppendEntriesReply":
        return Contradictions(for_earlier_term + _count_unsupported_commits(samples, binding))

    candidacies = {
        (request.sender, request.term)
        for request in samples.of_kind("RequestVote")
        if not request.is_pre_vote
    }
    supported = {(vote.receiver, vote.term) for vote in binding}
    unsupported_winners = candidacies.intersection(samples.reigns) - supported
    # {(voter, term, candidate)}. A candidate votes for itself.
    choices = {(candidate, term, candidate) for candidate, term in candidacies}
    choices.update((vote.sender, vote.term, vote.receiver) for vote in binding)
    double_votes = len(choices) - len({(voter, term) for voter, term, _ in choices})
    return Contradictions(for_earlier_term + len(unsupported_winners), double_votes)


def _count_unsupported_commits(samples: Samples, accepted: Sequence[Sample]) -> int:
    """Count the times that a commit index grew, each of which needs a success of its own before it."""
    accepted_ids = set(map(id, accepted))
    # {term: the highest commit index}. A leader inherits its first.
    commits: dict[int, int] = {}
    spare_count = 0
    unsupported_count = 0 if accepted else 1
    for sample in samples.messages:
        if id(sample) in accepted_ids:
            spare_count += 1
        elif isinstance(sample.body, AppendEntries):
            commit = max(0, sample.body.leader_commit)
            if commit <= commits.setdefault(sample.term, commit):
                continue
            commits[sample.term] = commit
            if spare_count:
                spare_count -= 1
            else:
                unsupported_count += 1
    return unsupported_count
