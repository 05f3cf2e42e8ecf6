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
    gaps = [*(case_line(case) for case in result.cases if case.problem), *result.gaps]
    return SearchResult(
        f"crosswind explore {result.scenario}", result.validity, *verdict(result), result.complete, result.seed,
        result.seconds, str(result.report or ""), list(_listed(result)), gaps,
    )  # fmt: skip


def by_status(result: Judgement) -> dict[Literal["new", "review", "known"], list[list[Finding]]]:
    """Return the findings that fail, those to review and the known ones, each grouped by their cause."""
    new = result.new_findings
    rest = [it for it in (*result.findings, *result.to_review) if it not in new]
    return {
        "new": by_cause(new, result.first_trial),
        "review": by_cause((it for it in rest if not it.is_known), result.first_trial),
        "known": by_cause((it for it in rest if it.is_known), result.first_trial),
    }


def _listed(result: Judgement) -> Iterator[Listed]:
    for status, groups in by_status(result).items():
        for first, *others in groups:
            for it in (first, *others):
                trial = result.first_trial(it)
                excerpt = excerpt_of(trial)
                (remedy, blamed) = cause_of(trial)
                places = list(dict.fromkeys(each.place for each in (*blamed, *excerpt) if each.place))
                text = finding_lines([it, *others] if it is first else [it], result.first_trial)
                yield Listed(
                    it.name,
                    status,
                    it.sentence,
                    first.name,
                    text,
                    it.command,
                    remedy,
                    places,
                    excerpt,
                    it.differences,
                )
