"""Gives the result what it must know of a case to rank its findings, and to find them in an older baseline."""

from __future__ import annotations

from collections.abc import Iterable

from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.comparing import words
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.results.result import Message
from crosswind.applications.stores import Fact


def note_case(result: Judgement, case: Case, messages: Iterable[Message], work: Iterable[Fact]) -> None:
    """Note a case before its first trial is added. messages, work: those of one action, alone and without faults"""
    statements = [message.statement or message.label for message in messages if not message.routine]
    result.table_use.learn({*statements, *(statement for _, statement in case.recorded_statements)})
    result.table_use.note_checks(case.name, statements)
    for route, statement in case.recorded_statements:
        result.table_use.note_writer(route, [statement])
    # In a race of two different commands, these statements may be those of either.
    if not case.recorded_statements and len({action.name for action in case.actions}) == 1:
        result.table_use.note_writer(case.actions[0].name, statements)

    lasting_work = [fact for fact in work if fact.kind != "touch" and not fact.change.expires]
    tables = {fact.table for fact in lasting_work if not words.is_bookkeeping(fact)}
    result.table_use.note_work(case.name, tables - case.sessions)

    previous_name = "+".join(action.previous_name or action.name for action in case.actions)
    if previous_name != case.name:
        result.renamed_cases[case.title] = (case.name, previous_name)
