"""The store with Raft's rules."""

from __future__ import annotations

import json
from typing import Any

from benchmarks.raft_store import store
from crosswind.system.raft import Raft


def operation(entry: dict[str, Any]) -> tuple[object, ...] | None:
    """Return the call of `Client` that an entry holds. A request has the method's name, and then its arguments."""
    return tuple(json.loads(entry["Data"]).values()) if entry["Type"] == "Command" else None


class RecordedStore(store.RaftStore):
    raft = Raft(operation=operation)
