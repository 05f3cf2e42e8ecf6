"""What the workloads that can delete have in common.

`register` deletes two of three keys now and then. One of the two is deleted as its last operation, and read again
after restarts and at the end. A delete writes None.

`set` removes up to a sixth of the elements, old and new, each once. A client removes only what it has added or read
on its present connection, so that a replica never gets a remove before the add.

A delete with an unknown outcome may take effect at any later time, or never.
"""

from __future__ import annotations

from abc import abstractmethod
from typing import Any

from crosswind.workloads.workload import Value, Workload


class Deleting(Workload):
    """A workload that also deletes, once the client's method is known to do so (harness/clients/deletes.py).

    That is tried on spare keys or elements, which never appear in the history.

    delete_method: the client's method, and the name of its operation. It takes one key or element
    deletes:       whether deletes are drawn. Without them, a seed draws what it always has
    """

    delete_method: str
    deletes = False

    @abstractmethod
    async def write_spare(self, client: Any) -> Value:
        """Write a new spare key or element, and return it."""

    @abstractmethod
    async def has_spare(self, client: Any, spare: Value) -> bool:
        """Return whether a read finds anything of a spare key or element."""
