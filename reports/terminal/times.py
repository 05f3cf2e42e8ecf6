"""Formats the times of a user's Raft as a small table."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence

from crosswind.checkers.raft.times import Times
from crosswind.reports.raft.times import TimeRow, time_rows
from crosswind.reports.terminal.passes import MIN_WIDTH


def how_long(runs: Sequence[Times | None], width: int) -> list[str]:
    """Return the table for these runs together, or [] if none of them has times."""
    rows = time_rows(runs)
    if not rows:
        return []
    name_width = max(len(row.name) for row in rows)
    lines = [""]
    for row in (TimeRow("time", "limit", "measured"), *rows):
        label = f"{row.name:<{name_width}}  {row.limit:>6}  "
        lines += textwrap.wrap(
            row.measured, max(width, MIN_WIDTH), initial_indent=label, subsequent_indent=" " * len(label)
        )
    return lines
