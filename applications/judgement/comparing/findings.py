"""Turns the differences of a trial into a finding, with its names and its rows."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable
from itertools import product

from crosswind.applications.judgement.actions import Answer, Case, Reply
from crosswind.applications.judgement.comparing import words
from crosswind.applications.judgement.comparing.comparison import Match, call_of
from crosswind.applications.results.finding import Evidence, Finding, Part, Row, Rule
from crosswind.applications.stores import Difference
from crosswind.reports.secrets import hide, hide_for_name

_MOST_ROWS = 20


def rows_of(found: Iterable[Difference]) -> list[Row]:
    """Return the rows of the first differences, and of each later one that is of another kind or table."""
    rows: list[Row] = []
    sentences = set()
    for difference in found:
        sentence = str(difference)
        if len(rows) < _MOST_ROWS or sentence not in sentences:
            rows.append(Row(sentence, *difference.rows()))
        sentences.add(sentence)
    return rows


def leading(match: Match, labels: Iterable[str]) -> list[Difference]:
    """Return the differences that describe a trial, with the likely cause first.

    labels: the statements of the trial. A table that an earlier one names comes first, as a parent does
    """
    names = dict.fromkeys(re.findall(r"\w+", " ".join(labels)))
    places = {name: at for at, name in enumerate(names)}
    return sorted(
        match.suspects or match.differences,
        key=lambda it: (not it.is_surplus, places.get(it.table.rpartition(".")[2], len(places))),
    )


def clause(found: Iterable[Difference]) -> str:
    """Describe the differences in a short phrase, such as "`charges` has the row twice"."""
    firsts: dict[str, Difference] = {}
    for it in found:
        firsts.setdefault(it.table, it)
    texts = [*map(str, firsts.values())]
    return f"{texts[0]}, {texts[1]}, and {len(texts) - 2} more differ" if texts[2:] else " and ".join(texts)


def finding_of(
    rule: Rule,
    case: Case,
    sentence: str,
    match: Match,
    first: list[Difference],
    kind: str = "",
    *,
    replies: Iterable[Reply] = (),
) -> Finding:
    """Return a finding with all the differences of `match`. first: those that name it. replies: those of a race"""
    has_failed = rule in (Rule.ATOMIC, Rule.REFUSED) or any(
        reply.answer is not Answer.SUCCESS for reply in replies
    )
    groups: dict[tuple[str, str, tuple[str, ...]], list[Difference]] = defaultdict(list)
    for it in dict.fromkeys([*first, *match.differences]):
        columns = filter(None, [call_of(it.fact), *it.baseline_columns])
        groups[it.table, it.effect, tuple(columns)].append(it)
    finding = Finding(rule, case.name, sentence, [*dict.fromkeys(it.table for it in first)], kind)
    finding.parts = [
        Part(
            finding.name_in(table),
            f"{hide_for_name(table)}:{effect}",
            hide(str(some[0])),
            columns,
            None if some[0] in match.doubted else match.differences[some[0]],
            tuple(rows_of(some)),
            evidence=_evidence(some, after_failure=has_failed),
        )
        for (table, effect, columns), some in groups.items()
    ]
    finding.rows = [it.rows[0] for it in finding.parts]
    finding.rows += [row for it in finding.parts for row in it.rows[1:]][:_MOST_ROWS]
    finding.aliases = aliases(finding, case)
    return finding


def _evidence(differences: list[Difference], *, after_failure: bool) -> Evidence:
    """Return the evidence of differences that have one table and one effect."""
    first = differences[0]
    return Evidence(
        table=first.table,
        store=first.fact.change.store,
        after_failure=after_failure,
        only_new_rows=all(difference.got and difference.got.kind == "insert" for difference in differences),
        has_amount=any(words.has_amount(difference.fact) for difference in differences),
        effect=first.effect,
        only_whole_rows=all(difference.fact.kind == "insert" for difference in differences),
        is_named_like_history=words.is_named_like_history(first.table),
    )


def aliases(finding: Finding, case: Case) -> list[str]:
    """Return the names of a finding under all names that its actions have had, in either order."""
    spellings = product(*((it.name, *it.former_names) for it in case.actions))
    subjects = sorted({"+".join(names) for it in spellings for names in (it, it[::-1])})
    return [
        ":".join(filter(None, (finding.rule, subject, table, finding.kind)))
        for subject, table in product(subjects, finding.tables or [""])
    ]
