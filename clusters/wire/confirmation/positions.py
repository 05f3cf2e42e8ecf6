"""Finds indices, terms and entries that are misread. A field that is left out counts as zero only if it also occurs."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from crosswind._raft_messages import AppendEntries
from crosswind.clusters.wire.confirmation.samples import (
    Misfit,
    Sample,
    Samples,
    has_occurred,
    numbers_in,
    selects,
    show,
    unread_paths,
    varies_on_a_link,
)
from crosswind.clusters.wire.mapping import as_number
from crosswind.clusters.wire.remedy import PLACEHOLDER, Remedy
from crosswind.clusters.wire.vocabulary import closest

# A term comes first, because its values tell it from an index more clearly than the other way round.
APPEND_FIELDS = ("prev_log_term", "prev_log_index", "leader_commit")
OF_LEADERS = ("AppendEntries", "Heartbeat")
VOTE_FIELDS = ("last_log_term", "last_log_index")
# Even in a log that begins at 0, no field of AppendEntries is zero any more when so many entries were sent in turn.
_MIN_ENTRIES = 3


def unread_entries(samples: Samples) -> Iterator[Misfit]:
    """Find the entries, if none was read although a request has an unread list, or the log has grown."""
    requests = samples.of_kind("AppendEntries")
    if samples.has_entries or not requests:
        return
    lists = [
        path
        for path in unread_paths(requests)
        if any(request.fields.get(path) is list for request in requests)
    ]
    is_unknown = not has_occurred("entries", requests)
    has_grown = len({(body.prev_log_index, body.leader_commit) for body in _appends(requests)}) > 1
    if (is_unknown and lists) or (has_grown and (is_unknown or lists)):
        path = closest("entries", lists or ["YOUR_FIELD"])
        yield Misfit(
            f"no entries were read in {show(requests)}", Remedy(fields={f"AppendEntries.{path}": "entries"})
        )


def unread_positions(samples: Samples) -> Iterator[Misfit]:
    """Find the fields of AppendEntries that have never occurred, although they cannot have been zero all the time."""
    requests = samples.of_kind("AppendEntries")
    appends = _appends(requests)
    batch_count = len({(body.prev_log_index, body.entries) for body in appends if body.entries})
    numbers = [path for path in _unread_numbers(requests) if len(set(numbers_in(path, requests))) > 1]
    missing = [field for field in APPEND_FIELDS if not has_occurred(field, samples.of_kind(*OF_LEADERS))]

    # A schema may have the paper's field, although the system uses another.
    is_stuck = _has_moved_on(appends) and len({body.prev_log_index for body in appends}) == 1
    if is_stuck and numbers and "prev_log_index" not in missing:
        missing.append("prev_log_index")

    is_due = batch_count >= _MIN_ENTRIES or (is_stuck and "prev_log_index" in missing)
    if requests and (is_due or _is_complete(requests)):
        yield from _propose(missing, _unread_numbers(requests), requests)


def unread_claims(samples: Samples) -> Iterator[Misfit]:
    """Find a candidate's last index and term among the unread numbers that were zero while the logs were empty."""
    requests = samples.of_kind("RequestVote")
    if not requests:
        return
    missing = [field for field in VOTE_FIELDS if not has_occurred(field, requests)]
    numbers = _unread_numbers(requests)
    if _is_complete(requests):
        yield from _propose(missing, numbers, requests)
        return
    first_requests = [request for request in requests if request.term == requests[0].term]
    candidates = []
    for path in numbers:
        first_value = max(numbers_in(path, first_requests))
        # A log may begin with a placeholder at 1. But so do a version and a node's number, which then never change.
        if first_value <= 0 or (first_value == 1 and varies_on_a_link(path, requests)):
            candidates.append(path)
    if len(candidates) >= len(missing):
        yield from _propose(missing, candidates, requests)


def swapped_fields(samples: Samples) -> Iterator[Misfit]:
    """Find an index that the user has named as a term. No entry is from a later term than its message."""
    for kind, (term_field, index_field, *_) in (
        ("AppendEntries", APPEND_FIELDS),
        ("RequestVote", VOTE_FIELDS),
    ):
        requests = [
            request
            for request in samples.of_kind(kind)
            if term_field in request.plan.user_defined and request.plan.paths[index_field]
        ]
        if not requests:
            continue
        (term_path,) = requests[0].plan.paths[term_field]
        (index_path,) = requests[0].plan.paths[index_field]
        if _may_be_term(index_path, requests) and not _may_be_term(term_path, requests):
            if term_path == term_field:
                swap = {term_field: f'fields["{index_path}"]', index_field: f'fields["{term_path}"]'}
                remedy = Remedy(computed={selects(requests): swap})
            else:
                remedy = Remedy(
                    fields={f"{kind}.{term_path}": index_field, f"{kind}.{index_path}": term_field}
                )
            yield Misfit(f"{term_field} of {show(requests)} is later than the message's term", remedy)


def _propose(missing: Sequence[str], numbers: Sequence[str], requests: Sequence[Sample]) -> Iterator[Misfit]:
    """Yield a misfit that gives each missing field the likeliest of the unread numbers."""
    if not missing:
        return
    remaining = list(numbers)
    remedies = []
    hint = ""
    for field in missing:
        candidates = [
            path for path in remaining if not field.endswith("term") or _may_be_term(path, requests)
        ]
        if candidates:
            # A number that changes comes before one that only has a likelier name.
            varying = [path for path in candidates if len(set(numbers_in(path, requests))) > 1]
            path = closest(field, varying or candidates)
            remaining.remove(path)
            remedies.append(Remedy(fields={f"{requests[0].plan.kind}.{path}": field}))
        elif field == "prev_log_index" and _has_moved_on(_appends(requests)):
            remedies.append(Remedy(computed={selects(requests): {field: PLACEHOLDER}}))
        else:
            remedies.append(Remedy(fields={field: field}))
            hint = " (a name that maps to itself is read as zero; if the value is elsewhere, use `translate`)"
    yield Misfit(
        f"no field of {show(requests)} is read as {' or '.join(missing)}{hint}", Remedy.join(remedies)
    )


def _has_moved_on(appends: Sequence[AppendEntries]) -> bool:
    """Return whether two requests of a leader begin with different entries, so that it does not send its whole log."""
    starts = {(body.term, body.entries[0]) for body in appends if body.entries}
    return len(starts) > len({term for term, _ in starts})


def _is_complete(requests: Sequence[Sample]) -> bool:
    return any(request.plan.is_complete for request in requests)


def _may_be_term(path: str, requests: Sequence[Sample]) -> bool:
    return all(
        value <= request.term for value, request in zip(numbers_in(path, requests), requests, strict=True)
    )


def _unread_numbers(requests: Sequence[Sample]) -> list[str]:
    return [
        path
        for path in unread_paths(requests)
        if any(as_number(request.fields.get(path)) is not None for request in requests)
    ]


def _appends(requests: Sequence[Sample]) -> list[AppendEntries]:
    return [request.body for request in requests if isinstance(request.body, AppendEntries)]
