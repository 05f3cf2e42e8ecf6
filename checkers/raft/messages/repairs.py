"""Warns if a later leader had to repair entries that a follower had acknowledged before its restart.

This is no rule, because it could blame a correct Raft. A follower may refuse every request while it loads its log.
Its leader then goes back and sends the entries again, with the very same messages.
"""

from __future__ import annotations

from collections.abc import Iterator

from crosswind._raft_messages import AppendEntries, InstallSnapshot, Message
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.recording import Recording, is_accepted
from crosswind.checkers.raft.messages.reigns import last_index


def suspicious_repairs(recording: Recording, conditions: Conditions) -> Iterator[str]:
    """Yield a warning for each follower that refused a committed entry of its own, and then took it again."""
    # By follower: the last request with entries that it accepted, and the index of that log which it has since refused.
    accepted: dict[str, tuple[AppendEntries, Message]] = {}
    refused_indices: dict[str, int] = {}
    for message, request in recording.messages:
        if isinstance(message.body, InstallSnapshot):
            accepted.pop(message.receiver, None)
            refused_indices.pop(message.receiver, None)
        if request is None or not isinstance(request.body, AppendEntries):
            continue
        follower = message.sender
        append = request.body

        if is_accepted(message):
            if not append.entries:
                continue
            accepted[follower] = (append, message)
            refused_index = refused_indices.pop(follower, None)
            if refused_index is not None and append.prev_log_index < refused_index:
                yield (
                    f"{follower} had acknowledged entry {refused_index}, but refused it after a restart until"
                    f" {request.sender} sent it again in term {append.term}. Unless it was only busy, it does not"
                    " save entries before its reply; --nemesis=raft-follower-loses-power tests that"
                )
        elif follower in accepted and message.body.term == append.term:
            earlier, acknowledgement = accepted[follower]
            if (
                _follows_kept_entry(recording, append, earlier)
                and not conditions.is_same_process(acknowledgement, message)
                and not conditions.may_have_erased(follower, acknowledgement, message)
                and not conditions.may_have_failed_to_save(request, message)
            ):
                refused_indices[follower] = append.prev_log_index


def _follows_kept_entry(recording: Recording, append: AppendEntries, earlier: AppendEntries) -> bool:
    """Return whether a later leader's request follows an entry that an earlier one covered, and none may replace."""
    if append.term <= earlier.term or not 0 < append.prev_log_index <= last_index(earlier):
        return False
    commit = recording.reigns.committed.get(append.prev_log_index)
    return (
        commit is not None
        and commit.term == append.prev_log_term
        and commit.message.body.term <= earlier.term
    )
