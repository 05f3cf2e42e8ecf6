"""Groups the findings that one change of the code would mend. This only orders them: each keeps its name."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from crosswind.applications.results.excerpt import rejected_write
from crosswind.applications.results.finding import Finding, Rule
from crosswind.applications.results.rank import Harm, Rank, Ranking
from crosswind.applications.results.remedies import RETRY, cause_of, places_to_change
from crosswind.applications.results.result import Trial
from crosswind.reports.statement import Frame


@dataclass(frozen=True, slots=True)
class Cause:
    """Findings with one cause, the worst first. `ranking` and `trial` are those of the first."""

    findings: list[Finding]
    ranking: Ranking
    trial: Trial

    @property
    def first(self) -> Finding:
        return self.findings[0]

    @property
    def rank(self) -> Rank:
        return self.ranking.rank

    @property
    def reason(self) -> str:
        """Return why it has its rank, as a clause that can follow "because"."""
        rejected = rejected_write(self.trial)
        if rejected and self.ranking.harm is Harm.ERROR_REPLY:
            return f"a constraint of `{rejected.table}` stopped the write, so the data is right"
        return self.ranking.reason

    @property
    def place(self) -> Frame | None:
        """Return the line to look at first."""
        return next(iter(places_to_change(self.trial)), None)


def by_cause(
    findings: Iterable[Finding], trial_of: Callable[[Finding], Trial], rank: Callable[[Finding], Ranking]
) -> list[Cause]:
    """Return the causes of findings, the worst first. A finding joins the first cause that has one of its traits."""
    ranked = sorted(((rank(finding), finding) for finding in findings), key=lambda pair: pair[0].order)
    causes: list[tuple[set[object], Cause]] = []
    for ranking, finding in ranked:
        trial = trial_of(finding)
        traits = _traits(finding, ranking, trial)
        # Only the traits of a cause's first finding count, so that no chain of likenesses joins two bugs.
        if cause := next((cause for first_traits, cause in causes if first_traits & traits), None):
            cause.findings.append(finding)
        else:
            causes.append((traits, Cause([finding], ranking, trial)))
    return [cause for _, cause in causes]


def _traits(finding: Finding, ranking: Ranking, trial: Trial) -> set[object]:
    """Return what a finding has in common with the others of its cause."""
    traits = _traits_of_statements(trial)
    if ranking.is_history and ranking.part.evidence:
        traits.add(("history", ranking.part.evidence.table))
    if ranking.harm is Harm.ERROR_REPLY and (rejected := rejected_write(trial)):
        traits.add(("rejected", rejected.text, rejected.outcome))
    # A request that is not atomic leaves other tables wrong at each of its steps.
    if finding.rule in (Rule.ATOMIC, Rule.REFUSED) and trial.point:
        traits.add(("not atomic", finding.subject))
    return traits


def _traits_of_statements(trial: Trial) -> set[object]:
    """Return a retried statement and the line that sent it, or else the line of a stale read or of another pattern."""
    remedy, statements = cause_of(trial)
    if not remedy:
        return set()
    last = statements[-1]
    if remedy == RETRY:
        user_frames = [frame for frame in last.stack if frame.is_own]
        return {(last.target, last.text), *user_frames[:1]}
    is_race = bool(trial.steps)
    if last.place:
        # A shared function may read for many requests. Such a read is one cause only if it leads to the same table.
        # A fault at one statement can expose different bugs of its callers, and their remedies tell them apart.
        return {("race" if is_race else remedy, last.text, last.place, statements[0].table)}
    # Without lines, a race has the same cause if both its read and its write are the same.
    return {tuple(statement.text for statement in statements)} if is_race and statements[1:] else set()
