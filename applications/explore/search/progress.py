"""Shows an exploration's progress: one line per trial, and a live status line while pytest captures the output."""

from __future__ import annotations

import contextlib
import os
import sys
import threading
import time
from typing import TextIO

from crosswind._log import log
from crosswind.applications.explore.search.stopping import Limits
from crosswind.applications.report import text
from crosswind.applications.results.result import Exploration, Outcome, Trial
from crosswind.checkers.words import count
from crosswind.harness.defaults import SESSION
from crosswind.harness.status_line import StatusLine
from crosswind.reports.words import shorten, visible

# A log of CI that is silent for longer looks like a hang.
SILENT_S = 10.0


class Progress:
    """The output of a running search.

    lists_trials: whether each trial gets a line. If not, a terminal gets a status line
    total: the number of trials that are planned so far
    trials_elsewhere: the number of trials on other copies of the application, which are not in the result yet
    case: the name of the case whose turn it is, if there are cases
    """

    def __init__(
        self, result: Exploration, limits: Limits | None = None, *, lists_trials: bool = True
    ) -> None:
        self.total = 0
        self.trials_elsewhere = 0
        self.case = ""
        self._result = result
        self.limits = limits or Limits(False, None)
        self._lists_trials = lists_trials
        self._line = StatusLine(sys.stdout, is_on=not lists_trials and sys.stdout.isatty())
        self._activity = "starting"
        self._began_s = time.monotonic()
        self._closed = threading.Event()
        self._terminal: TextIO | None = None
        # While pytest captures the output, the status goes straight to the terminal.
        if "test" in SESSION and not sys.stdout.isatty() and os.environ.get("TERM", "dumb") != "dumb":
            with contextlib.suppress(OSError):
                terminal_fd = os.open("/dev/tty", os.O_WRONLY | os.O_NOCTTY)
                self._terminal = os.fdopen(terminal_fd, "w", encoding="utf-8")
                self._status = StatusLine(self._terminal, is_on=True, after_cursor=True)
        self.say(f"exploring {result.scenario} on {result.system}, seed {result.seed}")
        if not sys.stdout.isatty():
            threading.Thread(target=self._break_silences, name="progress", daemon=True).start()

    def _break_silences(self) -> None:
        """Print what the search is doing whenever it has printed nothing for SILENT_S."""
        with contextlib.suppress(OSError, ValueError):  # the search reports a closed pipe
            while not self._closed.wait(self._printed_s + SILENT_S - time.monotonic()):
                now_s = time.monotonic()
                if now_s >= self._printed_s + SILENT_S:
                    trials = count(len(self._result.trials) + self.trials_elsewhere, "trial")
                    self.say(f"[{now_s - self._began_s:.0f} s, {trials}] {self._activity}")

    def say(self, line: str) -> None:
        self._line.clear()
        self._printed_s = time.monotonic()
        print(f"{visible(line)}\n", end="", flush=True)

    def announce(self, line: str) -> None:
        """Print news that the summary will have in full. A terminal gets only what fits into one line."""
        self.say(shorten(line, self._line.width) if sys.stdout.isatty() else line)

    def add_to_log(self, line: str) -> None:
        """Print a line that a log of CI should have, but that would push the findings off a terminal's screen."""
        log.info("%s", line)
        if not sys.stdout.isatty():
            self.say(line)

    def doing(self, what: str, *, is_repetition: bool = False) -> None:
        """Show the work that is about to begin. Raises Stopped instead if the search has reached a limit."""
        if is_repetition:
            what = f"repeating {what}"
        if not (is_repetition and self.limits.grace_s):
            self.check_limits()
        self.show(what)

    def check_limits(self) -> None:
        """Raise Stopped if no more work may begin."""
        self.limits.check(self._result)

    def show(self, what: str) -> None:
        """Show the work under way, whatever the limits are."""
        self._activity = f"{self.case}: {what}" if self.case else what
        log.info("%s", self._activity)
        counts = f"{len(self._result.trials)}/{self.total}, {len(self._result.failures)} failed"
        if self.trials_elsewhere:
            counts += f", {self.trials_elsewhere} more on other copies"
        status = f"{counts}: {visible(self._activity)}" if self.total else visible(self._activity)
        self._show_on_terminal(f" {status}")
        if self.case:  # before the first case, the user's command may have the terminal
            self._line.show(status)

    def list_trial(self, line: str) -> None:
        if self._lists_trials:
            self.say(line)

    def done(self, trial: Trial) -> None:
        """Print the result line of a finished trial. A failure reaches the terminal even if pytest captures output."""
        log.info("trial ended: %s", text.line(trial))
        if not self._lists_trials:
            return
        line = f"[{len(self._result.trials)}/{self.total}] {text.line(trial)}"
        self.say(line)
        if trial.outcome is Outcome.FAIL and self._has_terminal():
            self._show_on_terminal("")
            with contextlib.suppress(OSError):
                print(f"\n{visible(line)}", file=self._terminal, flush=True)

    def close(self) -> None:
        self._closed.set()
        if sentence := self.limits.spent(self._result):
            with contextlib.suppress(OSError, ValueError):  # the search reports a closed pipe
                self.say(sentence)
        self._line.clear()
        self._show_on_terminal("")
        if self._terminal is not None:
            with contextlib.suppress(OSError):  # it may have hung up
                self._terminal.close()

    def _show_on_terminal(self, line: str) -> None:
        with contextlib.suppress(OSError):
            if self._has_terminal():
                self._status.show(line)

    def _has_terminal(self) -> bool:
        """Tell whether there is a terminal, and this process is in its foreground."""
        with contextlib.suppress(OSError):
            return self._terminal is not None and os.tcgetpgrp(self._terminal.fileno()) == os.getpgrp()
        return False
