"""What an exploration tells CI."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Literal

from crosswind.reports.ci import Listed, SearchResult
from crosswind.reports.exploration.excerpt import cause_of, excerpt_of
from crosswind.reports.exploration.finding import Finding
from crosswind.reports.exploration.finding_text import by_cause, finding_lines
from crosswind.reports.exploration.judgement import Judgement, case_line, verdict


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


def by_status(result: Judgement) -> dict[Literal["new", "review", "known"], list[list[Finding]]]:
    """Return the findings that fail, those to review and the known ones, each grouped by their cause."""
    new_findings = result.new_findings
    other_findings = [
        finding for finding in (*result.findings, *result.to_review) if finding not in new_findings
    ]
    return {
        "new": by_cause(new_findings, result.first_trial),
        "review": by_cause(
            (finding for finding in other_findings if not finding.is_known), result.first_trial
        ),
        "known": by_cause((finding for finding in other_findings if finding.is_known), result.first_trial),
    }


def _listed(result: Judgement) -> Iterator[Listed]:
    """Yield each finding in the form for CI. The text of a group's first finding covers the whole group."""
    for status, groups in by_status(result).items():
        for group in groups:
            first = group[0]
            for finding in group:
                trial = result.first_trial(finding)
                excerpt = excerpt_of(trial)
                remedy, statements_to_change = cause_of(trial)
                frames = [
                    statement.place for statement in (*statements_to_change, *excerpt) if statement.place
                ]
                yield Listed(
                    name=finding.name,
                    status=status,
                    message=finding.sentence,
                    cause=first.name,
                    text=finding_lines(group if finding is first else [finding], result.first_trial),
                    command=finding.command,
                    remedy=remedy,
                    places=list(dict.fromkeys(frames)),
                    statements=excerpt,
                    differences=finding.differences,
                )
