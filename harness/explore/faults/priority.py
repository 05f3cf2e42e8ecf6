"""Sorts trials so that the cheapest and most likely to fail come first. No trial is removed."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from enum import IntEnum

from crosswind.harness.explore.faults.points import Name, name_of
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.exploration.result import Message, Point

# A fault after the server has acted leaves its caller in doubt, and most bugs come from that.
_FAULTS = ("lose-reply", "crash", "error-reply", "restart", "close", "lose-request")
# These wait for a timeout of the caller.
_SLOW = ("late-reply", "hang")


class _Kind(IntEnum):
    # Whatever is not known to change nothing: a write, a commit, a script, a call to another service.
    WRITE = 0
    READ = 1
    # A poll, a timer's exchange, or a routine one.
    IDLE = 2


def likely_first(points: Sequence[Point], seen: Iterable[Message], timers: Collection[Name]) -> list[Point]:
    """Return the fault points in the order in which to try them. seen: the messages of runs without faults

    Each distinct request gets one trial before any request gets a second trial.
    Points in a cluster's first run come last, since each of them needs a fresh cluster.
    """
    kinds = _kinds([*seen], timers)

    def rank(point: Point) -> tuple[int, ...]:
        side, _ = point.message
        return (
            point.first_run,
            point.fault in _SLOW,
            kinds.get((point.source, point.target, *point.message), _Kind.WRITE),
            side == "request",
            _FAULTS.index(point.fault) if point.fault in _FAULTS else len(_FAULTS),
            point.source == CLIENT,
        )

    ranked, firsts = sorted(points, key=rank), dict[tuple[str, str], Point]()
    for point in ranked:
        firsts.setdefault((point.link, point.request), point)
    leading = {*firsts.values()}
    return sorted(ranked, key=lambda it: (it.first_run, it not in leading))


def _kinds(seen: Sequence[Message], timers: Collection[Name]) -> dict[Name, _Kind]:
    """Return the kind of each exchange name. If a name has several kinds, prefer write, then read, then idle."""
    # Only the reply tells whether an exchange has changed nothing.
    harmless = {it.exchange for it in seen if it.harmless}
    polls = {name_of(it) for it in seen if it.is_repeat}
    kinds: dict[Name, _Kind] = {}
    for message in seen:
        name, kind = name_of(message), _Kind.WRITE
        if message.exchange in harmless:
            kind = _Kind.IDLE if name in polls or name in timers else _Kind.READ
        elif message.routine:
            kind = _Kind.IDLE
        elif name in timers:  # a script that polls looks the same as one that takes a job
            kind = _Kind.READ
        kinds[name] = min(kind, kinds.get(name, kind))
    return kinds
