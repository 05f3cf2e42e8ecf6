"""Checks time limits, and tells the delays of the system from those that the host of the test may have caused."""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum


class Met(Enum):
    """The result of checking a time limit.

    Only IN_TIME means that the limit was met, and only LATE that the system is to blame.

    WITHIN_LAG:    the limit was missed by no more than the host's lag. A longer wait could still prove LATE
    HOST_TOO_SLOW: the host itself stalled for longer than the limit, so that no wait can prove anything
    """

    IN_TIME = "in time"
    WITHIN_LAG = "within the host's lag"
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
    The system is blamed only beyond the limit plus the host's lag during the wait, and at most twice the limit.
    """
    took_ns = end_ns - start_ns
    if took_ns <= bound_ns:
        return Met.IN_TIME
    lagged_ns = lag_within(lag, start_ns, min(end_ns, start_ns + 2 * bound_ns))
    if took_ns <= bound_ns + min(lagged_ns, bound_ns):
        return Met.WITHIN_LAG
    return Met.HOST_TOO_SLOW if lagged_ns > bound_ns else Met.LATE


def tolerated(delays: Sequence[str]) -> list[str]:
    """Return the warning about delays that missed a limit of a few timer periods, but were WITHIN_LAG.

    One hiccup of any busy host misses such a limit, so the run still passes. A limit of progress is never tolerated.
    """
    if not delays:
        return []
    more = f" (and {len(delays) - 1} more)" if len(delays) > 1 else ""
    return [f"over the limit, but by less than the host has stalled: {delays[0]}{more}"]
