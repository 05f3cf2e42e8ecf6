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
from crosswind.checkers.transactions.codes import FAIL, INFO, INITIAL, WRITE
from crosswind.checkers.transactions.columns import TransactionColumns


def search_serial_order(c: TransactionColumns, limits: Limits) -> Decision:
    """Search for a serial order that respects real time. The returned Decision has it as transaction numbers."""
    has_lists = c.kind == "list-append"
    operations = [
        _operation(c, transaction, has_lists)
        for transaction, status in enumerate(c.plain.status)
        if status != FAIL
    ]
    # A crashed transaction that only reads has neither an effect nor a result, so it is left out.
    operations = [op for op in operations if op.f != "read" or not op.crashed]
    # A state has an entry for each key: the versions in its list, or the version in its register.
    initial_value = () if has_lists else INITIAL
    store = Model(
        "transactions",
        "a store that runs one transaction after another",
        (initial_value,) * c.keys,
        partial(_step, has_lists),
        reads=frozenset({"read"}),
        blind=frozenset({"write"}),
    )
    decision = wing_gong(store, operations, limits)
    # An operation's `index` is the number of its transaction.
    order = None if decision.order is None else [operations[position].index for position in decision.order]
    return Decision(decision.validity, decision.algorithm, order, reason=decision.reason)


def _operation(columns: TransactionColumns, transaction: int, has_lists: bool) -> Operation:
    """Convert a transaction to a single Operation on the whole store.

    The argument has (key, version) for each write, and (key, None) for each read. The result has the values read.
    """
    plain = columns.plain
    accesses: list[tuple[int, int | None]] = []
    values_read = []
    for op in columns.micro_ops(transaction):
        if plain.f[op] == WRITE:
            accesses.append((plain.key[op], plain.version[op]))
        else:
            accesses.append((plain.key[op], None))
            values_read.append(tuple(columns.read(op)) if has_lists else plain.version[op])

    if len(values_read) == len(accesses):
        f = "read"
    elif not values_read:
        f = "write"
    else:
        f = "txn"
    result = UNKNOWN if plain.status[transaction] == INFO else tuple(values_read)
    return Operation(
        f, tuple(accesses), result, plain.invoked[transaction], plain.returned[transaction], transaction
    )


def _step(has_lists: bool, state: Any, transaction: Operation) -> Any:
    """Run a transaction on the store. Return the new state, or IMPOSSIBLE if a read returned another value."""
    values_read = None if transaction.crashed else iter(transaction.result)
    for key, version in transaction.argument:
        if version is not None:
            new_value = (*state[key], version) if has_lists else version
            state = (*state[:key], new_value, *state[key + 1 :])
        elif values_read is not None and next(values_read) != state[key]:
            return IMPOSSIBLE
    return state
