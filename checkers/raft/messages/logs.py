"""The rules that compare the leaders' logs (Raft, §5.3 and §5.4). They hold at any time, and with any members."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from crosswind._raft_messages import Message, RequestVote
from crosswind.checkers.raft.guarantees import Entries
from crosswind.checkers.raft.messages.conditions import Conditions
from crosswind.checkers.raft.messages.proof import violation
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.raft.messages.reigns import entries_in, terms_in
from crosswind.checkers.verdict import Anomaly


def logs_match(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find different entries with the same index and term. A term's only leader creates one entry for each index."""
    entries: Entries[Message] = Entries()
    # These are compared apart, because a command may lose its type on a node's disk.
    command_types: Entries[Message] = Entries()
    first_index = max(1, recording.numbering.start_index + 1)
    for message in _requests(recording):
        for index, entry, previous_term in entries_in(message):
            if entry.term <= 0:
                continue
            # Before the first entry, the field may hold anything.
            known_previous_term = previous_term if previous_term > 0 and index > first_index else None
            mismatch = entries.held(index, entry.term, entry.digest, known_previous_term, message)
            if mismatch is None and entry.command_type:
                mismatch = command_types.held(index, entry.term, entry.command_type, None, message)
            if mismatch is None:
                continue
            text = f"{message.sender} sent entry {index} of term {entry.term}"
            if mismatch.kind == "log-mismatch":
                text += f" with other content than {mismatch.proof.sender} had sent for that index and term"
            else:
                text += (
                    f" after an entry of term {previous_term}, but {mismatch.proof.sender} had sent it after one of"
                    f" term {mismatch.previous_term}"
                )
            yield violation(mismatch.kind, text, mismatch.proof, message)
            break


def entries_keep_their_index(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find entries whose own index is not the one at which they were sent."""
    offset = recording.once(index_offset)
    if offset is None:
        return
    for message in _requests(recording):
        for index, entry, _ in entries_in(message):
            if entry.index and entry.index != index + offset:
                text = f"{message.sender} sent its entry {entry.index} in the place of entry {index + offset}"
                yield violation("misplaced-entry", text, message)
                break


def index_offset(recording: Recording) -> int | None:
    """Return how much an entry's own index exceeds its place, since a system may count the two from different starts.

    Return None unless the first two requests that begin at different places agree on it. A field that no receiver
    reads may hold anything, such as the entry's position in its request.
    """
    offsets: dict[int, int] = {}
    for message in _requests(recording):
        for index, entry, _ in islice(entries_in(message), 1):
            if entry.index:
                offsets.setdefault(index, entry.index - index)
        if len(offsets) == 2:
            first, second = offsets.values()
            return first if first == second else None
    return None


def leader_only_appends(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find leaders that showed two terms for one index. A leader never overwrites its own log (figure 3)."""
    for reign in recording.reigns:
        for message in reign.requests:
            for index, term in terms_in(message):
                if not recording.numbering.is_entry(index, term):
                    continue
                first = reign.log[index]
                if first.term != term:
                    text = (
                        f"while it led term {reign.term}, {reign.leader} gave its entry {index} first term"
                        f" {first.term} and then term {term}"
                    )
                    yield violation("leader-log-changed", text, first.message, message)
                    break


def leader_has_committed_entries(recording: Recording, conditions: Conditions) -> Iterator[Anomaly]:
    """Find leaders that lack an entry which the leader of an earlier term called committed.

    Such a leader stood for election with an older log, or shows another entry at that index. Only the order of the
    terms matters, and not that of the messages (§5.4.3).
    """
    committed = recording.reigns.committed
    # The indices whose commits do not bind the current reign yet. Those of the earliest term come last.
    later_commits = sorted(committed, key=lambda index: -committed[index].message.body.term)
    required_index = -1
    for reign in recording.reigns.by_term():
        while later_commits and committed[later_commits[-1]].message.body.term < reign.term:
            required_index = max(required_index, later_commits.pop())

        required = committed.get(required_index)
        candidacy = recording.best_claims.get((reign.leader, reign.term))
        if required and candidacy and isinstance(candidacy.body, RequestVote):
            last_term, last_index = recording.numbering.last_entry(candidacy.body)
            if (last_term, last_index) < (required.term, required_index):
                text = (
                    f"{reign.leader} won term {reign.term} with a log that ends with entry {last_index} of term"
                    f" {last_term}, but {required.message.sender} had committed entry {required_index} of term"
                    f" {required.term}"
                )
                yield violation("leader-incomplete", text, required.message, candidacy, reign.first)
                if not recording.setup.unseen_fields:  # Otherwise only the proof below may count.
                    continue

        for index, sighting in reign.log.items():
            commit = committed.get(index)
            if commit and commit.term != sighting.term and commit.message.body.term < reign.term:
                text = (
                    f"{reign.leader} led term {reign.term} with an entry {index} of term {sighting.term}, but"
                    f" {commit.message.sender} had committed one of term {commit.term} there"
                )
                yield violation("leader-incomplete", text, commit.message, sighting.message)
                break


def _requests(recording: Recording) -> Iterator[Message]:
    return (message for reign in recording.reigns for message in reign.requests)
