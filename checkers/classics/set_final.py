"""Checks that every final read of a set contains all acknowledged elements, and no element that was never added.

This follows Jepsen's set checker, with two differences. An element may be missing if its add completed after the final
read started. An element must be absent if all of its adds failed. If a history marks no final reads, the read that
completed last is the only final read.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator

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
    gone = removed(calls)
    asked = added(calls, gone)
    reads = answered_reads(history)
    marks = marked(history)
    evidence = {
        "attempted": sum(element.invoke is not None for element in asked.values()),
        "acknowledged": sum(element.acknowledged is not None for element in asked.values()),
    }
    if not reads:
        return conclude(NAME, "", vacuous=["the set was never read"], evidence=evidence)
    last = max(reads, key=lambda pair: order(pair[1]))
    final = [pair for pair in reads if pair[0].index in marks] if marks else [last]
    if not final:
        return conclude(NAME, "", unknown=["no final read was answered"], evidence=evidence)
    # The first anomaly of each element.
    anomalies: dict[Hashable, Anomaly] = {}
    shown: set[Hashable] = set()
    for read, done in final:
        for key, lost in _lost(asked, read, done):
            anomalies.setdefault(key, lost)
        for value in elements(done):
            key = identity(value)
            if key not in gone:
                shown.add(key)
                if strange := unexpected(value, asked.get(key), read, done):
                    anomalies.setdefault(key, strange)
    warnings = list(unanswered(history))
    if not marks and not anomalies:
        beside = (read for read, done in reads if precedes(last[0], done) and any(_lost(asked, read, done)))
        if other := next(beside, None):
            warnings.append(
                f"{named(other)} overlaps the final read and lacks acknowledged elements;"
                " if it is a final read too, mark both with :final? true"
            )
    latest = final[-1][0]
    due = sum(e.acknowledged is not None and precedes(e.acknowledged, latest) for e in asked.values())
    recovered = sum(key in shown for key, e in asked.items() if e.invoke and not e.acknowledged)
    subject = f"{len(final)} final reads show" if final[1:] else f"the final {named(latest)} shows"
    return conclude(
        NAME,
        f"{subject} {count(due, 'element')}, all that had been acknowledged",
        anomalies=list(anomalies.values()),
        unknown=[REMOVES] if gone else [],
        vacuous=[] if due else ["no add was acknowledged before the final read, so none could be lost"],
        evidence=evidence | {"judged": due, "shown": len(shown), "recovered": recovered},
        warnings=warnings,
    )


def _lost(asked: dict[Hashable, Added], read: Op, done: Op) -> Iterator[tuple[Hashable, Anomaly]]:
    """Yield an anomaly for each element that the read lacks although its add was acknowledged before the read began."""
    shown = set(map(identity, elements(done)))
    for key, element in asked.items():
        if (
            key not in shown
            and element.invoke
            and element.acknowledged
            and precedes(element.acknowledged, read)
        ):
            message = (
                f"element {element.value!r} was acknowledged{place(element.acknowledged)} before the final"
                f" {named_with_node(read, done)} started, but this read does not show it"
            )
            yield (
                key,
                Anomaly("lost-element", message, (element.invoke.index, read.index), time_ns=read.time_ns),
            )
