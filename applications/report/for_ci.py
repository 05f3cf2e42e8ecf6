"""What an exploration tells CI."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from crosswind.applications.report.finding_text import finding_lines
from crosswind.applications.report.judgement_text import case_line
from crosswind.applications.results.causes import Cause
from crosswind.applications.results.excerpt import excerpt_of
from crosswind.applications.results.judgement import Judgement, verdict
from crosswind.applications.results.remedies import cause_of, places_to_change
from crosswind.reports.ci import Listed, SearchResult


def for_ci(result: Judgement) -> SearchResult:
    """Convert an exploration's result to the form from which the files for CI are written."""
    gaps = [*(case_line(case) for case in result.cases if case.problem), *result.gaps]
    verdict_word, headline = verdict(result)
    return SearchResult(
        title=f"crosswind explore {result.scenario}",
        validity=result.validity,
        verdict=verdict_word,
        headline=headline,
        complete=result.complete,
        seed=result.seed,
        seconds=result.seconds,
        report=str(result.report or ""),
        findings=list(_listed(result)),
        gaps=gaps,
    )


def by_status(result: Judgement) -> dict[Literal["new", "review", "known"], list[Cause]]:
    """Return the causes of the findings that fail, of those to review and of the known ones, each with the worst first.

    Findings below --fail-on are to review.
    """
    known_findings = [finding for finding in (*result.findings, *result.to_review) if finding.is_known]
    to_review = [finding for finding in result.new_to_review if finding.is_unasked or not result.accepted]
    return {
        "new": result.causes(result.new_findings),
        "review": result.causes(result.below_fail_on) + result.causes(to_review),
        "known": result.causes(known_findings),
    }


def _listed(result: Judgement) -> Iterator[Listed]:
    """Yield each finding in the form for CI. The text of a cause's first finding covers the whole cause."""
    for status, causes in by_status(result).items():
        for cause in causes:
            for finding in cause.findings:
                [alone] = result.causes([finding])
                remedy, _ = cause_of(alone.trial)
                yield Listed(
                    name=finding.name,
                    status=status,
                    message=finding.sentence,
                    cause=cause.first.name,
                    text=finding_lines(cause if finding is cause.first else alone, result.first_trial),
                    command=finding.command,
                    remedy=remedy,
                    places=places_to_change(alone.trial),
                    statements=excerpt_of(alone.trial),
                    differences=finding.differences,
                    rank=alone.rank.value,
                    reason=alone.reason,
                )
