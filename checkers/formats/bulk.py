"""Fast functions that create and sort large numbers of operations."""

from __future__ import annotations

import gc
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import Any

from crosswind.checkers.history import Op, in_order
from crosswind.checkers.table import FIELDS, grows

__all__ = ["FIELDS", "TYPES", "collector_paused", "make_ops", "sorted_ops"]

TYPES = ("invoke", "ok", "fail", "info")


def make_ops(count: int, columns: Sequence[Iterable[Any]]) -> list[Op]:
    """Create `count` operations from `columns`, which has one column for each field in FIELDS."""
    if len(columns) != len(FIELDS):
        raise ValueError(f"{len(columns)} columns; expected {len(FIELDS)}")
    return list(islice(map(Op, *columns), count))


def sorted_ops(ops: list[Op]) -> list[Op]:
    """Sort the operations as `in_order` does, but return them at once if they are already sorted."""
    return ops if grows([op.time_ns for op in ops]) else in_order(ops)


@contextmanager
def collector_paused() -> Iterator[None]:
    """Pause the cyclic garbage collector.

    Otherwise it scans the new objects repeatedly, which doubles the time needed to read a million operations.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()
