"""The command `crosswind report`: finds a run's report and opens it."""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
import webbrowser
from dataclasses import replace
from pathlib import Path

from crosswind.reports.page.html import render, write_report
from crosswind.reports.page.index import write_index
from crosswind.reports.stored.record import LATEST, RUNS, RecordError, RunDirectory, skim


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "run", nargs="?", type=Path, help=f"a run directory (default {RUNS / LATEST}, the newest)"
    )
    parser.add_argument("--all", action="store_true", help="open the list of all runs instead")
    parser.add_argument("--no-browser", action="store_true", help="only print the path")


def run(options: argparse.Namespace) -> int:
    """Print the path of the report, and open it if there is a browser. Raises RecordError."""
    if options.run is None and not (RUNS / LATEST).exists():
        raise RecordError(
            f"no run in {RUNS}; start one, for example: pytest --workload=append --nemesis=partition"
        )
    directory = (options.run or RUNS / LATEST).resolve()
    if options.all:
        page = write_index(directory.parent)
    else:
        page = directory / "report.html"
        if not (directory / "results.json").exists():
            page = _report_unjudged(directory)
        elif not page.exists():
            page = write_report(directory)
    print(os.path.relpath(page))
    if not options.no_browser and has_browser():
        webbrowser.open(page.as_uri())
    return 0


def _report_unjudged(path: Path) -> Path:
    """Judge a run that is still in progress or whose harness was killed, and write its report."""
    from crosswind.harness.judging.judge import judge

    saved = skim(path)
    with contextlib.suppress(RecordError):  # a workload that is not known here can still be shown
        saved = replace(saved, verdicts=tuple(judge(saved)))
    return RunDirectory(path).write_report(render(saved))


def has_browser() -> bool:
    """Return whether a graphical browser can be opened. Without a display, Python would start a text browser."""
    return sys.platform in ("darwin", "win32") or any(
        os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")
    )
