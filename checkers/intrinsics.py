"""Functions for kernels, in plain Python. compiler.py has their machine code."""

from __future__ import annotations

from typing import Any


def same(one: Any, begin: int, other: Any, start: int, count: int) -> bool:
    """Return whether `count` numbers from `begin` of one array equal those from `start` of the other. Both
    arrays have the same type and no gaps."""
    return bool((one[begin : begin + count] == other[start : start + count]).all())
