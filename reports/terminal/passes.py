"""Formats what follows the table of runs: the meaning of its columns, what held, and which situations occurred."""

from __future__ import annotations

import textwrap
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from crosswind.checkers.raft.situations import added_up
from crosswind.reports.passing import Guarantee, describe_situations, outcome_meanings
from crosswind.reports.words import visible

MIN_WIDTH = 60
_MAX_WRITE_GAPS = 4


def legend(rows: Sequence[Mapping[str, Any]], width: int) -> list[str]:
    """Explain the outcomes that occur in the rows of `run_table`."""
    meanings: dict[str, str] = {}
    for row in rows:
        meanings |= outcome_meanings(row)
    return [
        line for outcome, meaning in meanings.items() for line in _wrapped(f"{outcome}: ", meaning, width)
    ]


def write_gaps(rows: Sequence[Mapping[str, Any]], width: int) -> list[str]:
    """Give each run's longest time without a successful write. Of many runs, give only the longest."""
    from crosswind.reports.write_gap import TITLE, WriteGap  # with numpy

    gaps = sorted(
        ((WriteGap(*row["write_gap"]), row["run"]) for row in rows if row.get("write_gap")), reverse=True
    )
    if not gaps:
        return []
    longest, its_run = gaps[0]
    if len(rows) == 1:
        return _paragraph(f"{TITLE}: {longest}", width)
    if len(gaps) > _MAX_WRITE_GAPS:
        return _paragraph(f"{TITLE} in {len(gaps)} runs ({its_run}): {longest}", width)
    return [f"{TITLE}:", *(line for gap, run in gaps for line in _wrapped(f"  {run}: ", str(gap), width))]


def what_held(rows: Sequence[Mapping[str, Any]], width: int) -> list[str]:
    """Say what one pass has verified, and under what. Of several passes, name only the checkers that said yes.

    Each row has the keys run, conditions, and guarantees (empty unless the run passed).
    """
    passes = [row for row in rows if row["guarantees"]]
    # pytest-xdist sends a row as plain lists.
    held = [Guarantee(*guarantee) for row in passes for guarantee in row["guarantees"]]
    if not passes:
        return []
    if len(passes) > 1:
        main_first = sorted(held, key=lambda guarantee: not guarantee.is_main)
        pass_counts = Counter(guarantee.checker for guarantee in main_first)
        checkers = ", ".join(f"{checker} ({times})" for checker, times in pass_counts.items())
        return ["", *_paragraph(f"What held, and in how many of the {len(passes)} passes: {checkers}", width)]

    (row,) = passes
    subject = "What held" if len(rows) == 1 else f"What held in {row['run']},"
    lines = ["", *_wrapped("", f"{subject} on {row['conditions']}:", width)]
    name_width = max(len(guarantee.checker) for guarantee in held)
    for guarantee in held:
        lines += _wrapped(f"  {guarantee.checker:<{name_width}}  ", guarantee.statement, width)
    return lines


def what_occurred(rows: Sequence[Mapping[str, Any]], width: int) -> list[str]:
    """Count the situations of the passes, and name those that did not occur.

    Simulated and real runs are counted apart, since the many simulated ones would hide what the real ones lack.
    Each row has the keys guarantees, situations and is_simulated.
    """
    passes = [row for row in rows if row["guarantees"]]
    simulated = added_up(row["situations"] for row in passes if row["is_simulated"])
    real = added_up(row["situations"] for row in passes if not row["is_simulated"])
    if simulated and real:
        texts = _side_by_side(simulated, real)
    else:
        texts = describe_situations(simulated or real)
    return [line for heading, text in texts.items() for line in _paragraph(f"{heading}: {text}", width)]


def _side_by_side(simulated: Mapping[str, int], real: Mapping[str, int]) -> dict[str, str]:
    totals = added_up([simulated, real])
    occurred = [name for name in totals if totals[name]]
    lists = {
        "Occurred (simulated + real)": [
            f"{name} ({simulated.get(name, 0):,}+{real.get(name, 0):,})" for name in occurred
        ],
        "Did not occur in a real run": [name for name in occurred if not real.get(name)],
        "Did not occur": [name for name in totals if not totals[name]],
    }
    return {heading: ", ".join(names) for heading, names in lists.items() if names}


def labelled(label: str, text: str, width: int) -> list[str]:
    """Wrap a text, which may come from the system, to the right of its label. An empty text gives no line."""
    return _wrapped(label, visible(text), width)


def _paragraph(text: str, width: int) -> list[str]:
    return textwrap.wrap(text, max(width, MIN_WIDTH), subsequent_indent="  ", break_on_hyphens=False)


def _wrapped(label: str, text: str, width: int) -> list[str]:
    """Wrap a text to the right of its label."""
    return textwrap.wrap(
        text,
        max(width, MIN_WIDTH, len(label) + MIN_WIDTH // 2),
        initial_indent=label,
        subsequent_indent=" " * len(label),
        break_on_hyphens=False,
    )
