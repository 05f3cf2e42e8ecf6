"""The command `crosswind plot`: pictures of a run as files."""

from __future__ import annotations

import argparse
import os
from pathlib import Path

from crosswind.checkers.cli import OptionError
from crosswind.reports.stored.record import LATEST, RUNS, skim

FORMATS = ("png", "svg", "pdf")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("run", type=Path, help=f"a run directory, such as {RUNS / LATEST}")
    parser.add_argument(
        "--into", type=Path, metavar="DIR", help="where the pictures go (default: the run directory)"
    )
    parser.add_argument("--format", choices=FORMATS, default="png", help="of the pictures (default png)")


def run(options: argparse.Namespace) -> int:
    """Write the pictures and print their paths. Raises RecordError, OptionError."""
    from crosswind.reports.page.plots import draw  # slow to import

    saved_run = skim(options.run)
    folder = options.into or options.run
    try:
        folder.mkdir(parents=True, exist_ok=True)
        pictures = draw(saved_run, folder, options.format)
    except OSError as error:
        raise OptionError(f"{error.filename or folder}: {error.strerror}") from None
    for picture in pictures:
        print(os.path.relpath(picture))
    return 0
