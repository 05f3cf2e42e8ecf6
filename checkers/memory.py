"""A limit on the resident memory of a whole command.

A timer checks the memory while the process computes. An operating system limit is not used, for two reasons. It would
count address space, of which libraries reserve much more than they use. It would also make allocations fail in code
that does not expect that.
"""

from __future__ import annotations

import math
import resource
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

DEFAULT_BYTES = 2_000_000_000
_CHECK_EVERY_S = 0.01
# At most this much of a process' earlier memory counts toward the limit, and this much more is always allowed.
_INTERPRETER_BYTES = 40_000_000
# The rest of the limit is a reserve for what is allocated between two checks.
_USABLE_SHARE = 0.95


class MemoryLimit(BaseException):
    """Raised when the memory limit is reached.

    Like KeyboardInterrupt, it can be raised at any point, and does not indicate a bug in the interrupted code.
    """


class _Guard:
    def __init__(self) -> None:
        # All are in bytes. `_start` is the resident memory when the limit began, and `_ceiling` is the most allowed.
        self._ceiling = math.inf
        self._resident = 0
        self._limit = self._start = 0

    @contextmanager
    def limited(self, limit_bytes: int, *, resume: bool = False) -> Iterator[None]:
        """Raise MemoryLimit in the block when the process reaches the limit. Only the main thread can be limited.

        resume: whether the memory allocated in the previous `limited` block also counts toward the limit
        """
        if threading.current_thread() is not threading.main_thread():
            yield
            return

        self._limit = limit_bytes
        self._resident = _resident_bytes()
        if not resume:
            self._start = self._resident
        # Of the memory that the process had before the block, at most _INTERPRETER_BYTES count toward the limit.
        # However small the limit is, the block may always allocate that many bytes.
        allowed_growth = _USABLE_SHARE * limit_bytes - min(self._start, _INTERPRETER_BYTES)
        self._ceiling = self._start + max(allowed_growth, _INTERPRETER_BYTES)

        # A timer on the process's CPU time interrupts the block regularly. Its handler raises if memory is too high.
        old_handler = signal.signal(signal.SIGVTALRM, lambda *_: self.expect_room(0))
        signal.setitimer(signal.ITIMER_VIRTUAL, _CHECK_EVERY_S, _CHECK_EVERY_S)
        try:
            yield
        finally:
            self._ceiling = math.inf
            signal.setitimer(signal.ITIMER_VIRTUAL, 0)
            signal.signal(signal.SIGVTALRM, old_handler)

    def room_bytes(self) -> float:
        """Return how many bytes were left at the last measurement; infinity without a limit."""
        return self._ceiling - self._resident

    def expect_room(self, wanted_bytes: int) -> None:
        """Raise MemoryLimit unless `wanted_bytes` are left.

        Call it before a single large allocation, which the timer cannot interrupt.
        """
        if self._ceiling == math.inf:
            return
        self._resident = _resident_bytes()
        if wanted_bytes > self.room_bytes():
            self._ceiling = math.inf
            raise MemoryLimit(
                f"reading and judging this history takes more than {self._limit / 1e6:g} MB of memory; allow more,"
                f" such as --memory {max(500, round(2 * self._limit / 1e6))}MB"
            )


def _resident_bytes() -> int:
    try:
        resident_pages = int(Path("/proc/self/statm").read_bytes().split()[1])
    except OSError:
        # Without /proc, only the peak is known. macOS reports it in bytes, and other systems in KiB.
        peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
        return peak if sys.platform == "darwin" else peak * 1024
    return resident_pages * resource.getpagesize()


MEMORY = _Guard()
