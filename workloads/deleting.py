"""The common part of the workloads that can delete.

The `register` workload uses deletes on two out of every three keys, and deletes them occasionally. One of those two
keys is never written after its delete. That key is read again after restarts and at the end of the run.
A delete counts as a write of None.

`set` removes up to a sixth of the elements, both old and new ones, and each only once. A client removes only elements
that it has added or read on its current connection, so that a replica never gets a remove before the add.

A delete with an unknown outcome may take effect at any later time, or never.
"""

from __future__ import annotations

from abc import abstractmethod
from typing import Any

from crosswind.workloads.workload import Value, Workload


class Deleting(Workload):
    """A workload that also deletes, once the harness has checked that the client's delete method works.

    That check (harness/clients/deletes.py) uses spare keys or elements, which never appear in the history.

    delete_method: the client's method, and the name of its operation. It takes one key or element
    deletes:       whether the workload generates deletes. If not, a seed gives the same operations as in releases that
                   had no deletes
    """

    delete_method: str
    deletes = False

    @abstractmethod
    async def write_spare(self, client: Any) -> Value:
        """Write a new key or element that is used only to test the client's delete method, and return it."""

    @abstractmethod
    async def has_spare(self, client: Any, spare: Value) -> bool:
        """Return whether a read still finds `spare`, a key or element that `write_spare` returned."""
