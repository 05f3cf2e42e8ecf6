"""Waits for a leader election by polling the nodes' status."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING

from crosswind._polling import until

if TYPE_CHECKING:
    from crosswind._records import RoleStatus

POLL_S = 0.02


async def elected(
    statuses: Callable[[], Awaitable[Mapping[str, RoleStatus]]], after_term: int, within_s: float
) -> tuple[str, int] | None:
    """Wait for a leader with a term greater than `after_term`. Return (leader, term), or None after the timeout.

    statuses: returns the status of each node that answers
    """

    async def elected_now() -> tuple[str, int] | None:
        statuses_by_node = await statuses()
        leaders = [
            (status["term"], node) for node, status in statuses_by_node.items() if status["role"] == "leader"
        ]
        # Several nodes may claim to lead, because a deposed leader may not know it yet. The highest term wins.
        term, node = max(leaders, default=(0, ""))
        return (node, term) if term > after_term else None

    return await until(elected_now, within_s, POLL_S, what=f"a leader of a term after {after_term}")
