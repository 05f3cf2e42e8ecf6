"""An array-based interface to zones.py, kept for compatibility with earlier releases. Crosswind does not use it."""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from crosswind.checkers.linear.operations import NEVER, Operation
from crosswind.checkers.linear.zones import CAS, READ, WRITE, NoOrder, Register, in_chains

__all__ = ["CAS", "NEVER", "READ", "WRITE", "Calls", "decide"]

NONE = -1
SEVERAL = -2
YES, REPEATED, NEVER_WRITTEN, TWO_CAS, CAS_CYCLE, IN_CHAIN, TWO_SPANS, INSIDE_A_SPAN = range(8)
_FUNCTIONS = {READ: "read", WRITE: "write", CAS: "cas"}


class Calls(NamedTuple):
    """Register operations as arrays, in order of invocation. Values are numbered from 0.

    a:      the value that was read, written or expected
    b:      the value that a compare-and-set writes
    key_of: the key of each value
    keys:   the number of keys. The first `keys` values are the initial values of the keys
    invoked, returned: unique ranks in time, all below `ranks`. For a crashed operation, `returned` is NEVER
    """

    kind: Any
    a: Any
    b: Any
    invoked: Any
    returned: Any
    key_of: Any
    keys: int
    ranks: int


class Values(NamedTuple):
    moments: Any
    swap: Any
    swapped_in: Any
    chained: Any


class Chains(NamedTuple):
    earliest: Any
    latest: Any
    at: Any


def decide(calls: Calls, found: Any, certify: bool) -> Any:
    """Check the registers, and return a status (YES or the reason for failure) and an array of positions.

    If the status is YES and `certify` is set, the array has the linearizations of all keys, one after another.
    After a failure, `found` receives two operations for each conflicting chain (see zones.Register): the first to
    return and the last to be invoked.
    """
    by_key: list[list[Operation]] = [[] for _ in range(calls.keys)]
    columns = (calls.kind, calls.a, calls.b, calls.invoked, calls.returned)
    rows = zip(*(column.tolist() for column in columns), strict=True)
    for index, (kind, value, new_value, invoked, returned) in enumerate(rows):
        argument = (value, new_value) if kind == CAS else value
        by_key[calls.key_of[value]].append(
            Operation(_FUNCTIONS[kind], argument, value, invoked, returned, index)
        )

    order: list[int] = []
    for key, operations in enumerate(by_key):
        try:
            # The initial value of a key has the key's own number.
            order += [operations[position].index for position in Register(operations, initial=key).order()]
        except NoOrder as failure:
            for nth, value in enumerate(failure.values):
                chain = [operations[position] for position in in_chains(operations, [value])]
                found[2 * nth] = min(chain, key=lambda op: op.returned).index
                # The operations are in order of invocation, so the last of the chain was invoked last.
                found[2 * nth + 1] = chain[-1].index
            return int(failure.reason), np.empty(0, np.int64)
    return YES, np.array(order if certify else [], np.int64)
