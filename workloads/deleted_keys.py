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
CHANGE_SHARE = 0.04
READ_SHARE = 0.06
# Up to this many keys wait for their delete, so that snapshots contain them by then.
MAX_WAITING_KEYS = 16
# Only this many of the most recently deleted keys are read.
MAX_REMEMBERED_KEYS = 64


class DeletedKeys:
    """A source of operations on keys that are written once and then deleted.

    new_value: a function that returns a new value to write
    """

    def __init__(self, keys: KeySpace, new_value: Callable[[Random], Value]) -> None:
        self._keys = keys
        self._new_value = new_value
        self._waiting_for_delete: deque[str] = deque()
        self._deleted: deque[str] = deque(maxlen=MAX_REMEMBERED_KEYS)
        # The keys whose write was drawn recently, and may still be acknowledged.
        self._written_keys: deque[str] = deque(maxlen=MAX_REMEMBERED_KEYS)

    def draw(self, rng: Random, *, reads_only: bool) -> Operation | None:
        """Return an operation on a write-once key, or None if the workload should use its regular keys."""
        draw = rng.random()
        if draw < READ_SHARE and self._deleted:
            return "read", [rng.choice(self._deleted), None]
        is_change = READ_SHARE <= draw < READ_SHARE + CHANGE_SHARE
        if reads_only or not is_change:
            return None
        # The more keys are waiting, the more likely it is that the oldest one is deleted.
        if len(self._waiting_for_delete) > rng.randrange(MAX_WAITING_KEYS):
            return "delete", [self._waiting_for_delete[0], None]
        key = self._keys.aside()
        self._written_keys.append(key)
        return "write", [key, self._new_value(rng)]

    def acknowledged(self, f: str, key: str) -> None:
        """Record that the write or delete `f` was acknowledged. Ignore keys that this object did not create."""
        if f == "write" and key in self._written_keys:
            self._waiting_for_delete.append(key)
        elif f == "delete" and key in self._waiting_for_delete:
            self._waiting_for_delete.remove(key)
            self._deleted.append(key)
