"""The result of an exploration whose actions have no assertions, and the text that reports this result."""

from __future__ import annotations

import json
import re
from collections.abc import Collection
from dataclasses import dataclass, field, replace

from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count
from crosswind.reports.account import Effect
from crosswind.reports.exploration import text
from crosswind.reports.exploration.finding import Finding
from crosswind.reports.exploration.finding_text import finding_lines
from crosswind.reports.exploration.order import AT_ONCE, SLOW, TO_ITS_END
from crosswind.reports.exploration.result import (
    ASSUMPTIONS,
    BLIND_SPOTS,
    FAULTS,
    ORDERS,
    PAIRS,
    Exploration,
    Outcome,
    Trial,
)
from crosswind.reports.words import OUTCOME, visible

# The unit in the account of a recording that has failed or is empty. No consent to gaps lets that pass.
RECORDINGS = "recordings"
# The arguments that the reasons for gaps name, and their flags.
_FLAGS = {
    r"time_limit_s=(\S+)": r"--time-limit \1s",
    r"budget_s=(\S+)": r"--budget \1s",
    r"fail_fast, or pytest's -x": "-x, or --fail-fast",
}
_ORDERS = (
    f"In an order, A:2 B:1 means two steps of the first action, then one of the second. After a number, {SLOW} means"
    f" that the last reply is slow, {TO_ITS_END} that polling goes on, and {AT_ONCE} that the next step comes at once."
)


@dataclass(slots=True)
class CaseResult:
    """The result for one action under faults, or for one race.

    changes: the tables that the case changes when no fault is injected
    problem: why the verdict is unknown or vacuous
    """

    name: str
    actions: list[str]
    changes: list[str] = field(default_factory=list)
    trials: int = 0
    validity: Validity = Validity.UNKNOWN
    problem: str = ""


@dataclass(repr=False)
class Judgement(Exploration):
    """The result of an exploration that judges each trial by the contents of the system's data stores.

    notes:       the differences that were tolerated, and other remarks
    masks:       the values that vary from run to run
    is_recorded: whether the cases come from a recording. Recorded cases are allowed to change no data
    """

    cases: list[CaseResult] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    masks: list[str] = field(default_factory=list)
    is_recorded: bool = False

    def __repr__(self) -> str:
        return "\n".join([headline(self), *(f"{it.name}: {it.sentence}" for it in self.new_findings)])

    def add(self, trial: Trial, command: str, known: Collection[str]) -> Finding | None:
        """Add a trial. Return its finding if the trial shows a new defect, and None otherwise."""
        self.trials.append(trial)
        self.note(*trial.excused)
        if trial.outcome is not Outcome.FAIL or not (found := trial.finding):
            return None
        alike = [it for it in self.findings if it.is_like(found)]
        first = alike[0] if alike else replace(found, trials=[], command=command)
        for other in alike[1:]:
            self.findings.remove(other)
            first.trials += other.trials
        first.tables = [*dict.fromkeys(table for it in (*alike, found) for table in it.tables)]
        first.trials.append(f"{trial.case}: {trial.name}")
        first.is_known = any(it in known for it in first.names)
        if alike:
            return None
        self.findings.append(first)
        return first

    def note(self, *sentences: str) -> None:
        self.notes += [it for it in dict.fromkeys(sentences) if it not in self.notes]

    def first_trial(self, finding: Finding) -> Trial:
        return next(it for it in self.trials if f"{it.case}: {it.name}" == finding.trials[0])

    @property
    def new_findings(self) -> list[Finding]:
        return [it for it in self.findings if not it.is_known]

    @property
    def failures(self) -> list[Trial]:
        """Return the failed trials, except for those whose finding is marked as known."""
        names = {name for it in self.new_findings for name in it.trials}
        return [it for it in self.having(Outcome.FAIL) if f"{it.case}: {it.name}" in names]

    @property
    def idle_cases(self) -> list[CaseResult]:
        """Return the cases that tested nothing.

        Omit a case if other cases tested all its actions, such as a read that also took part in a race.
        """
        judged = {name for it in self.cases if it.validity is not Validity.VACUOUS for name in it.actions}
        return [it for it in self.cases if it.validity is Validity.VACUOUS and not {*it.actions} <= judged]

    @property
    def validity(self) -> Validity:
        if self.new_findings:
            return Validity.NO
        is_blocked = any(it.is_gap and it.effect is Effect.UNKNOWN for it in self.account)
        if (
            not self.finished
            or self.having(Outcome.FLAKY)
            or (is_blocked and not self.allow_gaps)
            or any(it.problem and it.validity is Validity.UNKNOWN for it in self.cases)
        ):
            return Validity.UNKNOWN
        was_judged = any(it.trials and it.validity is not Validity.VACUOUS for it in self.cases)
        if not was_judged or (self.idle_cases and not self.is_recorded):
            return Validity.VACUOUS
        return Validity.UNKNOWN if self.recording_problem else Validity.YES

    @property
    def recording_problem(self) -> str:
        return next((it.reason for it in self.account if it.unit == RECORDINGS), "")

    @property
    def exit_code(self) -> int:
        return (Validity.YES, Validity.NO, Validity.UNKNOWN, Validity.VACUOUS).index(self.validity)


def headline(result: Judgement) -> str:
    """Return the verdict in one sentence."""
    new, known = len(result.new_findings), len(result.findings) - len(result.new_findings)
    trials = count(len(result.trials), "trial") + (f", besides {known} known" if known else "")
    if new:
        return f"{count(new, 'new finding' if known else 'finding')} in {trials}"
    if result.validity is Validity.YES:
        said = f"no {'new ' if known else ''}finding in {trials}"
        return said if result.complete else f"{said}, but the exploration is incomplete{_untried(result)}"
    if result.validity is Validity.VACUOUS:
        idle = [it.problem for it in result.idle_cases]
        return f"vacuous: {idle[0] if idle else result.recording_problem or 'nothing was judged'}"
    reasons = [it.problem for it in result.cases if it.problem and it.validity is Validity.UNKNOWN]
    if flaky := result.having(Outcome.FLAKY):
        reasons.append(f"{len(flaky)} of {trials} failed, but the failure was not confirmed")
    if result.recording_problem:
        reasons.append(result.recording_problem)
    if not result.finished:
        reasons.append("the exploration was interrupted")
    return f"unknown: {reasons[0] if reasons else f'no finding in {trials}, but there are gaps{_untried(result)}'}"


def _untried(result: Judgement) -> str:
    missed = [
        f"{it.unit}: {it.missed:,}" for it in result.account.counts if it.missed and it.unit != BLIND_SPOTS
    ]
    return f" (untried {', '.join(missed)})" if missed else ""


def case_line(case: CaseResult) -> str:
    """Return a summary line for a case: its number of trials and the tables it changes, or why it was not judged."""
    if case.problem:
        return f"{case.name}: {case.validity.value}: {case.problem}"
    return f"{case.name}: {count(case.trials, 'trial')}; it changes {', '.join(case.changes)}"


def merged(result: Judgement) -> list[str]:
    """Return sentences that say how many cases were skipped as unnecessary, and why."""
    sizes: dict[tuple[str, str], int] = {}
    for it in result.account:
        if it.effect is Effect.NONE and it.tried < it.size and it.unit not in (ASSUMPTIONS, BLIND_SPOTS):
            sizes[it.unit, it.reason] = sizes.get((it.unit, it.reason), 0) + it.size - it.tried
    own = {key: size for key, size in sizes.items() if key[0] not in (FAULTS, PAIRS, ORDERS)}
    lines = [f"{unit} that were not explored ({size:,}): {reason}" for (unit, reason), size in own.items()]
    if rest := sum(sizes.values()) - sum(own.values()):
        lines.append(
            f"not tried: {count(rest, 'more trial')}, assumed to repeat others or not to apply; the report says why"
        )
    return lines


def _with_flags(gap: str) -> str:
    for argument, flag in _FLAGS.items():
        gap = re.sub(argument, flag, gap)
    return gap


def summary(result: Judgement, *, names_flags: bool = False) -> str:
    """Format the findings, the tolerated differences, the coverage gaps and the verdict as text.

    names_flags: whether the text refers to options by their command-line flags
    """
    lines = [
        it
        for finding in result.new_findings
        for it in ("", *finding_lines(finding, result.first_trial(finding)))
    ]
    sections = {
        "Known": [f"{it.name}: {it.sentence}" for it in result.findings if it.is_known],
        "Not confirmed": [f"{it.case}: {text.line(it)}" for it in result.having(Outcome.FLAKY)],
        "Not judged": [case_line(it) for it in result.cases if it.problem],
        "Notes": [*result.warnings, *result.notes, *merged(result)],
        "Masked, since they vary without faults": [", ".join(result.masks)] if result.masks else [],
        "Not covered": [*map(_with_flags, result.gaps)] if names_flags else result.gaps,
    }
    for title, entries in sections.items():
        lines += ["", f"{title}:", *(f"    {it}" for it in entries)] if entries else []
    has_failed = any(it.order for it in result.having(Outcome.FAIL, Outcome.FLAKY))
    if has_failed or result.account.count(ORDERS).missed:
        lines += ["", _ORDERS]
    if result.validity is Validity.UNKNOWN and (links := result.blocking_links):
        lines.append(f"To accept the gaps of single links, set allow_gaps = {json.dumps(links)}.")
    verdict = f"{OUTCOME[result.validity]}  {headline(result).removeprefix(f'{result.validity.value}: ')}"
    lines += ["", *([f"Report: {result.report}"] if result.report else []), verdict]
    return "\n".join(map(visible, lines))
