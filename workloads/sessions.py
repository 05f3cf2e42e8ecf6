"""Per-client state of a workload. It lasts from a client's first operation until its connection is closed."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from typing import Any, Generic, TypeVar
from weakref import WeakKeyDictionary

from crosswind.workloads.workload import Operation, Origin

State = TypeVar("State")


class Sessions(Generic[State]):
    """The state of each client. After a failure, the harness recreates the client, and the client's state is reset.

    begin: a function that returns a new client's state and its setup operations
    """

    def __init__(self, begin: Callable[[Origin], tuple[State, Iterable[Operation]]]) -> None:
        self._begin = begin
        self._sessions: WeakKeyDictionary[Any, tuple[State, deque[Operation]]] = WeakKeyDictionary()

    def first(self, client: Any, origin: Origin) -> Operation | None:
        """Return the client's next setup operation, or None if none is left. Call this once before each operation."""
        if client not in self._sessions or not client.connected:
            state, steps = self._begin(origin)
            self._sessions[client] = state, deque(steps)
        _, pending_steps = self._sessions[client]
        return pending_steps.popleft() if pending_steps else None

    def __getitem__(self, client: Any) -> State:
        state, _ = self._sessions[client]
        return state
