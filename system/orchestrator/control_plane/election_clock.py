"""Measures how long elections take, on the node that wins them."""

from __future__ import annotations

from collections.abc import Callable

from crosswind.system.orchestrator.raft.node import RaftNode, State


class ElectionClock:
    """A timer for elections. It inspects the Raft node after each flush.

    on_won: called when the node becomes leader, with two durations in seconds:
        the time since the node started campaigning, which is its first pre-vote after losing a leader;
        the time since the node last heard from a leader or was leader, or None if neither happened since it started
    """

    def __init__(self, on_won: Callable[[float, float | None], None]) -> None:
        self._on_won = on_won
        self._campaign_started_ns: int | None = None
        self._last_led_ns: int | None = None

    def look(self, node: RaftNode, now_ns: int) -> None:
        if node.state is State.LEADER:
            if self._campaign_started_ns is not None:
                self._on_won((now_ns - self._campaign_started_ns) / 1e9, self._silence_s(node, now_ns))
            self._campaign_started_ns = None
            self._last_led_ns = now_ns
        elif node.leader_id is not None:
            self._campaign_started_ns = None
        elif node.ballot is not None and self._campaign_started_ns is None:
            self._campaign_started_ns = now_ns

    def _silence_s(self, node: RaftNode, now_ns: int) -> float | None:
        leader_seen_times = [
            time_ns for time_ns in (node.heard_leader_ns, self._last_led_ns) if time_ns is not None
        ]
        return (now_ns - max(leader_seen_times)) / 1e9 if leader_seen_times else None
