"""Tries the cases that app.toml has not asked for, in such a way that they cannot change the exit code.

They run after the whole search, so they take none of its time, and teach its model nothing that it would still use.
They also have a result of their own. Only differences to review and notes pass from there to the real one.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from crosswind.applications.explore.search.loop import TrialSearch
from crosswind.applications.explore.search.stopping import Stopped
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.production.scripts import Rehearsal
from crosswind.applications.judgement.production.source import RehearsalSource
from crosswind.applications.judgement.search.source import CaseSource, Shared
from crosswind.applications.judgement.search.team import Alone
from crosswind.applications.report.judgement_text import case_line
from crosswind.applications.results.finding import Finding, Guess
from crosswind.applications.results.judgement import Judgement, with_flags
from crosswind.applications.results.result import Outcome, Trial
from crosswind.checkers.words import count
from crosswind.clusters.errors import ClusterError
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import NoEffect
from crosswind.reports.account import NOT_REACHED


@dataclass(repr=False, kw_only=True)
class UnaskedResult(Judgement):
    """The result of the unasked cases. declarations: {the title of a case: the line that would ask for it}"""

    real: Judgement
    declarations: Mapping[str, str]

    @classmethod
    def of(cls, real: Judgement, cases: Sequence[Case]) -> UnaskedResult:
        declarations = {case.title: case.declaration for case in cases}
        return cls(
            real.system, real.scenario, False, "", real.seed, real.allow_gaps,
            allowed_links=real.allowed_links, real=real, declarations=declarations,
        )  # fmt: skip

    def add(self, trial: Trial, command: str, known: Collection[str]) -> Finding | None:
        """Pass a trial on to the real result, with its finding as a difference to review."""
        finding = trial.finding
        if trial.outcome is Outcome.OK:
            return self.real.add(trial, command, known)
        if trial.outcome is not Outcome.FAIL or not finding or finding.gap:
            self.note_untried(f"a verdict on each trial of {trial.case}, since some were inconclusive")
            return None
        if self._was_found_anyway(finding):
            return None
        trial.finding = _for_review(finding, self.declarations[trial.case])
        return self.real.add(trial, command, known)

    def _was_found_anyway(self, finding: Finding) -> bool:
        """Tell whether the search has shown all these differences, as it does for a race within one instance."""
        asked = [other for other in (*self.real.findings, *self.real.to_review) if not other.is_unasked]
        shown = {(part.name, part.entry) for other in asked for part in other.parts}
        return all((part.name, part.entry) in shown for part in finding.parts)

    def hand_over(self) -> None:
        """Give the real result the cases and the notes. Problems and gaps become sentences on what was not tried."""
        real = self.real
        real.cases += [replace(case, problem="", is_unasked=True) for case in self.cases if case.trials]
        real.masks = sorted({*real.masks, *self.masks})
        real.note(*self.notes)
        real.note_untried(*self.untried)
        real.note_untried(*(f"all of {case_line(case)}" for case in self.cases if case.problem))
        real.note_untried(*(with_flags(gap) for gap in self.gaps if gap not in real.gaps))


def _for_review(finding: Finding, declaration: str) -> Finding:
    guess = Guess(f"app.toml lacks {declaration}", is_general=False)
    return replace(
        finding,
        parts=[replace(part, guess=guess) for part in finding.parts],
        hint=f"If production does this, make it fail with this line in app.toml: {declaration}",
        is_unasked=True,
    )


class UnaskedSearch:
    """The second search, which takes the cases that have a `declaration`.

    shared: the objects of the first search, but with the result of this one
    """

    def __init__(self, shared: Shared, cases: Sequence[Case]) -> None:
        self._result = UnaskedResult.of(shared.result, cases)
        self.shared = replace(shared, team=Alone(), result=self._result)
        self.rehearsals = {
            case.title: RehearsalSource(self.shared, case) for case in cases if isinstance(case, Rehearsal)
        }
        self.races = [
            CaseSource(self.shared, case, number) for number, case in enumerate(cases) if case.actions
        ]
        self.has_begun = False
        self._sources: list[RehearsalSource | CaseSource] = [*self.rehearsals.values(), *self.races]
        self._why_unfinished = NOT_REACHED

    def run(self) -> None:
        """Try the cases in the time that the first search has left."""
        progress = self.shared.progress
        self.has_begun = True
        try:
            with progress.limits.resumed():
                TrialSearch(self._sources, self._result.seed, progress).run()
        except (Stopped, ClusterError, NoEffect, PlanError) as error:
            self._why_unfinished = with_flags(str(error).partition("\n")[0])

    def close(self) -> None:
        """Tell the real result what was tried and what was not."""
        unfinished = [source.case for source in self._sources if source.due() is not None]
        for declaration in dict.fromkeys(case.declaration for case in unfinished):
            first, *others = (case.title for case in unfinished if case.declaration == declaration)
            titles = f"'{first}' and {count(len(others), 'more case')}" if others else f"'{first}'"
            self._result.note_untried(
                f"all of {titles}: {self._why_unfinished}; to try that first, set {declaration}"
            )

        if self.has_begun:
            for race in self.races:
                race.close_dismissed()
            for source in self._sources:
                source.close()
        self._result.hand_over()
