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

    columns = c
    if not columns.transactions or columns.invoked.min() < 0:
        return None  # the real-time order is unknown

    transaction_of = np.repeat(np.arange(columns.transactions), np.diff(columns.first))  # by micro-operation
    # `positions` has each element's position in the longest read of its list, or -1 if no read shows it.
    lengths, longest_lengths, positions = _lengths(columns, transaction_of)

    # A crashed transaction counts as committed if a read saw one of its appends.
    committed = columns.status == OK
    is_crashed_append = (columns.f == WRITE) & (columns.status[transaction_of] == INFO)
    was_read = positions[columns.version] >= 0
    committed[transaction_of[is_crashed_append & was_read]] = True

    transactions = (columns.status, columns.invoked, columns.returned, columns.first)
    order: Longs = find_serial_order(
        committed, *transactions, columns.f, columns.key, lengths, longest_lengths
    )
    if len(order) < np.count_nonzero(committed):
        return None  # the search got stuck before it had ordered all of them

    if prove:
        micro_ops = (columns.f, columns.key, columns.version, columns.element_first, columns.elements)
        if np.any(columns.status[order] == FAIL) or not replay_lists(
            order, *transactions, *micro_ops, columns.keys
        ):
            return None
    return order


def _lengths(columns: TransactionColumns, transaction_of: Longs) -> tuple[Longs, Longs, Longs]:
    """Return three arrays that describe the lengths of the lists.

    1. For each micro-operation, the length of the list that it read or appended to; -1 for an append that no read saw.
    2. For each key, the length of its longest read.
    3. For each element, its position in the longest read of its list, or -1.
    """
    lengths = np.diff(columns.element_first)
    reads = np.flatnonzero((columns.f == READ) & (columns.status[transaction_of] == OK))
    # Sort the reads by key and then by length, so that the last read of each key is its longest.
    reads = reads[np.lexsort((lengths[reads], columns.key[reads]))]
    longest_reads = reads
    if len(reads):
        # A read is the last of its key if the next read has another key, or if no read follows.
        next_has_other_key = np.diff(columns.key[reads]) != 0
        is_last_of_key = np.append(next_has_other_key, True)
        longest_reads = reads[is_last_of_key]
    longest_lengths = np.zeros(columns.keys, np.int64)
    longest_lengths[columns.key[longest_reads]] = lengths[longest_reads]

    positions = np.full(columns.versions, -1, np.int64)
    for read in longest_reads:
        elements = columns.elements[columns.element_first[read] : columns.element_first[read + 1]]
        positions[elements] = np.arange(lengths[read])

    # The position of an element is the length that its list had before the append.
    writes = columns.f == WRITE
    lengths[writes] = positions[columns.version[writes]]
    return lengths, longest_lengths, positions
