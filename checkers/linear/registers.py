"""Encodes a register's operations as numbers for the compiled search."""

from __future__ import annotations

from collections.abc import Hashable, Sequence

import numpy as np

from crosswind.checkers.linear.depth_first_layout import CAS, MISS, READ, WRITE
from crosswind.checkers.linear.operations import Model, Operation

_KINDS = {"read": READ, "get": READ, "write": WRITE, "put": WRITE, "cas": CAS, "miss": MISS}


class Registers:
    """One register's operations, encoded as numbers.

    classes: arrays that group equal operations into classes. They give the class of each operation, or NONE if the
             search can ignore the operation. They also give each class' kind of operation, value and new value
    values:  the number of distinct values. Value 0 is the initial value
    """

    def __init__(self, model: Model, operations: Sequence[Operation]) -> None:
        from crosswind.checkers.linear.depth_first_tables_kernels import register_classes

        self.operations = operations
        self.returns = sum(not operation.crashed for operation in operations)

        # Values are numbered in order of appearance. `value` is the one that an operation read, wrote or expected,
        # and `new_value` the one that a cas writes.
        numbers: dict[Hashable, int] = {model.initial: 0}
        kinds = np.zeros(len(operations), np.int64)
        values = np.zeros(len(operations), np.int64)
        new_values = np.zeros(len(operations), np.int64)
        for i, operation in enumerate(operations):
            kinds[i] = _KINDS[operation.f]
            value = operation.argument
            if operation.f in ("read", "get"):
                value = operation.result
            elif operation.f in ("cas", "miss"):
                value = operation.argument[0]
                new_values[i] = numbers.setdefault(operation.argument[1], len(numbers))
            values[i] = numbers.setdefault(value, len(numbers))

        self.invoked = np.array([operation.invoked for operation in operations], np.int64)
        self.returned = np.array([operation.returned for operation in operations], np.int64)
        self.classes = register_classes(kinds, values, new_values, self.returned, len(numbers))
        self.values = len(numbers)
