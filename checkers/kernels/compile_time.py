"""Measures the CPU time that this process spends on importing numba, compiling kernels and loading cached kernels.

This time does not count against a checker's time budget, so the first history gets as much time as later ones.
"""

from __future__ import annotations

import sys
import threading
import time

# On a terminal, the notice about compiling appears at once. Elsewhere it appears only after this time.
_SILENT_S = 1.0


class _Stopwatch:
    """Measures the process' CPU time while at least one thread waits for compiled code."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._waiting = 0
        self._began_s = 0.0
        self._finished_s = 0.0
        self._has_notified = False

    def began(self) -> None:
        with self._lock:
            if self._waiting == 0:
                self._began_s = time.process_time()
            self._waiting += 1

    def ended(self) -> None:
        with self._lock:
            self._waiting -= 1
            if self._waiting == 0:
                self._finished_s += time.process_time() - self._began_s

    def spent_s(self) -> float:
        """Return the total so far, in seconds."""
        with self._lock:
            return self._finished_s + (time.process_time() - self._began_s if self._waiting else 0.0)

    def tell(self) -> None:
        """Print a one-time notice that code is being compiled, if compiling is slow or stderr is a terminal."""
        if not self._has_notified and (sys.stderr.isatty() or self.spent_s() > _SILENT_S):
            self._has_notified = True
            print(
                "compiling the checkers for large histories; this takes up to a minute, once on a machine",
                file=sys.stderr,
                flush=True,
            )


COMPILING = _Stopwatch()
