"""Real-time order: an operation that completed before another was invoked comes first in the log."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from crosswind.checkers.history import Call, order


@dataclass(frozen=True, slots=True)
class Placed:
    """A call and its position in the log.

    Each command has its own position. A read has the position of the last command that it saw.
    """

    call: Call
    place: float
    is_command: bool


def out_of_order(placed: Iterable[Placed]) -> Iterator[tuple[Placed, Placed]]:
    """Yield the pairs (earlier, later) of calls whose order in the log contradicts real time, in O(n log n).

    `later` was invoked after `earlier` had completed, but does not come after it in the log. If several calls qualify
    as `earlier`, the one with the highest log position is reported.
    """
    # `order` gives an operation's sort key in real time.
    by_invocation = sorted(placed, key=lambda candidate: order(candidate.call.invoke))
    # A call that ended with `info` may still take effect later, so it never counts as completed. All calls in `ended`
    # have a completion; the `or` only tells the type checker so.
    ended = [candidate for candidate in by_invocation if candidate.call.type in ("ok", "fail")]
    by_completion = sorted(
        ended, key=lambda candidate: order(candidate.call.completion or candidate.call.invoke)
    )
    completed_count = 0
    last_in_log = None
    for later in by_invocation:
        # Of the calls that completed before this one began, find the one that comes last in the log.
        began = order(later.call.invoke)
        while completed_count < len(by_completion):
            candidate = by_completion[completed_count]
            if order(candidate.call.completion or candidate.call.invoke) >= began:
                break
            if last_in_log is None or candidate.place > last_in_log.place:
                last_in_log = candidate
            completed_count += 1
        if last_in_log is None or last_in_log.place < later.place:
            continue
        # A read may have the same log position as a call that completed before it, because a read adds no entry.
        # A command must have a higher position.
        if last_in_log.place > later.place or later.is_command:
            yield last_in_log, later
