"""Formats one finding for the terminal."""

from __future__ import annotations

from collections import Counter

from crosswind.checkers.words import count
from crosswind.reports.exploration import race_text
from crosswind.reports.exploration.finding import Finding
from crosswind.reports.exploration.result import Trial
from crosswind.reports.words import shorten

_MOST_ROWS, _MOST_STEPS = 6, 24


def finding_lines(finding: Finding, trial: Trial) -> list[str]:
    """Format a finding as lines: the wrong rows, the exchanges that led to it, and the command that reproduces it."""
    lines = []
    for row in finding.rows[:_MOST_ROWS]:
        lines += [
            row.said,
            f"  found     {shorten(row.found, 300)}",
            f"  expected  {shorten(row.expected, 300)}",
        ]
    if finding.rows[_MOST_ROWS:]:
        lines.append(f"and {len(finding.rows) - _MOST_ROWS} more")
    lines += ["", *(race_text.step_lines(trial) if trial.steps else _exchanges(trial)), ""]
    lines += [finding.hint] if finding.hint else []
    if others := len(finding.trials) - 1:
        lines.append(f"Also in {count(others, 'other trial')}.")
    lines += [f"Name:   {finding.name}", f"Repeat: {finding.command}"]
    return [f"{finding.rule}: {finding.sentence}", *(f"    {it}".rstrip() for it in lines)]


def _exchanges(trial: Trial) -> list[str]:
    """Return a line for each exchange around the fault."""
    faults = {it.exchange: it.fault for it in trial.messages if it.fault}
    last = {it.exchange: it for it in trial.messages}
    # What comes again and again is a poll or a timer, and would hide the rest.
    counts = Counter((it.source, it.label) for it in last.values())
    shown = [
        it
        for it in last.values()
        if it.exchange in faults
        or not (it.routine or it.is_repeat or (counts[it.source, it.label] > 4 and it.source != "client"))
    ]
    struck = next((at for at, it in enumerate(shown) if it.exchange in faults), 0)
    start = max(0, struck - _MOST_STEPS // 2)
    width = max((len(it.source + it.target) + 4 for it in shown), default=0)
    lines = [
        f"    {f'{it.source} -> {it.target}':{width}}  {it.label}"
        + (f"   <- {faults[it.exchange]}" if it.exchange in faults else "")
        for it in shown[start : start + _MOST_STEPS]
    ]
    return [*(["    ..."] if start else []), *lines, *(["    ..."] if shown[start + _MOST_STEPS :] else [])]
