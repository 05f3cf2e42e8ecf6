"""The one screen that `crosswind explore` ends with: a line for each cause, the first in full, and the verdict.

It leaves details to -v and to the report, but never a difference that fails the search or enters the baseline.
"""

from __future__ import annotations

import json
from collections import Counter, defaultdict
from collections.abc import Sequence
from pathlib import Path

from crosswind.applications.report import overview
from crosswind.applications.report.finding_text import short_lines
from crosswind.applications.report.for_ci import by_status
from crosswind.applications.report.judgement_text import advice, case_line, full_summary, without_secrets
from crosswind.applications.report.wrapping import terminal_width, wrapped
from crosswind.applications.results.causes import Cause
from crosswind.applications.results.coverage import amount, last_round
from crosswind.applications.results.judgement import Judgement, verdict, with_flags
from crosswind.applications.results.result import Outcome
from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count
from crosswind.reports.account import Effect, Entry
from crosswind.reports.words import shorten

# How long a shortened line may be in a file or a pipe.
_PIPE_WIDTH = 160
# How many entries a list of problems or notes has, before the rest is only counted.
_MAX_ENTRIES = 4
_MAX_NAMES_LENGTH = 100
# An entry of the ranked list is shortened to so many lines, unless its difference or its request becomes unreadable.
_ENTRY_LINES = 2
_MIN_POINT_LENGTH = 30


def terminal_text(result: Judgement, *, is_verbose: bool) -> str:
    """Return what `crosswind explore` prints at its end: one screen, or with -v everything."""
    width = terminal_width()
    if not is_verbose:
        return screen(result, width)
    return "\n".join(_fitted(full_summary(result).split("\n"), width))


def screen(result: Judgement, width: int | None = None) -> str:
    """Format a result for the command line. width: that of the terminal, or None if lines are not to be wrapped"""
    line_width = width or _PIPE_WIDTH
    causes_by_status = by_status(result)
    causes = causes_by_status["new"] + causes_by_status["review"]
    entries, whole_entries = _cause_lines(causes, result, line_width)

    paragraphs = [
        entries,
        short_lines(causes[0], line_width) if causes else [],
        whole_entries,
        _baseline_lines(result, line_width) + _doubt_lines(result),
        _remark_lines(result, line_width, has_room=not causes)
        + _last_lines(result, is_on_terminal=bool(width)),
    ]
    lines = [line for paragraph in paragraphs if paragraph for line in ("", *paragraph)]
    return "\n".join(_fitted(without_secrets(result, lines), width))


def _fitted(lines: Sequence[str], width: int | None) -> list[str]:
    return [piece for line in lines for piece in wrapped(line, width)]


def _last_lines(result: Judgement, *, is_on_terminal: bool) -> list[str]:
    lines = advice(result)
    if result.report:
        is_nearby = is_on_terminal and result.report.is_relative_to(Path.cwd())
        lines.append(f"Report: {result.report.relative_to(Path.cwd()) if is_nearby else result.report}")
    return [*lines, "  ".join(verdict(result))]


def _cause_lines(causes: Sequence[Cause], result: Judgement, width: int) -> tuple[list[str], list[str]]:
    """Return the numbered list, and the whole text of each entry that had to be shortened."""
    number_width = len(str(len(causes)))
    entries = []
    whole_texts = []
    for number, cause in enumerate(causes, 1):
        start = f"{number:{number_width}}. {overview.label(cause, result):6}  {cause.ranking.harm}: "
        end = f", at {cause.place}" if cause.place else ""
        description = overview.overview(cause, result)
        entry = start + description + end
        if not _fits(entry, width):
            whole_texts.append(f"Entry {number} in full: {description}")
            entry = _short_entry(start, overview.main_points(cause, result), end, width)
        entries.append(entry)
    return entries, whole_texts


def _short_entry(start: str, points: tuple[str, str], end: str, width: int) -> str:
    """Return an entry with only the main difference and the request, which are cut until the entry fits."""
    for length in range(_ENTRY_LINES * width, _MIN_POINT_LENGTH - 1, -1):
        entry = start + ", ".join(shorten(point, length) for point in points) + end
        if _fits(entry, width):
            break
    return entry


def _fits(entry: str, width: int) -> bool:
    return len(wrapped(entry, width)) <= _ENTRY_LINES


def _baseline_lines(result: Judgement, width: int) -> list[str]:
    """Return what is known, and what the baseline has got, lacks or no longer needs."""
    lines = []
    findings = [*result.findings, *result.to_review]
    # A name in `known` also excuses differences that the user has never seen, unlike an entry of the baseline.
    named = [
        finding
        for finding in findings
        if finding.is_known and (not result.accepted or result.lacking(finding))
    ]
    if named:
        lines.append("Known:")
    for finding in named:
        others = overview.differences([finding], result) if len(finding.parts) > 1 else []
        lines.append(f"    {finding.name}: {'; '.join([finding.sentence, *others])}")

    if result.added:
        lines.append("Added to the baseline:")
    parts = [part for finding in findings for part in finding.parts]
    for entry in result.added:
        part = next(part for part in parts if part.entry == entry)
        row = f", as in {shorten(part.rows[0].found, width // 2)}" if part.rows else ""
        lines.append(f"    {entry}: {part.sentence}{row}")

    lacking = sorted({entry for finding in result.new_findings for entry in result.lacking(finding)})
    lines += _one_line("Not in the baseline", lacking, width)
    return lines + _one_line("In the baseline, but not met", result.unmet, width)


def _doubt_lines(result: Judgement) -> list[str]:
    """Return what keeps the search from a pass, or may do so, in whole sentences since these have the remedies."""
    unconfirmed = []
    for trial in result.unconfirmed:
        differences = [part.sentence for part in trial.finding.parts] if trial.finding else [trial.error]
        unconfirmed.append(
            f"Not confirmed: {'; '.join(dict.fromkeys(differences))}, in {trial.case}: {trial.name}"
        )
    unjudged = [case for case in result.cases if case.problem and case.validity is Validity.UNKNOWN]
    lines = [
        *unconfirmed,
        *_first_few("Not judged", list(map(case_line, unjudged))),
        *_first_few("Not covered", _gap_lines(result, Effect.UNKNOWN)),
        *(f"Warning: {warning}" for warning in result.warnings),
    ]
    if result.validity is Validity.UNKNOWN and result.blocking_links:
        lines.append(
            f"To accept the gaps of single links, set allow_gaps = {json.dumps(result.blocking_links)}."
        )
    return lines


def _remark_lines(result: Judgement, width: int, *, has_room: bool) -> list[str]:
    """Return a line each for the coverage, the notes and the masks. has_room: whether no finding fills the screen"""
    gaps = _gap_lines(result, Effect.INCOMPLETE)
    notes = [*result.notes, *last_round(result)]
    flaky_count = len(result.having(Outcome.FLAKY)) - len(result.unconfirmed)
    if flaky_count:
        notes.append(
            f"the differences of {count(flaky_count, 'trial')} did not come back, and would not have failed"
        )

    changed_tables = sorted({table for case in result.cases for table in case.changes})
    lines = []
    if changed_tables:
        explored = (
            f"Explored: {count(len(result.cases), 'case')}, with changes to {', '.join(changed_tables)}"
        )
        lines.append(shorten(explored, width))
    lines += _one_line("Tested nothing", [case_line(case) for case in result.idle_cases], width)
    if has_room:
        # A pass must say how long it has watched for late work.
        watch_notes = [note for note in notes if "late_watch_s" in note]
        notes = [note for note in notes if note not in watch_notes]
        lines += _first_few("Not covered", gaps) + _first_few("Note", watch_notes)
    else:
        lines += _one_line("Not covered", gaps, width)
    if not result.new_findings:
        lines += [f"Not tried: {sentence}" for sentence in result.untried]
    lines += _one_line("Notes", notes, width)
    return lines + _one_line("Masked, since they vary", result.masks, width, separator=", ")


def _gap_lines(result: Judgement, effect: Effect) -> list[str]:
    """Return a sentence for each reason of gaps. It names their cases if that is short, and else counts them."""
    entries_by_reason: dict[str, list[Entry]] = defaultdict(list)
    for entry in result.account:
        if entry.is_gap and entry.effect is effect:
            entries_by_reason[entry.reason].append(entry)

    lines = []
    for reason, entries in entries_by_reason.items():
        subject = "; ".join(entry.case for entry in entries)
        if len(entries) > 1 and len(subject) > _MAX_NAMES_LENGTH:
            sizes = Counter[str]()
            for entry in entries:
                sizes[entry.unit] += entry.size - entry.tried
            subject = ", ".join(amount(size, unit) for unit, size in sizes.items())
        # The name of a blind spot is its reason.
        lines.append(with_flags(reason if entries[0].case == reason else f"{subject}: {reason}"))
    return lines


def _one_line(title: str, entries: Sequence[str], width: int, separator: str = "; ") -> list[str]:
    """Return a line with the number of entries and as much of them as fits, or no line if there are none."""
    if not entries:
        return []
    number = f" ({len(entries)})" if len(entries) > 1 else ""
    start = f"{title}{number}: "
    return [start + shorten(separator.join(entries), width - len(start))]


def _first_few(title: str, entries: Sequence[str]) -> list[str]:
    lines = [f"{title}: {shorten(entry, 3 * _PIPE_WIDTH)}" for entry in entries[:_MAX_ENTRIES]]
    if len(entries) > _MAX_ENTRIES:
        lines.append(f"{title}: {len(entries) - _MAX_ENTRIES} more, which -v and the report have")
    return lines
