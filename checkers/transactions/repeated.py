"""The search for a serial order of transactions whose written values are not unique.

This search need not know which write each read saw. It treats the store as one object, and each transaction as one
operation on it. A serial order that respects real time satisfies every consistency model. If no such order exists, the
history is not strict-serializable.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from crosswind.checkers.linear.operations import IMPOSSIBLE, UNKNOWN, Decision, Limits, Model, Operation
from crosswind.checkers.linear.wing_gong import wing_gong
from crosswind.checkers.transactions.codes import FAIL, INFO, INITIAL, READ, WRITE
from crosswind.checkers.transactions.columns import TransactionColumns


def search_serial_order(c: TransactionColumns, limits: Limits) -> Decision:
    """Search for a serial order that respects real time. The returned Decision has it as transaction numbers."""
    lists = c.kind == "list-append"
    operations = [_operation(c, t, lists) for t, status in enumerate(c.plain.status) if status != FAIL]
    operations = [op for op in operations if op.f != "read" or not op.crashed]
    store = Model(
        "transactions",
        "a store that runs one transaction after another",
        ((() if lists else INITIAL),) * c.keys,
        partial(_step, lists),
        reads=frozenset({"read"}),
        blind=frozenset({"write"}),
    )
    found = wing_gong(store, operations, limits)
    order = None if found.order is None else [operations[at].index for at in found.order]
    return Decision(found.validity, found.algorithm, order, reason=found.reason)


def _operation(c: TransactionColumns, t: int, lists: bool) -> Operation:
    """Convert transaction `t` to a single Operation on the whole store.

    The argument has (key, version) for each write, and (key, None) for each read. The result has the values read.
    """
    steps = [(c.plain.key[j], c.plain.version[j] if c.plain.f[j] == WRITE else None) for j in c.micro_ops(t)]
    kinds = {version is None for _, version in steps}
    f = "read" if kinds <= {True} else "write" if kinds == {False} else "txn"
    reads = [j for j in c.micro_ops(t) if c.plain.f[j] == READ]
    seen = tuple(tuple(c.read(j)) if lists else c.plain.version[j] for j in reads)
    result = UNKNOWN if c.plain.status[t] == INFO else seen
    return Operation(f, tuple(steps), result, c.plain.invoked[t], c.plain.returned[t], t)


def _step(lists: bool, state: Any, transaction: Operation) -> Any:
    seen = None if transaction.crashed else iter(transaction.result)
    now = state
    for key, version in transaction.argument:
        if version is not None:
            after = (*now[key], version) if lists else version
            now = (*now[:key], after, *now[key + 1 :])
        elif seen is not None and next(seen) != now[key]:
            return IMPOSSIBLE
    return now
