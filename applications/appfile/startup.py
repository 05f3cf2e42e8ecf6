"""Shows what the first start of an application waits for, and explains one that fails."""

from __future__ import annotations

import contextlib
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from crosswind.applications.explore.running.evidence import log_lines
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import scratch
from crosswind.clusters.user.starting import LOGS
from crosswind.reports.secrets import hide
from crosswind.reports.words import shorten, visible

# A quicker step gets no line, so that a quick start leaves the screen to the findings.
_SLOW_S = 2.0
# A step that takes this long may hang. It gets a line with the role's output, and again each time that it doubles.
_VERY_SLOW_S = 20.0
_POLL_S = 0.1


@dataclass(frozen=True, slots=True)
class Stage:
    """The start of one role, or `prepare`.

    step:   returns what the stage waits for now, such as "api to listen on port 8000"
    logs:   the folder with the role's output
    advice: what may help if the stage fails
    """

    step: Callable[[], str]
    logs: Path | None = None
    advice: str = ""


class Startup:
    """The stages of the first start. Later starts, and those of other jobs, are not shown.

    folder: for files that tell how far a role has come. It outlasts a cluster whose start has failed
    """

    def __init__(self) -> None:
        self._scratch = scratch.temporary()
        self.folder = Path(self._scratch.name)
        self._stage: Stage | None = None
        self._pid = os.getpid()
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._show_slow_steps, name="startup", daemon=True)

    def begin(self, stage: Stage) -> None:
        """End the previous stage, and begin this one."""
        if self._is_over.is_set() or self._pid != os.getpid():
            return
        is_first = self._stage is None
        self._stage = stage
        if is_first:  # only now, since jobs fork before their first cluster
            self._thread.start()

    def end(self) -> None:
        if self._pid != os.getpid():
            return
        self._is_over.set()
        if self._thread.is_alive():
            self._thread.join()

    @contextlib.contextmanager
    def explaining(self) -> Iterator[None]:
        """Add the step and the advice of the current stage to an error of the start."""
        try:
            yield
        except ClusterError as error:
            stage = self._stage
            if stage and stage.advice and not self._is_over.is_set():
                error.args = (f"{error}\nThe start was waiting for {stage.step()}.\n{stage.advice}",)
            raise
        finally:
            self.end()
            self._scratch.cleanup()

    def _show_slow_steps(self) -> None:
        step = ""
        began_s = 0.0
        due_s = _SLOW_S
        with contextlib.suppress(OSError, ValueError):  # the search reports a closed pipe
            while not self._is_over.wait(_POLL_S):
                stage = self._stage
                assert stage
                if stage.step() != step:
                    step = stage.step()
                    began_s = time.monotonic()
                    due_s = _SLOW_S
                if time.monotonic() - began_s < due_s:
                    continue

                if due_s < _VERY_SLOW_S:
                    text = f"waiting for {visible(step)}\n"
                else:
                    text = f"still waiting for {visible(step)}, after {due_s:.0f} s\n{_last_line(stage.logs)}"
                # One write, since the search prints from another thread.
                print(text, end="", flush=True)
                due_s = max(_VERY_SLOW_S, 2 * due_s)


def _last_line(logs: Path | None) -> str:
    """Return the newest line of a role's output, cut to the terminal's width, or "" if it has none."""
    if not logs:
        return ""
    try:
        newest_log = max((logs / name for name in LOGS), key=lambda log: log.stat().st_mtime_ns)
        lines = log_lines(newest_log.read_text("utf-8", "replace").strip(), hide)
    except OSError:  # the role has not begun to run
        return ""
    width = shutil.get_terminal_size().columns
    return f"  {shorten(lines[-1].strip(), width - 2)}\n" if lines else ""
