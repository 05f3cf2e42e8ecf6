"""Shows an exploration's progress: one line per trial, and a live status line while pytest captures the output."""

from __future__ import annotations

import contextlib
import os
import sys
from typing import TextIO

from crosswind.harness.defaults import SESSION
from crosswind.harness.explore.search.stopping import Limits
from crosswind.harness.status_line import StatusLine
from crosswind.reports.exploration import text
from crosswind.reports.exploration.result import Exploration, Outcome, Point, Trial
from crosswind.reports.words import visible


class Progress:
    def __init__(self, result: Exploration, limits: Limits | None = None) -> None:
        self.total = 0
        self._result, self._limits = result, limits or Limits(False, None)
        # The trials that have failed once, until their outcome is known.
        self._suspects: dict[Point | None, Trial] = {}
        self._terminal: TextIO | None = None
        if "test" in SESSION and not sys.stdout.isatty() and os.environ.get("TERM", "dumb") != "dumb":
            with contextlib.suppress(OSError):
                self._terminal = os.fdopen(
                    os.open("/dev/tty", os.O_WRONLY | os.O_NOCTTY), "w", encoding="utf-8"
                )
                self._status = StatusLine(self._terminal, is_on=True, after_cursor=True)
        self._announce()

    def _announce(self) -> None:
        result = self._result
        print(f"exploring {result.scenario} on {result.system}, seed {result.seed}", flush=True)

    def doing(self, what: str) -> None:
        """Show the work that is about to begin. Raises Stopped instead if the search has reached a limit."""
        self._limits.check(self._result)
        counts = f"{len(self._result.trials)}/{self.total}, {len(self._result.failures)} failed: "
        self._show(f" {counts if self.total else ''}{visible(what)}")

    def suspect(self, trial: Trial) -> None:
        """Keep a failure that is about to be confirmed, so that an early end of the search does not lose it."""
        self._suspects.setdefault(trial.point, trial)

    def done(self, trial: Trial) -> None:
        """Print the result line of a finished trial. A failure reaches the terminal even if pytest captures output."""
        self._suspects.pop(trial.point, None)
        line = f"[{len(self._result.trials)}/{self.total}] {text.line(trial)}"
        print(line, flush=True)
        if trial.outcome is Outcome.FAIL and self._has_terminal():
            self._show("")
            with contextlib.suppress(OSError):
                print(f"\n{visible(line)}", file=self._terminal, flush=True)

    def record_suspects(self) -> None:
        """Record the failures that the search had no time to confirm."""
        for trial in [it for it in self._suspects.values() if it not in self._result.trials]:
            trial.outcome = Outcome.FLAKY
            trial.notes.append(text.UNCONFIRMED)
            self._result.record(trial)
            self.done(trial)

    def close(self) -> None:
        self._show("")
        if self._terminal is not None:
            with contextlib.suppress(OSError):  # it may have hung up
                self._terminal.close()

    def _show(self, line: str) -> None:
        with contextlib.suppress(OSError):
            if self._has_terminal():
                self._status.show(line)

    def _has_terminal(self) -> bool:
        with contextlib.suppress(OSError):
            return self._terminal is not None and os.tcgetpgrp(self._terminal.fileno()) == os.getpgrp()
        return False
