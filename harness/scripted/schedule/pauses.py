"""Learns where a function pauses by itself, so that a slow function can be told from a blocked one.

Both are silent while all threads sleep. But a slow function pauses at the same place of its code in every run, and goes
on without help. A blocked one waits for a lock in its process, for a pool or on an unseen link, and goes on only when
another actor has moved.
"""

from __future__ import annotations

from collections.abc import Sequence

from crosswind.harness.scripted.polling import Request

# The label of a function's first step, and the label, statement and outcome of its latest one. Empty at its start.
Place = tuple[str, ...]
# A known pause is awaited twice over, but this much longer at most, so that a blocked function is soon recognised.
_MAX_SLACK_S = 0.5
# A longer silence is more likely the timeout that ends a deadlock. Learning it would slow down every later order.
_MAX_PAUSE_S = 5.0


def place_of(actor: str, taken: Sequence[Request]) -> Place:
    """Return where in its code an actor is, as far as its steps show."""
    steps = [request.facts for request in taken if request.actor == actor]
    if not steps:
        return ()
    latest = steps[-1]
    return steps[0]["label"], latest["label"], latest["statement"], latest["outcome"]


class Pauses:
    """The longest pause at each place, over all orders on one cluster."""

    def __init__(self) -> None:
        self._longest_s: dict[Place, float] = {}

    def note(self, place: Place, pause_s: float) -> None:
        if pause_s <= _MAX_PAUSE_S:
            self._longest_s[place] = max(self._longest_s.get(place, 0.0), pause_s)

    def allowance_s(self, place: Place, unknown_s: float) -> float:
        """Return how long a pause may last at a place. unknown_s: the pause to expect if no function has been there"""
        pause_s = self._longest_s.get(place, min(unknown_s, _MAX_SLACK_S / 2))
        return pause_s + min(pause_s, _MAX_SLACK_S)
