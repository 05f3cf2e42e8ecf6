"""Checks that every final read of a set contains all acknowledged elements, and no element that was never added.

This follows Jepsen's set checker, with two differences. An element may be missing if its add completed after the final
read started. An element must be absent if all of its adds failed. If a history marks no final reads, the read that
completed last is the only final read.
"""

from __future__ import annotations

from collections.abc import Container, Hashable, Iterator

from crosswind.checkers.classics.calls import elements, identity, named, place, precedes
from crosswind.checkers.classics.final_reads import marked, named_with_node, unanswered
from crosswind.checkers.classics.sets import REMOVES, Added, added, answered_reads, removed, unexpected
from crosswind.checkers.history import History, Op, order
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count

NAME = "set-final"


def set_final(history: History) -> Verdict:
    """Judge the final reads. Raises HistoryError for a read that did not return a list."""
    calls = list(history.calls())
    removed_keys = removed(calls)
    adds = added(calls, removed_keys)
    evidence = {
        "attempted": sum(element.invoke is not None for element in adds.values()),
        "acknowledged": sum(element.acknowledged is not None for element in adds.values()),
    }

    # A read is a pair (invocation, completion).
    reads = answered_reads(history)
    # The indices of the reads that the history marks as final. If it marks none, the read that ended last is final.
    final_indices = marked(history)
    if not reads:
        return conclude(NAME, "", vacuous=["the set was never read"], evidence=evidence)
    if final_indices:
        final_reads = [(read, completion) for read, completion in reads if read.index in final_indices]
    else:
        final_reads = [max(reads, key=lambda pair: order(pair[1]))]
    if not final_reads:
        return conclude(NAME, "", unknown=["no final read was answered"], evidence=evidence)
    last_read, _ = final_reads[-1]

    anomalies, shown_keys = _check_reads(final_reads, adds, removed_keys)
    warnings = list(unanswered(history))
    if not final_indices and not anomalies:
        warnings += _warn_of_overlapping_read(reads, last_read, adds)

    # An element is due if its add was acknowledged before the last final read started, so that the read must show it.
    due_count = sum(
        element.acknowledged is not None and precedes(element.acknowledged, last_read)
        for element in adds.values()
    )
    # The elements whose adds crashed. Those that a final read shows anyway count as "recovered".
    crashed_keys = {key for key, element in adds.items() if element.invoke and not element.acknowledged}
    if len(final_reads) > 1:
        reads_show = f"{len(final_reads)} final reads show"
    else:
        reads_show = f"the final {named(last_read)} shows"
    return conclude(
        NAME,
        f"{reads_show} {count(due_count, 'element')}, all that had been acknowledged",
        anomalies=anomalies,
        # This checker cannot judge removed elements. REMOVES is the message that says so.
        unknown=[REMOVES] if removed_keys else [],
        vacuous=[] if due_count else ["no add was acknowledged before the final read, so none could be lost"],
        evidence=evidence
        | {"judged": due_count, "shown": len(shown_keys), "recovered": len(crashed_keys & shown_keys)},
        warnings=warnings,
    )


def _check_reads(
    final_reads: list[tuple[Op, Op]], adds: dict[Hashable, Added], removed_keys: Container[Hashable]
) -> tuple[list[Anomaly], set[Hashable]]:
    """Return the first anomaly of each element, and the keys of all elements that the final reads show.

    final_reads:  the invocation and the completion of each final read
    removed_keys: the elements that a client may have removed. They may be present or absent, so they are not judged
    """
    anomalies: dict[Hashable, Anomaly] = {}
    shown_keys: set[Hashable] = set()
    for read, completion in final_reads:
        for key, loss in _lost(adds, read, completion):
            anomalies.setdefault(key, loss)
        for value in elements(completion):
            key = identity(value)
            if key in removed_keys:
                continue
            shown_keys.add(key)
            if anomaly := unexpected(value, adds.get(key), read, completion):
                anomalies.setdefault(key, anomaly)
    return list(anomalies.values()), shown_keys


def _warn_of_overlapping_read(
    reads: list[tuple[Op, Op]], final_read: Op, adds: dict[Hashable, Added]
) -> list[str]:
    """Return a warning if a read that overlaps the presumed final read would have failed as a final read."""
    for read, completion in reads:
        if precedes(final_read, completion) and any(_lost(adds, read, completion)):
            warning = (
                f"{named(read)} overlaps the final read and lacks acknowledged elements;"
                " if it is a final read too, mark both with :final? true"
            )
            return [warning]
    return []


def _lost(adds: dict[Hashable, Added], read: Op, completion: Op) -> Iterator[tuple[Hashable, Anomaly]]:
    """Yield (key, anomaly) for each element that the read lacks, though it was acknowledged before the read began."""
    shown_keys = set(map(identity, elements(completion)))
    for key, element in adds.items():
        if key in shown_keys or element.invoke is None or element.acknowledged is None:
            continue
        if precedes(element.acknowledged, read):
            message = (
                f"element {element.value!r} was acknowledged{place(element.acknowledged)} before the final"
                f" {named_with_node(read, completion)} started, but this read does not show it"
            )
            ops = element.invoke.index, read.index
            yield key, Anomaly("lost-element", message, ops, time_ns=read.time_ns)
