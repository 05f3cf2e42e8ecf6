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
    by_invocation = sorted(placed, key=lambda one: order(one.call.invoke))
    # At an info the client stopped waiting; the operation may still take effect later.
    ended = [one for one in by_invocation if one.call.type in ("ok", "fail")]
    by_completion = sorted(ended, key=lambda one: order(one.call.completion or one.call.invoke))
    done = 0
    highest = None
    for later in by_invocation:
        began = order(later.call.invoke)
        while done < len(by_completion):
            candidate = by_completion[done]
            if order(candidate.call.completion or candidate.call.invoke) >= began:
                break
            if highest is None or candidate.place > highest.place:
                highest = candidate
            done += 1
        if highest is None or highest.place < later.place:
            continue
        if highest.place > later.place or later.is_command:
            yield highest, later
