"""The proposed cause of a stall, and how an anomaly stores it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from crosswind._raft_messages import Message
from crosswind.checkers.raft.messages.proof import as_events
from crosswind.checkers.verdict import Anomaly

_CAUSE = "cause"
NO_PATTERN = "no-pattern"


@dataclass(frozen=True, slots=True)
class Cause:
    """A pattern in the messages of a stall.

    pattern:  its name. reports/raft/stalls.py has the usual causes of each
    messages: the few that show it
    suspect:  the node whose threads' stacks may tell more, if any
    """

    pattern: str
    text: str
    messages: Sequence[Message | None] = ()
    suspect: str | None = None

    def as_events(self) -> tuple[dict[str, Any], ...]:
        events = list(as_events(*self.messages))
        if not events:
            return ()
        last = {"time_ns": events[-1]["time_ns"], "node": self.suspect or events[-1]["node"]}
        events.append({"event": _CAUSE, "pattern": self.pattern, "text": self.text, **last})
        if self.suspect:
            events.append({"event": "suspect", **last})
        return tuple(events)


def stored_cause(anomaly: Anomaly) -> Cause | None:
    """Return the pattern and the text of an anomaly's cause, if messages have shown one."""
    for event in anomaly.events:
        if event.get("event") == _CAUSE:
            return Cause(event["pattern"], event["text"])
    return None
