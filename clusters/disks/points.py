"""Crash points: counts a disk's calls, and blocks the disk at a chosen one.

While the disk is blocked ("stands still"), every call that changes or syncs it waits, as if its thread had not been
scheduled. So the disk is in a state that a real crash can leave.

At an `after` point, the call is not applied at once either. It waits, and is applied only when the calling program
dies. Programs cannot observe this delay. The delay allows the disk to fail the call instead, without making the
kernel's caches inconsistent.
"""

from __future__ import annotations

import re
import signal
import threading
from collections import Counter
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from crosswind.clusters.disks.fuse.calls import CALLS, point_of
from crosswind.clusters.errors import ClusterError

# The kernel announces only a waiting thread's first signal, so a disk that stands still looks for SIGKILL.
LOOK_S = 0.01
MOST_RECORDED = 100_000
_VERBS = "|".join(dict.fromkeys(call for call, _ in CALLS.values()))


@dataclass(frozen=True, eq=False)
class Held:
    """A call that the disk holds back. `thread` is the id of the calling thread."""

    thread: int
    carry_out: Callable[[], None]
    refuse: Callable[[], None]


@dataclass
class _Armed:
    points: frozenset[str] | None
    but: frozenset[str]
    left: int

    def match(self, call: str) -> str | None:
        sides = [point_of(call)] if self.points is None else [f"before {call}", f"after {call}"]
        for point in sides:
            if point not in self.but and (self.points is None or point in self.points):
                self.left -= 1
                return None if self.left else point
        return None


class Points:
    """The crash points of one disk. Its methods may be called from any thread.

    at:       the crash point at which the disk is blocked, or None
    ignoring: whether the current calls are Crosswind's own. Such calls are neither counted nor held
    """

    def __init__(self) -> None:
        self.at: str | None = None
        self.ignoring = False
        self._changed = threading.Condition()
        self._seen: Counter[str] = Counter()
        self._recorded: list[str] | None = None
        self._armed: _Armed | None = None
        self._held: list[Held] = []
        self._first: Held | None = None
        self._count = 0

    def holds(self, call: str, hold: Callable[[], Held]) -> bool:
        """Count a call, and return whether it has to wait."""
        if self.ignoring:
            return False
        with self._changed:
            self._seen[call] += 1
            if self.at is None:
                if self._recorded is not None and len(self._recorded) < MOST_RECORDED:
                    self._recorded.append(call)
                self.at = self._armed.match(call) if self._armed else None
                if self.at is None:
                    return False
            self._held.append(hold())
            self._count += 1
            if self._first is None:
                self._armed = None
                self._first = self._held[0]
                threading.Thread(target=self._watch, args=[self._first], daemon=True).start()
                self._changed.notify_all()
            return True

    def seen(self) -> dict[str, int]:
        with self._changed:
            return {point_of(call): count for call, count in self._seen.items()}

    def record(self) -> list[str]:
        """Return the calls since the last `record`, in order, and start a new recording."""
        with self._changed:
            recorded = self._recorded
            self._recorded = []
            return recorded or []

    def arm(self, points: Collection[str] | None, but: Collection[str], nth: int) -> None:
        for point in points or ():
            if not is_point(point):
                raise ClusterError(f"{point!r} is not a crash point; write `before|after {_VERBS} FILE`")
        if nth < 1:
            raise ClusterError(f"nth is {nth}; expected 1 or more, since calls are counted from 1")
        with self._changed:
            if self.at is None:
                self._armed = _Armed(None if points is None else frozenset(points), frozenset(but), nth)

    def disarm(self) -> str | None:
        """Stop waiting for a crash point. If the disk has already reached it, stay blocked and return the point."""
        with self._changed:
            self._armed = None
            self._changed.notify_all()
            return self.at

    def reached(self, timeout_s: float) -> str | None:
        with self._changed:
            self._changed.wait_for(lambda: self._armed is None, min(timeout_s, threading.TIMEOUT_MAX))
            return self.at

    def release(self, *, fail: bool = False) -> dict[str, Any]:
        """Disarm, and let the held calls continue. With `fail`, the call at the crash point fails instead."""
        with self._changed:
            self._drop(_is_killed)
            for held in self._held:
                held.refuse() if fail and held is self._first else held.carry_out()
            said = {"point": self.disarm(), "held": self._count}
            self.at = None
            self._first = None
            self._held = []
            self._count = 0
            return said

    def crash(self, turn_off: Callable[[], None]) -> None:
        """Discard the blocked calls and turn the disk off, in one atomic step."""
        with self._changed:
            self._drop(lambda thread: True)
            turn_off()
            self.release()

    def _watch(self, first: Held) -> None:
        """While the disk is blocked at the call `first`, answer the blocked calls of threads that were killed.

        A killed thread cannot exit until its call has been answered.
        """
        with self._changed:
            while self._first is first:
                self._drop(_is_killed)
                self._changed.wait(LOOK_S)

    def _drop(self, is_dead: Callable[[int], bool]) -> None:
        for held in [held for held in self._held if is_dead(held.thread)]:
            self._held.remove(held)
            happens = held is self._first and str(self.at).startswith("after")
            held.carry_out() if happens else held.refuse()


def is_point(text: str) -> bool:
    return bool(re.fullmatch(f"(before|after) ({_VERBS}) .+", text))


def _is_killed(thread: int) -> bool:
    try:
        status = Path(f"/proc/{thread}/status").read_bytes()
    except OSError:
        return False
    pending = re.findall(rb"^(?:Sig|Shd)Pnd:\s*(\w+)", status, re.MULTILINE)
    return any(int(mask, 16) >> (signal.SIGKILL - 1) & 1 for mask in pending)
