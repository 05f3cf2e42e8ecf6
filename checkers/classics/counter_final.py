"""Checks eventually consistent counters.

Each final read must include all acknowledged additions. It may include any subset of the crashed additions.

This follows Maelstrom's g-counter and pn-counter. Earlier reads may return anything. If a history marks no final reads,
a read counts as final if it is the last operation of its process and started after all additions.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Sequence
from math import gcd

from crosswind.checkers.classics.calls import acknowledged, is_recorded, precedes, whole_number
from crosswind.checkers.classics.counter_bounds import amount_of
from crosswind.checkers.classics.final_reads import marked, named_with_node, unanswered
from crosswind.checkers.history import Call, History, Op, order
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count

NAME = "counter-final"
# An anomaly lists the additions if there are at most this many.
_MAX_ADDS_SHOWN = 8
# The limits on the search for a sum. It uses a bit table of all sums if that is small enough, and otherwise a set.
_MAX_TABLE_WORK = 1 << 28
_MAX_SET_WORK = 1 << 20


def counter_final(history: History) -> Verdict:
    """Check the counter's final reads. Raises HistoryError if an add or a final read has a non-integer value."""
    calls = list(history.calls())
    adds = [
        (call, amount_of(call.invoke)) for call in calls if call.invoke.f != "read" and call.type != "fail"
    ]
    # The last acknowledgement of an addition, or the last invocation of one that crashed, whichever came later.
    last_change = max((_last_known_op(call) for call, _ in adds), key=order, default=None)
    reads = _final_reads(history, calls, last_change)

    anomalies = []
    unknown = []
    # A read is settled if it started after the last change. All settled reads have the same possible sums, so the
    # result of `_explain` is cached for them, by the value that they returned.
    settled_explanations: dict[int, tuple[bool | None, str]] = {}
    for read, completion in reads:
        value = whole_number(completion)
        if last_change is None or precedes(last_change, read):
            if value not in settled_explanations:
                settled_explanations[value] = _explain(value, read, completion, adds)
            is_possible, expected = settled_explanations[value]
        else:
            is_possible, expected = _explain(value, read, completion, adds)

        result = f"the final {named_with_node(read, completion)} returned {value}"
        if is_possible is None:
            unknown.append(f"{result}; too many additions may have happened to try all their sums")
        elif not is_possible:
            ops = [read.index]
            if len(adds) <= _MAX_ADDS_SHOWN:
                ops += [call.invoke.index for call, _ in adds]
            anomalies.append(
                Anomaly("wrong-sum", f"{result}, but {expected}", tuple(sorted(ops)), time_ns=read.time_ns)
            )

    warnings = list(unanswered(history))
    settled_values = settled_explanations.keys()
    if len(settled_values) > 1 and not anomalies:
        warnings.append(
            f"the final reads range from {min(settled_values)} to {max(settled_values)}:"
            " nodes disagree about additions that crashed"
        )

    acknowledgements = [_last_known_op(call) for call, _ in adds if call.type == "ok"]
    return conclude(
        NAME,
        f"{count(len(reads), 'final read')} counted every acknowledged addition",
        anomalies=anomalies,
        unknown=unknown,
        vacuous=_why_vacuous(reads, acknowledgements),
        evidence={"final_reads": len(reads), "adds": len(adds), "acknowledged": len(acknowledgements)},
        warnings=warnings,
    )


def _why_vacuous(reads: Sequence[tuple[Op, Op]], acknowledgements: Sequence[Op]) -> list[str]:
    """Return the reason why the final reads could not have shown a loss, if there is one."""
    if not reads:
        return ["no final read was answered; end with a read at every node, marked :final? true"]
    last_read, _ = reads[-1]
    if not any(precedes(acknowledgement, last_read) for acknowledgement in acknowledgements):
        return ["no addition was acknowledged before a final read, so none could be lost"]
    return []


def _last_known_op(call: Call) -> Op:
    return call.completion if call.completion is not None and call.type == "ok" else call.invoke


def _final_reads(history: History, calls: Sequence[Call], last_change: Op | None) -> list[tuple[Op, Op]]:
    """Return (invocation, completion) of each final read that was answered."""
    final_indices: Collection[int] = marked(history)
    if not final_indices:
        last_ops = {call.invoke.process: call.invoke for call in calls}.values()
        final_indices = {op.index for op in last_ops if last_change is None or precedes(last_change, op)}
    return [
        (read, completion)
        for read, completion in acknowledged(calls, "read")
        if read.index in final_indices and is_recorded(history, completion)
    ]


def _explain(
    value: int, read: Op, completion: Op, adds: Sequence[tuple[Call, int]]
) -> tuple[bool | None, str]:
    """Return a pair: whether `value` is a possible result of the read, and a description of the expected sum.

    The first item is None if there are too many possible sums to try.
    """
    certain_sum = 0
    optional_amounts = []
    for call, amount in adds:
        if call.type == "ok" and precedes(_last_known_op(call), read):
            certain_sum += amount
        elif amount and precedes(call.invoke, completion):
            optional_amounts.append(amount)
    expected = f"the additions acknowledged before it started sum to {certain_sum}"
    if optional_amounts:
        expected += f", and no choice among the {len(optional_amounts)} that may have happened makes up the difference"
    return _is_subset_sum(value - certain_sum, optional_amounts), expected


def _is_subset_sum(target: int, amounts: Sequence[int]) -> bool | None:
    """Return whether some of the amounts, none of them 0, add up to `target`; None if that takes too long."""
    if target in (0, sum(amounts)):
        return True

    # Reduce the problem to positive amounts. We start with all negative amounts chosen, and subtract their sum from
    # the target. Deciding not to choose the amount -3 after all then has the same effect as choosing an amount +3.
    target -= sum(amount for amount in amounts if amount < 0)
    # Every sum is a multiple of the amounts' greatest common divisor, so count in that unit to keep the numbers small.
    unit = gcd(*amounts)
    if not 0 <= target <= sum(map(abs, amounts)) or target % unit:
        return False
    target //= unit

    # Merge equal amounts to save steps. Ten amounts of 1 become the bundles 1, 2, 4 and 3, which give the same sums.
    bundles = []
    for size, occurrences in Counter(map(abs, amounts)).items():
        bundles += [size // unit * part for part in _doubling_parts(occurrences)]

    if sum(bundles) * len(bundles) <= _MAX_TABLE_WORK:
        # Bit n of this integer says whether n is a possible sum.
        table = 1
        for bundle in bundles:
            table |= table << bundle
        return bool((table >> target) & 1)

    # The table of bits would be too large. Collect the sums in a set, which stays small if few sums are possible.
    sums = {0}
    work = 0
    for bundle in bundles:
        sums |= {total + bundle for total in sums if total + bundle <= target}
        work += len(sums)
        if target in sums:
            return True
        if work > _MAX_SET_WORK:
            return None
    return False


def _doubling_parts(total: int) -> list[int]:
    """Split a number into 1, 2, 4, … and a remainder. For example, 10 becomes [1, 2, 4, 3]."""
    parts = []
    size = 1
    while total > 0:
        parts.append(min(size, total))
        total -= size
        size *= 2
    return parts
