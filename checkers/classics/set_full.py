"""Checks a set by tracking each element through all reads.

This follows Jepsen's set-full. An element is "known" once its add, or a read that contains it, has completed.
Each element gets one of three outcomes:

  stable      from some read onward, every read contains the element
  lost        the element is missing from a read that started after the element became known. That read must be a final
              read, or the read that started last
  never-read  otherwise: the element was never known, or no read started after it became known

A stable element is "stale" if a read lacks it although it was known before that read started. This is an anomaly only
if the set must be linearizable. Two cases are always anomalies: an element that occurs twice in one read (duplicate),
and an element that no operation added (unexpected). set_removes.py checks removed elements.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from typing import Any

from crosswind.checkers.classics.calls import elements, identity, named, place, precedes
from crosswind.checkers.classics.final_reads import marked, named_with_node, unanswered
from crosswind.checkers.classics.latency import quantile
from crosswind.checkers.classics.set_removes import judges_removes, removed_elements
from crosswind.checkers.classics.sets import REMOVES, Added, added, answered_reads, removed, unexpected
from crosswind.checkers.history import History, Op, order
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count

NAME = "set-full"
_QUANTILES = (0.0, 0.5, 0.95, 0.99, 1.0)
# How many elements of each kind the evidence names.
_MAX_NAMED = 20


def set_full(history: History, *, linearizable: bool = False) -> Verdict:
    """Check each element of the set against all reads. Raises HistoryError if a read did not return a list."""
    calls = list(history.calls())
    removed_keys = removed(calls)
    adds = added(calls, removed_keys)
    reads = [_Read.of(invoke, completion, removed_keys) for invoke, completion in answered_reads(history)]
    final_indices = marked(history)
    final_reads = [read for read in reads if read.invoke.index in final_indices]
    # For each element, the read that completed first among those that show it.
    first_shown: dict[Hashable, _Read] = {}
    for read in sorted(reads, key=lambda read: order(read.completion)):
        for key in read.shown:
            first_shown.setdefault(key, read)

    fates = _fates(adds, reads, final_reads, first_shown)
    outcome_counts = Counter(fate.outcome for fate in fates)
    stale = [fate for fate in fates if fate.outcome == "stable" and fate.missed is not None]
    unread_fates = [fate for fate in fates if fate.outcome == "never-read" and fate.element.acknowledged]

    anomalies = [_lost(fate) for fate in fates if fate.outcome == "lost"]
    anomalies += _duplicates(reads)
    anomalies += _unexpected(adds, first_shown)
    if linearizable:
        anomalies += [_stale(fate) for fate in stale]

    summary = (
        f"{count(outcome_counts['stable'], 'element')} stayed once known, {len(stale)} of them stale at first"
    )
    warnings = list(unanswered(history))
    if unread_fates and reads:
        warnings.append(
            f"no read started after {count(len(unread_fates), 'element')} had been acknowledged, such as"
            f" {unread_fates[0].element.value!r}, so a loss would not show; end with a read at every node"
        )

    unknown = []
    remove_evidence = {}
    # Removed elements were left out above. They can be judged only if our workload `set` issued the removes. Otherwise
    # the verdict is unknown, with the message REMOVES.
    if judges_removes(history):
        remove_result = removed_elements(history, linearizable=linearizable)
        anomalies += remove_result.anomalies
        remove_evidence["removed"] = remove_result.judged
        summary += f"; {count(remove_result.judged, 'removed element')} stayed away"
        if remove_result.undecided:
            warnings.append(
                f"the final reads differ in {count(len(remove_result.undecided), 'element')}, such as"
                f" {remove_result.undecided[0]!r}; a remove with an unknown outcome may have taken effect between them,"
                " or the replicas have diverged"
            )
    elif removed_keys:
        unknown.append(REMOVES)

    judged_count = outcome_counts["stable"] + outcome_counts["lost"]
    vacuous = []
    if not judged_count:
        vacuous.append("no read started after an element was known, so none could be missing")
    return conclude(
        NAME,
        summary,
        anomalies=anomalies,
        unknown=unknown,
        vacuous=vacuous,
        warnings=warnings,
        evidence={
            "linearizable": linearizable,
            "reads": len(reads),
            "final_reads": len(final_reads),
            "attempted": len(fates),
            "stable": outcome_counts["stable"],
            "lost": outcome_counts["lost"],
            "never_read": outcome_counts["never-read"],
            "stale": len(stale),
            "lost_elements": _first_values(fates, "lost"),
            "never_read_elements": _first_values(fates, "never-read"),
            "stale_elements": [fate.element.value for fate in stale[:_MAX_NAMED]],
            "stable_latency_ms": _latency_quantiles_ms(fates, "stable"),
            "lost_latency_ms": _latency_quantiles_ms(fates, "lost"),
            **remove_evidence,
        },
    )


@dataclass(frozen=True, slots=True)
class _Read:
    """A read of the set. `shown` has the elements that it returned, by their `identity`, without removed ones."""

    invoke: Op
    completion: Op
    shown: dict[Hashable, Any]

    @classmethod
    def of(cls, invoke: Op, completion: Op, removed_keys: frozenset[Hashable]) -> _Read:
        shown = {identity(value): value for value in elements(completion)}
        for key in shown.keys() & removed_keys:
            del shown[key]
        return cls(invoke, completion, shown)


@dataclass(frozen=True, slots=True)
class _Fate:
    """The outcome of one element (stable, lost or never-read), and the operations that determined the outcome.

    known:  the first completion that proved that the element was in the set
    shown:  the most recently started read that contains the element
    missed: a read that started after `known` and lacks the element. For a stable element, it is the last such read.
            For a lost element, it is the first such read after `shown`, or else a final read
    latency_ns: for a stable element, the time from `known` to the last read that lacks the element.
            For a lost element, the time from `known` to the last read that contains the element
    """

    element: Added
    outcome: str
    known: Op | None
    shown: _Read | None
    missed: _Read | None
    latency_ns: int = 0


def _fates(
    adds: dict[Hashable, Added],
    reads: Sequence[_Read],
    final_reads: Sequence[_Read],
    first_shown: dict[Hashable, _Read],
) -> list[_Fate]:
    """Return the outcome of each element: stable, lost or never-read. `reads` must be in order of invocation."""
    last_shown: dict[Hashable, _Read] = {}
    for read in reads:
        last_shown.update(dict.fromkeys(read.shown, read))
    last_absent = _last_without(adds, reads)
    finally_absent = _last_without(adds, final_reads)
    fates = []
    for key, element in adds.items():
        # An element without an invocation had only failed adds. It has no outcome, since it cannot be lost.
        if element.invoke is not None:
            first_proof = _first_proof(element, first_shown.get(key))
            fates.append(
                _classify(
                    element,
                    first_proof,
                    reads,
                    last_shown.get(key),
                    last_absent.get(key),
                    finally_absent.get(key),
                )
            )
    return fates


def _last_without(adds: dict[Hashable, Added], reads: Sequence[_Read]) -> dict[Hashable, _Read]:
    """Return the last read that lacks each element."""
    absent: dict[Hashable, _Read] = {}
    never_absent = set(adds)
    # Backwards from the last read, so that each element is looked for only until it is first missing.
    for read in reversed(reads):
        absent.update(dict.fromkeys(never_absent.difference(read.shown), read))
        never_absent = never_absent.intersection(read.shown)
    return absent


def _first_proof(element: Added, first: _Read | None) -> Op | None:
    proofs = [op for op in (element.acknowledged, first.completion if first else None) if op is not None]
    return min(proofs, key=order, default=None)


def _classify(
    element: Added,
    known_since: Op | None,
    reads: Sequence[_Read],
    shown: _Read | None,
    absent: _Read | None,
    finally_absent: _Read | None,
) -> _Fate:
    """Classify an element as stable, lost or never-read.

    known_since:    the first completion that proved that the element was in the set
    shown:          the last read that contains the element
    absent:         the last read that lacks the element
    finally_absent: the last final read that lacks the element
    """
    if known_since is None:
        return _Fate(element, "never-read", None, None, None)
    # A read has missed the element only if it started after the element was known. An earlier read may rightly lack it.
    missed = absent if absent is not None and precedes(known_since, absent.invoke) else None

    # The element's latency is measured until the start of the read `latency_end`.
    if missed is not None and missed is reads[-1]:
        # The last read lacks the element, so the element is lost. The report names the read at which it disappeared.
        # That is the first read to start after both `known_since` and the start of the last read that shows it.
        outcome = "lost"
        last_present_order = max(order(known_since), order(shown.invoke)) if shown else order(known_since)
        missed = reads[bisect_right(reads, last_present_order, key=lambda read: order(read.invoke))]
        latency_end = shown
    elif finally_absent is not None and precedes(known_since, finally_absent.invoke):
        # The last read shows the element, but another final read lacks it. So some node has lost it.
        outcome = "lost"
        missed = finally_absent
        latency_end = finally_absent
    elif shown is not None and shown is reads[-1]:
        outcome = "stable"
        latency_end = missed
    else:
        outcome = "never-read"
        latency_end = None

    latency_ns = 0 if latency_end is None else max(0, latency_end.invoke.time_ns - known_since.time_ns)
    return _Fate(element, outcome, known_since, shown, missed, latency_ns)


def _lost(fate: _Fate) -> Anomaly:
    """Return the anomaly for a lost element. It names the add, the last read that shows it, and one that does not."""
    assert fate.element.invoke is not None
    assert fate.missed is not None
    shown = fate.shown
    missed = fate.missed.invoke
    if shown is not None and precedes(missed, shown.invoke):
        symptom = f"this final read does not show it, although {_name(shown)} does"
    else:
        symptom = "neither this read nor any later one shows it"
        if shown is not None:
            symptom += f"; {_name(shown)} was the last to show it"

    ops = [fate.element.invoke.index]
    if shown is not None:
        ops.append(shown.invoke.index)
    ops.append(missed.index)
    return Anomaly(
        "lost-element", f"{_known_before(fate)}, but {symptom}", tuple(ops), time_ns=missed.time_ns
    )


def _stale(fate: _Fate) -> Anomaly:
    assert fate.element.invoke is not None
    assert fate.missed is not None
    message = f"{_known_before(fate)}, but this read does not show it, as a linearizable set must"
    missed = fate.missed.invoke
    return Anomaly("stale-read", message, (fate.element.invoke.index, missed.index), time_ns=missed.time_ns)


def _known_before(fate: _Fate) -> str:
    assert fate.element.invoke is not None
    assert fate.known is not None
    assert fate.missed is not None
    proof = "had been read" if fate.known.f == "read" else "was acknowledged"
    element = f"element {fate.element.value!r} of {named(fate.element.invoke)}"
    return f"{element} {proof}{place(fate.known)} before {_name(fate.missed)} started"


def _name(read: _Read) -> str:
    has_node = read.completion.node or read.invoke.node
    return named_with_node(read.invoke, read.completion) if has_node else named(read.invoke)


def _duplicates(reads: Sequence[_Read]) -> list[Anomaly]:
    anomalies = []
    for read in reads:
        values = elements(read.completion)
        if len(values) == len(read.shown):
            continue
        for key, times in Counter(map(identity, values)).items():
            if times > 1:
                value = next(value for value in values if identity(value) == key)
                message = f"{named(read.invoke)} shows element {value!r} {times} times"
                ops = (read.invoke.index,)
                anomalies.append(Anomaly("duplicate-element", message, ops, time_ns=read.invoke.time_ns))
    return anomalies


def _unexpected(adds: dict[Hashable, Added], first_shown: dict[Hashable, _Read]) -> list[Anomaly]:
    """Return an anomaly for each element that a read returned before any add of it had started.

    Among the reads that contain the element, only the one that completed first is checked. If the add had started
    by then, it had also started before the other reads completed.
    """
    results = (
        unexpected(read.shown[key], adds.get(key), read.invoke, read.completion)
        for key, read in first_shown.items()
    )
    return [anomaly for anomaly in results if anomaly is not None]


def _first_values(fates: Sequence[_Fate], outcome: str) -> list[Any]:
    return [fate.element.value for fate in fates if fate.outcome == outcome][:_MAX_NAMED]


def _latency_quantiles_ms(fates: Sequence[_Fate], outcome: str) -> dict[str, float]:
    latencies_ns = sorted(fate.latency_ns for fate in fates if fate.outcome == outcome)
    if not latencies_ns:
        return {}
    return {f"p{share * 100:g}": round(quantile(latencies_ns, share) / 1e6, 3) for share in _QUANTILES}
