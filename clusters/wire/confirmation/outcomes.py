"""Finds replies whose yes or no is misread. It compares the mapping's reading with others of the same replies."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from crosswind._raft_messages import AppendEntries, AppendEntriesReply, RequestVoteReply
from crosswind.clusters.wire.confirmation.contradictions import count_contradictions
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
from crosswind.clusters.wire.mapping import naming_fields
from crosswind.clusters.wire.remedy import PLACEHOLDER, Remedy, literal, lookup
from crosswind.clusters.wire.vocabulary import HINTS, OUTCOMES, plain, words

# An outcome is a flag or a small enum. A field with more values is an index or an id.
_MAX_OUTCOME_VALUES = 6


class _Reading(NamedTuple):
    """The reading that a reply says yes if one field has one value. None stands for all zeros."""

    path: str
    value: object

    def accepted(self, replies: Sequence[Sample]) -> list[Sample]:
        return [reply for reply in replies if (reply.fields.get(self.path) or None) == self.value]


def misread_outcomes(samples: Samples) -> Iterator[Misfit]:
    """Check the replies to both kinds of request, once a node has led."""
    if not samples.reigns:
        return
    for request_kind in ("RequestVote", "AppendEntries"):
        kind = f"{request_kind}Reply"
        outcome = OUTCOMES[kind]
        replies = samples.of_kind(kind)
        if not replies:
            requests = samples.of_kind(request_kind)
            # A leader needs votes. But until it commits something, its followers may really have been silent.
            commits = {
                body.leader_commit for request in requests if isinstance(body := request.body, AppendEntries)
            }
            if requests and (request_kind == "RequestVote" or len(commits) > 1):
                yield _without_replies(requests, kind)
        elif not has_occurred(outcome, replies):
            yield _without_outcome(samples, kind)
        elif path := _left_out_source(replies, outcome):
            reason = f"{outcome} of {show(replies)} is read from another field whenever {path} is left out"
            yield Misfit(reason, Remedy(fields={f"{kind}.{path}": outcome}))
        elif reading := _better_reading(samples, kind):
            reason = (
                f"{outcome} of {show(replies)} fits the nodes' behaviour worse than another reading of {reading.path}"
                f" (if yours is right, write fields={{{literal(outcome)}: {literal(outcome)}}} instead)"
            )
            yield Misfit(reason, _remedy(reading, replies))


def _without_outcome(samples: Samples, kind: str) -> Misfit:
    outcome = OUTCOMES[kind]
    replies = samples.of_kind(kind)
    reason = f"no field of {show(replies)} is read as {outcome}"
    if reading := _likeliest_reading(samples, kind):
        return Misfit(reason, _remedy(reading, replies))
    return Misfit(
        f"{reason} (if all these are refusals, write fields={{{literal(outcome)}: {literal(outcome)}}} instead)",
        Remedy(computed={selects(replies): {outcome: _has_same_shape(replies) or PLACEHOLDER}}),
    )


def _left_out_source(replies: Sequence[Sample], outcome: str) -> str | None:
    """Return the outcome's field if, in replies without it, one is read that is passed over in the others."""
    sources = {path for reply in replies for path in reply.plan.paths[outcome]}
    for reply in replies:
        if outcome not in reply.plan.user_defined and sources.intersection(reply.plan.unread):
            return next(iter(reply.plan.paths[outcome]), None)
    return None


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
    sources = list({path: None for reply in replies for path in reply.plan.paths[outcome]})
    is_constant = len(accepted) in (0, len(replies))
    is_contradicted = any(count_contradictions(samples, kind, accepted))
    # A vote for an older log is no contradiction here. So a flag that varies is also compared with one that does not.
    may_be_receipt = (
        kind == "RequestVoteReply" and is_constant and not any("grant" in plain(path) for path in sources)
    )
    if outcome in replies[0].plan.vouched or not (is_contradicted or may_be_receipt):
        return None

    # A flag that the system itself calls `success` cannot mean the opposite. A number or a user's choice can.
    is_plain = all(
        outcome not in reply.plan.user_defined and isinstance(reply.fields[path], bool)
        for reply in replies
        for path in reply.plan.paths[outcome]
    )
    readings = [] if is_plain else list(_readings(sources, replies))
    if is_constant or not is_plain:
        # These fields may tell a pre-vote from a vote, which can look like the difference between no and yes.
        markers = _repeated_flags(samples, kind).union(naming_fields(tuple(_all_paths(replies))))
        paths = [path for path in unread_paths(replies) if path not in markers]
        readings += [reading for reading in _readings(paths, replies) if _may_be_outcome(reading, replies)]
    for reading in readings:
        if len(reading.accepted(replies)) == len(accepted) and not is_contradicted:
            continue
        if not any(count_contradictions(samples, kind, reading.accepted(replies))):
            return reading
    return None


def _likeliest_reading(samples: Samples, kind: str) -> _Reading | None:
    """Return the reading to propose for replies in which no field is read as the outcome."""
    replies = samples.of_kind(kind)
    appends = samples.of_kind("AppendEntriesReply")
    append_paths = _all_paths(appends)

    def rank(reading: _Reading) -> tuple[int, ...]:
        certain, double_votes = count_contradictions(samples, kind, reading.accepted(replies))
        # Most systems say yes in one way. Appends show that way more clearly, since a leader gets few refusals.
        is_unusual = 2 * len(reading.accepted(appends)) < len(appends)
        is_flag = _is_flag(reading.path, replies)
        return certain, not is_flag, is_unusual, reading.path not in append_paths, double_votes

    # The user may have ignored the right field, so ignored fields count too.
    claimed = _claimed_paths(replies)
    repeated = _repeated_flags(samples, kind)
    paths = [path for path in _all_paths(replies) if path not in claimed | repeated]
    readings = [reading for reading in _readings(paths, replies) if _may_be_outcome(reading, replies)]
    return min(readings, key=rank, default=None)


def _repeated_flags(samples: Samples, kind: str) -> set[str]:
    """Return the flags that a reply may only repeat from its request, such as that of a pre-vote."""
    requests = samples.of_kind(kind.removesuffix("Reply"))
    return {path for request in requests for path, value in request.fields.items() if value is True}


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
    if _is_flag(reading.path, replies):
        return True
    # A call's name may be its outcome, as in "vote_granted" and "vote_denied".
    name_words = set(words(str(reading.value))) - {"vote"} if naming_fields((reading.path,)) else set()
    is_in_name = any(map(_sounds_like_outcome, name_words))
    return (reading.path == STATUS or is_in_name) and len(reading.accepted(replies)) < len(replies)


def _sounds_like_outcome(path: str) -> bool:
    return path != STATUS and bool(HINTS["success"].search(plain(path.rpartition(".")[2])))


def _is_flag(path: str, replies: Sequence[Sample]) -> bool:
    return any(isinstance(reply.fields.get(path), bool) for reply in replies)


def _all_paths(replies: Sequence[Sample]) -> list[str]:
    return list(dict.fromkeys(path for reply in replies for path in reply.fields))


def _claimed_paths(replies: Sequence[Sample]) -> set[str]:
    return {path for reply in replies for paths in reply.plan.paths.values() for path in paths}


def _remedy(reading: _Reading, replies: Sequence[Sample]) -> Remedy:
    plan = replies[0].plan
    outcome = OUTCOMES[plan.kind]
    if reading.value is True and not has_occurred(outcome, replies):
        return Remedy(fields={f"{plan.kind}.{reading.path}": outcome})
    expression = equals(*reading)
    value = reading.accepted(replies)[0].fields.get(reading.path)
    if value is not None and all(reading.path in reply.fields for reply in replies):
        # The system writes its zeros. So a reply without the field is something else, such as an error.
        expression = f"{lookup(reading.path)} {'is' if isinstance(value, bool) else '=='} {literal(value)}"
    if answers := _words_for_yes(reading.path, replies):
        expression = f"{lookup(reading.path)} in [{', '.join(map(literal, answers))}]"
    return Remedy(computed={selects(replies): {outcome: expression}})


def _words_for_yes(path: str, replies: Sequence[Sample]) -> list[object]:
    """Return the usual answers to heartbeats and to entries, if an enum has one for each."""
    # {whether the request had entries: its answers}
    answers: dict[bool, Counter[object]] = {False: Counter(), True: Counter()}
    for reply in replies:
        if isinstance(reply.request, AppendEntries) and isinstance(reply.fields.get(path), str):
            answers[bool(reply.request.entries)][reply.fields[path]] += 1
    usual = [word for counts in answers.values() for word, _ in counts.most_common(1)]
    are_apart = len(usual) == 2 and usual[0] not in answers[True] and usual[1] not in answers[False]
    return usual if are_apart else []


def _has_same_shape(replies: Sequence[Sample]) -> str | None:
    """Return a test that a reply has no further field and no error's status, if these have only a term and names."""
    paths = _all_paths(replies)
    plan = replies[0].plan
    neutral = {
        STATUS,
        *plan.paths.get("term", ()),
        *plan.paths.get("sender", ()),
        *naming_fields(tuple(paths)),
    }
    if any(path not in neutral and replies[0].fields.get(path) is not dict for path in paths):
        return None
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
    return " and ".join(conditions)


def _says_yes(reply: Sample) -> bool:
    if isinstance(reply.body, RequestVoteReply):
        return reply.body.vote_granted
    return isinstance(reply.body, AppendEntriesReply) and reply.body.success
