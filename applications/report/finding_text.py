"""Formats findings for the terminal."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import PurePath

from crosswind.applications.results.causes import Cause
from crosswind.applications.results.excerpt import excerpt_of, statements_of
from crosswind.applications.results.finding import Finding, Part, Row
from crosswind.applications.results.remedies import RETRY, cause_of, places_to_change
from crosswind.applications.results.result import Trial
from crosswind.checkers.words import count
from crosswind.reports.statement import Statement
from crosswind.reports.words import shorten, without_middle

_MAX_ROWS = 6
_STATEMENT_WIDTH = 100
# A statement that is cut further than this no longer shows its verb and its table.
_MIN_STATEMENT_WIDTH = 28
_MIN_CODE_WIDTH = 60
_INDENT = "    "


def entry_lines(causes: Iterable[Cause], trial_of: Callable[[Finding], Trial]) -> list[str]:
    """Return the lines of an entry for each cause, with an empty line before each."""
    return [line for cause in causes for line in ("", *finding_lines(cause, trial_of))]


def short_lines(cause: Cause, width: int) -> list[str]:
    """Format what a reader needs to mend a cause: its statements, the lines to change, the remedy, and a wrong row."""
    finding = cause.first
    width -= len(_INDENT)
    remedy, statements_to_change = cause_of(cause.trial)
    placed_statements = [statement for statement in statements_to_change if statement.place]
    # Without a pattern, the statements to change are only all writes, and the likeliest line is enough.
    if not (remedy and placed_statements):
        placed_statements = [
            statement for statement in excerpt_of(cause.trial) if statement.place == cause.place
        ][:1]

    lines = [_rank_line(cause), *_statement_rows(cause.trial, width)]
    lines += _code_lines(placed_statements, width, has_remarks=remedy == RETRY)
    lines += filter(None, [remedy, finding.hint])
    if rows := cause.ranking.part.rows or finding.rows:
        lines += [rows[0].said, *_value_lines(rows[0], 2 * width - 30)]
    lines += [f"Name:   {finding.name}", f"Repeat: {finding.command}"]
    return [f"{finding.rule}: {finding.sentence}", *(_INDENT + line for line in lines)]


def _rank_line(cause: Cause) -> str:
    return f"Rank: {cause.rank}, because {cause.reason}."


def finding_lines(cause: Cause, trial_of: Callable[[Finding], Trial]) -> list[str]:
    """Format findings with one cause: the first with its statements, rows and command, and the others briefly."""
    group = cause.findings
    finding, *others = group
    lines = [_rank_line(cause), *statement_lines(cause.trial), ""]
    rows = _rows_to_show(finding)
    for row in rows:
        lines += [row.said, *_value_lines(row)]  # `said` is the sentence that describes the row's difference.
    if len(rows) < len(finding.rows):
        lines.append("(the report has more rows with these differences)")
    if finding.hint:
        lines.append(finding.hint)
    if finding.guess:
        lines.append(f"May be harmless: {finding.guess}")

    if finding.parts_of_other_trials:
        lines.append("Other trials also show:")
    for part in finding.parts_of_other_trials:
        lines += [f"  {line}" for line in part_lines(part)]
        lines.append(f"    repeat    {part.command}")
    # A row's sentence names at most three columns. If the rows above may have left something out, list everything.
    if len(finding.parts) > 1 or len(finding.parts[0].columns) > 3:
        lines += ["All differences:", *(f"  {difference}" for difference in finding.differences)]

    if others:
        lines.append("With the same cause:")
    for other in others:
        place = next(iter(places_to_change(trial_of(other))), "")
        lines.append(f"  {other.sentence}   {place}")
        lines += [f"    {difference}" for difference in other.differences]

    other_trials = sum(len(member.trials) for member in group) - 1  # One trial is shown above.
    if other_trials:
        lines.append(f"Also in {count(other_trials, 'other trial')}.")
    lines += [f"Name:   {member.name}" for member in group]
    lines.append(f"Repeat: {finding.command}")
    return [f"{finding.rule}: {finding.sentence}", *(f"    {line}".rstrip() for line in lines)]


def part_lines(part: Part) -> list[str]:
    """Format one difference with its first row, and the trial that has shown it."""
    values = _value_lines(part.rows[0]) if part.rows else []
    return [part.sentence, *values, f"  trial     {part.trial}"]


def _value_lines(row: Row, length: int = 300) -> list[str]:
    return [f"  found     {shorten(row.found, length)}", f"  expected  {shorten(row.expected, length)}"]


def _rows_to_show(finding: Finding) -> list[Row]:
    """Return the first few rows, and each later one that shows another difference."""
    first_of_parts = {part.rows[0] for part in finding.parts if part.rows}
    shown_rows = finding.rows[:_MAX_ROWS]
    for row in finding.rows[_MAX_ROWS:]:
        if row in first_of_parts or all(row.said != earlier.said for earlier in shown_rows):
            shown_rows.append(row)
    return shown_rows


def statement_lines(trial: Trial) -> list[str]:
    """Return the statements that matter with their places, then the code at these places, and the usual remedy."""
    excerpt = excerpt_of(trial)
    lines = _statement_rows(trial)
    omitted_count = len(statements_of(trial)) - len(excerpt)
    if omitted_count > 0:
        lines.append(f"({count(omitted_count, 'other exchange')} in the report)")

    if code_lines := _code_lines(excerpt):
        lines += ["", *code_lines]
    remedy, _ = cause_of(trial)
    if remedy:
        lines.append(remedy)
    return lines


def _statement_rows(trial: Trial, width: int | None = None) -> list[str]:
    """Return a row for each statement that matters, with its place. To fit a width, places and statements are cut."""
    excerpt = excerpt_of(trial)
    actor_width = max((len(statement.actor) for statement in excerpt), default=0)
    places = [statement.where for statement in excerpt]
    rows = [_statement_row(statement, actor_width, _STATEMENT_WIDTH) for statement in excerpt]
    if width and _longest(rows) + 3 + _longest(places) > width:
        places = [_short_place(statement) for statement in excerpt]
        row_width = width - 3 - _longest(places)
        rows = []
        for statement in excerpt:
            # What remains for the statement depends on its outcome and its fault.
            rest_width = len(_statement_row(statement, actor_width, len(statement.text))) - len(
                statement.text
            )
            rows.append(
                _statement_row(statement, actor_width, max(row_width - rest_width, _MIN_STATEMENT_WIDTH))
            )

    column = min(_longest(rows), width - 3 - _longest(places)) if width else _longest(rows)
    lines = [f"{row.ljust(column)}   {place}".rstrip() for row, place in zip(rows, places, strict=True)]
    retry_index = next((index for index, statement in enumerate(excerpt) if statement.in_retry), 0)
    if retry_index > 0:
        lines.insert(retry_index, "(the client sends its request again)")
    return lines


def _longest(texts: Iterable[str]) -> int:
    return max(map(len, texts), default=0)


def _short_place(statement: Statement) -> str:
    frame = statement.place
    return f"{PurePath(frame.file).name}:{frame.line}" if frame else ""


def _statement_row(statement: Statement, actor_width: int, text_width: int) -> str:
    row = f"{statement.actor:{actor_width}}  {without_middle(statement.text, text_width)}"
    if statement.outcome not in ("", "ok"):
        row += f"  -> {statement.outcome}"
    if statement.fault:
        row += f"   <- {statement.fault}"
    return row


def _code_lines(statements: Sequence[Statement], width: int = 180, *, has_remarks: bool = True) -> list[str]:
    """Return each distinct line of code that sent one of these statements with its callers, or why it is unknown."""
    lines: list[str] = []
    shown_frames = set()
    for statement in statements:
        frame = statement.place
        if frame in shown_frames:
            continue
        if not frame:
            if statement.remark and not statement.ends_transaction:
                lines.append(f"Line unknown: {statement.remark}.")
            continue
        shown_frames.add(frame)
        location = f"{frame.file}:{frame.line}  "
        code = shorten(frame.code, max(width - len(location), _MIN_CODE_WIDTH))
        line = location + code if code else str(frame)
        if statement.remark and has_remarks:
            line += f"   ({statement.remark})"
        lines.append(line)
        if statement.callers:
            lines.append(f"  called from {', from '.join(map(str, statement.callers))}")
    return list(dict.fromkeys(lines))
