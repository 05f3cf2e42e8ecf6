"""The command `crosswind report`: opens the report of a run, a hunt or an exploration."""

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

# One of these files marks the folder of a hunt or of an exploration.
_SEARCH_FILES = ("hunt.jsonl", "exploration.json")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "run",
        nargs="?",
        type=Path,
        help="the folder of a run, a hunt or an exploration (default: the newest)",
    )
    parser.add_argument("--all", action="store_true", help="open the list of all runs instead")
    parser.add_argument("--no-browser", action="store_true", help="only print the path")


def run(options: argparse.Namespace) -> int:
    """Print the path of the report, and open it if there is a browser. Raises RecordError."""
    default_folder = RUNS if options.all else RUNS.parent
    start_folder = options.run or default_folder
    # If the named folder holds no run, go on with it anyway. Loading it then raises an error that names the missing
    # file.
    directory = _newest(start_folder) or options.run
    if directory is None:
        what = f"run in {RUNS}" if options.all else f"run, hunt or exploration in {RUNS.parent}"
        raise RecordError(f"no {what}; start one, for example: pytest --workload=append --nemesis=partition")

    directory = directory.resolve()
    page = directory / "report.html"
    # A hunt or an exploration has written its own page. The page of a run can be written now if it is missing.
    if any((directory / name).exists() for name in _SEARCH_FILES):
        if options.all:
            raise RecordError("--all lists only runs; leave it out for a hunt or an exploration")
        if not page.exists():
            raise RecordError(f"{os.path.relpath(page)} is missing; run that search again")
    elif options.all:
        page = write_index(directory.parent)
    elif not (directory / "results.json").exists():
        page = _report_unjudged(directory)
    elif not page.exists():
        page = write_report(directory)

    print(os.path.relpath(page))
    if not options.no_browser and has_browser():
        webbrowser.open(page.as_uri())
    return 0


def _newest(folder: Path) -> Path | None:
    """Return the newest run, hunt or exploration: the folder itself, or one up to two levels below it."""
    for depth in ("", "*/", "*/*/"):
        files = [file for name in ("run.json", *_SEARCH_FILES) for file in folder.glob(depth + name)]
        if depth:
            files = [file for file in files if _may_be_newest(file.parent)]
        if files:
            return max(files, key=lambda file: file.stat().st_mtime).parent
    return None


def _may_be_newest(directory: Path) -> bool:
    """Return whether a directory is the link `latest`, or has no such link beside it.

    Judging a run again changes the times of its files, so the link decides where there is one.
    """
    return directory.name == LATEST or not (directory.parent / LATEST).exists()


def _report_unjudged(path: Path) -> Path:
    """Judge a run that is still in progress or whose harness was killed, and write its report."""
    from crosswind.harness.judging.judge import judge

    saved_run = skim(path)
    with contextlib.suppress(RecordError):  # A run with an unknown workload can still be shown.
        saved_run = replace(saved_run, verdicts=tuple(judge(saved_run)))
    return RunDirectory(path).write_report(render(saved_run))


def has_browser() -> bool:
    """Return whether a graphical browser can be opened. Without a display, Python would start a text browser."""
    return sys.platform in ("darwin", "win32") or any(
        os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER")
    )
