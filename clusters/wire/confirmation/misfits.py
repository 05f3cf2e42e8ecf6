"""Says whether the samples confirm the mapping, and what the user must write if they contradict it."""

from __future__ import annotations

from dataclasses import replace

from crosswind.clusters.wire.confirmation import kinds, outcomes, positions, pre_votes, zeros
from crosswind.clusters.wire.confirmation.samples import Samples, has_occurred
from crosswind.clusters.wire.remedy import Remedy
from crosswind.system.raft import Raft

# The checks of a stage rely on what the earlier stages have confirmed.
_STAGES = (
    (kinds.unread_groups,),
    (kinds.unread_election, kinds.replies_read_as_requests),
    (
        outcomes.misread_outcomes,
        positions.unread_entries,
        positions.unread_positions,
        positions.unread_claims,
        positions.swapped_fields,
    ),
    (zeros.unused_fields,),
    (pre_votes.unmarked_requests, pre_votes.unmarked_replies),
)


def describe_misfits(samples: Samples, raft: Raft) -> str | None:
    """Return why the mapping seems wrong, with one line that mends all these reasons; None if it fits."""
    for checks in _STAGES:
        misfits = [misfit for check in checks for misfit in check(samples)]
        if not misfits:
            continue
        reasons = "; ".join(misfit.reason for misfit in misfits)
        remedy = Remedy.join(misfit.remedy for misfit in misfits)
        if raft.translate:
            remedy = replace(remedy, keeps_translate=True)
        return f"{reasons}. If it agrees with your code, write {remedy}"
    return None


def shows_replication(samples: Samples) -> bool:
    """Return whether each field of AppendEntries has occurred. Until then, further writes may reveal a misfit."""
    requests = samples.of_kind(*positions.OF_LEADERS)
    return samples.has_entries and all(has_occurred(field, requests) for field in positions.APPEND_FIELDS)


def unseen_fields(samples: Samples) -> tuple[str, ...]:
    """Return the fields that have never occurred. They may have been zero so far, or the system may lack them."""
    return tuple(
        field
        for kind, fields in (
            ("RequestVote", positions.VOTE_FIELDS),
            ("AppendEntries", positions.APPEND_FIELDS),
        )
        for field in fields
        if not has_occurred(field, samples.of_kind(kind))
    )
