"""Finds pre-votes that are read as votes. A node may grant several pre-votes in a term, but only one vote."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from crosswind._raft_messages import AppendEntries, RequestVote, RequestVoteReply
from crosswind.clusters.wire.confirmation.samples import (
    Misfit,
    Sample,
    Samples,
    equals,
    selects,
    show,
    unread_paths,
    varies_on_a_link,
)
from crosswind.clusters.wire.remedy import Remedy
from crosswind.clusters.wire.vocabulary import closest

# A field that marks the kind of an election has few values: pre-vote, vote, transfer. An id or a time has more.
_MAX_MARKER_VALUES = 3


def unmarked_requests(samples: Samples) -> Iterator[Misfit]:
    """Find a candidate that was granted a vote, and then asked the same node again in another form."""
    if any(sample.is_pre_vote for sample in samples.messages):
        return
    requests = samples.of_kind("RequestVote")
    markers = _markers(requests)
    for earlier, later in _repeated_requests(samples):
        # On one link, a vote may overtake its pre-vote. But a candidate's first request in a term cannot be a vote.
        first = next(
            request
            for request in requests
            if (request.sender, request.term) == (earlier.sender, earlier.term)
        )
        remedies = (_remedy(first, other, markers, requests, "PreVote") for other in (later, earlier))
        if remedy := next(filter(None, remedies), None):
            yield Misfit(
                f"{first.sender} asked {later.receiver} again after a granted {show([first])}, so that seems to be"
                " a pre-vote (if not, map the field that differs to None)",
                remedy,
            )
            return


def unmarked_replies(samples: Samples) -> Iterator[Misfit]:
    """Find a granted vote whose request is not known, while its candidate had only asked for a pre-vote."""
    replies = samples.of_kind("RequestVoteReply")
    if any(sample.request is None and sample.is_pre_vote for sample in replies):
        return
    pre_candidates: set[str] = set()
    candidacies: set[tuple[str, int]] = set()
    early = None
    # {(candidate, term): the last vote that it was granted}
    votes: dict[tuple[str, int], Sample] = {}
    for sample in samples.messages:
        if isinstance(sample.body, RequestVote) and sample.is_pre_vote:
            pre_candidates.add(sample.sender)
        elif isinstance(sample.body, RequestVote):
            candidacies.add((sample.sender, sample.term))
        elif _is_granted(sample) and not sample.is_pre_vote:
            if (sample.receiver, sample.term) in candidacies:
                votes[sample.receiver, sample.term] = sample
            elif sample.request is None and sample.receiver in pre_candidates:
                early = early or sample
    if early is None:
        return

    markers = _markers(replies)
    remedies = (_remedy(early, vote, markers, replies, "PreVoteReply") for vote in votes.values())
    yield Misfit(
        f"{show([early])} answers a pre-vote, but is read as a vote (if only its order tells that, add in_order=True)",
        next(filter(None, remedies), Remedy(fields={"RequestVoteReply.YOUR_FIELD": "is_pre_vote"})),
    )


def _is_granted(sample: Sample) -> bool:
    return isinstance(sample.body, RequestVoteReply) and sample.body.vote_granted


def _repeated_requests(samples: Samples) -> Iterator[tuple[Sample, Sample]]:
    """Yield a request and the next on its link, if the candidate was granted a vote between them and did not lead.

    A pre-vote has the term of the election that follows it, or the term before that. The latter also looks like an
    election that is tried again, so it counts only before any node has led.
    """
    latest: dict[tuple[str, str], Sample] = {}
    granted: dict[tuple[str, str], Sample] = {}
    term_steps = {0, 1}
    for sample in samples.messages:
        if isinstance(sample.body, RequestVote):
            link = (sample.sender, sample.receiver)
            earlier = granted.pop(link, None)
            latest[link] = sample
            if earlier and sample.term - earlier.term in term_steps:
                yield earlier, sample
        elif _is_granted(sample) and (link := (sample.receiver, sample.sender)) in latest:
            granted[link] = latest[link]
        elif isinstance(sample.body, AppendEntries):
            term_steps = {0}
            for link in [link for link in latest if link[0] == sample.sender]:
                del latest[link]
                granted.pop(link, None)


def _markers(samples: Sequence[Sample]) -> list[str]:
    """Return the unread fields that have few values, and are no node's name."""
    markers = []
    for path in unread_paths(samples):
        values = {sample.fields.get(path) or None for sample in samples}
        if (
            all(map(_may_be_marker, values))
            and len(values) <= _MAX_MARKER_VALUES
            and varies_on_a_link(path, samples)
        ):
            markers.append(path)
    return markers


def _may_be_marker(value: object) -> bool:
    """Return whether a value is a word, a flag or a small number. In a few requests, even a time has few values."""
    if isinstance(value, str):
        return sum(map(str.isdigit, value)) <= 2
    return value is None or (isinstance(value, int) and abs(value) < 1000)


def _remedy(
    pre_vote: Sample, vote: Sample, markers: Sequence[str], similar: Sequence[Sample], kind: str
) -> Remedy | None:
    """Return what tells the two messages apart, if anything does."""
    if pre_vote.plan.name != vote.plan.name and "call" not in pre_vote.plan.user_defined:
        return Remedy(calls={pre_vote.plan.name: kind})
    differing = [
        path for path in markers if (pre_vote.fields.get(path) or None) != (vote.fields.get(path) or None)
    ]
    if not differing:
        return None
    path = closest("is_pre_vote", differing)
    value = pre_vote.fields.get(path)
    if value is True:
        return Remedy(fields={path: "is_pre_vote"})
    return Remedy(computed={selects(similar): {"is_pre_vote": equals(path, value)}})
