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
_NAMED = 20


def set_full(history: History, *, linearizable: bool = False) -> Verdict:
    """Check each element of the set against all reads. Raises HistoryError if a read did not return a list."""
    calls = list(history.calls())
    gone = removed(calls)
    asked = added(calls, gone)
    reads = [
        _Read(read, done, {name: value for value in elements(done) if (name := identity(value)) not in gone})
        for read, done in answered_reads(history)
    ]
    marks = marked(history)
    final = [read for read in reads if read.invoke.index in marks]
    first_shown: dict[Hashable, _Read] = {}
    for read in sorted(reads, key=lambda read: order(read.done)):
        for key in read.shown:
            first_shown.setdefault(key, read)
    lives = _lives(asked, reads, final, first_shown)
    kinds = Counter(life.outcome for life in lives)
    stale = [life for life in lives if life.outcome == "stable" and life.missed is not None]
    unread = [life for life in lives if life.outcome == "never-read" and life.element.acknowledged]
    warnings = list(unanswered(history))
    if unread and reads:
        warnings.append(
            f"no read started after {count(len(unread), 'element')} had been acknowledged, such as"
            f" {unread[0].element.value!r}, so a loss would not show; end with a read at every node"
        )
    anomalies = [
        *(_lost(life) for life in lives if life.outcome == "lost"),
        *_duplicates(reads),
        *_unexpected(asked, first_shown),
        *(_stale(life) for life in stale if linearizable),
    ]
    summary = f"{count(kinds['stable'], 'element')} stayed once known, {len(stale)} of them stale at first"
    removes = {}
    if judges_removes(history):
        wrong, removes["removed"], undecided = removed_elements(history, linearizable=linearizable)
        anomalies += wrong
        summary += f"; {count(removes['removed'], 'removed element')} stayed away"
        if undecided:
            warnings.append(
                f"the final reads differ in {count(len(undecided), 'element')}, such as {undecided[0]!r}; a remove with"
                " an unknown outcome may have taken effect between them, or the replicas have diverged"
            )
    looked = kinds["stable"] + kinds["lost"]
    return conclude(
        NAME,
        summary,
        anomalies=anomalies,
        unknown=[REMOVES] if gone and not removes else [],
        vacuous=[] if looked else ["no read started after an element was known, so none could be missing"],
        warnings=warnings,
        evidence={
            "linearizable": linearizable,
            "reads": len(reads),
            "final_reads": len(final),
            "attempted": len(lives),
            "stable": kinds["stable"],
            "lost": kinds["lost"],
            "never_read": kinds["never-read"],
            "stale": len(stale),
            "lost_elements": _named(lives, "lost"),
            "never_read_elements": _named(lives, "never-read"),
            "stale_elements": [life.element.value for life in stale[:_NAMED]],
            "stable_latency_ms": _spread(lives, "stable"),
            "lost_latency_ms": _spread(lives, "lost"),
            **removes,
        },
    )


@dataclass(frozen=True, slots=True)
class _Read:
    invoke: Op
    done: Op
    shown: dict[Hashable, Any]


@dataclass(frozen=True, slots=True)
class _Life:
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


def _lives(
    asked: dict[Hashable, Added],
    reads: Sequence[_Read],
    final: Sequence[_Read],
    first_shown: dict[Hashable, _Read],
) -> list[_Life]:
    """Return the outcome of each element: stable, lost or never-read. `reads` must be in order of invocation."""
    shown: dict[Hashable, _Read] = {}
    for read in reads:
        shown.update(dict.fromkeys(read.shown, read))
    absent = _last_without(asked, reads)
    finally_absent = _last_without(asked, final)
    lives = []
    for key, element in asked.items():
        if element.invoke is not None:
            known = _known(element, first_shown.get(key))
            lives.append(
                _life(element, known, reads, shown.get(key), absent.get(key), finally_absent.get(key))
            )
    return lives


def _last_without(asked: dict[Hashable, Added], reads: Sequence[_Read]) -> dict[Hashable, _Read]:
    """Return the last read that lacks each element."""
    absent: dict[Hashable, _Read] = {}
    never_absent = set(asked)
    # Backwards from the last read, so that each element is looked for only until it is first missing.
    for read in reversed(reads):
        absent.update(dict.fromkeys(never_absent.difference(read.shown), read))
        never_absent = never_absent.intersection(read.shown)
    return absent


def _known(element: Added, first: _Read | None) -> Op | None:
    proofs = [op for op in (element.acknowledged, first.done if first else None) if op is not None]
    return min(proofs, key=order, default=None)


def _life(
    element: Added,
    known: Op | None,
    reads: Sequence[_Read],
    shown: _Read | None,
    absent: _Read | None,
    finally_absent: _Read | None,
) -> _Life:
    """Classify an element as stable, lost or never-read.

    shown:          the last read that contains the element
    absent:         the last read that lacks the element
    finally_absent: the last final read that lacks the element
    """
    if known is None:
        return _Life(element, "never-read", None, None, None)
    missed = absent if absent is not None and precedes(known, absent.invoke) else None
    if missed is not None and missed is reads[-1]:
        since = max(order(known), order(shown.invoke if shown else known))
        missed = reads[bisect_right(reads, since, key=lambda read: order(read.invoke))]
        outcome = "lost"
        until = shown
    elif finally_absent is not None and precedes(known, finally_absent.invoke):
        outcome = "lost"
        until = finally_absent
        missed = finally_absent
    elif shown is not None and shown is reads[-1]:
        outcome = "stable"
        until = missed
    else:
        outcome = "never-read"
        until = None
    latency_ns = 0 if until is None else max(0, until.invoke.time_ns - known.time_ns)
    return _Life(element, outcome, known, shown, missed, latency_ns)


def _lost(life: _Life) -> Anomaly:
    assert life.element.invoke is not None
    assert life.missed is not None
    shown = life.shown
    missed = life.missed.invoke
    if shown is not None and precedes(missed, shown.invoke):
        but = f"this final read does not show it, although {_name(shown)} does"
    else:
        last = f"; {_name(shown)} was the last to show it" if shown is not None else ""
        but = f"neither this read nor any later one shows it{last}"
    ops = (life.element.invoke.index, *([shown.invoke.index] if shown else []), missed.index)
    return Anomaly("lost-element", f"{_known_before(life)}, but {but}", ops, time_ns=missed.time_ns)


def _stale(life: _Life) -> Anomaly:
    assert life.element.invoke is not None
    assert life.missed is not None
    message = f"{_known_before(life)}, but this read does not show it, as a linearizable set must"
    missed = life.missed.invoke
    return Anomaly("stale-read", message, (life.element.invoke.index, missed.index), time_ns=missed.time_ns)


def _known_before(life: _Life) -> str:
    assert life.element.invoke is not None
    assert life.known is not None
    assert life.missed is not None
    how = "had been read" if life.known.f == "read" else "was acknowledged"
    element = f"element {life.element.value!r} of {named(life.element.invoke)}"
    return f"{element} {how}{place(life.known)} before {_name(life.missed)} started"


def _name(read: _Read) -> str:
    has_node = read.done.node or read.invoke.node
    return named_with_node(read.invoke, read.done) if has_node else named(read.invoke)


def _duplicates(reads: Sequence[_Read]) -> list[Anomaly]:
    anomalies = []
    for read in reads:
        every = elements(read.done)
        if len(every) == len(read.shown):
            continue
        for key, times in Counter(map(identity, every)).items():
            if times > 1:
                value = next(value for value in every if identity(value) == key)
                message = f"{named(read.invoke)} shows element {value!r} {times} times"
                ops = (read.invoke.index,)
                anomalies.append(Anomaly("duplicate-element", message, ops, time_ns=read.invoke.time_ns))
    return anomalies


def _unexpected(asked: dict[Hashable, Added], first_shown: dict[Hashable, _Read]) -> list[Anomaly]:
    """Return an anomaly for each element that a read returned before any add of it had started.

    Among the reads that contain the element, only the one that completed first is checked. If the add had started
    by then, it had also started before the other reads completed.
    """
    found = (
        unexpected(read.shown[key], asked.get(key), read.invoke, read.done)
        for key, read in first_shown.items()
    )
    return [anomaly for anomaly in found if anomaly is not None]


def _named(lives: Sequence[_Life], outcome: str) -> list[Any]:
    return [life.element.value for life in lives if life.outcome == outcome][:_NAMED]


def _spread(lives: Sequence[_Life], outcome: str) -> dict[str, float]:
    ordered = sorted(life.latency_ns for life in lives if life.outcome == outcome)
    return {f"p{q * 100:g}": round(quantile(ordered, q) / 1e6, 3) for q in _QUANTILES} if ordered else {}
