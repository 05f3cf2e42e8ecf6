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
from itertools import product
from typing import NamedTuple

from crosswind.checkers.classics.calls import attempted, elements, identity, named, place, precedes
from crosswind.checkers.classics.final_reads import marked, named_with_node
from crosswind.checkers.classics.sets import Added, added, answered_reads, unexpected
from crosswind.checkers.history import History, Op, order
from crosswind.checkers.verdict import Anomaly


class _Read(NamedTuple):
    invoke: Op
    completion: Op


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
    """Check the elements that may have been removed. Each such element has one remove that succeeded or crashed.

    linearizable: whether no read may be stale. Otherwise all reads may be stale except the final ones and the last one

    The result has the anomalies, the number of removes that a later read has tested, and the elements on which the
    final reads disagree without proving a violation.
    """
    calls = list(history.calls())
    reads = [_Read(invoke, completion) for invoke, completion in answered_reads(history)]
    # {key of the element: (invocation of its remove, acknowledgement or None if the remove crashed)}
    removes = {
        identity(invoke.value): (invoke, completion) for invoke, completion in attempted(calls, "remove")
    }
    if not removes or not reads:
        return Removed([], 0)

    adds = added(calls, ())
    final_indices = marked(history)
    final_reads = [read for read in reads if read.invoke.index in final_indices]
    last_read = reads[-1].invoke
    # The final reads and the last read must be fresh, even if the set allows other reads to be stale.
    fresh_indices = final_indices | {last_read.index}
    reads_by_element: defaultdict[Hashable, list[_Read]] = defaultdict(list)
    for read in reads:
        for key in removes.keys() & map(identity, elements(read.completion)):
            reads_by_element[key].append(read)

    anomalies: list[Anomaly] = []
    undecided = []
    for key, (remove, acknowledgement) in removes.items():
        element = adds.get(key)
        showing_reads = reads_by_element[key]
        anomalies += _shown_too_early(remove, element, showing_reads)

        # No read that started after the remove was acknowledged should show the element.
        late_reads = [
            read for read in showing_reads if acknowledgement and precedes(acknowledgement, read.invoke)
        ]
        fresh_late_reads = [read for read in late_reads if read.invoke.index in fresh_indices]
        if acknowledgement and fresh_late_reads:
            anomalies.append(_revived(remove, acknowledgement, fresh_late_reads[0], showing_reads, reads))
        elif acknowledgement and late_reads and linearizable:
            message = f"{_describe_remove(remove, acknowledgement, late_reads[0])}, but this read shows it"
            anomalies.append(_stale(message, remove, late_reads[0]))
        elif linearizable and element is not None:
            # Before its remove, the element must not be missing from any read either.
            anomalies += _missed(element, remove, showing_reads, reads)

        # After a crashed remove, the final reads may show the element or not, but it must not come back.
        if acknowledgement is None and element is not None and element.acknowledged:
            final_reads_with = [read for read in showing_reads if read.invoke.index in final_indices]
            final_reads_without = [
                read
                for read in final_reads
                if read not in final_reads_with and precedes(element.acknowledged, read.invoke)
            ]
            if divergence := _diverged(remove, final_reads_without, final_reads_with):
                anomalies.append(divergence)
            elif final_reads_with and final_reads_without:
                undecided.append(remove.value)

    judged = sum(
        acknowledgement is not None and precedes(acknowledgement, last_read)
        for _, acknowledgement in removes.values()
    )
    return Removed(anomalies, judged, undecided)


def _shown_too_early(remove: Op, element: Added | None, showing_reads: Sequence[_Read]) -> Iterator[Anomaly]:
    """Yield an anomaly if a read showed the element before any add could have inserted it."""
    if showing_reads:
        first_read = min(showing_reads, key=lambda read: order(read.completion))
        if anomaly := unexpected(remove.value, element, first_read.invoke, first_read.completion):
            yield anomaly


def _diverged(remove: Op, lacking: Sequence[_Read], having: Sequence[_Read]) -> Anomaly | None:
    """Return an anomaly if one of the final reads `lacking` the element ended before one `having` it began."""
    for earlier, later in product(lacking, having):
        if precedes(earlier.completion, later.invoke):
            message = (
                f"element {remove.value!r} is missing from the final {named_with_node(*earlier)}, but the later final"
                f" {named_with_node(*later)} shows it; {named(remove)} had an unknown outcome, but cannot explain both"
            )
            ops = remove.index, earlier.invoke.index, later.invoke.index
            return Anomaly("revived-element", message, ops, time_ns=later.invoke.time_ns)
    return None


def _revived(
    remove: Op, acknowledgement: Op, read: _Read, showing_reads: Sequence[_Read], all_reads: Sequence[_Read]
) -> Anomaly:
    """Return the anomaly for a read that shows a removed element. Name the last read before it that did not, if any."""
    showing_indices = {invoke.index for invoke, _ in showing_reads}
    last_lacking = None
    for invoke, completion in all_reads:
        is_between = precedes(acknowledgement, invoke) and precedes(completion, read.invoke)
        if is_between and invoke.index not in showing_indices:
            last_lacking = invoke

    message = f"{_describe_remove(remove, acknowledgement, read)}, but this read shows it"
    ops = [remove.index]
    if last_lacking is not None:
        message += f", although {named(last_lacking)} did not"
        ops.append(last_lacking.index)
    ops.append(read.invoke.index)
    return Anomaly("revived-element", message, tuple(ops), time_ns=read.invoke.time_ns)


def _missed(
    element: Added, remove: Op, showing_reads: Sequence[_Read], all_reads: Sequence[_Read]
) -> Iterator[Anomaly]:
    """Yield an anomaly for the first read that lacks an element while the element must have been in the set.

    That period starts when the element is first acknowledged or read, and ends when it may have been removed.
    """
    proofs = [element.acknowledged] if element.acknowledged else []
    proofs += [read.completion for read in showing_reads]
    if not proofs:
        return
    present_from = min(proofs, key=order)
    # The element was in the set at least until its remove began. If a later read shows the element, then the element
    # stayed until that read began. It cannot have left the set and come back, because it is added only once.
    present_until = max([remove, *(read.invoke for read in showing_reads)], key=order)

    showing_indices = {read.invoke.index for read in showing_reads}
    for read in all_reads:
        is_between = precedes(present_from, read.invoke) and precedes(read.completion, present_until)
        if is_between and read.invoke.index not in showing_indices:
            message = (
                f"element {remove.value!r} was there before {named_with_node(*read)} started, and until"
                f" {named(present_until)} started, but the earlier read does not show it"
            )
            yield _stale(message, element.invoke or remove, read)
            return


def _describe_remove(remove: Op, acknowledgement: Op, read: _Read) -> str:
    return (
        f"{named(remove)} of element {remove.value!r} was acknowledged{place(acknowledgement)}"
        f" before {named_with_node(*read)} started"
    )


def _stale(message: str, cause: Op, read: _Read) -> Anomaly:
    message += "; the set is not linearizable"
    return Anomaly("stale-read", message, (cause.index, read.invoke.index), time_ns=read.invoke.time_ns)
