"""Finds fields that are read, but always zero, while an unread number behaves as they should.

That happens if all calls share one struct. Without such a number the zero stays, since it may be the system's bug.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from crosswind._raft_messages import AppendEntries
from crosswind.clusters.wire.confirmation.samples import (
    Misfit,
    Sample,
    Samples,
    numbers_in,
    selects,
    show,
    unread_paths,
)
from crosswind.clusters.wire.remedy import Remedy, literal, lookup
from crosswind.clusters.wire.vocabulary import closest

# Gets the values of one number, the requests that have them, and {index: the terms of the entries that were sent}.
_Behaviour = Callable[[Sequence[int], Sequence[Sample], dict[int, set[int]]], bool]


def _is_set(values: Sequence[int], requests: Sequence[Sample], log: dict[int, set[int]]) -> bool:
    return min(values) > 0


def _is_set_term(values: Sequence[int], requests: Sequence[Sample], log: dict[int, set[int]]) -> bool:
    return all(0 < value <= request.term for value, request in zip(values, requests, strict=True))


def _grows_with_log(values: Sequence[int], requests: Sequence[Sample], log: dict[int, set[int]]) -> bool:
    """Return whether a number begins before the first entry, and then names entries. It may count from 1 more."""
    return bool(log) and values[0] < min(log) < max(values) <= max(log) + 1


def _follows_terms(values: Sequence[int], requests: Sequence[Sample], log: dict[int, set[int]]) -> bool:
    """Return whether a number is zero at first, and then always a term that an entry has."""
    terms = {term for terms in log.values() for term in terms}
    is_known = all(
        value <= 0 or (value in terms and value <= request.term)
        for value, request in zip(values, requests, strict=True)
    )
    return is_known and values[0] <= 0 < max(values)


# {a request: {its field: how that must behave}}. positions.py checks prev_log_index, by which the log is known here.
_BEHAVIOURS: dict[str, dict[str, _Behaviour]] = {
    "RequestVote": {"term": _is_set, "last_log_term": _follows_terms, "last_log_index": _grows_with_log},
    "AppendEntries": {"term": _is_set, "prev_log_term": _follows_terms, "leader_commit": _grows_with_log},
    "InstallSnapshot": {"last_included_term": _is_set_term, "last_included_index": _is_set},
}
# These are rightly zero in the first election.
_OF_OWN_LOG = ("last_log_term", "last_log_index")


def unused_fields(samples: Samples) -> Iterator[Misfit]:
    """Find each field of a request that is always zero, and the unread number that takes its part."""
    log: dict[int, set[int]] = {}
    for sample in samples.messages:
        if isinstance(sample.body, AppendEntries):
            for index, entry in enumerate(sample.body.entries, sample.body.prev_log_index + 1):
                log.setdefault(index, set()).add(entry.term)

    for kind, behaviours in _BEHAVIOURS.items():
        requests = [request for request in samples.of_kind(kind) if not request.is_pre_vote]
        numbers = unread_paths(requests)
        for field, behaves in behaviours.items():
            source = _source_of_zeros(field, requests)
            if source is None or (field in _OF_OWN_LOG and not _has_followed_entries(requests, log)):
                continue
            fitting = [path for path in numbers if behaves(numbers_in(path, requests), requests, log)]
            if fitting:
                path = closest(field, fitting)
                numbers.remove(path)
                yield _misfit(field, source, path, requests)


def _has_followed_entries(requests: Sequence[Sample], log: dict[int, set[int]]) -> bool:
    """Return whether a request has a later term than some entry, so that its sender's log need not be empty."""
    entry_terms = {term for terms in log.values() for term in terms}
    return bool(entry_terms) and any(request.term > min(entry_terms) for request in requests)


def _source_of_zeros(field: str, requests: Sequence[Sample]) -> str | None:
    """Return the field that is read as the paper's, if it is always zero and the user has not declared that."""
    sources = sorted({path for request in requests for path in request.plan.paths.get(field, ())})
    if not sources or field in requests[0].plan.vouched:
        return None
    return None if any(any(numbers_in(source, requests)) for source in sources) else sources[0]


def _misfit(field: str, source: str, path: str, requests: Sequence[Sample]) -> Misfit:
    kind = requests[0].plan.kind
    reason = (
        f"{field} of {show(requests)} is read from {source}, which is always 0, while {path} behaves like it"
        f" (if the 0 is right, write fields={{{literal(field)}: {literal(field)}}} instead)"
    )
    if source == field:  # A translation may have computed it, and its field would win over any correction.
        return Misfit(reason, Remedy(computed={selects(requests): {field: f"{lookup(path)} or 0"}}))
    return Misfit(reason, Remedy(fields={f"{kind}.{source}": None, f"{kind}.{path}": field}))
