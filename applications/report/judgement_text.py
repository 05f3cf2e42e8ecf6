"""Formats the result of a judgement as text."""

from __future__ import annotations

import json
import shlex
from collections.abc import Collection, Iterable

from crosswind.applications.report import text
from crosswind.applications.report.finding_text import entry_lines, part_lines
from crosswind.applications.results.baseline import USUAL_FILE
from crosswind.applications.results.coverage import amount, last_round
from crosswind.applications.results.finding import Finding
from crosswind.applications.results.judgement import CaseResult, Judgement, brief_lines, verdict, with_flags
from crosswind.applications.results.result import (
    ASSUMED,
    ASSUMPTIONS,
    BLIND_SPOTS,
    FAULTS,
    ORDERS,
    PAIRS,
    Outcome,
)
from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count
from crosswind.harness.scripted.order import AT_ONCE, QUEUED, SLOW, SLOW_PUSH, STARTS, TO_ITS_END
from crosswind.reports.account import Effect
from crosswind.reports.words import visible

_ORDER_LEGEND = (
    f"In an order, A:2 B:1 means two steps of the first action, then one of the second. After a number, {SLOW} means"
    f" that the last reply is slow, {TO_ITS_END} that polling goes on, and {AT_ONCE} that the next step comes at once."
    f" {STARTS} only starts an action, and {SLOW_PUSH} or {QUEUED} delays a pushed message or a job."
)


def advice(result: Judgement, *, names_flags: bool = True) -> list[str]:
    """Return lines that tell the user what to do: review the entries that were added, or accept the new differences.

    names_flags: whether to show a command line, instead of an argument for Python
    """
    # `result.accepted` is the baseline, if there is one. `accepts_all` is set by --accept.
    path = result.accepted.path if result.accepted else USUAL_FILE
    if result.accepts_all:
        lines = []
        if result.added:
            lines.append(f"Read the new entries of {path}, give each a reason, and commit it.")
        if not result.complete:
            lines.append("The search was incomplete, so one that gets further may find more to accept.")
        return lines
    if not (result.new_to_review or (result.accepted and result.new_findings)):
        return []
    instruction = f"judge=crosswind.Rules(baseline={json.dumps(path)}, accept=True)"
    if names_flags:
        instruction = shlex.join(["crosswind", "explore", result.scenario, "--baseline", path, "--accept"])
        if result.is_recorded:
            instruction += " -- COMMAND"
    return ["To accept these differences, so that only new ones fail:", f"    {instruction}"]


def case_line(case: CaseResult) -> str:
    """Return a summary line for a case: its number of trials and the tables it changes, or why it was not judged."""
    if case.problem:
        outcome = f"{case.validity.value}: {case.problem}"
    else:
        outcome = f"{count(case.trials, 'trial')}; it changes {', '.join(case.changes)}"
    return f"{visible(case.name)}: {visible(outcome)}"


def found_line(finding: Finding) -> str:
    """Return the line that announces a finding during the search."""
    if finding.is_known:
        status = "known"
    elif finding.guess:
        status = "REVIEW"
    else:
        status = "FOUND"
    return visible(f"{status} {finding.rule}: {finding.sentence}")


def provisional_line(finding: Finding) -> str:
    """Return the line that announces a difference which the application may yet repair."""
    return visible(f"PROVISIONAL {finding.rule}: {finding.sentence}")


def merged(result: Judgement) -> list[str]:
    """Return sentences that say how many cases were skipped as unnecessary, and why.

    Units that count trials are left out, since `last_round` reports the trials that were assumed to be repeats.
    """
    # {(unit, reason): how many cases were skipped}
    sizes: dict[tuple[str, str], int] = {}
    for entry in result.account:
        # The effect NONE means that skipping these cases does not weaken the verdict.
        if (
            entry.effect is Effect.NONE
            and entry.tried < entry.size
            and entry.unit not in (ASSUMED, ASSUMPTIONS, BLIND_SPOTS, FAULTS, PAIRS, ORDERS)
        ):
            key = entry.unit, entry.reason
            sizes[key] = sizes.get(key, 0) + entry.size - entry.tried
    return [
        f"{amount(size, unit)} needed no trial, because {reason}" for (unit, reason), size in sizes.items()
    ]


def summary(result: Judgement, *, names_flags: bool = False) -> str:
    """Format the findings, the differences to review, the coverage gaps and the verdict as text.

    names_flags: whether the text refers to options by their command-line flags
    """
    lines: list[str] = []
    for group in ([finding for finding in result.findings if not finding.is_known], result.new_to_review):
        # Only the findings to review have a `guess`, which says why they may be harmless.
        if group and group[0].guess:
            lines += ["", "To review:"]
        lines += entry_lines(result.causes(group), result.first_trial)
    all_findings = [*result.findings, *result.to_review]

    sections = {
        "Not in the baseline": sorted(
            {entry for finding in result.new_findings for entry in result.lacking(finding)}
        ),
        "Known": brief_lines(finding for finding in all_findings if finding.is_known),
        "Added to the baseline": _added_lines(result),
        "In the baseline, but not met by this search; delete what is mended": result.unmet,
        "Not confirmed": _unconfirmed_lines(result),
        "Not judged": [case_line(case) for case in result.cases if case.problem],
        "Not tried": result.untried,
        "Notes": [*result.warnings, *result.notes, *merged(result), *last_round(result)],
        "Masked, since they vary without faults": [", ".join(result.masks)] if result.masks else [],
        "Not covered": list(map(with_flags, result.gaps)) if names_flags else result.gaps,
    }
    for title, entries in sections.items():
        if entries:
            lines += ["", f"{title}:", *(f"    {entry}" for entry in entries)]

    has_failed_order = any(trial.order for trial in result.having(Outcome.FAIL, Outcome.FLAKY))
    if has_failed_order or result.account.count(ORDERS).missed:
        lines += ["", _ORDER_LEGEND]
    if result.validity is Validity.UNKNOWN and result.blocking_links:
        lines.append(
            f"To accept the gaps of single links, set allow_gaps = {json.dumps(result.blocking_links)}."
        )
    if hints := advice(result, names_flags=names_flags):
        lines += ["", *hints]
    lines.append("")
    if result.report:
        lines.append(f"Report: {result.report}")
    lines.append("  ".join(verdict(result)))
    return "\n".join(without_secrets(result, lines))


def full_summary(result: Judgement) -> str:
    """Format all of a result for the command line, as -v shows it."""
    return summary(result, names_flags=True)


def without_secrets(result: Judgement, lines: Iterable[str]) -> list[str]:
    """Hide the secrets in lines, but not in the names of findings, entries and cases."""
    parts = [part for finding in (*result.findings, *result.to_review) for part in finding.parts]
    names = {part.name for part in parts} | {part.entry for part in parts}
    names |= {*result.unmet, *(f"{case.name}:" for case in result.cases)}
    return [_visible_with(names, line) for line in lines]


def _added_lines(result: Judgement) -> list[str]:
    """Format each new entry of the baseline with a row that it accepts, so that nothing is accepted unseen."""
    parts = [part for finding in (*result.findings, *result.to_review) for part in finding.parts]
    lines = []
    for entry in result.added:
        lines.append(entry)
        for part in parts:
            if part.entry == entry:
                lines += [f"  {line}" for line in part_lines(part)]
    return lines


def _unconfirmed_lines(result: Judgement) -> list[str]:
    lines = []
    for trial in result.having(Outcome.FLAKY):
        lines.append(f"{trial.case}: {text.line(trial)}")
        if trial.finding:
            lines += [f"  {difference}" for difference in trial.finding.differences]
    return lines


def _visible_with(names: Collection[str], line: str) -> str:
    """Hide the secrets of a line, but not the name that it starts with. "/new-password:users" only looks like one."""
    rest = line.lstrip().removeprefix("Name:").lstrip()
    name = max(
        (candidate for candidate in names if rest.startswith(candidate) and candidate.isprintable()),
        key=len,
        default="",
    )
    end = len(line) - len(rest) + len(name) if name else 0
    return line[:end] + visible(line[end:])
