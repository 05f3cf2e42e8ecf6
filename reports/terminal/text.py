"""Formats runs for the terminal: the reason for a failure, the verdicts, and a table of several runs."""

from __future__ import annotations

import math
import re
import textwrap
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.verdicts import mapping_of
from crosswind.checkers.runs.replicas import KIND as REPLICAS_DIFFER
from crosswind.checkers.runs.stale_reads import TOO_OLD, may_be_stale
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.checkers.words import count
from crosswind.reports import isolation, words
from crosswind.reports.findings import RunFinding, counted, find
from crosswind.reports.measure import Measured, measure
from crosswind.reports.raft.lessons import is_users_raft
from crosswind.reports.raft.sequence import NOTATION, as_lines
from crosswind.reports.raft.threads import saved_threads, threads_of
from crosswind.reports.rows import Row
from crosswind.reports.secrets import hide
from crosswind.reports.spans import leader_changes
from crosswind.reports.stored.record import Run, skim
from crosswind.reports.terminal.threads import thread_lines

# A failure is written for a narrow terminal, since its text also goes to files.
WIDTH = 80
# Details are left out to stay within this height. A sentence is never cut for it, so a failure can be higher.
MOST_LINES = 10
# A run of this length plays one scenario about twice. A longer one repeats a finding more often (benchmarks/scenarios).
ONE_SCENARIO_S = 5
# The leader and the faults may take this many lines, even if the headline has used all the room.
_MIN_CONTEXT_ROOM = 3
MOST_ROWS = 3
_OUTCOME_WIDTH = 30
# A list in a message: its first two elements, and how many it has.
_LONG_LIST = re.compile(r"(\[[^][,]*, [^][,]*,)[^][]*?( … [\d,]+ in all\])")
# A list that a transaction read, and its last element.
_LIST_READ = re.compile(r"(?<= as )\[[^][]{12,} ([^][ ]+)\]")
_COLOURS = {Validity.YES: "32", Validity.NO: "31;1", Validity.UNKNOWN: "33", Validity.VACUOUS: "35"}
_HEADINGS = ("run", "verdict", "ok", "redirected", "fail", "info", "leader changes", "time", "report")
# Columns that are left out where they are 0 in every run, as in systems without leaders.
_LEADER_COLUMNS = ("redirected", "leader changes")
_RIGHT_ALIGNED = frozenset(_HEADINGS[2:-1])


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
    name_width = max((len(verdict.name) for verdict in verdicts), default=0)
    lines = []
    for verdict in verdicts:
        mark = paint(f"{words.MARK[verdict.valid]} {verdict.valid.value:<7}", verdict.valid, colour=colour)
        lines.append(
            f"{mark}  {words.visible(verdict.name):<{name_width}}  {words.readable(verdict.summary)}"
        )
        lines += _anomaly_lines(verdict)
        holding_model = "" if history is None else isolation.what_holds(history, verdict)
        if holding_model:
            lines.append(f"    {holding_model}")
    return "\n".join(lines)


def _anomaly_lines(verdict: Verdict) -> list[str]:
    """Format the first anomaly of each kind, with the number of the others."""
    listed_counts = Counter(anomaly.kind for anomaly in verdict.anomalies)
    # A verdict may list only some anomalies. Its evidence then counts them all.
    totals = {**listed_counts, **(verdict.evidence.get("anomalies") or {})}
    lines = []
    for kind in listed_counts:
        first = next(anomaly for anomaly in verdict.anomalies if anomaly.kind == kind)
        common_name = isolation.name_of(verdict, first)
        has_other_name = common_name.replace(" ", "-") not in ("", kind)
        label = f"{kind} ({common_name})" if has_other_name else kind
        more = f" (and {totals[kind] - 1:,} more of this kind)" if totals[kind] > 1 else ""
        lines.append(f"    {words.visible(label)}: {words.readable(first.message)}{more}")
    return lines


def failure(path: Path, *, colour: bool = False) -> str:
    """Explain why the run in `path` did not pass, in about ten short lines. Raises RecordError.

    The text gives the reason, the operations, the leader and the faults at that time, the report's path, and the
    command to repeat the run. Only a long sentence, a crash point, SQL or Raft's messages make it longer.
    """
    run = skim(path)
    measured, findings = findings_of(run)
    command, expectation = words.reproduction(run.meta)
    report = path / "report.html"
    footer = [
        f"report: {report.relative_to(Path.cwd()) if report.is_relative_to(Path.cwd()) else report}",
        f"reproduce ({words.shorten(expectation, 60)}):",
        words.visible(command),
    ]
    # The footer is not wrapped here, but a long line still takes several on the terminal.
    footer_height = sum(math.ceil(len(line) / WIDTH) for line in footer)
    room = max(3, MOST_LINES - footer_height)

    lines = _finding_lines(run, findings[0], room) if findings else _reasons(run, measured, room)
    broken_rule = _broken_rule(findings)
    if broken_rule and broken_rule is not findings[0]:
        lines += [*_wrapped(f"also broken: {broken_rule.rule}"), *story(broken_rule)]
    lines += _stuck_threads(run, findings)
    if findings:
        lines += _if_stale_by_design(measured, findings[0])
        lines += _shorter_run(measured, findings[0])
    outcome = words.OUTCOME[run.validity]
    lines[0] = paint(outcome, run.validity, colour=colour) + lines[0].removeprefix(outcome)
    return "\n".join([*lines, *footer])


def _stuck_threads(run: Run, findings: Sequence[RunFinding]) -> list[str]:
    if not findings:  # A node that gets stuck during the final reads only leaves the run undecided.
        return thread_lines(saved_threads(run, run.history.facts.get("nodes") or ()), run.path, WIDTH)
    by_node = {threads.node: threads for finding in findings for threads in threads_of(run, finding)}
    return thread_lines(list(by_node.values()), run.path, WIDTH)


def _if_stale_by_design(measured: Measured, finding: RunFinding) -> list[str]:
    """Say how a user's Raft allows stale reads, if one needed no fault. Many answer at followers on purpose."""
    history = measured.history
    if (
        not is_users_raft(history)
        or measured.faults
        or may_be_stale(history)
        or finding.anomaly.kind not in TOO_OLD
    ):
        return []
    return ["if reads may be stale by design, set `stale_reads = True` in the class"]


def _shorter_run(measured: Measured, finding: RunFinding) -> list[str]:
    """Say how to play only the last scenario before a finding, if the run has played a mix of them."""
    if finding.time_ns is None:
        return []
    mixed_names = measured.history.facts.get("scenarios", {})
    played = [
        fault.target
        for fault in measured.faults
        if fault.does.is_scenario and fault.target in mixed_names and fault.inject_ns <= finding.time_ns
    ]
    if not played:
        return []
    return [f"to try the last scenario alone: --nemesis=raft-{played[-1]} --time-limit={ONE_SCENARIO_S}"]


def _finding_lines(run: Run, finding: RunFinding, room: int) -> list[str]:
    """Explain a run's first finding in about `room` lines, starting with the run's outcome."""
    if finding.crash:
        # The description of a crash point is long, so it may exceed the usual limit.
        room += 3
    title = f"{words.OUTCOME[run.validity]}  {finding.rule}"
    anomaly_count = counted(run.verdicts or ())
    if anomaly_count > 1 and not finding.proof:
        title += f"  ({anomaly_count:,} anomalies)"
    lines = _wrapped(title)
    lines += story(finding, room - len(lines))
    return lines + _sql_lines(run, finding)


def _sql_lines(run: Run, finding: RunFinding) -> list[str]:
    if not finding.sql:
        return []
    lines = _wrapped(f"SQL (--sql-variations={run.history.facts.get('sql_variations')}):")
    for statements in finding.sql[:MOST_ROWS]:
        lines += _wrapped(statements, MOST_LINES)
    return lines


def explanation(run: Run, measured: Measured, finding: RunFinding) -> list[str]:
    """Describe one finding of a run, without its rule, its consequences and the way to repeat it."""
    return [
        *story(replace(finding, consequences=[])),
        *_sql_lines(run, finding),
        *_stuck_threads(run, [finding]),
        *_if_stale_by_design(measured, finding),
    ]


def figures(history: History) -> dict[str, int]:
    """Count a run's operations by outcome, and its leader changes. The counts match those in the report."""
    return measure(history).counts | {"leader_changes": leader_changes(history)}


def findings_of(run: Run) -> tuple[Measured, list[RunFinding]]:
    """Return a run's measured history, and its findings."""
    time_zero = run.meta.get("time_zero")
    measured = measure(
        run.history,
        time_zero.get("monotonic_ns") if isinstance(time_zero, dict) else None,
        run.verdicts or (),
    )
    return measured, find(measured, run.verdicts or ())


def story(finding: RunFinding, room: int = 6) -> list[str]:
    """Describe a finding in about `room` lines: its headline, its rows, the model that holds, and its context."""
    if finding.proof:
        return _lesson(finding)
    model_lines = _wrapped(finding.holds)
    room -= len(model_lines)
    min_context_height = len(_wrapped(finding.context, 2 if finding.loss else 1))

    # The headline comes first, but leaves room for the context and for two rows.
    max_headline_height = max(2, room - min_context_height - min(2, len(finding.rows)))
    headline_lines = _fitted_headline(finding, max_headline_height)
    room -= min(len(headline_lines), max_headline_height)
    rows = finding.first_rows(max(0, min(MOST_ROWS, room - min_context_height)))

    max_context_height = max(1, room - len(rows))
    context = finding.context
    if len(_wrapped(context)) > max_context_height:
        # Leave out how long each leader has led.
        context = re.sub(r", for [^),]*", "", context)
    context_lines = _first_clauses(context, max(_MIN_CONTEXT_ROOM, max_context_height))
    return [*headline_lines, *_table(rows), *model_lines, *context_lines]


def _broken_rule(findings: Sequence[RunFinding]) -> RunFinding | None:
    """Return the first finding that Raft's messages prove. One that needs no client's operation goes first."""
    proven = [finding for finding in findings if finding.proof]
    return min(proven, key=_is_symptom, default=None)


def _is_symptom(finding: RunFinding) -> bool:
    return bool(finding.anomaly.ops) or finding.anomaly.kind == REPLICAS_DIFFER


def _lesson(finding: RunFinding) -> list[str]:
    """Describe a finding that Raft's messages prove. Nothing is left out, since each step is part of the proof."""
    lines = _wrapped(finding.headline)
    lines += [f"  {line}" for line in as_lines(finding.proof)]
    if any("@" in step.text for step in finding.proof):
        lines.append(f"  ({NOTATION})")
    lines.append("usual causes:")
    for cause in finding.causes:
        lines += textwrap.wrap(cause, WIDTH, initial_indent="  - ", subsequent_indent="    ")
    if effect := finding.seen_by_clients:
        seen = words.first_sentence(words.readable(effect.anomaly.message))
        lines += _wrapped(f"clients later saw {effect.anomaly.kind}: {seen}", 3)
    return lines


def raft_lines(run: Run) -> list[str]:
    """Return how a run's Raft messages were read, and its first finding that they prove; [] if it has neither."""
    lines = mapping_lines(run.verdicts or ())
    if run.history.raft and run.validity is Validity.NO:
        _, findings = findings_of(run)
        if finding := _broken_rule(findings):
            lines += ["", *_finding_lines(run, finding, MOST_LINES)]
        lines += _stuck_threads(run, findings)
    return lines


def mapping_lines(verdicts: Sequence[Verdict]) -> list[str]:
    """Say which of the system's fields were read as which of Raft's; [] if no messages were read."""
    mapping = [f"  {words.visible(line)}" for line in mapping_of(verdicts)]
    return ["Raft's messages were read as:", *mapping] if mapping else []


def _first_clauses(text: str, max_lines: int) -> list[str]:
    """Wrap a list whose clauses are joined by "; ". If it is too long, drop whole clauses from its end, and say so."""
    clauses = hide(text).split("; ")
    lines = _wrapped(text)
    while len(lines) > max_lines and len(clauses) > 1:
        clauses.pop()
        lines = _wrapped("; ".join([*clauses, "see the report for more"]))
    return lines


def _fitted_headline(finding: RunFinding, max_lines: int) -> list[str]:
    """Wrap a finding's headline. If it is too long, drop details from its middle. Its end is the proof, and stays."""
    headline = finding.headline
    if len(_wrapped(headline)) > max_lines:
        # Shorten the lists.
        headline = _LIST_READ.sub(r"[… \1]", _LONG_LIST.sub(r"\1\2", headline))
    if finding.loss and len(_wrapped(headline)) > max_lines:
        # Drop the parentheses that name a process or an operation.
        headline = re.sub(r" \((?:process |#)\d[^()]*\)", "", headline)
    return _wrapped(headline)


def _wrapped(text: str, max_lines: int | None = None) -> list[str]:
    return textwrap.wrap(hide(text), WIDTH, max_lines=max_lines, placeholder=" …", break_on_hyphens=False)


def _table(rows: Sequence[Row]) -> list[str]:
    """Format operations and events in aligned columns. Texts that are too long are shortened, usually in the middle."""
    if not rows:
        return []
    time_width = max(len(row.at) for row in rows)
    name_width = max(len(row.name or row.who) for row in rows)
    # Two spaces come before each of the three columns.
    text_width = WIDTH - 3 * 2 - time_width - name_width
    cells = []
    for row in rows:
        # Only an operation has a name, such as "#856". An event has just the node in `who`, and shows no outcome.
        outcome = f": {words.shorten(row.outcome, _OUTCOME_WIDTH)}" if row.name and row.outcome else ""
        # A long text usually loses its middle. But a transaction, whose steps are joined by "; ", is cut at the end.
        # Without its middle, the result of its last read could look like the result of its first.
        shorten = words.shorten if "; " in row.what else words.without_middle
        cells.append([row.at, row.name or row.who, shorten(row.what, text_width - len(outcome)) + outcome])
    return [f"  {line}" for line in _aligned(cells, right=(0,))]


def _reasons(run: Run, measured: Measured, room: int) -> list[str]:
    """Say in about `room` lines why a run without an anomaly does not pass, starting with its outcome."""
    outcome = words.OUTCOME[run.validity]
    if measured.problem:
        return _wrapped(f"{outcome}  the history is not valid: {words.readable(measured.problem)}")
    verdicts = [verdict for verdict in run.verdicts or () if verdict.valid is not Validity.YES]
    if not verdicts:
        status = words.readable(str(run.meta.get("status", "")))
        return _wrapped(f"{outcome}  {words.headline(run.validity, run.verdicts or (), '', status)}")

    # The verdict that decides the run comes first. Its reason is never cut, since it ends with the remedy.
    first, *others = sorted(verdicts, key=lambda verdict: verdict.valid is not run.validity)
    lines = _wrapped(f"{outcome}  {first.name}: {words.readable(first.summary)}")
    for index, verdict in enumerate(others):
        reason_lines = _wrapped(f"{verdict.name}: {words.readable(verdict.summary)} ({verdict.valid.value})")
        remaining_count = len(others) - index
        # Unless this is the last verdict, keep one line free to count the rest.
        reserved_lines = 1 if remaining_count > 1 else 0
        if len(lines) + len(reason_lines) + reserved_lines > room:
            return [*lines, f"and {count(remaining_count, 'other checker')}"]
        lines += reason_lines
    return lines


def table_of(rows: Sequence[Sequence[str]]) -> str:
    """Return rows of equal length, the headings first, in aligned columns."""
    return "\n".join(_aligned(rows, right=()))


def run_table(rows: Sequence[Mapping[str, Any]], width: int = 1000, *, colour: bool = False) -> str:
    """Format a table of several runs. If it is too wide, replace the report column with a line below the table.

    Each row has the keys run, verdict (the value of a `Validity`), ok, redirected, fail, info, leader_changes,
    duration_s, and report (a path). It may have ending, the verdict as it is to be shown.
    """
    cells = [list(_HEADINGS)]
    for row in rows:
        counts = [f"{row.get(key, 0):,}" for key in ("ok", "redirected", "fail", "info", "leader_changes")]
        outcome = row.get("ending") or words.OUTCOME[Validity(row["verdict"])]
        cells.append([row["run"], outcome, *counts, f"{row['duration_s']:.1f} s", str(row["report"])])

    # The columns about leaders are left out if they are 0 in every run.
    shown_columns = [
        column
        for column, heading in enumerate(_HEADINGS)
        if heading not in _LEADER_COLUMNS or any(row_cells[column] != "0" for row_cells in cells[1:])
    ]
    cells = [[row_cells[column] for column in shown_columns] for row_cells in cells]
    right_columns = [column for column, heading in enumerate(cells[0]) if heading in _RIGHT_ALIGNED]

    lines = _aligned(cells, right_columns)
    footer = []
    if max(map(len, lines)) > width:
        lines = _aligned([row_cells[:-1] for row_cells in cells], right_columns)
        footer = [f"report: {rows[0]['report']}" if len(rows) == 1 else "reports: crosswind report --all"]
    if colour:
        lines[1:] = [
            _paint_outcome(line, Validity(row["verdict"])) for line, row in zip(lines[1:], rows, strict=True)
        ]
    return "\n".join(lines + footer)


def _paint_outcome(line: str, validity: Validity) -> str:
    outcome = words.OUTCOME[validity]
    return line.replace(f" {outcome} ", f" {paint(outcome, validity, colour=True)} ", 1)


def _aligned(rows: Sequence[Sequence[str]], right: Sequence[int]) -> list[str]:
    """Align columns to their widest cell, two spaces apart. right: the columns that are aligned to the right"""
    rows = [[words.visible(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = []
    for row in rows:
        padded_cells = [
            cell.rjust(widths[column]) if column in right else cell.ljust(widths[column])
            for column, cell in enumerate(row)
        ]
        lines.append("  ".join(padded_cells).rstrip())
    return lines
