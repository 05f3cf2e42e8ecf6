"""Gives the result what it must know of a case to rank its findings, and to find them in an older baseline."""

from __future__ import annotations

from collections.abc import Iterable

from crosswind.harness.explore.judgement import words
from crosswind.harness.explore.judgement.actions import Case
from crosswind.harness.explore.state import Fact
from crosswind.reports.exploration.judgement import Judgement
from crosswind.reports.exploration.result import Message


def note_case(result: Judgement, case: Case, messages: Iterable[Message], work: Iterable[Fact]) -> None:
    """Note a case before its first trial is added. messages, work: those of its runs without faults"""
    statements = {message.statement or message.label for message in messages if not message.routine}
    result.table_use.learn(statements | case.recorded_statements)

    lasting_work = [fact for fact in work if fact.kind != "touch" and not fact.change.expires]
    tables = {fact.table for fact in lasting_work if not words.is_bookkeeping(fact)}
    result.table_use.note_work(case.name, tables - case.sessions)

    previous_name = "+".join(action.previous_name or action.name for action in case.actions)
    if previous_name != case.name:
        result.renamed_cases[case.title] = (case.name, previous_name)
