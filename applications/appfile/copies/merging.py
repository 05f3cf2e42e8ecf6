"""Adds the result of a follower's search to the leader's."""

from __future__ import annotations

from collections.abc import Collection

from crosswind.applications.results.judgement import CaseResult, Judgement
from crosswind.applications.results.result import CASES
from crosswind.checkers.verdict import Validity
from crosswind.reports.account import Account, Effect

_SEVERITY = [Effect.NONE, Effect.INCOMPLETE, Effect.UNKNOWN]


def merge(whole: Judgement, part: Judgement, titles: Collection[str], known: Collection[str]) -> None:
    """Add a follower's result. titles: its cases. known: the names of the findings that the user has accepted"""
    # The ranks of findings rest on these, so they come first.
    whole.table_use.extend(part.table_use)
    whole.renamed_cases |= part.renamed_cases
    whole.add_trials_of(part, known)
    whole.cases += part.cases
    _merge_accounts(whole.account, part.account, titles)

    whole.note(*part.notes)
    whole.masks = sorted({*whole.masks, *part.masks})
    whole.warnings += [warning for warning in part.warnings if warning not in whole.warnings]
    whole.blocking_links += [link for link in part.blocking_links if link not in whole.blocking_links]
    whole.roles = whole.roles or part.roles

    whole.finished &= part.finished
    whole.stopped = whole.stopped or part.stopped
    whole.first_round_done &= part.first_round_done
    whole.first_round_s = max(whole.first_round_s, part.first_round_s)


def _merge_accounts(whole: Account, part: Account, titles: Collection[str]) -> None:
    """Take over a follower's entries. Where both have one, as for a blind spot, the worse one counts."""
    entries = {(entry.unit, entry.case): entry for entry in whole}
    for entry in part:
        earlier = entries.get((entry.unit, entry.case))
        if entry.unit == CASES:
            is_news = entry.case in titles
        elif not earlier:
            is_news = True
        else:
            earlier_effect = earlier.effect if earlier.is_gap else Effect.NONE
            is_news = entry.is_gap and _SEVERITY.index(entry.effect) > _SEVERITY.index(earlier_effect)
        if is_news:
            whole.enter(entry)


def note_failure(whole: Judgement, titles: Collection[str], problem: str) -> None:
    """Keep a search from passing if a follower with cases has failed, since its findings may be lost."""
    sentence = f"the search on another copy of the application has failed: {problem}; try --jobs 1"
    results = {case.name: case for case in whole.cases}
    for title in titles:
        if title not in results:
            whole.cases.append(CaseResult(title, [], problem=sentence))
        elif results[title].validity is not Validity.NO:
            results[title].validity = Validity.UNKNOWN
            results[title].problem = sentence
    whole.first_round_done = False
