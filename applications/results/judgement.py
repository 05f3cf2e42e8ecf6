"""The result of an exploration whose actions have no assertions, and its verdict."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field, replace

from crosswind.applications.results.baseline import Baseline
from crosswind.applications.results.causes import Cause, by_cause
from crosswind.applications.results.coverage import extent
from crosswind.applications.results.finding import Finding, Part
from crosswind.applications.results.rank import Rank, Ranking, ranking_of
from crosswind.applications.results.result import (
    BLIND_SPOTS,
    Exploration,
    Outcome,
    Trial,
)
from crosswind.applications.results.table_use import TableUse
from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count
from crosswind.reports.account import Effect
from crosswind.reports.words import OUTCOME

# The unit in the account of a recording that has failed or is empty. No consent to gaps lets that pass.
RECORDINGS = "recordings"
# The arguments that the reasons for gaps name, and their flags.
_FLAGS = {
    'assumed="all"': "--assumed all",
    r"time_limit_s=(\S+)": r"--time-limit \1s",
    r"budget_s=(\S+)": r"--budget \1s",
    r"fail_fast, or pytest's -x": "-x, or --fail-fast",
}


@dataclass(slots=True)
class CaseResult:
    """The result for one action under faults, or for one race.

    changes: the tables that the case changes when no fault is injected
    problem: why the verdict is unknown or vacuous
    work_s:  how long its actions take in series without faults, until their last change
    spent_s: the time of its trials, with their controls and repetitions
    is_unasked: whether app.toml has not declared it. It then has no part in the verdict
    """

    name: str
    actions: list[str]
    changes: list[str] = field(default_factory=list)
    trials: int = 0
    validity: Validity = Validity.UNKNOWN
    problem: str = ""
    work_s: float = 0.0
    spent_s: float = 0.0
    is_unasked: bool = False


@dataclass(repr=False)
class Judgement(Exploration):
    """The result of an exploration that judges each trial by the contents of the system's data stores.

    to_review:   the differences that may be harmless. They fail only an exploration that has a baseline
    accepted:    the baseline, if there is one. accepts_all: whether all differences are added to it
    added:       the entries that were added to it. unmet: those that a complete search has not needed
    notes:       remarks, such as what was not compared
    masks:       the values that vary from run to run
    is_recorded: whether the cases come from a recording. Recorded cases are allowed to change no data
    renamed_cases: {the title of a case: (its name, its name in an earlier release)}
    fail_on:     the lowest rank that fails the exploration. None: each does
    untried:     what production may do and this search has not, each with the setting that adds it
    """

    cases: list[CaseResult] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    masks: list[str] = field(default_factory=list)
    is_recorded: bool = False
    to_review: list[Finding] = field(default_factory=list)
    accepted: Baseline | None = None
    accepts_all: bool = False
    added: list[str] = field(default_factory=list)
    unmet: list[str] = field(default_factory=list)
    table_use: TableUse = field(default_factory=TableUse)
    renamed_cases: dict[str, tuple[str, str]] = field(default_factory=dict)
    fail_on: Rank | None = None
    untried: list[str] = field(default_factory=list)

    def __repr__(self) -> str:
        return "\n".join([headline(self), *brief_lines(self.new_findings)])

    def add(self, trial: Trial, command: str, known: Collection[str]) -> Finding | None:
        """Add a trial. Return its finding if the trial shows a new defect, and None otherwise.

        command: the command that repeats the trial
        known:   the names of the findings that the user has accepted
        """
        self.trials.append(trial)
        # `excused` has a sentence for each difference that was tolerated. These become notes of the report.
        self.note(*trial.excused)
        finding = trial.finding
        if not finding:
            return None
        if trial.case in self.renamed_cases:
            finding.note_renaming(*self.renamed_cases[trial.case])
        finding.is_known = self._is_accepted(finding, known)
        if trial.outcome is not Outcome.FAIL:
            return None
        name = f"{trial.case}: {trial.name}"
        if finding.gap:
            # `gap` says why the trial could not be judged after all. That is a gap in the coverage, and not a defect.
            self.account.leave_out(BLIND_SPOTS, name, finding.gap, Effect.UNKNOWN)
            return None

        parts = [replace(part, trial=name, command=command) for part in finding.parts]
        if finding.is_general:
            # A general finding looks harmless whichever action causes it. Each of its differences (parts) becomes a
            # finding of its own, so that it can be merged with the same difference from other actions.
            pieces = [replace(finding, parts=[part], rows=list(part.rows)) for part in parts]
        else:
            pieces = [replace(finding, parts=parts)]
        # `_merge` returns a finding only if no earlier one shows the same defect.
        merge_results = [
            self._merge(replace(piece, trials=[name], command=command), known) for piece in pieces
        ]
        new_findings = [new_finding for new_finding in merge_results if new_finding]
        # Prefer a finding that is not known.
        return min(new_findings, key=lambda new_finding: new_finding.is_known, default=None)

    def add_trials_of(self, other: Judgement, known: Collection[str]) -> None:
        """Add the trials and the findings of a search through other cases of the same application."""
        self.trials += other.trials
        for finding in (*other.findings, *other.to_review):
            self._merge(finding, known)

    def _merge(self, finding: Finding, known: Collection[str]) -> Finding | None:
        """Merge a finding into the earlier findings of the same defect, and return None.

        If there is no such finding, add this one to the result, and return it.
        """
        # A finding with a `guess` of why it may be harmless is only listed for review.
        group = self.to_review if finding.guess else self.findings
        finding.is_known = self.accepts_all or self._is_accepted(finding, known)
        matches = [earlier for earlier in group if self._is_same_defect(earlier, finding)]
        if not matches:
            self._lead_with_new(finding)
            group.append(finding)
            return finding

        # The new finding may connect several earlier ones. The first of them absorbs all others.
        first, *others = matches
        for other in others:
            group.remove(other)
        for other in (*others, finding):
            self._add_trials(first, other)
            first.tables = list(dict.fromkeys(first.tables + other.tables))
            first.aliases = list(dict.fromkeys(first.aliases + other.aliases))
            first.parts = _merged_parts(first.parts, other.parts)
        first.is_known = self.accepts_all or self._is_accepted(first, known)
        return None

    def _add_trials(self, finding: Finding, other: Finding) -> None:
        """Add the trials of another finding of the same defect. The trial with the worse harm then stands for both."""
        if self.ranking(other).order >= self.ranking(finding).order:
            finding.trials += other.trials
            return
        finding.trials = other.trials + finding.trials
        finding.sentence = other.sentence
        finding.rows = other.rows
        finding.hint = other.hint
        finding.command = other.command

    def _is_same_defect(self, earlier: Finding, finding: Finding) -> bool:
        # A finding that the baseline does not accept is never merged with one that it accepts, because the report must
        # show the new difference with its own rows and its own trial.
        if bool(self.lacking(earlier)) != bool(self.lacking(finding)):
            return False
        if earlier.is_unasked != finding.is_unasked:
            return False
        if earlier.is_general or finding.is_general:
            return earlier.name == finding.name
        return earlier.is_like(finding)

    def _lead_with_new(self, finding: Finding) -> None:
        """Move the first difference that the baseline lacks to the front of the finding's tables, rows and sentence."""
        new_part = next(
            (part for part in finding.parts if part.entry in self.lacking(finding)), finding.parts[0]
        )
        if new_part is not finding.parts[0]:
            finding.tables = sorted(finding.tables, key=lambda table: finding.name_in(table) != new_part.name)
            finding.rows = sorted(finding.rows, key=lambda row: row not in new_part.rows)
            finding.sentence = f"{new_part.sentence}, which is new: {finding.sentence}"

    def would_fail(self, finding: Finding, known: Collection[str]) -> bool:
        """Tell whether a finding that is not added yet would fail the exploration, or enter its baseline."""
        counts_reviews = bool(self.accepted) or self.accepts_all
        return (counts_reviews or not finding.guess) and not self._is_accepted(finding, known)

    def _is_accepted(self, finding: Finding, known: Collection[str]) -> bool:
        is_named = any(name in known for name in (finding.name, *finding.names, *finding.aliases))
        return is_named or bool(self.accepted and not self.lacking(finding))

    def lacking(self, finding: Finding) -> list[str]:
        """Return the entries that the baseline would need to accept a finding."""
        return [part.entry for part in finding.parts if self.accepted and not self.accepted.accepts(part)]

    def note(self, *sentences: str) -> None:
        self.notes += [sentence for sentence in dict.fromkeys(sentences) if sentence not in self.notes]

    def note_untried(self, *sentences: str) -> None:
        self.untried = list(dict.fromkeys([*self.untried, *sentences]))

    def first_trial(self, finding: Finding) -> Trial:
        return next(trial for trial in self.trials if f"{trial.case}: {trial.name}" == finding.trials[0])

    def ranking(self, finding: Finding) -> Ranking:
        """Return the ranking of a finding's worst difference, among those for which it fails, if it does."""
        if self.accepted:
            lacking_entries = self.lacking(finding)
            failing_parts = [part for part in finding.parts if part.entry in lacking_entries]
        else:
            failing_parts = [part for part in finding.parts if not part.guess]
        return ranking_of(finding, self.table_use, failing_parts)

    def causes(self, findings: Iterable[Finding]) -> list[Cause]:
        """Return the causes of some findings, the worst first."""
        return by_cause(findings, self.first_trial, self.ranking)

    def worst_first(self) -> list[Finding]:
        """Return the findings that are not known by their rank, and after them the differences to review."""
        ordered: list[Finding] = []
        for group in (self.findings, self.to_review):
            new_findings = [finding for finding in group if not finding.is_known]
            ordered += sorted(new_findings, key=lambda finding: self.ranking(finding).order)
        return ordered

    def _reaches_fail_on(self, finding: Finding) -> bool:
        return self.fail_on is None or self.ranking(finding).rank.reaches(self.fail_on)

    @property
    def _unaccepted(self) -> list[Finding]:
        findings = [finding for finding in self.findings if not finding.is_known]
        if self.accepted:
            findings += [finding for finding in self.new_to_review if not finding.is_unasked]
        return findings

    @property
    def new_findings(self) -> list[Finding]:
        """Return the findings that fail the exploration. With a baseline, those to review count too."""
        return list(filter(self._reaches_fail_on, self._unaccepted))

    @property
    def below_fail_on(self) -> list[Finding]:
        """Return the findings that would fail the exploration if their rank were higher."""
        return [finding for finding in self._unaccepted if not self._reaches_fail_on(finding)]

    @property
    def new_to_review(self) -> list[Finding]:
        return [finding for finding in self.to_review if not finding.is_known]

    @property
    def unconfirmed(self) -> list[Trial]:
        """Return the trials that would have failed the exploration if their differences had come back."""

        def would_fail(finding: Finding) -> bool:
            is_by_name = any(part.guess and part.guess.is_by_name for part in finding.parts)
            counts = not finding.guess or bool(self.accepted and is_by_name)
            return counts and not finding.is_known and self._reaches_fail_on(finding)

        return [
            trial for trial in self.having(Outcome.FLAKY) if not trial.finding or would_fail(trial.finding)
        ]

    @property
    def problems(self) -> list[str]:
        """Return why cases could not be judged."""
        return [case.problem for case in self.cases if case.problem and case.validity is Validity.UNKNOWN]

    @property
    def failures(self) -> list[Trial]:
        """Return the failed trials, except for those whose finding is marked as known."""
        names = {name for new_finding in self.new_findings for name in new_finding.trials}
        return [trial for trial in self.having(Outcome.FAIL) if f"{trial.case}: {trial.name}" in names]

    @property
    def _asked_cases(self) -> list[CaseResult]:
        return [case for case in self.cases if not case.is_unasked]

    @property
    def idle_cases(self) -> list[CaseResult]:
        """Return the cases that tested nothing.

        Omit a case if other cases tested all its actions, such as a read that also took part in a race.
        """
        judged_actions = {
            name
            for case in self._asked_cases
            if case.validity is not Validity.VACUOUS
            for name in case.actions
        }
        return [
            case
            for case in self._asked_cases
            if case.validity is Validity.VACUOUS and not set(case.actions) <= judged_actions
        ]

    @property
    def validity(self) -> Validity:
        """Return NO for a new finding, UNKNOWN if inconclusive, VACUOUS if too little was tested, or else YES."""
        if self.new_findings:
            return Validity.NO

        # Some gaps in the coverage prevent a pass, unless the user has allowed gaps.
        is_blocked = any(entry.is_gap and entry.effect is Effect.UNKNOWN for entry in self.account)
        if (
            not self.finished
            or self.unconfirmed
            or (self.requires_first_round and not self.first_round_done)
            or (is_blocked and not self.allow_gaps)
            or self.problems
        ):
            return Validity.UNKNOWN
        was_judged = any(
            case.trials and case.validity in (Validity.YES, Validity.NO) for case in self._asked_cases
        )
        # If no case was judged because the search stopped early, a longer search might still judge some.
        if not was_judged and self.stopped:
            return Validity.UNKNOWN
        # A case that the user has named must test something. A recording may well contain cases that do not.
        if not was_judged or (self.idle_cases and not self.is_recorded):
            return Validity.VACUOUS
        return Validity.UNKNOWN if self.recording_problem else Validity.YES

    @property
    def recording_problem(self) -> str:
        return next((entry.reason for entry in self.account if entry.unit == RECORDINGS), "")

    @property
    def exit_code(self) -> int:
        return (Validity.YES, Validity.NO, Validity.UNKNOWN, Validity.VACUOUS).index(self.validity)


def _merged_parts(earlier_parts: list[Part], later_parts: list[Part]) -> list[Part]:
    """Return each difference once, from its first trial, or from a later one in which no reply has warned of it."""
    parts = {(part.name, part.entry): part for part in earlier_parts}
    for part in later_parts:
        earlier = parts.setdefault((part.name, part.entry), part)
        if earlier.follows_failure and not part.follows_failure and earlier.guess == part.guess:
            parts[part.name, part.entry] = part
    return list(parts.values())


def verdict(result: Judgement) -> tuple[str, str]:
    """Return the word and the headline of the verdict. PASS needs a complete search with nothing to review."""
    validity = result.validity
    word = OUTCOME[validity]
    if validity is Validity.VACUOUS:
        return word, _why_vacuous(result)
    counts_text = _count_findings(result)
    if validity is Validity.NO:
        return word, counts_text
    if validity is not Validity.YES:
        return word, f"{_why_unknown(result)}; {counts_text}"
    if result.new_to_review or result.below_fail_on:
        return "REVIEW", counts_text
    return (word if result.complete else "INCOMPLETE"), counts_text


def _count_findings(result: Judgement) -> str:
    """Return a text such as "1 new finding and 2 differences to review in 40 trials, besides 3 known"."""
    known_count = sum(finding.is_known for finding in (*result.findings, *result.to_review))
    new_findings = [finding for finding in result.findings if not finding.is_known]
    new_count = len(new_findings)
    review_count = len(result.new_to_review)

    noun = "new finding" if known_count else "finding"
    sentence = count(new_count, noun) if new_count else f"no {noun}"
    if new_count > 1 and (cause_count := len(result.causes(new_findings))) < new_count:
        sentence += f" with {count(cause_count, 'cause')}"
    if review_count:
        differences = (
            f"{count(review_count, 'new difference' if result.accepted else 'difference')} to review"
        )
        sentence = f"{sentence} and {differences}" if new_count else differences

    trials = count(len(result.trials), "trial") if result.complete else extent(result)
    sentence += f" in {trials}"
    if known_count:
        separator = "," if result.complete else ";"
        sentence += f"{separator} besides {known_count} known"
    if tolerated_count := len(result.below_fail_on):
        sentence += f"; {tolerated_count} below --fail-on={result.fail_on}"
    return sentence


def _why_vacuous(result: Judgement) -> str:
    if result.idle_cases:
        return result.idle_cases[0].problem
    if result.recording_problem:
        return result.recording_problem
    if result.shard:
        return f"shard {result.shard} has no trial; use fewer shards"
    return "nothing was judged"


def _why_unknown(result: Judgement) -> str:
    if result.problems:
        return result.problems[0]
    if flaky := result.unconfirmed:
        return f"{count(len(flaky), 'trial')} failed, but the failure was not confirmed"
    if not result.finished:
        return "the exploration was interrupted"
    return result.recording_problem or with_flags(result.stopped) or "there are gaps"


def headline(result: Judgement) -> str:
    _, sentence = verdict(result)
    return sentence


def with_flags(gap: str) -> str:
    for argument, flag in _FLAGS.items():
        gap = re.sub(argument, flag, gap)
    return gap


def brief_lines(findings: Iterable[Finding]) -> list[str]:
    """Format each finding as its name and its sentence, with a line for each of its differences."""
    lines = []
    for finding in findings:
        lines.append(f"{finding.name}: {finding.sentence}")
        lines += [f"  {difference}" for difference in finding.differences]
    return lines
