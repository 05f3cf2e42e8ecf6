"""Finds replies whose yes or no is misread. It compares the mapping's reading with others of the same replies."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from crosswind._raft_messages import AppendEntries, AppendEntriesReply, RequestVoteReply
from crosswind.clusters.wire.confirmation.samples import (
    Misfit,
    Sample,
    Samples,
    equals,
    has_occurred,
    is_named,
    selects,
    show,
    unread_paths,
)
from crosswind.clusters.wire.decoders.call import STATUS
from crosswind.clusters.wire.remedy import Remedy, literal, lookup
from crosswind.clusters.wire.vocabulary import HINTS, OUTCOMES, plain

# An outcome is a flag or a small enum. A field with more values is an index or an id.
_MAX_OUTCOME_VALUES = 6


class _Reading(NamedTuple):
    """The reading that a reply says yes if one field has one value. None stands for all zeros."""

    path: str
    value: object

    def accepted(self, replies: Sequence[Sample]) -> list[Sample]:
        return [reply for reply in replies if (reply.fields.get(self.path) or None) == self.value]


class _Contradictions(NamedTuple):
    """How often a reading contradicts what the nodes did. Unmarked pre-votes look like double votes, too."""

    certain: int
    double_votes: int = 0


def misread_outcomes(samples: Samples) -> Iterator[Misfit]:
    """Check the replies to both kinds of request, once a node has led."""
    if not samples.reigns:
        return
    for request_kind in ("RequestVote", "AppendEntries"):
        kind = f"{request_kind}Reply"
        outcome = OUTCOMES[kind]
        replies = samples.of_kind(kind)
        if not replies:
            if requests := samples.of_kind(request_kind):
                yield _without_replies(requests, kind)
        elif not has_occurred(outcome, replies):
            reading = _likeliest_reading(samples, kind)
            remedy = _remedy(reading, replies) if reading else _remedy_by_shape(replies)
            yield Misfit(f"no field of {show(replies)} is read as {outcome}", remedy)
        elif reading := _better_reading(samples, kind):
            reason = (
                f"{outcome} of {show(replies)} does not fit what the leader did, but another reading does"
            )
            yield Misfit(reason, _remedy(reading, replies))


def _without_replies(requests: Sequence[Sample], kind: str) -> Misfit:
    reason = f"no reply to {show(requests)} was read"
    own_call = Remedy(calls={"YOUR_CALL": kind})
    is_http = requests[0].call.startswith("/")
    if not is_http:
        return Misfit(f"{reason}; it may be a call of its own", own_call)
    condition = is_named([f"{request.call}Reply" for request in requests])
    return Misfit(
        f"{reason}; unless it is a call of its own, which `calls` can name, it may say yes by HTTP's status alone",
        Remedy(computed={condition: {OUTCOMES[kind]: f"fields[{literal(STATUS)}] < 300"}}),
    )


def _better_reading(samples: Samples, kind: str) -> _Reading | None:
    """Return a reading that fits where that of the mapping does not. Without one, the system is to blame."""
    outcome = OUTCOMES[kind]
    replies = samples.of_kind(kind)
    accepted = [reply for reply in replies if _says_yes(reply)]
    if not any(_contradictions(samples, kind, accepted)):
        return None

    sources = list({path: None for reply in replies for path in reply.plan.paths[outcome]})
    # A flag that the system itself calls `success` cannot mean the opposite. A number or a user's choice can.
    is_plain = all(
        outcome not in reply.plan.user_defined and isinstance(reply.fields[path], bool)
        for reply in replies
        for path in reply.plan.paths[outcome]
    )
    paths = [] if is_plain else sources
    may_be_unused = not accepted or (len(accepted) == len(replies) and not is_plain)
    if may_be_unused:
        paths += [path for path in unread_paths(replies) if not _names_a_node(path, replies)]
    for reading in _readings(paths, replies):
        if not any(_contradictions(samples, kind, reading.accepted(replies))):
            return reading
    return None


def _likeliest_reading(samples: Samples, kind: str) -> _Reading | None:
    """Return the reading to propose for replies in which no field is read as the outcome."""
    replies = samples.of_kind(kind)
    appends = samples.of_kind("AppendEntriesReply")
    append_paths = _all_paths(appends)

    def rank(reading: _Reading) -> tuple[int, bool, bool, int]:
        certain, double_votes = _contradictions(samples, kind, reading.accepted(replies))
        # Most systems say yes in one way. Appends show that way more clearly, since a leader gets few refusals.
        is_unusual = 2 * len(reading.accepted(appends)) < len(appends)
        return certain, is_unusual, reading.path not in append_paths, double_votes

    # The user may have ignored the right field, so ignored fields count too.
    claimed = _claimed_paths(replies)
    # A reply may repeat a flag of its request, such as that of a pre-vote.
    requests = samples.of_kind(kind.removesuffix("Reply"))
    repeated = {path for request in requests for path, value in request.fields.items() if value is True}
    paths = [path for path in _all_paths(replies) if path not in claimed | repeated]
    readings = [reading for reading in _readings(paths, replies) if _may_be_outcome(reading, replies)]
    return min(readings, key=rank, default=None)


def _readings(paths: Sequence[str], replies: Sequence[Sample]) -> Iterator[_Reading]:
    """Yield a reading for each value of these fields. Likely names come first, and then frequent values."""
    for path in sorted(paths, key=lambda path: not _sounds_like_outcome(path)):
        values = Counter(reply.fields.get(path) or None for reply in replies)
        if len(values) <= _MAX_OUTCOME_VALUES:
            yield from (
                _Reading(path, value) for value, _ in values.most_common() if not isinstance(value, type)
            )


def _may_be_outcome(reading: _Reading, replies: Sequence[Sample]) -> bool:
    """Return whether a field is worth proposing. Any constant, such as a version, fits while all replies say yes."""
    if _sounds_like_outcome(reading.path):
        return True
    if any(isinstance(reply.fields.get(reading.path), bool) for reply in replies):
        return True
    is_in_name = any(reading.value in reply.plan.name.split() for reply in replies)
    return (reading.path == STATUS or is_in_name) and len(reading.accepted(replies)) < len(replies)


def _sounds_like_outcome(path: str) -> bool:
    return path != STATUS and bool(HINTS["success"].search(plain(path.rpartition(".")[2])))


def _names_a_node(path: str, replies: Sequence[Sample]) -> bool:
    """Return whether each sender has one value of its own in a field."""
    uses = {(reply.sender, reply.fields.get(path)) for reply in replies}
    senders = {sender for sender, _ in uses}
    values = {value for _, value in uses}
    return len(senders) > 1 and len(uses) == len(senders) == len(values)


def _all_paths(replies: Sequence[Sample]) -> list[str]:
    return list(dict.fromkeys(path for reply in replies for path in reply.fields))


def _claimed_paths(replies: Sequence[Sample]) -> set[str]:
    return {path for reply in replies for paths in reply.plan.paths.values() for path in paths}


def _remedy(reading: _Reading, replies: Sequence[Sample]) -> Remedy:
    plan = replies[0].plan
    outcome = OUTCOMES[plan.kind]
    if reading.value is True and not has_occurred(outcome, replies):
        return Remedy(fields={f"{plan.kind}.{reading.path}": outcome})
    return Remedy(computed={selects(replies): {outcome: equals(*reading)}})


def _remedy_by_shape(replies: Sequence[Sample]) -> Remedy:
    """Return the reading that replies like these say yes, and that a refusal has a further field or another status."""
    paths = _all_paths(replies)
    # {a field that holds others, or "" for the message: the names in it}
    names: dict[str, list[str]] = defaultdict(list)
    for path in paths:
        parent, _, name = path.rpartition(".")
        names[parent].append(literal(name))
    conditions = []
    for parent, children in names.items():
        owner = f"{lookup(parent)} or ()" if parent else "fields"
        conditions.append(f"set({owner}) <= {{{', '.join(children)}}}")
    if STATUS in paths:
        conditions.append(f"fields[{literal(STATUS)}] < 300")
    return Remedy(computed={selects(replies): {OUTCOMES[replies[0].plan.kind]: " and ".join(conditions)}})


def _says_yes(reply: Sample) -> bool:
    if isinstance(reply.body, RequestVoteReply):
        return reply.body.vote_granted
    return isinstance(reply.body, AppendEntriesReply) and reply.body.success


def _contradictions(samples: Samples, kind: str, accepted: Sequence[Sample]) -> _Contradictions:
    """Count what would be wrong if exactly these replies said yes."""
    binding = [reply for reply in accepted if not reply.is_pre_vote]
    for_earlier_term = sum(reply.body.term > reply.term for reply in binding)
    if kind == "AppendEntriesReply":
        return _Contradictions(for_earlier_term + _count_unsupported_commits(samples, binding))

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
    return _Contradictions(for_earlier_term + len(unsupported_winners), double_votes)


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
