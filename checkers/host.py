"""Checks time limits, and allows extra time for delays caused by the host that runs the test."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum


class Met(Enum):
    """The result of checking a time limit.

    HOST_TOO_SLOW means that the limit was missed, but the host itself stalled for longer than the limit, so the system
    under test may not be at fault.
    """

    IN_TIME = "in time"
    LATE = "late"
    HOST_TOO_SLOW = "host too slow"


def lag_within(lag: Sequence[tuple[int, int]], start_ns: int, end_ns: int) -> int:
    """Return for how many nanoseconds the host was stalled between start_ns and end_ns.

    Each pair (time_ns, lag_ns) in `lag` describes a late timer or disk sync. It was due at `time_ns - lag_ns`, and
    happened at `time_ns`.
    Overlapping delays are counted once.
    """
    waited_ns = 0
    counted_until_ns = start_ns
    for due_ns, happened_ns in sorted((time_ns - lag_ns, time_ns) for time_ns, lag_ns in lag):
        until_ns = min(happened_ns, end_ns)
        waited_ns += max(0, until_ns - max(due_ns, counted_until_ns))
        counted_until_ns = max(counted_until_ns, until_ns)
    return waited_ns


# Begins each reason for an unknown verdict that blames the host. A verdict stores its reasons as plain texts, so
# their writers and `only_too_slow` share this constant.
TOO_SLOW = "host too slow"


def only_too_slow(unknown: Sequence[str]) -> bool:
    """Return whether a slow host is the only reason for an unknown verdict."""
    return bool(unknown) and all(reason.startswith(TOO_SLOW) for reason in unknown)


def judge(lag: Sequence[tuple[int, int]], start_ns: int, end_ns: int, bound_ns: int) -> Met:
    """Return whether a wait from start_ns to end_ns met the time limit `bound_ns`.

    end_ns is when the awaited event happened, or a time at which it still had not happened.
    The limit is extended by the host's lag during the wait, but at most doubled. If the wait exceeds the extended
    limit, the result is LATE. It is HOST_TOO_SLOW instead if the lag alone was longer than the original limit.
    """
    took_ns = end_ns - start_ns
    if took_ns <= bound_ns:
        return Met.IN_TIME
    lagged_ns = lag_within(lag, start_ns, min(end_ns, start_ns + 2 * bound_ns))
    if took_ns <= bound_ns + min(lagged_ns, bound_ns):
        return Met.IN_TIME
    return Met.HOST_TOO_SLOW if lagged_ns > bound_ns else Met.LATE
