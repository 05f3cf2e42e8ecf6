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

# How often a blocked disk looks for SIGKILL. It has to poll, because the kernel announces only the first signal that a
# waiting thread gets.
LOOK_S = 0.01
MOST_RECORDED = 100_000
_OPERATIONS = "|".join(dict.fromkeys(call for call, _ in CALLS.values()))


@dataclass(frozen=True, eq=False)
class Held:
    """A call that the disk holds back. `thread` is the id of the calling thread."""

    thread: int
    carry_out: Callable[[], None]
    refuse: Callable[[], None]


@dataclass
class _Armed:
    """The crash point that a disk waits for.

    points:       the points at which the disk may block. None stands for the default point of every call
    excluded:     the points at which the disk must not block
    matches_left: the number of matching calls until the disk blocks
    """

    points: frozenset[str] | None
    excluded: frozenset[str]
    matches_left: int

    def match(self, call: str) -> str | None:
        """Count the call if it matches. Return its crash point if the disk must block there."""
        candidates = [point_of(call)] if self.points is None else [f"before {call}", f"after {call}"]
        for point in candidates:
            if point not in self.excluded and (self.points is None or point in self.points):
                self.matches_left -= 1
                return None if self.matches_left else point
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
        self._call_counts: Counter[str] = Counter()
        self._recorded: list[str] | None = None
        self._armed: _Armed | None = None
        self._held: list[Held] = []
        self._call_at_point: Held | None = None
        self._held_count = 0

    def holds(self, call: str, hold: Callable[[], Held]) -> bool:
        """Count a call, and return whether it has to wait. `hold` creates the record of a call that waits."""
        if self.ignoring:
            return False
        with self._changed:
            self._call_counts[call] += 1
            # `at` is None while the disk is not blocked. This call blocks it if it matches the armed crash point.
            if self.at is None:
                if self._recorded is not None and len(self._recorded) < MOST_RECORDED:
                    self._recorded.append(call)
                self.at = self._armed.match(call) if self._armed else None
                if self.at is None:
                    return False

            # The disk is blocked, either by this call or by an earlier one.
            self._held.append(hold())
            self._held_count += 1
            if self._call_at_point is None:  # This call is the one that has reached the crash point.
                self._armed = None
                self._call_at_point = self._held[0]
                threading.Thread(target=self._watch, args=[self._call_at_point], daemon=True).start()
                self._changed.notify_all()
            return True

    def seen(self) -> dict[str, int]:
        with self._changed:
            return {point_of(call): count for call, count in self._call_counts.items()}

    def record(self) -> list[str]:
        """Return the calls since the last `record`, in order, and start a new recording."""
        with self._changed:
            recorded = self._recorded
            self._recorded = []
            return recorded or []

    def arm(self, points: Collection[str] | None, but: Collection[str], nth: int) -> None:
        for point in points or ():
            if not is_point(point):
                raise ClusterError(f"{point!r} is not a crash point; write `before|after {_OPERATIONS} FILE`")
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
        """Disarm, and let the held calls continue. With `fail`, the call at the crash point fails instead.

        Return {"point": the crash point or None, "held": the number of calls that were blocked}.
        """
        with self._changed:
            self._drop(_is_killed)  # The calls of killed threads are answered first, and must not continue.
            for held in self._held:
                if fail and held is self._call_at_point:
                    held.refuse()
                else:
                    held.carry_out()
            result = {"point": self.disarm(), "held": self._held_count}
            self.at = None
            self._call_at_point = None
            self._held = []
            self._held_count = 0
            return result

    def crash(self, turn_off: Callable[[], None]) -> None:
        """Discard the blocked calls and turn the disk off, in one atomic step."""
        with self._changed:
            self._drop(lambda thread: True)
            turn_off()
            self.release()

    def _watch(self, call_at_point: Held) -> None:
        """Answer the blocked calls of threads that were killed, for as long as the disk is blocked at this call.

        A killed thread cannot exit until its call has been answered.
        """
        with self._changed:
            while self._call_at_point is call_at_point:
                self._drop(_is_killed)
                self._changed.wait(LOOK_S)

    def _drop(self, is_dead: Callable[[int], bool]) -> None:
        """Answer the held calls of dead threads. They fail, except for the call at an `after` point."""
        for held in [held for held in self._held if is_dead(held.thread)]:
            self._held.remove(held)
            if held is self._call_at_point and str(self.at).startswith("after"):
                held.carry_out()
            else:
                held.refuse()


def is_point(text: str) -> bool:
    return bool(re.fullmatch(f"(before|after) ({_OPERATIONS}) .+", text))


def _is_killed(thread: int) -> bool:
    """Return whether SIGKILL is pending for a thread or for its process."""
    try:
        status = Path(f"/proc/{thread}/status").read_bytes()
    except OSError:
        return False
    pending_masks = re.findall(rb"^(?:Sig|Shd)Pnd:\s*(\w+)", status, re.MULTILINE)
    sigkill_bit = 1 << (signal.SIGKILL - 1)
    return any(int(mask, 16) & sigkill_bit for mask in pending_masks)
