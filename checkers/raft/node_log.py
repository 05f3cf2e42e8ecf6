"""A node's log, rebuilt from its events."""

from __future__ import annotations

from typing import Any


class NodeLog:
    """A node's Raft log during one boot, as (term, digest) by index. Entries up to `base_index` are compacted.

    `take` must receive the node's events in order. If the node was killed after an fsync but before it logged the
    event, that entry is missing from this copy. The entries that are present are always correct.
    """

    def __init__(self) -> None:
        self.base_index = 0
        self.base_term = 0
        self.entries: dict[int, tuple[int, str]] = {}
        self.last_index = 0

    def take(self, event: dict[str, Any]) -> None:
        """Apply the node's next event to this copy of its log."""
        kind = event["event"]
        if kind == "append":
            for index, term, _, digest in event["entries"]:
                if index <= self.last_index:
                    # An entry that overwrites another also removes all entries after it.
                    self._cut(index)
                self.entries[index] = (term, digest)
                self.last_index = index
        elif kind == "truncate":
            self._cut(event["from_index"])
        elif kind == "snapshot" and event["restored"] and self.term(event["index"]) != event["term"]:
            # A restored snapshot replaces the whole log, unless the log has the snapshot's last entry (Raft, §7).
            self.base_index = event["index"]
            self.base_term = event["term"]
            self.entries = {}
            self.last_index = event["index"]
        elif kind == "boot":
            self.base_index = event["base_index"]
            self.base_term = event["base_term"]
            self.entries = {}
            self.last_index = self.base_index

    def term(self, index: int) -> int | None:
        """Return the entry's term; None if the events do not show it."""
        if index == self.base_index:
            return self.base_term
        entry = self.entries.get(index)
        return entry[0] if entry is not None else None

    def _cut(self, from_index: int) -> None:
        for index in range(from_index, self.last_index + 1):
            self.entries.pop(index, None)
        self.last_index = min(self.last_index, from_index - 1)
