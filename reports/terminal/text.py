"""Formats runs for the terminal: the reason for a failure, the verdicts, and a table of several runs."""

from __future__ import annotations

import re
import textwrap
from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.checkers.words import count
from crosswind.reports import isolation, words
from crosswind.reports.findings import Finding, counted, find
from crosswind.reports.measure import Measured, measure
from crosswind.reports.rows import Row
from crosswind.reports.secrets import hide
from crosswind.reports.spans import leader_changes
from crosswind.reports.stored.record import Run, skim

# A failure is written for a narrow terminal, since its text also goes to files.
WIDTH = 80
MOST_LINES = 10
MOST_ROWS = 3
_OUTCOME_WIDTH = 30
# A list in a message: its first two elements, and how many it has.
_LONG_LIST = re.compile(r"(\[[^][,]*, [^][,]*,)[^][]*?( … [\d,]+ in all\])")
# A list that a transaction read, and its last element.
_LIST_READ = re.compile(r"(?<= as )\[[^][]{12,} ([^][ ]+)\]")
_COLOURS = {Validity.YES: "32", Validity.NO: "31;1", Validity.UNKNOWN: "33", Validity.VACUOUS: "35"}
_HEADINGS = ("run", "verdict", "ok", "redirected", "fail", "info", "leader changes", "time", "report")
# Columns that are left out where they are 0 in every run, as in systems without leaders.
_OF_LEADERS = ("redirected", "leader changes")
_RIGHT = frozenset(_HEADINGS[2:-1])


def paint(text: str, validity: Validity, *, colour: bool) -> str:
    """Return the text in the verdict's terminal colour, or unchanged if `colour` is false."""
    return f"\x1b[{_COLOURS[validity]}m{text}\x1b[0m" if colour else text


def verdict_lines(
    verdicts: Sequence[Verdict], *, colour: bool = False, history: History | None = None
) -> str:
    """Format the verdicts with one line per checker, followed by the checker's first anomaly of each kind.

    A checker's line has a symbol, the verdict, the checker's name and its result. If `history` is given, a failed
    check of transactions also shows the strongest consistency model that still holds.
    """
    wide = max((len(verdict.name) for verdict in verdicts), default=0)
    lines = []
    for verdict in verdicts:
        mark = paint(f"{words.MARK[verdict.valid]} {verdict.valid.value:<7}", verdict.valid, colour=colour)
        name = words.visible(verdict.name)
        found = words.readable(verdict.summary)
        lines.append(f"{mark}  {name:<{wide}}  {found}")
        kinds = Counter(anomaly.kind for anomaly in verdict.anomalies)
        total = {**kinds, **(verdict.evidence.get("anomalies") or {})}
        for kind in kinds:
            first = next(anomaly for anomaly in verdict.anomalies if anomaly.kind == kind)
            more = f" (and {total[kind] - 1:,} more of this kind)" if total[kind] > 1 else ""
            common = isolation.name_of(verdict, first)
            also = f" ({common})" if common.replace(" ", "-") not in ("", kind) else ""
            lines.append(f"    {words.visible(kind + also)}: {words.readable(first.message)}{more}")
        if history is not None and (holds := isolation.what_holds(history, verdict)):
            lines.append(f"    {holds}")
    return "\n".join(lines)


def failure(path: Path, *, colour: bool = False) -> str:
    """Explain why the run in `path` did not pass, in at most ten short lines. Raises RecordError.

    The text gives the reason, the operations, the leader and the faults at that time, the report's path, and the
    command to repeat the run. Only long advice, a crash point or SQL can make it exceed ten lines.
    """
    run = skim(path)
    measured, findings = findings_of(run)
    command, expectation = words.reproduction(run.meta)
    report = path / "report.html"
    end = [
        f"report: {report.relative_to(Path.cwd()) if report.is_relative_to(Path.cwd()) else report}",
        f"reproduce ({words.shorten(expectation, 60)}):",
        words.visible(command),
    ]
    room = max(3, MOST_LINES - sum(-(-len(line) // WIDTH) for line in end))
    outcome = words.OUTCOME[run.validity]
    if findings:
        room += 3 if findings[0].crash else 0
        found = counted(run.verdicts or ())
        lines = _wrapped(f"{outcome}  {findings[0].rule}" + (f"  ({found:,} anomalies)" if found > 1 else ""))
        lines += story(findings[0], room - len(lines))
        if findings[0].sql:
            lines += _wrapped(f"SQL (--sql-variations={run.history.facts.get('sql_variations')}):")
            lines += [line for sql in findings[0].sql[:MOST_ROWS] for line in _wrapped(sql, MOST_LINES)]
    else:
        lines = _reasons(run, measured, room)
    lines[0] = paint(outcome, run.validity, colour=colour) + lines[0].removeprefix(outcome)
    return "\n".join([*lines, *end])


def figures(history: History) -> dict[str, int]:
    """Count a run's operations by outcome, and its leader changes. The counts match those in the report."""
    return measure(history).counts | {"leader_changes": leader_changes(history)}


def findings_of(run: Run) -> tuple[Measured, list[Finding]]:
    """Return a run's measured history, and its findings."""
    zero = run.meta.get("time_zero")
    measured = measure(
        run.history, zero.get("monotonic_ns") if isinstance(zero, dict) else None, run.verdicts or ()
    )
    return measured, find(measured, run.verdicts or ())


def story(finding: Finding, room: int = 6) -> list[str]:
    """Describe a finding in about `room` lines."""
    holds = _wrapped(finding.holds, 2)
    room -= len(holds)
    reserved = len(_wrapped(finding.context, 2 if finding.loss else 1))
    most = max(2, room - reserved - min(2, len(finding.rows)))
    headline = finding.headline
    if len(_wrapped(headline)) > most:  # its end often is the proof
        headline = _LIST_READ.sub(r"[… \1]", _LONG_LIST.sub(r"\1\2", headline))
    if finding.loss and len(_wrapped(headline)) > most:
        headline = re.sub(r" \((?:process |#)\d[^()]*\)", "", headline)
    said = _wrapped(headline, most)
    rows = finding.first_rows(max(0, min(MOST_ROWS, room - len(said) - reserved)))
    left = max(1, room - len(said) - len(rows))
    context = finding.context
    if len(_wrapped(context)) > left:
        context = re.sub(r", for [^),]*", "", context)  # how long each leader has led
    return [*said, *_table(rows), *holds, *_wrapped(context, left)]


def _wrapped(text: str, most: int | None = None) -> list[str]:
    return textwrap.wrap(hide(text), WIDTH, max_lines=most, placeholder=" …", break_on_hyphens=False)


def _table(rows: Sequence[Row]) -> list[str]:
    """Format operations and events in aligned columns. Texts that are too long are shortened, usually in the middle."""
    cells = [[row.at, row.name or row.who] for row in rows]
    left = WIDTH - 6 - sum(max(len(cell[at]) for cell in cells) for at in (0, 1)) if cells else 0
    for row, cell in zip(rows, cells, strict=True):
        ended = f": {words.shorten(row.outcome, _OUTCOME_WIDTH)}" if row.name and row.outcome else ""
        # Without its middle, a transaction would show one key with the list of another.
        fitted = words.shorten if "; " in row.what else words.without_middle
        cell.append(fitted(row.what, left - len(ended)) + ended)
    return [f"  {line}" for line in _aligned(cells, right=(0,))] if cells else []


def _reasons(run: Run, measured: Measured, room: int) -> list[str]:
    """Say in about `room` lines why a run without an anomaly does not pass, starting with its outcome."""
    outcome = words.OUTCOME[run.validity]
    if measured.problem:
        return _wrapped(f"{outcome}  the history is not valid: {words.readable(measured.problem)}", room)
    doubts = [verdict for verdict in run.verdicts or () if verdict.valid is not Validity.YES]
    if not doubts:
        status = str(run.meta.get("status", ""))
        return _wrapped(
            f"{outcome}  {words.headline(run.validity, run.verdicts or (), '', words.readable(status))}"
        )
    doubts.sort(key=lambda verdict: verdict.valid is not run.validity)
    lines: list[str] = []
    for at, verdict in enumerate(doubts):
        reason = f"{verdict.name}: {words.readable(verdict.summary)}"
        # The first reason is never cut: it ends with the remedy.
        said = _wrapped(f"{reason} ({verdict.valid.value})", 3) if at else _wrapped(f"{outcome}  {reason}")
        if lines and len(lines) + len(said) + (at + 1 < len(doubts)) > room:
            return [*lines, f"and {count(len(doubts) - at, 'other checker')}"]
        lines += said
    return lines


def table_of(rows: Sequence[Sequence[str]]) -> str:
    """Return rows of equal length, the headings first, in aligned columns."""
    return "\n".join(_aligned(rows, right=()))


def run_table(rows: Sequence[Mapping[str, Any]], width: int = 1000, *, colour: bool = False) -> str:
    """Format a table of several runs. If it is too wide, replace the report column with a line below the table.

    Each row has the keys run, verdict (the value of a `Validity`), ok, redirected, fail, info, leader_changes,
    duration_s, and report (a path).
    """
    cells = [list(_HEADINGS)]
    for row in rows:
        figures = [f"{row.get(name, 0):,}" for name in (*_HEADINGS[2:6], "leader_changes")]
        outcome = words.OUTCOME[Validity(row["verdict"])]
        cells.append([row["run"], outcome, *figures, f"{row['duration_s']:.1f} s", str(row["report"])])
    kept = [
        i
        for i, name in enumerate(_HEADINGS)
        if name not in _OF_LEADERS or any(row[i] != "0" for row in cells[1:])
    ]
    cells = [[row[i] for i in kept] for row in cells]
    right = [i for i, heading in enumerate(cells[0]) if heading in _RIGHT]
    lines = _aligned(cells, right)
    last = []
    if max(map(len, lines)) > width:
        lines = _aligned([row[:-1] for row in cells], right)
        last = [f"report: {rows[0]['report']}" if len(rows) == 1 else "reports: crosswind report --all"]
    if colour:
        painted = zip(lines[1:], rows, strict=True)
        lines[1:] = [_paint_outcome(line, Validity(row["verdict"])) for line, row in painted]
    return "\n".join(lines + last)


def _paint_outcome(line: str, validity: Validity) -> str:
    outcome = words.OUTCOME[validity]
    return line.replace(f" {outcome} ", f" {paint(outcome, validity, colour=True)} ", 1)


def _aligned(rows: Sequence[Sequence[str]], right: Sequence[int]) -> list[str]:
    """Align columns to their widest cell, two spaces apart."""
    rows = [[words.visible(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return [
        "  ".join(
            c.rjust(w) if i in right else c.ljust(w) for i, (c, w) in enumerate(zip(row, widths, strict=True))
        ).rstrip()
        for row in rows
    ]
