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

_MAX_ROWS = 20


def rows_of(found: Iterable[Difference]) -> list[Row]:
    """Return the rows of the first differences, and of each later one that is of another kind or table."""
    rows: list[Row] = []
    sentences = set()
    for difference in found:
        sentence = str(difference)
        if len(rows) < _MAX_ROWS or sentence not in sentences:
            rows.append(Row(sentence, *difference.rows()))
        sentences.add(sentence)
    return rows


def leading(match: Match, labels: Iterable[str]) -> list[Difference]:
    """Return the differences that describe a trial, with the likely cause first.

    labels: the statements of the trial. A table that an earlier one names comes first, as a parent does
    """
    words_of_labels = dict.fromkeys(re.findall(r"\w+", " ".join(labels)))
    first_mentions = {word: index for index, word in enumerate(words_of_labels)}

    def order(difference: Difference) -> tuple[bool, int]:
        table_without_schema = difference.table.rpartition(".")[2]
        return not difference.is_surplus, first_mentions.get(table_without_schema, len(first_mentions))

    return sorted(match.suspects or match.differences, key=order)


def clause(found: Iterable[Difference]) -> str:
    """Describe the differences in a short phrase, such as "`charges` has the row twice"."""
    first_of_table: dict[str, Difference] = {}
    for difference in found:
        first_of_table.setdefault(difference.table, difference)

    texts = [str(difference) for difference in first_of_table.values()]
    if len(texts) <= 2:
        return " and ".join(texts)
    return f"{texts[0]}, {texts[1]}, and {len(texts) - 2} more differ"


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
    """Return a finding with all the differences of `match`.

    first:   the differences that name it
    replies: those of a race
    """
    tables = list(dict.fromkeys(difference.table for difference in first))
    finding = Finding(rule, case.name, sentence, tables, kind)

    has_failed_reply = any(reply.answer is not Answer.SUCCESS for reply in replies)
    after_failure = rule in (Rule.ATOMIC, Rule.REFUSED) or has_failed_reply
    finding.parts = []
    for (table, effect, columns), group in _grouped([*first, *match.differences]).items():
        example = group[0]
        guess = None if example in match.doubted else match.differences[example]
        part = Part(
            finding.name_in(table),
            f"{hide_for_name(table)}:{effect}",
            hide(str(example)),
            columns,
            guess,
            tuple(rows_of(group)),
            evidence=_evidence(group, after_failure=after_failure),
        )
        finding.parts.append(part)

    # Each part shows its first row, however many there are.
    first_rows = [part.rows[0] for part in finding.parts]
    further_rows = [row for part in finding.parts for row in part.rows[1:]]
    finding.rows = first_rows + further_rows[:_MAX_ROWS]
    finding.aliases = aliases(finding, case)
    return finding


def _grouped(found: Iterable[Difference]) -> dict[tuple[str, str, tuple[str, ...]], list[Difference]]:
    """Group differences by their table, their effect and their columns, as a baseline does."""
    groups = defaultdict(list)
    for difference in dict.fromkeys(found):
        # The route of a call to a stub counts as its first column.
        columns = tuple(filter(None, [call_of(difference.fact), *difference.baseline_columns]))
        groups[difference.table, difference.effect, columns].append(difference)
    return groups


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
    names_of_actions = [(action.name, *action.former_names) for action in case.actions]
    subjects = set()
    for names in product(*names_of_actions):
        subjects.add("+".join(names))
        subjects.add("+".join(reversed(names)))
    return [
        ":".join(filter(None, (finding.rule, subject, table, finding.kind)))
        for subject, table in product(sorted(subjects), finding.tables or [""])
    ]
