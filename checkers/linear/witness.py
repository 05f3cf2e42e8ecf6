"""A fast, array-based check of append-only lists whose operations report their index in one shared log.

The reported log indices (the "witnesses") give an order of the operations, so no search is needed. The check only
tests whether this order explains what all clients saw:

- The appends to a list are in the order that reads show. Appends that no read shows are ordered by log index.
- Every read must return a prefix of its list, up to the log index that the read reports.
- If operation A returned before B was invoked, A must come before B (Herlihy and Wing, TOPLAS 1990, §2).
  A running maximum checks this.
- If a read shows a crashed append, that read determines the append's position. Otherwise the append need not have
  happened.

The verdict NO means only that the log order does not explain the history. If the log indices are ignored, another order
may still explain it.

The check makes three passes over the operations. Two of them also read the contents of the lists. It needs about
80 bytes of memory per append, so a history that is larger than memory can be passed in parts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from itertools import chain, islice
from typing import Any

import numpy as np

from crosswind.checkers.verdict import Validity

# What the numbers of witness_kernels mean, as kinds of anomalies.
_KINDS = {
    3: "never-appended",
    4: "duplicate-element",
    5: "log-order",
    6: "lost-append",
    7: "incompatible-reads",
    8: "read-past-its-index",
    9: "read-short-of-its-index",
    10: "real-time-order",
}


@dataclass(frozen=True, slots=True)
class Explained:
    """The result of checking append-only lists against the log indices that their operations reported.

    validity: whether the log order explains the operations. None if that cannot be decided, because an element was
              appended twice, or because an append that no read saw reported no log index
    pair:     the positions of one or two operations that contradict each other, or that prevent a decision
    kind:     for NO, a short stable name of the anomaly
    """

    validity: Validity | None
    pair: tuple[int, ...] = ()
    kind: str = ""


def explained_by_log(parts: Callable[[], Iterable[Any]], keys: int, elements: int) -> Explained:
    """Judges lists that are appended to and read whole.

    parts: called anew for each pass, gives the operations as witness_kernels.Calls, in one part or more
    keys, elements: how many lists there are, and how many numbers of elements

    Here list 0 gets the elements 0 and 1. The second append crashed, and a read shows both:

        import numpy as np
        from crosswind.checkers.linear.witness import explained_by_log
        from crosswind.checkers.linear.witness_kernels import NEVER, Calls

        calls = Calls(
            begin=0,
            append=np.array([1, 1, 0], np.uint8),
            key=np.array([0, 0, 0], np.int32),
            element=np.array([0, 1, -1], np.int32),
            witness=np.array([1, -1, 2]),
            invoked=np.array([0, 2, 3]),  # places in the order of all invocations and returns
            returned=np.array([1, NEVER, 4]),
            first=np.array([0, 0, 0, 2]),
            contents=np.array([0, 1], np.int32),
        )
        found = explained_by_log(lambda: [calls], keys=1, elements=2)
    """
    from crosswind.checkers.linear import witness_kernels as kernels

    found = np.full(2, -1, np.int64)
    given = iter(parts())
    first = list(islice(given, 2))
    if len(first) == 1:
        status = kernels.explain(first[0], keys, elements, found)
    else:
        status = _explain(parts, chain(first, given), keys, elements, found)
    if status == kernels.OUT_OF_ORDER:
        found[:] = _positions(parts(), *found)
    pair = tuple(at for at in found.tolist() if at >= 0)
    if status in (kernels.REPEATED, kernels.UNTOLD):
        return Explained(None, pair)
    return Explained(Validity.NO, pair, _KINDS[status]) if status else Explained(Validity.YES)


def _explain(
    parts: Callable[[], Iterable[Any]], given: Iterable[Any], keys: int, elements: int, found: Any
) -> int:
    """Run all passes of the check, like kernels.explain but one batch at a time, and return a status.

    The first pass reads the batches from `given`. Each later pass calls `parts` to get them again.
    """
    from crosswind.checkers.linear import witness_kernels as kernels

    appends = kernels.no_appends(keys, elements)
    status = kernels.YES
    for calls in given:
        status = status or kernels.enter(calls, appends, found)
    lists = kernels.empty_lists(appends)
    for calls in parts():
        status = status or kernels.show(calls, lists, found)
    status = status or kernels.settle(appends, lists, found)
    for calls in parts():
        status = status or kernels.compare(calls, appends, lists, found)
    return int(status or kernels.in_order(appends, lists, found))


def _positions(parts: Iterable[Any], returned: int, invoked: int) -> list[int]:
    """Return the positions of two operations, given the return rank of one and the invocation rank of the other."""
    found = [-1, -1]
    for calls in parts:
        for which, ranks, rank in ((0, calls.returned, returned), (1, calls.invoked, invoked)):
            for at in np.nonzero(ranks == rank)[0]:
                found[which] = calls.begin + at
    return found
