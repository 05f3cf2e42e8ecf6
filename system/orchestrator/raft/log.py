"""The replicated log, in memory."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from dataclasses import dataclass, field
from enum import Enum
from hashlib import blake2b
from operator import attrgetter

_TERM = attrgetter("term")


class EntryKind(Enum):
    NO_OP = "no-op"
    COMMAND = "command"
    SESSION = "session"
    CONFIG = "config"


@dataclass(frozen=True, slots=True)
class LogEntry:
    """One entry. The command is opaque to Raft."""

    index: int
    term: int
    kind: EntryKind
    command: bytes = b""
    _digest: str = field(default="", init=False, repr=False, compare=False)

    @property
    def digest(self) -> str:
        """Return the BLAKE2b-64 of kind and command, as 16 hex digits. Event logs identify entries by this digest."""
        if not self._digest:  # needed at least twice: on append and on apply
            text = self.kind.value.encode() + b"\0" + self.command
            object.__setattr__(self, "_digest", blake2b(text, digest_size=8).hexdigest())
        return self._digest

    @property
    def row(self) -> list[int | str]:
        """Return [index, term, kind, digest], which is the entry's format in an `append` event."""
        return [self.index, self.term, self.kind.value, self.digest]


class Log:
    """Entries base_index+1 … last_index. Entries up to the base have been compacted away.
    An empty log's last_index is its base_index.

    Raises IndexError for an index outside the log, ValueError for an append that would leave a gap.
    """

    def __init__(
        self, entries: list[LogEntry] | None = None, base_index: int = 0, base_term: int = 0
    ) -> None:
        self.base_index = base_index
        self.base_term = base_term
        self.last_index = base_index
        self._entries: list[LogEntry] = []
        for entry in entries or []:
            self.append(entry)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.base_term

    def term_at(self, index: int) -> int | None:
        """Return the term of the entry at `index`, or None if this log has no such entry."""
        if self.base_index < index <= self.last_index:
            return self._entries[index - self.base_index - 1].term
        return self.base_term if index == self.base_index else None

    def __getitem__(self, index: int) -> LogEntry:
        if not self.base_index < index <= self.last_index:
            raise IndexError(f"no entry {index} in a log of {self.base_index + 1}..{self.last_index}")
        return self._entries[index - self.base_index - 1]

    def slice(self, first: int, limit: int) -> tuple[LogEntry, ...]:
        """Return at most `limit` entries from `first` on."""
        start = first - self.base_index - 1
        if start < 0:
            raise IndexError(f"entry {first} has been compacted away (base {self.base_index})")
        return tuple(self._entries[start : start + limit])

    def batch(self, first: int, max_entries: int, max_bytes: int) -> tuple[LogEntry, ...]:
        """Return a batch of entries that starts at index `first` and stays within both limits.

        The first entry is always included, even if it exceeds `max_bytes`.
        """
        entries = self.slice(first, max_entries)
        size_bytes = 0
        for count, entry in enumerate(entries):
            size_bytes += len(entry.command)
            if size_bytes > max_bytes and count > 0:
                return entries[:count]
        return entries

    def before_tail(self, last: int, max_entries: int, max_bytes: int) -> int:
        """Return the index just before the longest range of entries that ends at `last` and fits both limits."""
        index = last
        size_bytes = 0
        while index > self.base_index and last - index < max_entries:
            size_bytes += len(self[index].command)
            if size_bytes > max_bytes:
                break
            index -= 1
        return index

    # Terms never decrease along a log, so a binary search finds an index by its term.

    def first_index_of(self, term: int) -> int | None:
        """Return the index of the first entry of `term`, or None."""
        position = bisect_left(self._entries, term, key=_TERM)
        return self._index_if(position, term)

    def last_index_of(self, term: int) -> int | None:
        """Return the index of the last entry of `term`, or None. The result may be `base_index`."""
        position = bisect_right(self._entries, term, key=_TERM) - 1
        if position < 0 and self.base_index and term == self.base_term:
            return self.base_index
        return self._index_if(position, term)

    def _index_if(self, position: int, term: int) -> int | None:
        has_term = 0 <= position < len(self._entries) and self._entries[position].term == term
        return self.base_index + position + 1 if has_term else None

    def append(self, entry: LogEntry) -> None:
        if entry.index != self.last_index + 1:
            raise ValueError(f"entry {entry.index} does not follow {self.last_index}")
        self._entries.append(entry)
        self.last_index = entry.index

    def compact(self, index: int) -> None:
        """Remove the entry at `index` and all earlier ones."""
        term = self[index].term
        del self._entries[: index - self.base_index]
        self.base_index = index
        self.base_term = term

    def truncate_from(self, index: int) -> None:
        """Remove the entry at `index` and all later ones."""
        if index <= self.base_index:
            raise IndexError(f"cannot truncate at {index}: compacted up to {self.base_index}")
        del self._entries[index - self.base_index - 1 :]
        self.last_index = self.base_index + len(self._entries)
