"""Finds a serial order of list-append transactions quickly, and verifies such an order independently.

The arguments are the arrays of TransactionColumns. They are read through memoryviews, which are faster to index and
return plain Python numbers.
"""

from __future__ import annotations

from itertools import accumulate
from typing import Any

import numpy as np

from crosswind.checkers.transactions.codes import OK, WRITE

Array = Any

# What the transaction that is being tried has done to a key so far.
_UNTOUCHED, _ONLY_READ, _WRITTEN = range(3)


def _views(*arrays: Array) -> list[Array]:
    return [memoryview(array) for array in arrays]


def find_serial_order(  # noqa: PLR0912, PLR0915 — one loop over the transactions that are open at a time
    committed: Array,
    status: Array,
    invoked: Array,
    returned: Array,
    first: Array,
    f: Array,
    key: Array,
    length: Array,
    full: Array,
) -> Array:
    """Return an order of the committed transactions that is consistent with real time and with all reads.

    If at some point no transaction can come next, return the incomplete order.

    first:  transaction t has the micro-operations from first[t] up to first[t + 1]
    length: for each micro-operation, the length of the list that it read or appended to; -1 for an append that
            comes after all reads
    full:   for each key, the length of its longest read
    """
    committed, status, invoked, returned = _views(committed, status, invoked, returned)
    first, f, key, length, full = _views(first, f, key, length, full)
    keys = len(full)

    # An append to a list of length n can join the order only after all reads that saw the list at length n.
    # waiting_reads[offset[k] + n] counts the reads that saw list k at length n, and are not in the order yet.
    offset = [0, *accumulate(longest + 1 for longest in full)]
    waiting_reads = [0] * offset[keys]
    last_writer = [-1] * keys
    for transaction in range(len(status)):
        for op in range(first[transaction], first[transaction + 1]):
            if f[op] == WRITE:
                last_writer[key[op]] = transaction
            elif status[transaction] == OK and last_writer[key[op]] != transaction:
                # A read after the transaction's own append is not counted, since no other append must wait for it.
                waiting_reads[offset[key[op]] + length[op]] += 1

    order = np.empty(len(status), np.int64)
    order_length = 0
    list_length = [0] * keys  # after the transactions in `order`
    # For the transaction that is being tried, by key: how it used the list, its reads before its first append, and
    # the list's length with its appends.
    use = [_UNTOUCHED] * keys
    own_reads = [0] * keys
    new_length = [0] * keys

    # A candidate is a transaction that real time allows to come next: it is not in the order yet, and it was invoked
    # before any other remaining transaction returned.
    candidates = [0] * len(status)
    candidate_count = 0
    next_invoked = 0
    while True:
        first_return = 1 << 62  # later than any return
        for i in range(candidate_count):
            first_return = min(first_return, returned[candidates[i]])
        while next_invoked < len(status) and invoked[next_invoked] < first_return:
            if committed[next_invoked]:
                candidates[candidate_count] = next_invoked
                first_return = min(first_return, returned[next_invoked])
                candidate_count += 1
            next_invoked += 1
        if candidate_count == 0:
            return order[:order_length]

        # Try each candidate once. Those that do not fit yet are moved to the front of the list, for the next round.
        blocked_count = 0
        for i in range(candidate_count):
            transaction = candidates[i]
            ops = range(first[transaction], first[transaction + 1])

            # Try the transaction: each of its reads and appends must find its list at the right length.
            fits = True
            for op in ops:
                use[key[op]] = _UNTOUCHED
            for op in ops:
                k = key[op]
                if use[k] == _UNTOUCHED:
                    use[k] = _ONLY_READ
                    own_reads[k] = 0
                    new_length[k] = list_length[k]
                if f[op] == WRITE:
                    # An append that no read shows fits anywhere after the list's longest read.
                    position = length[op] if length[op] >= 0 else max(full[k], new_length[k])
                    # The transaction's first append to a list must wait until all other transactions' reads of the
                    # list at this length are in the order.
                    reads_of_others = 0
                    if use[k] == _ONLY_READ and position <= full[k]:
                        reads_of_others = waiting_reads[offset[k] + position] - own_reads[k]
                    fits = new_length[k] == position and reads_of_others == 0
                    use[k] = _WRITTEN
                    new_length[k] += 1
                elif status[transaction] == OK:
                    fits = new_length[k] == length[op]
                    if use[k] == _ONLY_READ:
                        own_reads[k] += 1
                if not fits:
                    break
            if not fits:
                candidates[blocked_count] = transaction
                blocked_count += 1
                continue

            # Add it to the order, and apply its effects once for each key.
            order[order_length] = transaction
            order_length += 1
            for op in ops:
                k = key[op]
                if use[k] != _UNTOUCHED:
                    if list_length[k] <= full[k]:
                        waiting_reads[offset[k] + list_length[k]] -= own_reads[k]
                    list_length[k] = new_length[k]
                    use[k] = _UNTOUCHED

        if blocked_count == candidate_count:
            return order[:order_length]
        candidate_count = blocked_count


def replay_lists(
    order: Array,
    status: Array,
    invoked: Array,
    returned: Array,
    first: Array,
    f: Array,
    key: Array,
    version: Array,
    element_first: Array,
    elements: Array,
    keys: int,
) -> bool:
    """Replay the transactions in `order`, starting from empty lists, and return whether the order is valid.

    It is valid if it has each acknowledged transaction exactly once, respects real time, and gives each read the
    result that the history recorded.
    """
    acknowledged = status == OK
    order, status, invoked, returned, first = _views(order, status, invoked, returned, first)
    f, key, version, element_first, elements = _views(f, key, version, element_first, elements)

    lists: list[list[int]] = [[] for _ in range(keys)]
    has_run = np.zeros(len(status), np.bool_)
    last_invocation = -1
    for transaction in order:
        if has_run[transaction] or returned[transaction] < last_invocation:
            return False
        has_run[transaction] = True
        last_invocation = max(last_invocation, invoked[transaction])
        for op in range(first[transaction], first[transaction + 1]):
            k = key[op]
            if f[op] == WRITE:
                lists[k].append(version[op])
            elif status[transaction] == OK:  # the reads of a crashed transaction have no result
                result = elements[element_first[op] : element_first[op + 1]].tolist()
                if result != lists[k]:
                    return False
    return bool(has_run[acknowledged].all())
