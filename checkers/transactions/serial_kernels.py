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

    length: (m,) for each micro-operation, the length of the list that it read or appended to; -1 for an append that
            comes after all reads
    full:   (keys,) for each key, the length of its longest read
    """
    committed, status, invoked, returned = _views(committed, status, invoked, returned)
    first, f, key, length, full = _views(first, f, key, length, full)
    keys = len(full)
    start = [0, *accumulate(longest + 1 for longest in full)]
    # Reads of each state of a list that did not run yet. A write must wait for those of the state before it.
    waiting = [0] * start[keys]
    now = [0] * keys
    own = [-1] * keys
    reads = [0] * keys
    size = [0] * keys
    for t in range(len(status)):
        for j in range(first[t], first[t + 1]):
            if f[j] == WRITE:
                own[key[j]] = t
            elif status[t] == OK and own[key[j]] != t:
                waiting[start[key[j]] + length[j]] += 1
    own = [-1] * keys
    order = np.empty(len(status), np.int64)
    placed = 0
    opened = [0] * len(status)
    many = 0
    following = 0
    while True:
        # Those that were invoked before any open transaction returned.
        earliest = 1 << 62
        for i in range(many):
            earliest = min(earliest, returned[opened[i]])
        while following < len(status) and invoked[following] < earliest:
            if committed[following]:
                opened[many] = following
                earliest = min(earliest, returned[following])
                many += 1
            following += 1
        if many == 0:
            return order[:placed]
        left = 0
        for i in range(many):
            t = opened[i]
            fits = True
            for j in range(first[t], first[t + 1]):
                own[key[j]] = -1
            for j in range(first[t], first[t + 1]):
                k = key[j]
                if own[k] < 0:
                    own[k], reads[k], size[k] = 0, 0, now[k]
                if f[j] == WRITE:
                    at = length[j] if length[j] >= 0 else max(full[k], size[k])
                    others = waiting[start[k] + at] - reads[k] if own[k] == 0 and at <= full[k] else 0
                    fits = size[k] == at and others == 0
                    own[k] = 1
                    size[k] += 1
                elif status[t] == OK:
                    fits = size[k] == length[j]
                    if own[k] == 0:
                        reads[k] += 1
                if not fits:
                    break
            if not fits:
                opened[left] = t
                left += 1
                continue
            order[placed] = t
            placed += 1
            for j in range(first[t], first[t + 1]):
                k = key[j]
                if own[k] >= 0:
                    if now[k] <= full[k]:
                        waiting[start[k] + now[k]] -= reads[k]
                    now[k] = size[k]
                    own[k] = -1
        if left == many:
            return order[:placed]
        many = left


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
    ran = np.zeros(len(status), np.bool_)
    latest = -1
    for t in order:
        if ran[t] or returned[t] < latest:
            return False
        ran[t] = True
        latest = max(latest, invoked[t])
        for j in range(first[t], first[t + 1]):
            k = key[j]
            if f[j] == WRITE:
                lists[k].append(version[j])
            elif status[t] == OK and elements[element_first[j] : element_first[j + 1]].tolist() != lists[k]:
                return False
    return bool(ran[acknowledged].all())
