"""Stores transactions in flat arrays (columns), instead of one Python object per transaction or micro-operation."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Literal, NamedTuple

import numpy as np
import numpy.typing as npt

Kind = Literal["list-append", "rw-register"]
KINDS: tuple[Kind, ...] = ("list-append", "rw-register")

Ints = npt.NDArray[np.int32]
Longs = npt.NDArray[np.int64]
Bytes = npt.NDArray[np.uint8]


class Plain(NamedTuple):
    """Some columns of TransactionColumns as Python lists, which are faster to index than numpy arrays."""

    status: list[int]
    process: list[int]
    invoked: list[int]
    returned: list[int]
    first: list[int]
    f: list[int]
    key: list[int]
    version: list[int]


@dataclass(frozen=True)
class TransactionColumns:
    """Arrays that describe n transactions, in order of invocation, with m micro-operations in total.

    Keys are numbered from 0. A version is a pair of a key and a value that was written to it or read from it.
    Versions are numbered from 0 across all keys.

    The shape of each array is given in parentheses.

    status:        (n,) OK, INFO or FAIL
    process:       (n,) the number of the transaction's process
    invoked, returned: (n,) positions in the history, all distinct and below `events`. `invoked` is -1 if the history
        has only completions. `returned` is NEVER if the status is INFO
    first:         (n + 1,) transaction t has the micro-operations first[t] to first[t + 1]
    f:             (m,) READ or WRITE
    key:           (m,) the key of the micro-operation
    version:       (m,) the version that a WRITE wrote, or that a register's READ returned; -1: the initial value
    element_first: (m + 1,) offsets into `elements`, which has the versions that each READ of a list returned
    index, completed: (n,) Op.index of the invocation and of the completion; -1 where there is none
    key_names, value_names: the original keys and values; if empty, the numbers themselves are used
    initials:      the value of each key's register before the first write; if empty, nil
    process_names: the history's name for each transaction's process; if empty, its number
    """

    kind: Kind
    status: Bytes
    process: Longs
    invoked: Longs
    returned: Longs
    first: Longs
    f: Bytes
    key: Ints
    version: Ints
    element_first: Longs
    elements: Ints
    index: Longs
    completed: Longs
    keys: int
    versions: int
    events: int
    key_names: Sequence[Any] = field(default=(), repr=False)
    value_names: Sequence[Any] = field(default=(), repr=False)
    initials: Sequence[Any] = field(default=(), repr=False)
    process_names: Sequence[Any] = field(default=(), repr=False)

    @property
    def transactions(self) -> int:
        return len(self.status)

    @property
    def micro_operations(self) -> int:
        return len(self.f)

    @property
    def nbytes(self) -> int:
        """Return the total size of the arrays in bytes."""
        return sum(value.nbytes for value in vars(self).values() if isinstance(value, np.ndarray))

    @cached_property
    def plain(self) -> Plain:
        return Plain(*(getattr(self, name).tolist() for name in Plain._fields))

    def key_name(self, key: int) -> Any:
        return self.key_names[key] if self.key_names else key

    def process_name(self, transaction: int) -> Any:
        return (self.process_names or self.plain.process)[transaction]

    def value_name(self, version: int, key: int) -> Any:
        if version < 0:
            return self.initials[key] if self.initials else None
        return self.value_names[version] if self.value_names else version

    def micro_ops(self, transaction: int) -> range:
        first = self.plain.first
        return range(first[transaction], first[transaction + 1])

    def transaction_of(self, micro_op: int) -> int:
        return int(np.searchsorted(self.first, micro_op, "right")) - 1

    def read(self, micro_op: int) -> list[int]:
        """Return the list elements that the read `micro_op` returned, as version numbers."""
        elements: list[int] = self.elements[
            self.element_first[micro_op] : self.element_first[micro_op + 1]
        ].tolist()
        return elements
