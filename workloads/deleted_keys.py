"""Keys that are written once, deleted some time later, and then only read.

If a replica misses the delete of a busy key, the next write repairs it and hides the bug. So these keys are never
written again. They are read throughout the run, not only at its end, since some replicas answer only as leaders.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from random import Random

from crosswind.workloads.keyed import KeySpace
from crosswind.workloads.workload import Operation, Value

# The shares of all operations that write or delete such a key, and that read a deleted one.
CHANGES = 0.04
READS = 0.06
# Up to so many keys wait for their delete, so that snapshots have them by then. So many deleted ones are read.
WAITING = 16
REMEMBERED = 64


class DeletedKeys:
    """A source of operations on keys that are written once and then deleted.

    make: a function that returns a new value to write
    """

    def __init__(self, keys: KeySpace, make: Callable[[Random], Value]) -> None:
        self._keys = keys
        self._make = make
        self._waiting: deque[str] = deque()
        self._deleted: deque[str] = deque(maxlen=REMEMBERED)
        self._drawn: deque[str] = deque(maxlen=REMEMBERED)  # their write may still be answered

    def draw(self, rng: Random, *, reads_only: bool) -> Operation | None:
        """Return an operation on a write-once key, or None if the workload should use its regular keys."""
        share = rng.random()
        if share < READS and self._deleted:
            return "read", [rng.choice(self._deleted), None]
        if reads_only or not READS <= share < READS + CHANGES:
            return None
        if len(self._waiting) > rng.randrange(WAITING):
            return "delete", [self._waiting[0], None]
        self._drawn.append(key := self._keys.aside())
        return "write", [key, self._make(rng)]

    def acknowledged(self, f: str, key: str) -> None:
        """Record that the write or delete `f` was acknowledged. Ignore keys that this object did not create."""
        if f == "write" and key in self._drawn:
            self._waiting.append(key)
        elif f == "delete" and key in self._waiting:
            self._waiting.remove(key)
            self._deleted.append(key)
