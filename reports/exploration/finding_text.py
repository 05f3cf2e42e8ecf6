"""Groups findings by their cause, and formats them for the terminal."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from crosswind.checkers.words import count
from crosswind.reports.exploration.excerpt import RETRY, cause_of, excerpt_of, statements_of
from crosswind.reports.exploration.finding import Finding, Part, Row
from crosswind.reports.exploration.result import Trial
from crosswind.reports.words import shorten, without_middle

_MOST_ROWS = 6
_STATEMENT_WIDTH = 100


def by_cause(findings: Iterable[Finding], trial_of: Callable[[Finding], Trial]) -> list[list[Finding]]:
    """Group the findings that share a cause with the first of their group."""
    groups: list[tuple[set[object], list[Finding]]] = []
    for finding in findings:
        causes = _causes(trial_of(finding))
        if group := next((members for known, members in groups if known & causes), None):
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
        return {(last.target, last.text), *[it for it in last.stack if it.is_own][:1]}
    return {(bool(trial.steps), last.text, last.place)} if last.place else set()


def entry_lines(findings: Iterable[Finding], trial_of: Callable[[Finding], Trial]) -> list[str]:
    """Return the lines of an entry for each cause, with an empty line before each."""
    return [it for group in by_cause(findings, trial_of) for it in ("", *finding_lines(group, trial_of))]


def finding_lines(group: Sequence[Finding], trial_of: Callable[[Finding], Trial]) -> list[str]:
    """Format findings with one cause: the first with its statements, rows and command, and the others briefly."""
    finding, *others = group
    lines = [*statement_lines(trial_of(finding)), ""]
    rows = _rows_to_show(finding)
    for row in rows:
        lines += [row.said, *_value_lines(row)]
    if len(rows) < len(finding.rows):
        lines.append("(the report has more rows with these differences)")
    lines += [finding.hint] if finding.hint else []
    lines += [f"May be harmless: {finding.guess}"] if finding.guess else []
    if finding.parts_of_other_trials:
        lines.append("Other trials also show:")
    for part in finding.parts_of_other_trials:
        lines += [f"  {line}" for line in part_lines(part)]
        lines.append(f"    repeat    {part.command}")
    # The sentence of a row names at most three columns.
    if len(finding.parts) > 1 or len(finding.parts[0].columns) > 3:
        lines += ["All differences:", *(f"  {difference}" for difference in finding.differences)]
    lines += ["With the same cause:"] if others else []
    for other in others:
        lines.append(f"  {other.sentence}   {cause_of(trial_of(other))[1][0].place or ''}")
        lines += [f"    {difference}" for difference in other.differences]
    if more := sum(len(it.trials) for it in group) - 1:
        lines.append(f"Also in {count(more, 'other trial')}.")
    lines += [*(f"Name:   {it.name}" for it in group), f"Repeat: {finding.command}"]
    return [f"{finding.rule}: {finding.sentence}", *(f"    {it}".rstrip() for it in lines)]


def part_lines(part: Part) -> list[str]:
    """Format one difference with its first row, and the trial that has shown it."""
    values = _value_lines(part.rows[0]) if part.rows else []
    return [part.sentence, *values, f"  trial     {part.trial}"]


def _value_lines(row: Row) -> list[str]:
    return [f"  found     {shorten(row.found, 300)}", f"  expected  {shorten(row.expected, 300)}"]


def _rows_to_show(finding: Finding) -> list[Row]:
    """Return the first few rows, and each later one that shows another difference."""
    first_of_parts = {part.rows[0] for part in finding.parts if part.rows}
    shown = finding.rows[:_MOST_ROWS]
    for row in finding.rows[_MOST_ROWS:]:
        if row in first_of_parts or all(row.said != earlier.said for earlier in shown):
            shown.append(row)
    return shown


def statement_lines(trial: Trial) -> list[str]:
    """Return the statements that matter with their places, then the code at these places, and the usual remedy."""
    excerpt = excerpt_of(trial)
    actors = max((len(it.actor) for it in excerpt), default=0)
    rows = [
        f"{it.actor:{actors}}  {without_middle(it.text, _STATEMENT_WIDTH)}"
        + (f"  -> {it.outcome}" if it.outcome not in ("", "ok") else "")
        + (f"   <- {it.fault}" if it.fault else "")
        for it in excerpt
    ]
    width = max(map(len, rows), default=0)
    lines = [f"{row:{width}}   {it.where}".rstrip() for row, it in zip(rows, excerpt, strict=True)]
    if retry := next((at for at, it in enumerate(excerpt) if it.in_retry), 0):
        lines.insert(retry, "(the client sends its request again)")
    folded = len(statements_of(trial)) - len(excerpt)
    if folded > 0:
        lines.append(f"({count(folded, 'other exchange')} in the report)")
    notes: dict[str, None] = {}
    for it in excerpt:
        if it.place and it.place.code:
            through = f"   ({it.remark})" if it.remark else ""
            notes[f"{it.place.file}:{it.place.line}  {shorten(it.place.code, 140)}{through}"] = None
        elif it.remark and not it.place:
            notes[f"Line unknown: {it.remark}."] = None
    remedy = cause_of(trial)[0]
    return [*lines, *(["", *notes] if notes else []), *([remedy] if remedy else [])]
