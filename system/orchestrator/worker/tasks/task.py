"""The type of a worker's task."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

from crosswind.system.orchestrator.worker.storage import ObjectStore


@dataclass(frozen=True, slots=True)
class Task:
    """A task.

    arguments: the names of the required arguments
    optional:  the names of the optional ones
    run:       a function that takes the store and the arguments, and returns the result. It does not catch the store's
               errors. It uses a thread for any work that takes more than a millisecond
    """

    name: str
    arguments: tuple[str, ...]
    run: Callable[[ObjectStore, Mapping[str, str]], Awaitable[dict[str, str]]]
    optional: tuple[str, ...] = ()
