"""What the workloads that can delete have in common."""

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
