"""Show the progress of runs: one changing line on a terminal, or a line every 30 s elsewhere.

Each process that executes a run (this one, or a worker of pytest-xdist) writes its line into a folder. The
process that owns the terminal reads the folder and shows the lines.
"""

from __future__ import annotations

import os
import threading
import time
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

from crosswind.harness.status_line import StatusLine
from crosswind.harness.trial import Progress
from crosswind.reports import words
from crosswind.reports.measure import OUTCOMES

TERMINAL_INTERVAL_S = 1.0
PLAIN_INTERVAL_S = 30.0
BETWEEN = "  |  "
_MAX_ABREAST = 4
_MIN_RUN_WIDTH = 20
_PLAIN_WIDTH = 160
DOT = " · "


def describe(progress: Progress) -> str:
    """Return a run's progress line.

    It has the run's name, the elapsed time, what the run waits for, the leaders, the active faults,
    the operations per second, and the counts by outcome as the report has them.
    """
    elapsed_s = (progress.now_ns() - progress.began_ns) / 1e9
    parts = [progress.plan.id, f"{elapsed_s:.0f}s", progress.phase]
    if wait := progress.wait:
        parts.append(f"waiting {time.monotonic() - wait.started_s:.0f}s for {wait.what}")
    if leaders := _leaders(progress):
        parts.append(leaders)
    if progress.harm is not None and progress.harm.now:  # `harm.now` lists the active faults.
        faults = [words.target(fault, leaders=bool(leaders)) for fault in progress.harm.now]
        parts.append("fault: " + ", ".join(faults))
    if progress.recorder is not None:
        counts = progress.recorder.outcomes
        # "redirected" is shown only if it has occurred. The other outcomes are shown even with a count of 0.
        outcomes = [name for name in OUTCOMES if counts[name] or name != "redirected"]
        parts += [f"{progress.recorder.rate()} op/s", " ".join(f"{name} {counts[name]}" for name in outcomes)]
    return words.visible(DOT.join(parts))


def _leaders(progress: Progress) -> str:
    """Format the current leaders, or return "" if there has never been one. Raft nodes are shown as node@term."""
    watch = progress.watch
    if watch is None or not watch.saw_leader:
        return ""
    leaders = []
    for node, status in watch.status.items():
        if status["role"] == "leader":
            is_raft_node = status.get("last_log_index")
            leaders.append(f"{node}@{status['term']}" if is_raft_node else f"{node} leads")
    return ", ".join(leaders) or "no leader"


class Publisher:
    """Writes the progress of this process's run into the folder."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / f"{os.getpid()}.txt"

    def show(self, progress: Progress) -> None:
        self.write(describe(progress))

    def write(self, line: str) -> None:
        draft = self._path.with_suffix(".new")
        draft.write_text(line, encoding="utf-8")
        draft.replace(self._path)

    def clear(self) -> None:
        self._path.unlink(missing_ok=True)


@dataclass
class Tally:
    """How far a session of many tests has come."""

    total: int = 0
    done: int = 0
    failed: int = 0

    def describe(self, running: list[str], width: int) -> str:
        """Return the session's one line. running: the lines of its runs. A single run is shown too, if it fits"""
        counts = f"{self.done} of {self.total} tests done, {self.failed} failed, {len(running)} running"
        room = width - len(counts) - len(BETWEEN)
        if len(running) == 1 and room >= _MIN_RUN_WIDTH:
            return f"{counts}{BETWEEN}{_shortened(running[0], room)}"
        return counts


class Board:
    """Shows the folder's lines on a stream, from its own thread, until closed. With a tally, it shows that."""

    def __init__(
        self, folder: Path, stream: TextIO, *, is_terminal: bool, tally: Tally | None = None
    ) -> None:
        self._tally = tally
        self._folder = folder
        self._stream = stream
        self._is_terminal = is_terminal
        self._closing = threading.Event()
        self._status = StatusLine(stream, is_on=is_terminal)
        self._thread = threading.Thread(target=self._run, name="live", daemon=True)
        self._thread.start()

    def clear(self) -> bool:
        """Remove the changing line from the terminal. Return whether there was one."""
        return self._status.clear()

    def close(self) -> None:
        self._closing.set()
        self._thread.join()
        self.clear()

    def _run(self) -> None:
        interval_s = TERMINAL_INTERVAL_S if self._is_terminal else PLAIN_INTERVAL_S
        while not self._closing.wait(interval_s):
            texts = map(_read, sorted(self._folder.glob("*.txt")))
            lines = [text for text in texts if text]
            if lines and self._tally is not None:
                lines = [
                    self._tally.describe(lines, self._status.width if self._is_terminal else _PLAIN_WIDTH)
                ]
            if lines and self._is_terminal:
                self._status.show(abreast(lines, self._status.width))
            elif lines:
                self._stream.write("\n" + "\n".join(lines) + "\n")
                self._stream.flush()


def abreast(lines: list[str], width: int) -> str:
    """Put several runs on one line; each gets the same share of the width. Of many, most are only counted."""
    if len(lines) > _MAX_ABREAST:
        rest = f"{BETWEEN}{len(lines) - 1} more runs"
        return _shortened(lines[0], width - len(rest)) + rest
    share = (width - len(BETWEEN) * (len(lines) - 1)) // len(lines)
    return BETWEEN.join(_shortened(line, share) for line in lines)


def _shortened(line: str, width: int) -> str:
    """Shorten a line to the width: drop the counts, then the run's name, then the rate. Leader and faults go last."""
    parts = line.split(DOT)
    # The counts are the last part, and the name is the first. Once the counts are gone, the rate is the last part.
    for index in (-1, 0, -1):
        if len(DOT.join(parts)) > width and len(parts) > 1:
            del parts[index]
    line = DOT.join(parts)
    return line if len(line) <= width else line[: max(0, width - 1)] + "…"


def _read(path: Path) -> str:
    try:
        return path.read_text(encoding="utf-8")
    except FileNotFoundError:  # the run has just ended
        return ""
