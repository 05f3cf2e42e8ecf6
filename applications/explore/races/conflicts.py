"""Tells from the steps of a race what each reads and writes, and which steps of different actors may conflict."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from crosswind.clusters.proxies.gate import RequestReport
from crosswind.harness.scripted.schedule import NAMES, Choice
from crosswind.nemesis.nemesis import CLIENT


class Access(NamedTuple):
    server: str
    table: int | None  # a table or a key, or None for any
    writes: bool


def second_locks(choices: Sequence[Choice]) -> list[int]:
    """Return the second write of the first transaction, if another function may take the same locks in reverse."""
    commit_index = next(
        (index for index, choice in enumerate(choices) if choice.label.startswith("COMMIT of")), None
    )
    if commit_index is None or choices[0].alike:
        return []
    locks = {access for access in accesses_of(choices[commit_index]) if access.writes}
    locking_steps = [
        index for index in range(commit_index) if not locks.isdisjoint(accesses_of(choices[index]))
    ]
    return locking_steps[1:2]


def writes_after_reads(choices: Sequence[Choice]) -> Iterator[int]:
    """Yield the steps at which an actor writes, and may rely on something that it has read before.

    These are:
    - a write to a table that the actor has read since it last wrote that table
    - a write after it has read, since its last write, a table that another actor writes
    - its first write after any read, since a view can hide the tables of the first two cases
    - a commit, since a write with a condition has read as well

    Each label is yielded once for each actor, so that a loop counts once.
    """
    for actor in dict.fromkeys(choice.actor for choice in choices):
        other_steps = [choice for choice in choices if choice.actor != actor]
        other_accesses = list({access for choice in other_steps for access in accesses_of(choice)})
        reads_not_yet_written = set[Access]()
        reads_since_last_write = set[Access]()
        yielded_labels = set[str]()
        for index, choice in enumerate(choices):
            if choice.actor != actor or not choice.is_request:
                continue
            accesses = accesses_of(choice)
            if not any(access.writes for access in accesses):
                reads_not_yet_written.update(accesses)
                reads_since_last_write.update(accesses)
                continue

            may_rely_on_read = (
                may_conflict(list(reads_not_yet_written), accesses)
                or may_conflict(list(reads_since_last_write), other_accesses)
                or (reads_since_last_write and not yielded_labels)
                or choice.label.startswith("COMMIT")
            )
            if may_rely_on_read and choice.label not in yielded_labels:
                yielded_labels.add(choice.label)
                yield index
            reads_not_yet_written -= {access._replace(writes=False) for access in accesses}
            reads_since_last_write.clear()


def overlap_may_matter(first: Choice, second: Choice, has_files: bool) -> bool:
    """Tell whether two steps are writes of different actors whose overlap may differ from both serial orders."""
    if not (first.request and second.request and second.is_request):
        return False
    if second.actor == first.actor or second.actor not in first.ready + first.alike:
        return False
    first_request = first.request.facts
    second_request = second.request.facts
    are_both_of_client = first_request["source"] == second_request["source"] == CLIENT
    # No proxy sees the files, so any two such requests may use the same file.
    if has_files and (first.label == second.label or are_both_of_client):
        return True

    # Two plain statements are atomic. So one of them must be compound: it both reads and writes on the same server.
    if first_request["target"] != second_request["target"]:
        return False
    if not (first_request["is_compound"] or second_request["is_compound"]):
        return False
    # Only the first step must have had an effect. The second may have found nothing to do just because it came second.
    may_write = first_request["calls_function"] or not first.request.is_fruitless
    return may_write and (
        _may_disturb(first_request, second_request) or _may_disturb(second_request, first_request)
    )


def are_plain_writes(first: Choice, second: Choice) -> bool:
    """Tell whether two actors are ready to write to one SQL server, each outside a transaction."""
    other_actors = {*first.ready, *first.alike} - {first.actor}
    if not (first.request and second.request and second.is_request and second.actor in other_actors):
        return False
    requests = first.request.facts, second.request.facts
    have_same_server = first.request.facts["target"] == second.request.facts["target"]
    return have_same_server and all(request["writes"] and request["autocommits"] for request in requests)


def only_in_first_run(first: Sequence[Choice], later: Sequence[Choice]) -> Iterator[str]:
    """Yield the labels of the writes that the first run had more often than a later one, and that may follow a check.

    Such a write sets something up on first use, as in "if it is missing, create it", and may have a race that no later
    run can show. The check may be a read of the same table. Or the program may check its own memory, which no proxy
    sees. That is assumed if not every function has made the write.
    """
    first_steps = _function_requests(first)
    later_counts = Counter(choice.label for choice in _function_requests(later))
    extra_counts = Counter(choice.label for choice in first_steps) - later_counts
    function_count = len({choice.actor for choice in first_steps})

    tables_read = set[tuple[str, int | None]]()
    for choice in first_steps:
        is_extra = choice.label in extra_counts and not choice.label.startswith("COMMIT")
        another_skipped_it = function_count > extra_counts[choice.label]
        for server, table, writes in accesses_of(choice):
            if not writes:
                tables_read.add((server, table))
            elif is_extra and ((server, table) in tables_read or (another_skipped_it and table is not None)):
                yield choice.label


def _function_requests(run: Sequence[Choice]) -> list[Choice]:
    return [choice for choice in run if choice.is_request and choice.actor in set(NAMES)]


def _may_disturb(write: RequestReport, compound: RequestReport) -> bool:
    """Tell whether a statement's effect can show in the middle of one that reads and writes."""
    if not (compound["is_compound"] and (write["writes"] or write["is_compound"])):
        return False
    is_seen_by_function = write["calls_function"] or write["label"].startswith("COMMIT")
    return bool(write["autocommits"] or (compound["calls_function"] and is_seen_by_function))


def accesses_of(choice: Choice) -> list[Access]:
    if choice.request is None:
        return []
    request = choice.request.facts
    return [Access(request["target"], table, request["writes"]) for table in request["touches"] or (None,)]


def may_conflict(ours: Sequence[Access], theirs: Sequence[Access], *, or_reads: bool = False) -> bool:
    """Tell whether both sides may use the same table, and one of them writes it. With `or_reads`, none needs to."""
    for one, other in itertools.product(ours, theirs):
        may_share_table = one.server == other.server and (
            one.table == other.table or None in (one.table, other.table)
        )
        if may_share_table and (or_reads or one.writes or other.writes):
            return True
    return False
