"""Shows an exploration's progress: a line for each trial, and a changing line while pytest captures those."""

from __future__ import annotations

import contextlib
import os
import sys

from crosswind.harness.defaults import SESSION
from crosswind.reports.exploration import text
from crosswind.reports.exploration.result import Exploration, Trial
from crosswind.reports.words import visible

# Save the cursor, turn wrapping off, clear the rest of the line, write, and restore both.
_IN_PLACE = "\x1b7\x1b[?7l\x1b[K{}\x1b[?7h\x1b8"


class Progress:
    def __init__(self, result: Exploration) -> None:
        self.total = 0
        self._result = result
        self._terminal: int | None = None
        if "test" in SESSION and not sys.stdout.isatty() and os.environ.get("TERM", "dumb") != "dumb":
            with contextlib.suppress(OSError):
                self._terminal = os.open("/dev/tty", os.O_WRONLY | os.O_NOCTTY)
        print(f"exploring {result.scenario} on {result.system}, seed {result.seed}", flush=True)

    def doing(self, what: str) -> None:
        """Show what takes time now."""
        counts = f"{len(self._result.trials)}/{self.total}, {len(self._result.failures)} failed: "
        self._show(f" {counts if self.total else ''}{visible(what)}")

    def done(self, trial: Trial) -> None:
        """Print a trial's line."""
        print(f"[{self._result.trials.index(trial) + 1}/{self.total}] {text.line(trial)}", flush=True)

    def close(self) -> None:
        self._show("")
        if self._terminal is not None:
            os.close(self._terminal)

    def _show(self, line: str) -> None:
        with contextlib.suppress(OSError):
            if self._terminal is not None and os.tcgetpgrp(self._terminal) == os.getpgrp():
                os.write(self._terminal, _IN_PLACE.format(line).encode())
