"""Checks eventually consistent counters.

Each final read must include all acknowledged additions. It may include any subset of the crashed additions.

This follows Maelstrom's g-counter and pn-counter. Earlier reads may return anything. If a history marks no final reads,
a read counts as final if it is the last operation of its process and started after all additions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from math import gcd

from crosswind.checkers.classics.calls import acknowledged, is_recorded, precedes, whole_number
from crosswind.checkers.classics.counter_bounds import amount_of
from crosswind.checkers.classics.final_reads import marked, named_with_node, unanswered
from crosswind.checkers.history import Call, History, Op, order
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count

NAME = "counter-final"
# An anomaly shows the additions if they are so few.
_FEW = 8
# The work that the search for a sum may take: bits of a table of all sums, or else members of a set of them.
_BITS = 1 << 28
_SUMS = 1 << 20


def counter_final(history: History) -> Verdict:
    """Check the counter's final reads. Raises HistoryError if an add or a final read has a non-integer value."""
    calls = list(history.calls())
    adds = [
        (call, amount_of(call.invoke)) for call in calls if call.invoke.f != "read" and call.type != "fail"
    ]
    last_change = max((_last_heard(call) for call, _ in adds), key=order, default=None)
    reads = _final_reads(history, calls, last_change)
    anomalies = []
    unknown = []
    # All reads after the last change have the same possible sums.
    answers: dict[tuple[int | None, int], tuple[bool | None, str]] = {}
    for read, done in reads:
        value = whole_number(done)
        question = None if last_change is None or precedes(last_change, read) else read.index, value
        if question not in answers:
            answers[question] = _explained(value, read, done, adds)
        possible, expected = answers[question]
        returned = f"the final {named_with_node(read, done)} returned {value}"
        if possible is None:
            unknown.append(f"{returned}; too many additions may have happened to try all their sums")
        elif not possible:
            ops = sorted(
                [read.index, *(call.invoke.index for call, _ in (adds if len(adds) <= _FEW else ()))]
            )
            anomalies.append(
                Anomaly("wrong-sum", f"{returned}, but {expected}", tuple(ops), time_ns=read.time_ns)
            )
    sure = [_last_heard(call) for call, _ in adds if call.type == "ok"]
    vacuous = []
    if not reads:
        vacuous.append("no final read was answered; end with a read at every node, marked :final? true")
    elif not any(precedes(done, reads[-1][0]) for done in sure):
        vacuous.append("no addition was acknowledged before a final read, so none could be lost")
    values = sorted({value for concurrent, value in answers if concurrent is None})
    apart = f"the final reads range from {min(values, default=0)} to {max(values, default=0)}"
    return conclude(
        NAME,
        f"{count(len(reads), 'final read')} counted every acknowledged addition",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=vacuous,
        evidence={"final_reads": len(reads), "adds": len(adds), "acknowledged": len(sure)},
        warnings=[
            *unanswered(history),
            *(
                [f"{apart}: nodes disagree about additions that crashed"]
                if values[1:] and not anomalies
                else []
            ),
        ],
    )


def _last_heard(call: Call) -> Op:
    return call.completion if call.completion is not None and call.type == "ok" else call.invoke


def _final_reads(history: History, calls: Sequence[Call], last_change: Op | None) -> list[tuple[Op, Op]]:
    last = {call.invoke.process: call.invoke for call in calls}.values()
    final = marked(history) or {op.index for op in last if last_change is None or precedes(last_change, op)}
    reads = acknowledged(calls, "read")
    return [(read, done) for read, done in reads if read.index in final and is_recorded(history, done)]


def _explained(value: int, read: Op, done: Op, adds: Sequence[tuple[Call, int]]) -> tuple[bool | None, str]:
    """Return a pair: whether `value` is a possible result of the read, and a description of the expected sum.

    The first item is None if there are too many possible sums to try.
    """
    certain = 0
    optional = []
    for call, amount in adds:
        if call.type == "ok" and precedes(_last_heard(call), read):
            certain += amount
        elif amount and precedes(call.invoke, done):
            optional.append(amount)
    expected = f"the additions acknowledged before it started sum to {certain}"
    if optional:
        expected += (
            f", and no choice among the {len(optional)} that may have happened makes up the difference"
        )
    return _is_subset_sum(value - certain, optional), expected


def _is_subset_sum(wanted: int, amounts: Sequence[int]) -> bool | None:
    """Return whether some of the amounts, none of them 0, add up to `wanted`; None if that takes too long."""
    if wanted in (0, sum(amounts)):
        return True
    # Start from the sum of all negative amounts: leaving one of them out adds its size.
    wanted -= sum(amount for amount in amounts if amount < 0)
    unit = gcd(*amounts)
    if not 0 <= wanted <= sum(map(abs, amounts)) or wanted % unit:
        return False
    wanted //= unit
    # Bundles of 1, 2, 4, … equal amounts make up any number of them.
    bundles = []
    for size, times in Counter(map(abs, amounts)).items():
        bundles += [size // unit * min(1 << bit, times + 1 - (1 << bit)) for bit in range(times.bit_length())]
    if sum(bundles) * len(bundles) <= _BITS:
        table = 1
        for bundle in bundles:
            table |= table << bundle
        return bool(table >> wanted & 1)
    sums = {0}
    work = 0
    for bundle in bundles:
        sums |= {one + bundle for one in sums if one + bundle <= wanted}
        work += len(sums)
        if wanted in sums:
            return True
        if work > _SUMS:
            return None
    return False
