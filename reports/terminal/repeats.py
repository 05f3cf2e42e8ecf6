"""Formats what the earlier runs of automatic repeats saw."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from crosswind.reports.repeats import EarlierRun
from crosswind.reports.terminal.passes import labelled
from crosswind.reports.words import visible


def repeat_lines(earlier_runs: Mapping[str, Sequence[EarlierRun]], runs: Path, width: int) -> list[str]:
    """Return each earlier run with its report. earlier_runs: by the name of the test; runs: their folder"""
    lines = []
    for name, runs_of_test in earlier_runs.items():
        for number, earlier in enumerate(runs_of_test, 1):
            lines += labelled("  - ", f"{name}, run {number}, was {earlier.ending}: {earlier.reason}", width)
            lines.append(visible(f"    {runs / earlier.run / 'report.html'}"))
    return ["", "Repeated:", *lines] if lines else []
