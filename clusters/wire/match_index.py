"""Works out which entries a successful reply to AppendEntries stands for."""

from __future__ import annotations

from collections import Counter

from msgspec.structs import replace

from crosswind._raft_messages import AppendEntries, AppendEntriesReply
from crosswind.clusters.wire.mapping import Mapped, as_number

# A follower tells the index of its last entry, or that of the next one. A field that is one less is usually its commit
# index, or repeats the request's previous index.
_OFFSETS = (0, 1)


class MatchIndices:
    """Learns in which fields of their replies the followers tell how far their logs reach, whatever their names.

    A leader may commit by such a field, for example if a reply was lost and that to the next heartbeat tells the index.
    """

    def __init__(self) -> None:
        self._reply_count = 0
        # {(field, offset): how often it told the last index of the entries that were taken, plus the offset}
        self._hits: Counter[tuple[str, int]] = Counter()

    def interpret(
        self, reply: AppendEntriesReply, request: AppendEntries, mapped: Mapped
    ) -> AppendEntriesReply:
        """Return the reply with a `match_index` only within its request, and with any later one as `reported_index`.

        Some systems never set their match_index, or set it to the end of their log, so only the first binds a follower.
        """
        end = request.prev_log_index + len(request.entries)
        is_within = reply.match_index and request.prev_log_index <= reply.match_index <= end
        reported_index = self._reported_index(request, end, mapped) if reply.success else end
        return replace(
            reply,
            match_index=reply.match_index if is_within else None,
            reported_index=reported_index if reported_index > end else None,
        )

    def _reported_index(self, request: AppendEntries, end: int, mapped: Mapped) -> int:
        paths = mapped.plan.paths.get("match_index") or mapped.plan.unread
        if request.entries:
            self._reply_count += 1
        index = end
        for path in paths:
            number = as_number(mapped.fields[path])
            if number is None:
                continue
            if request.entries and number - end in _OFFSETS:
                self._hits[path, number - end] += 1
            if number <= index:
                continue
            offset = max(_OFFSETS, key=lambda offset: self._hits[path, offset])
            # Until some entries were taken, any number may be that index.
            if 2 * self._hits[path, offset] >= self._reply_count:
                index = max(index, number - offset)
        return index
