"""States of a cluster that a step of a schedule can wait for."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from typing import Any, Protocol

POLL_S = 0.02
# A system serves once SERVED operations have succeeded. Under a light load, two that are SERVED_FOR_S apart are enough.
SERVED = 15
SERVED_FOR_S = 2.0

# {node: {"role", "term", "commit_index", "applied_index"}} of the nodes that answer.
Statuses = Mapping[str, Mapping[str, Any]]


class CanTellStatuses(Protocol):
    async def statuses(self) -> Statuses: ...


def _leading_term(statuses: Statuses) -> int:
    """Return the highest term in which a node leads, or 0."""
    return max((int(status["term"]) for status in statuses.values() if status["role"] == "leader"), default=0)


def _is_behind(statuses: Statuses) -> bool:
    commit_index = max((int(status.get("commit_index", 0)) for status in statuses.values()), default=0)
    return any(int(status.get("applied_index", 0)) < commit_index for status in statuses.values())


# {state: a function that tells whether it is reached, from the statuses when the wait began and the current ones}
STATES: dict[str, Callable[[Statuses, Statuses], bool]] = {
    "leader": lambda before, now: _leading_term(now) > 0,
    "no-leader": lambda before, now: _leading_term(now) == 0,
    "new-leader": lambda before, now: _leading_term(now) > _leading_term(before),
    "node-behind": lambda before, now: _is_behind(now),
}


async def reached(cluster: CanTellStatuses, state: str, within_s: float) -> bool:
    """Wait until the cluster is in the given state. Return False on timeout."""
    try:
        async with asyncio.timeout(within_s):
            before = await cluster.statuses()
            while not STATES[state](before, await cluster.statuses()):
                await asyncio.sleep(POLL_S)
    except TimeoutError:
        return False
    return True


async def serving(succeeded: Callable[[], int], within_s: float) -> bool:
    """Wait until new client operations succeed. Return False on timeout.

    succeeded: a function that returns the number of operations that have succeeded so far
    """
    now = asyncio.get_running_loop().time
    initial_count = succeeded()
    last_count = initial_count
    deadline_s = now() + within_s
    first_success_s = None
    while now() < deadline_s:
        await asyncio.sleep(POLL_S)
        count = succeeded()
        if count > last_count:
            last_count = count
            first_success_s = first_success_s or now()
            if count - initial_count >= SERVED or now() - first_success_s >= SERVED_FOR_S:
                return True
    return False
