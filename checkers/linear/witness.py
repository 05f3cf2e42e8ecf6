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

# The kind of anomaly for each status of witness_kernels.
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
    """Check append-only lists that are read whole against the log indices that their operations reported.

    parts: is called for each pass, and gives the operations as witness_kernels.Calls, in one or more parts
    keys, elements: the number of lists, and the number of element IDs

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

    culprits = np.full(2, -1, np.int64)  # the kernels put up to two positions here
    # Fetch up to two batches, to learn whether there is only one. A single batch is checked by one call of a kernel.
    batches = iter(parts())
    first_two = list(islice(batches, 2))
    if len(first_two) == 1:
        status = kernels.explain(first_two[0], keys, elements, culprits)
    else:
        status = _explain(parts, chain(first_two, batches), keys, elements, culprits)

    if status == kernels.OUT_OF_ORDER:  # for this status, the kernels give ranks instead of positions
        culprits[:] = _positions(parts(), *culprits)
    pair = tuple(position for position in culprits.tolist() if position >= 0)
    if status in (kernels.REPEATED, kernels.UNTOLD):
        # An element was appended twice, or an unread append has no log index. The log then gives no order.
        return Explained(None, pair)
    if status == kernels.YES:
        return Explained(Validity.YES)
    return Explained(Validity.NO, pair, _KINDS[status])


def _explain(
    parts: Callable[[], Iterable[Any]], batches: Iterable[Any], keys: int, elements: int, culprits: Any
) -> int:
    """Run all passes of the check, like kernels.explain but one batch at a time, and return a status.

    The first pass reads the batches from `batches`. Each later pass calls `parts` to get them again.
    A pass that finds a contradiction writes the operations concerned into `culprits`.
    """
    from crosswind.checkers.linear import witness_kernels as kernels

    appends = kernels.no_appends(keys, elements)
    # YES is 0, so each `status or ...` runs its kernel only if nothing has failed yet.
    status = kernels.YES

    # Pass 1: collect the appends.
    for calls in batches:
        status = status or kernels.enter(calls, appends, culprits)

    # Pass 2: find the longest read of each list, and derive the order of its appends.
    lists = kernels.empty_lists(appends)
    for calls in parts():
        status = status or kernels.show(calls, lists, culprits)
    status = status or kernels.settle(appends, lists, culprits)

    # Pass 3: compare each read with that order. Then check that the order agrees with real time.
    for calls in parts():
        status = status or kernels.compare(calls, appends, lists, culprits)
    return int(status or kernels.in_order(appends, lists, culprits))


def _positions(parts: Iterable[Any], returned: int, invoked: int) -> list[int]:
    """Return the positions of two operations, given the return rank of one and the invocation rank of the other."""
    positions = [-1, -1]
    for calls in parts:
        for which, ranks, rank in ((0, calls.returned, returned), (1, calls.invoked, invoked)):
            for row in np.nonzero(ranks == rank)[0]:
                positions[which] = calls.begin + row
    return positions
