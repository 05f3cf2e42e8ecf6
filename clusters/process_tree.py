"""Finds the descendants of a process."""

from __future__ import annotations

import os


def descendants(root: int) -> list[int]:
    """Return a process' children, theirs, and so on."""
    found = [root]
    for pid in found:
        try:
            for task in os.listdir(f"/proc/{pid}/task"):  # noqa: PTH208
                with open(f"/proc/{pid}/task/{task}/children", "rb") as file:  # noqa: PTH123
                    found += map(int, file.read().split())
        except OSError:
            continue
    return found[1:]
