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
             search can ignore the operation. They also give each class' kind of operation and its values a and b
    values:  the number of distinct values. Value 0 is the initial value
    """

    def __init__(self, model: Model, operations: Sequence[Operation]) -> None:
        from crosswind.checkers.linear.depth_first_tables_kernels import register_classes

        self.operations = operations
        self.returns = sum(not operation.crashed for operation in operations)
        numbers: dict[Hashable, int] = {model.initial: 0}
        kind, a, b = (np.zeros(len(operations), np.int64) for _ in range(3))
        for i, operation in enumerate(operations):
            kind[i] = _KINDS[operation.f]
            seen = operation.argument
            if operation.f in ("read", "get"):
                seen = operation.result
            elif operation.f in ("cas", "miss"):
                seen = operation.argument[0]
                b[i] = numbers.setdefault(operation.argument[1], len(numbers))
            a[i] = numbers.setdefault(seen, len(numbers))
        self.invoked = np.array([operation.invoked for operation in operations], np.int64)
        self.returned = np.array([operation.returned for operation in operations], np.int64)
        self.classes = register_classes(kind, a, b, self.returned, len(numbers))
        self.values = len(numbers)
