"""Sets: an element must not reappear after its remove was acknowledged.

This holds only if the remove came after the add, at a replica that had the element, because many replicated sets ignore
any other remove. The workload `set` ensures that condition, so removes are judged only in runs of that workload.

Reads may be stale. So an element counts as having reappeared only if a final read, or the last read to start, shows it.
A remove with an unknown outcome may take effect at any later time, or never. But if a final read lacks the
element, the element has been removed or lost. Later final reads must then lack it too.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from typing import NamedTuple

from crosswind.checkers.classics.calls import attempted, elements, identity, named, place, precedes
from crosswind.checkers.classics.final_reads import marked, named_with_node
from crosswind.checkers.classics.sets import Added, added, answered_reads, unexpected
from crosswind.checkers.history import History, Op, order
from crosswind.checkers.verdict import Anomaly

_Read = tuple[Op, Op]


class Removed(NamedTuple):
    """The result of checking the removed elements of a set.

    judged: the number of removes that were acknowledged before the last read started, and so could be checked
    undecided: the elements on which final reads disagree, possibly because a crashed remove took effect late
    """

    anomalies: list[Anomaly]
    judged: int
    undecided: Sequence[object] = ()


def judges_removes(history: History) -> bool:
    """Return whether removes can be checked, which requires that the workload `set` issued them."""
    deletes = history.facts.get("deletes", {}).get("set")
    return deletes is not None and "why_not" not in deletes


def removed_elements(history: History, *, linearizable: bool) -> Removed:
    """Check the elements that may have been removed. Each such element has one remove that succeeded or crashed."""
    calls = list(history.calls())
    reads = answered_reads(history)
    marks = marked(history)
    removes = {identity(invoke.value): (invoke, done) for invoke, done in attempted(calls, "remove")}
    if not removes or not reads:
        return Removed([], 0)
    asked = added(calls, ())
    last = reads[-1][0]
    showing: defaultdict[Hashable, list[_Read]] = defaultdict(list)
    for read in reads:
        for key in removes.keys() & map(identity, elements(read[1])):
            showing[key].append(read)
    anomalies = []
    undecided = []
    final = [read for read in reads if read[0].index in marks]
    for key, (remove, done) in removes.items():
        shown = showing[key]
        first = min(shown, key=lambda read: order(read[1]), default=None)
        if first and (strange := unexpected(remove.value, asked.get(key), *first)):
            anomalies.append(strange)
        late = [read for read in shown if done and precedes(done, read[0])]
        if done and (back := [read for read in late if read[0] is last or read[0].index in marks]):
            anomalies.append(_back(remove, done, back[0], shown, reads))
        elif done and late and linearizable:
            anomalies.append(
                _stale(f"{_removed(remove, done, late[0])}, but this read shows it", remove, late[0])
            )
        elif linearizable and key in asked:
            anomalies += _missed(asked[key], remove, shown, reads)
        if not done and key in asked and (acknowledged := asked[key].acknowledged):
            with_it = [read for read in shown if read[0].index in marks]
            without = [it for it in final if it not in with_it and precedes(acknowledged, it[0])]
            if pair := next(((a, b) for a in without for b in with_it if precedes(a[1], b[0])), None):
                anomalies.append(_diverged(remove, *pair))
            elif with_it and without:
                undecided.append(remove.value)
    judged = sum(done is not None and precedes(done, last) for _, done in removes.values())
    return Removed(anomalies, judged, undecided)


def _diverged(remove: Op, lacking: _Read, showing: _Read) -> Anomaly:
    message = (
        f"element {remove.value!r} is missing from the final {named_with_node(*lacking)}, but the later final"
        f" {named_with_node(*showing)} shows it; {named(remove)} had an unknown outcome, but cannot explain both"
    )
    ops = remove.index, lacking[0].index, showing[0].index
    return Anomaly("revived-element", message, ops, time_ns=showing[0].time_ns)


def _back(remove: Op, done: Op, read: _Read, shown: Sequence[_Read], reads: Sequence[_Read]) -> Anomaly:
    with_it = {invoke.index for invoke, _ in shown}
    lacking = [
        it for it, end in reads if precedes(done, it) and precedes(end, read[0]) and it.index not in with_it
    ][-1:]
    gone = f", although {named(lacking[0])} did not" if lacking else ""
    message = f"{_removed(remove, done, read)}, but this read shows it{gone}"
    ops = tuple(op.index for op in (remove, *lacking, read[0]))
    return Anomaly("revived-element", message, ops, time_ns=read[0].time_ns)


def _missed(element: Added, remove: Op, shown: Sequence[_Read], reads: Sequence[_Read]) -> Iterator[Anomaly]:
    """Yield an anomaly for the first read that lacks an element while the element must have been in the set.

    That period starts when the element is first acknowledged or read, and ends when it may have been removed.
    """
    known = min(filter(None, (element.acknowledged, *(done for _, done in shown))), key=order, default=None)
    with_it = {invoke.index for invoke, _ in shown}
    still_there = max((remove, *(invoke for invoke, _ in shown)), key=order)
    for read in reads:
        is_between = known and precedes(known, read[0]) and precedes(read[1], still_there)
        if is_between and read[0].index not in with_it:
            message = (
                f"element {remove.value!r} was there before {named_with_node(*read)} started, and until"
                f" {named(still_there)} started, but the earlier read does not show it"
            )
            yield _stale(message, element.invoke or remove, read)
            return


def _removed(remove: Op, done: Op, read: _Read) -> str:
    return (
        f"{named(remove)} of element {remove.value!r} was acknowledged{place(done)}"
        f" before {named_with_node(*read)} started"
    )


def _stale(message: str, cause: Op, read: _Read) -> Anomaly:
    message += "; the set is not linearizable"
    return Anomaly("stale-read", message, (cause.index, read[0].index), time_ns=read[0].time_ns)
