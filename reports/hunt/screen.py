"""Formats a hunt's terminal output: a line for each run, and one final screen. The hunt's page has the rest."""

from __future__ import annotations

import math
import os
import shlex
import textwrap
from collections.abc import Iterator
from typing import NamedTuple

from crosswind.checkers.runs.stale_reads import TOO_OLD
from crosswind.checkers.words import count
from crosswind.reports import words
from crosswind.reports.hunt.by_rule import BrokenRule
from crosswind.reports.hunt.groups import Group, failure_of
from crosswind.reports.hunt.journal import Outcome
from crosswind.reports.hunt.names import NO_FAULT, STALE_SYMPTOMS, Name
from crosswind.reports.hunt.summary import (
    DOUBTS_TOLD,
    ENDINGS,
    LISTED,
    Summary,
    answers,
    clock,
    describe_run,
    failure_names,
    frequency,
    needed_sql,
    order,
    related_runs,
)
from crosswind.reports.hunt.units import PAIRS, POINTS

WIDTH = 100
ROWS = 40
_GAPS_TOLD = 3


class _Layout(NamedTuple):
    """How much the screen shows. Every finding is at least named, and whatever is left out is counted.

    in_full: how many findings have all their details
    in_brief: how many of the others say what happened
    gaps:    how many reasons for untested cases are listed
    has_coverage: whether the tried cases are listed
    doubts:  how many runs without a verdict are described
    """

    in_full: int
    in_brief: int
    gaps: int
    has_coverage: bool
    doubts: int = DOUBTS_TOLD


def line(outcome: Outcome) -> str:
    """Format the progress line that is printed for a finished run."""
    attempt = outcome.attempt
    purpose = "" if attempt.of is None else f" ({attempt.purpose}s run {attempt.of})"
    purpose += "" if attempt.rechecks is None else f" (run {attempt.rechecks} again, alone)"
    ending = "broke" if outcome.broke else ENDINGS[outcome.ending]
    details = failure_names(outcome) if outcome.failure else words.shorten(outcome.why, WIDTH)
    text = f"{clock(outcome.at_s):>6}  run {attempt.number:<3} {ending:<9} {attempt.mix}{purpose}"
    return words.visible(f"{text}: {details}" if details else text)


def text(summary: Summary) -> str:
    """Return the end of a hunt, in the most detailed layout that fits a screen, or else in the shortest."""
    lines: list[str] = []
    for layout in _layouts(summary):
        lines = _lines(summary, layout)
        rows = sum(max(1, math.ceil(len(line) / WIDTH)) for line in lines)
        if rows <= ROWS:
            break
    return "\n".join(map(words.visible, lines))


def _layouts(summary: Summary) -> Iterator[_Layout]:
    """Yield ever shorter layouts. The gaps qualify a pass, but matter little beside a finding."""
    finding_count = len(summary.broken_rules)
    if not finding_count:
        for gaps in range(max(len(summary.gaps), _GAPS_TOLD), 0, -1):
            yield _Layout(0, 0, gaps, has_coverage=True)
        yield _Layout(0, 0, 1, has_coverage=False)
        return
    yield _Layout(finding_count, 0, 0, has_coverage=True)
    for in_full in range(finding_count, 0, -1):
        yield _Layout(in_full, finding_count, 0, has_coverage=False)
    # Each broken rule of Raft may be another bug, so it is described even if the screen overflows.
    min_in_brief = sum(rule.is_of_raft for rule in summary.broken_rules[1:])
    for in_brief in range(finding_count - 1, min_in_brief - 1, -1):
        yield _Layout(1, in_brief, 0, has_coverage=False, doubts=1)


def _lines(summary: Summary, layout: _Layout) -> list[str]:
    _, reason = summary.conclusion
    options = summary.options
    directory = os.path.relpath(summary.directory)
    lines = [f"{summary.label}  {reason} ({options.system}, {clock(summary.spent_s)}, seed {options.seed})"]
    for blocker in summary.blockers:
        lines += _field("because", blocker)

    for rule in summary.broken_rules[: layout.in_full]:
        lines += ["", *_finding_lines(rule, directory)]
    further_rules = summary.broken_rules[layout.in_full :]
    for rule in further_rules[: layout.in_brief]:
        lines += ["", *_brief_lines(rule)]
    lines.append("")
    names = ", ".join(
        str(finding.name) for rule in further_rules[layout.in_brief :] for finding in rule.findings
    )
    lines += _field("also found", names, max_lines=None)

    lines += _field("runs", summary.endings) + _field("in all", summary.totals)
    if layout.has_coverage:
        lines += _coverage_lines(summary)
    lines += _field("excluded", ", ".join(f"{name} ({runs})" for name, runs in summary.excluded.items()))
    lines += _doubt_lines(summary, layout.doubts, directory)
    lines += _gap_lines(summary, layout.gaps)
    for warning in summary.warnings:
        lines += _field("warning", warning)
    lines += _field("not saved", summary.unsaved)
    lines += _go_on_lines(summary, directory)
    return [*lines, f"page:       {directory}/report.html"]


def _brief_lines(rule: BrokenRule) -> list[str]:
    run = rule.main.cases[0].shown
    failure = failure_of(run)
    lines = [str(rule.main.name)]
    if rule.is_of_raft:
        lines += _field("  rule", failure.rule)
    lines += _field("  what", failure.headline)
    lines += _field("  nodes", answers(failure))
    lines += _test_lines(rule)
    if rule.tests and run.command:
        lines.append(f"  again:    {run.command}")
    return lines


def _test_lines(rule: BrokenRule) -> list[str]:
    """List the tests that broke a rule, and the further names that --known needs for them."""
    lines = _field("  tests", ", ".join(rule.tests))
    return lines + _field("  also as", ", ".join(rule.other_names), max_lines=None)


def _finding_lines(rule: BrokenRule, directory: str) -> list[str]:
    """Return a finding's name, its details, and the lines that lead to its runs in the hunt's directory."""
    finding = rule.main
    run = finding.cases[0].shown
    failure = failure_of(run)
    name = finding.name
    lines = [str(name)]
    if failure.proof or rule.is_of_raft:
        lines += _field("  rule", failure.rule)
    lines += _field("  what", failure.headline)
    lines += [f"    {step}" for step in failure.proof]
    lines += _field("  nodes", answers(failure))
    for cause in failure.causes:
        lines += _field("  maybe", cause)
    lines += _field("  with", str(run.attempt.mix))
    lines += _field("  order", order(finding))
    lines += _field("  needs", needed_sql(finding))
    for statement in failure.sql[:DOUBTS_TOLD]:
        lines += _field("  SQL", statement)
    lines += _field("  seen", frequency(finding, rule.findings))
    lines += _test_lines(rule)
    lines += _runs_of(finding, directory)

    if run.reached == "start":
        remedy = "if the system cannot run so, leave that node count or fault out with --without"
        lines += _field("  start", f"it failed while it started for {run.attempt.mix}; {remedy}")
    has_stale_symptom = STALE_SYMPTOMS.get(run.failed_workload) == name.symptom
    if failure.is_fault_free and has_stale_symptom and failure.kind in TOO_OLD:
        lines += _field("  allow", "if reads may be stale by design, set `stale_reads = True` in the class")
    has_crash_point = name.place and name.faults != (NO_FAULT,)
    if has_crash_point:
        lines.append(
            f"  exclude:  by its name, or at any crash point with --known={Name(name.symptom, name.faults)}"
        )
    return lines


def _coverage_lines(summary: Summary) -> list[str]:
    """Return the lines that say what the runs tried."""
    lines = _field("times", summary.times)
    for mapping_line in summary.mapping:
        lines += _field("read as", mapping_line)
    for unit, label in LISTED.items():
        tried_cases = [entry.case for entry in summary.entries(unit) if entry.tried]
        counts = [f"{case.removeprefix('nodes=')} ({summary.tries[unit, case]})" for case in tried_cases]
        lines += _field(label, ", ".join(counts))
    lines += _field("ruled out", ", ".join(summary.ruled_out))
    if summary.entries(PAIRS):
        lines += _field("pairs", f"{summary.account.count(PAIRS)} tried")
    if summary.points:
        lines += _field("points", f"{summary.account.count(POINTS)} tried")
    return lines


def _doubt_lines(summary: Summary, max_runs: int, directory: str) -> list[str]:
    """Describe the first runs that neither passed nor failed, and the failures that the machine may have caused."""
    lines = []
    for run in summary.doubts[:max_runs]:
        lines += _field(run.ending, f"run {run.attempt.number} ({run.attempt.mix}): {run.why}")
        if run.directory:
            lines.append(f"  report:   {directory}/{run.directory}/report.html")
    for suspicion in summary.suspicions:
        lines += _field("unknown", suspicion)
    return lines


def _gap_lines(summary: Summary, max_gaps: int) -> list[str]:
    """List the first reasons why something was not tested, and count the others."""
    lines = []
    for gap in summary.gaps[:max_gaps]:
        lines += _field("not tested", gap)
    if unlisted_gaps := summary.gaps[max_gaps:]:
        lines += _field(
            "not tested", f"the page lists {count(len(unlisted_gaps), 'more gap' if lines else 'gap')}"
        )
    return lines


def _go_on_lines(summary: Summary, directory: str) -> list[str]:
    """Say how to search for further bugs, if a finding has ended the search."""
    if not summary.findings or summary.options.all or not summary.complete:
        return []
    # The time limit of a resumed hunt includes the time that it has used.
    limit_s = math.ceil(summary.spent_s + summary.options.time_s)
    return [
        *_field("go on", "the search stopped at its first finding. This command looks for other bugs:"),
        f"            crosswind hunt --resume={shlex.quote(directory)} --all --time-limit={limit_s}s",
    ]


def _runs_of(finding: Group, directory: str) -> list[str]:
    """Return the lines that lead to a finding's smallest run, and to its related runs."""
    smallest = finding.cases[0].shown
    lines = _report_and_command(smallest, directory, "  ")
    printed_runs = {smallest.attempt.number}
    for label, related in related_runs(finding):
        lines += _field(f"  {label}", describe_run(related))
        if related.attempt.number not in printed_runs:
            printed_runs.add(related.attempt.number)
            lines += _report_and_command(related, directory, "    ")
    return lines


def _report_and_command(run: Outcome, directory: str, indent: str) -> list[str]:
    """Return the lines with a run's report and its command. They are not wrapped, so that they can be copied."""
    report = f"{directory}/{run.directory}/report.html" if run.directory else "not saved"
    lines = [f"{indent + 'report:':<12}{report}"]
    if run.command:
        lines.append(f"{indent + 'again:':<12}{run.command}")
    return lines


def _field(label: str, value: str, max_lines: int | None = 6) -> list[str]:
    """Return the wrapped lines of a labelled value. An empty value gives no lines."""
    indent = f"{label + ':':<12}"
    return textwrap.wrap(
        words.visible(value),
        WIDTH,
        initial_indent=indent,
        subsequent_indent=" " * 12,
        break_on_hyphens=False,
        max_lines=max_lines,
    )
