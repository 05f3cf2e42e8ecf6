"""Groups findings by their cause, and formats them for the terminal."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from crosswind.checkers.words import count
from crosswind.reports.exploration.excerpt import RETRY, cause_of, excerpt_of, statements_of
from crosswind.reports.exploration.finding import Finding, Part, Row
from crosswind.reports.exploration.result import Trial
from crosswind.reports.exploration.statement import Statement
from crosswind.reports.words import shorten, without_middle

_MAX_ROWS = 6
_STATEMENT_WIDTH = 100


def by_cause(findings: Iterable[Finding], trial_of: Callable[[Finding], Trial]) -> list[list[Finding]]:
    """Group the findings that share a cause with the first of their group."""
    groups: list[tuple[set[object], list[Finding]]] = []
    for finding in findings:
        causes = _causes(trial_of(finding))
        if group := next((members for group_causes, members in groups if group_causes & causes), None):
            group.append(finding)
        else:
            groups.append((causes, [finding]))
    return [members for _, members in groups]


def _causes(trial: Trial) -> set[object]:
    """Return a retried statement and the line that sent it, or else the line of a stale read or of another pattern."""
    remedy, statements = cause_of(trial)
    if not remedy:
        return set()
    last = statements[-1]
    if remedy == RETRY:
        user_frames = [frame for frame in last.stack if frame.is_own]
        return {(last.target, last.text), *user_frames[:1]}
    return {(bool(trial.steps), last.text, last.place)} if last.place else set()


def entry_lines(findings: Iterable[Finding], trial_of: Callable[[Finding], Trial]) -> list[str]:
    """Return the lines of an entry for each cause, with an empty line before each."""
    return [line for group in by_cause(findings, trial_of) for line in ("", *finding_lines(group, trial_of))]


def finding_lines(group: Sequence[Finding], trial_of: Callable[[Finding], Trial]) -> list[str]:
    """Format findings with one cause: the first with its statements, rows and command, and the others briefly."""
    finding, *others = group
    lines = [*statement_lines(trial_of(finding)), ""]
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
        _, statements_to_change = cause_of(trial_of(other))
        lines.append(f"  {other.sentence}   {statements_to_change[0].place or ''}")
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


def _value_lines(row: Row) -> list[str]:
    return [f"  found     {shorten(row.found, 300)}", f"  expected  {shorten(row.expected, 300)}"]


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
    actor_width = max((len(statement.actor) for statement in excerpt), default=0)
    rows = [_statement_row(statement, actor_width) for statement in excerpt]
    row_width = max(map(len, rows), default=0)
    lines = [
        f"{row:{row_width}}   {statement.where}".rstrip()
        for row, statement in zip(rows, excerpt, strict=True)
    ]

    retry_index = next((index for index, statement in enumerate(excerpt) if statement.in_retry), 0)
    if retry_index > 0:
        lines.insert(retry_index, "(the client sends its request again)")
    omitted_count = len(statements_of(trial)) - len(excerpt)
    if omitted_count > 0:
        lines.append(f"({count(omitted_count, 'other exchange')} in the report)")

    if code_lines := _code_lines(excerpt):
        lines += ["", *code_lines]
    remedy, _ = cause_of(trial)
    if remedy:
        lines.append(remedy)
    return lines


def _statement_row(statement: Statement, actor_width: int) -> str:
    row = f"{statement.actor:{actor_width}}  {without_middle(statement.text, _STATEMENT_WIDTH)}"
    if statement.outcome not in ("", "ok"):
        row += f"  -> {statement.outcome}"
    if statement.fault:
        row += f"   <- {statement.fault}"
    return row


def _code_lines(statements: Sequence[Statement]) -> list[str]:
    """Return each distinct line of code that sent one of these statements, or why that line is unknown."""
    lines = []
    for statement in statements:
        frame = statement.place
        if frame and frame.code:
            remark = f"   ({statement.remark})" if statement.remark else ""
            lines.append(f"{frame.file}:{frame.line}  {shorten(frame.code, 140)}{remark}")
        elif statement.remark and not frame:
            lines.append(f"Line unknown: {statement.remark}.")
    return list(dict.fromkeys(lines))
