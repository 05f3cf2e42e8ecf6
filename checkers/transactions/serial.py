"""A fast check for long list-append histories, which looks for a serial order that respects real time.

Such an order satisfies every consistency model. If this check finds none, checkers.transactions.search decides.
"""

from __future__ import annotations

import numpy as np

from crosswind.checkers.transactions.codes import FAIL, INFO, OK, READ, WRITE
from crosswind.checkers.transactions.columns import Longs, TransactionColumns


def serial_order(c: TransactionColumns, prove: bool) -> Longs | None:
    """Return the committed transactions in a serial order that respects real time, or None if none is found.

    prove: whether the order is also verified by an independent replay
    """
    from crosswind.checkers.transactions.serial_kernels import find_serial_order, replay_lists

    if not c.transactions or c.invoked.min() < 0:
        return None  # nothing is known of time
    of_op = np.repeat(np.arange(c.transactions), np.diff(c.first))
    length, full, position = _lengths(c, of_op)
    committed = c.status == OK
    seen = (c.f == WRITE) & (c.status[of_op] == INFO) & (position[c.version] >= 0)
    committed[of_op[seen]] = True
    order: Longs = find_serial_order(
        committed, c.status, c.invoked, c.returned, c.first, c.f, c.key, length, full
    )
    if len(order) < np.count_nonzero(committed):
        return None
    times = (c.status, c.invoked, c.returned)
    ops = (c.first, c.f, c.key, c.version, c.element_first, c.elements)
    if prove and (np.any(c.status[order] == FAIL) or not replay_lists(order, *times, *ops, c.keys)):
        return None
    return order


def _lengths(c: TransactionColumns, of_op: Longs) -> tuple[Longs, Longs, Longs]:
    """Return three arrays that describe the lengths of the lists.

    1. For each micro-operation, the length of the list that it read or appended to; -1 for an append that no read saw.
    2. For each key, the length of its longest read.
    3. For each element, its position in the longest read of its list, or -1.
    """
    length = np.diff(c.element_first)
    reads = np.flatnonzero((c.f == READ) & (c.status[of_op] == OK))
    reads = reads[np.lexsort((length[reads], c.key[reads]))]
    longest = reads[np.append(np.diff(c.key[reads]) != 0, True)] if len(reads) else reads
    full = np.zeros(c.keys, np.int64)
    full[c.key[longest]] = length[longest]
    position = np.full(c.versions, -1, np.int64)
    for j in longest:
        position[c.elements[c.element_first[j] : c.element_first[j + 1]]] = np.arange(length[j])
    writes = c.f == WRITE
    length[writes] = position[c.version[writes]]
    return length, full, position
