"""Formats what follows the table of runs: the meaning of its columns, and what held in each run that passed."""

from __future__ import annotations

import textwrap
from collections.abc import Mapping, Sequence
from typing import Any

from crosswind.checkers.words import count
from crosswind.reports.passing import Guarantee, outcome_meanings

# With more passes, their guarantees would push the table off the screen.
MAX_PASSES_SHOWN = 12
MIN_WIDTH = 60


def legend(rows: Sequence[Mapping[str, Any]], width: int) -> list[str]:
    """Explain the outcomes that occur in the rows of `run_table`."""
    meanings: dict[str, str] = {}
    for row in rows:
        meanings |= outcome_meanings(row)
    return [
        line for outcome, meaning in meanings.items() for line in _wrapped(f"{outcome}: ", meaning, width)
    ]


def what_held(rows: Sequence[Mapping[str, Any]], width: int) -> list[str]:
    """Say what each pass has verified, and under what. Of several passes, show only the main guarantees.

    Each row has the keys run, conditions, and guarantees (empty unless the run passed).
    """
    passes = [row for row in rows if row["guarantees"]]
    if len(passes) > MAX_PASSES_SHOWN:
        return ["", f"The report of each of the {len(passes)} passes says what held."]

    lines = []
    for row in passes:
        # pytest-xdist sends a row as plain lists.
        held = [Guarantee(*guarantee) for guarantee in row["guarantees"]]
        main_guarantees = [guarantee for guarantee in held if guarantee.is_main]
        shown = main_guarantees if len(passes) > 1 and main_guarantees else held
        subject = "What held" if len(rows) == 1 else f"What held in {row['run']},"
        lines += ["", *_wrapped("", f"{subject} on {row['conditions']}:", width)]
        name_width = max(len(guarantee.checker) for guarantee in shown)
        for guarantee in shown:
            lines += _wrapped(f"  {guarantee.checker:<{name_width}}  ", guarantee.statement, width)
        if len(shown) < len(held):
            lines.append(f"  and {count(len(held) - len(shown), 'more guarantee')} in its report")
    return lines


def _wrapped(label: str, text: str, width: int) -> list[str]:
    """Wrap a text to the right of its label."""
    return textwrap.wrap(
        text,
        max(width, MIN_WIDTH, len(label) + MIN_WIDTH // 2),
        initial_indent=label,
        subsequent_indent=" " * len(label),
        break_on_hyphens=False,
    )
