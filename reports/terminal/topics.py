"""Formats the last screen of a class's default tests: their table by topic, its limits, and the broken rules."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from crosswind.checkers.verdict import Validity
from crosswind.reports.repeats import ABOUT_PASS_AFTER_STALL, PASS_AFTER_STALL
from crosswind.reports.stored.record import RUNS
from crosswind.reports.terminal.passes import labelled
from crosswind.reports.terminal.text import paint
from crosswind.reports.topics import (
    NOT_RUN,
    NOT_TESTED,
    VALIDITIES,
    BrokenRule,
    Outcome,
    by_question,
    by_rule,
    by_topic,
    not_tested,
)
from crosswind.reports.words import visible

_TOPIC_WIDTH = 13
_MIN_ENDING_WIDTH = 9
_ABOUT_VACUOUS = "A VACUOUS test could not show its bug. Fix any broken rule, and then try it alone, with -k."


def topic_lines(outcomes: Sequence[Outcome], width: int, *, colour: bool = False) -> list[str]:
    """Return the table. Tests that did not run are only counted."""
    ended = [outcome for outcome in outcomes if outcome.ending != NOT_RUN]
    ending_width = max([_MIN_ENDING_WIDTH, *(len(outcome.ending) + 2 for outcome in ended)])
    lines = []
    last_topic = None
    for row in by_topic(ended):
        topic = "" if row.topic == last_topic else row.topic
        last_topic = row.topic
        text = f"{_names(row.tests)}: {row.reason}" if row.reason else _names(row.tests)
        first, *rest = labelled(f"{topic:<{_TOPIC_WIDTH}}{row.ending:<{ending_width}}", text, width)
        if row.ending in VALIDITIES:
            first = first.replace(row.ending, paint(row.ending, VALIDITIES[row.ending], colour=colour), 1)
        lines += [first, *rest]
    if len(ended) < len(outcomes):
        lines.append(f"{len(outcomes) - len(ended)} of the {len(outcomes)} tests did not run.")
    for ending, meaning in (("VACUOUS", _ABOUT_VACUOUS), (PASS_AFTER_STALL, ABOUT_PASS_AFTER_STALL)):
        if any(outcome.ending == ending for outcome in ended):
            lines += labelled("", meaning, width)
    return lines


def limit_lines(outcomes: Sequence[Outcome], width: int) -> list[str]:
    """Say what was not tested, which questions stayed open, and what would change that."""
    lines = []
    if untested := not_tested(outcomes):
        lines += ["", f"{NOT_TESTED.capitalize()}:"]
    for reason, tests in untested.items():
        lines += labelled("  - ", f"{_names(tests)}: {reason}", width)

    if questions := by_question(outcomes):
        lines += ["", "Undecided:"]
    for question in questions:
        lines += labelled("  - ", str(question), width)
        lines += labelled("    to decide it: ", question.remedy, width)
    return lines


def rule_lines(
    outcomes: Sequence[Outcome], width: int, *, runs: Path = RUNS, colour: bool = False
) -> list[str]:
    """Return a paragraph for each broken rule. runs: the folder of the runs"""
    lines = []
    for broken in by_rule(outcomes):
        first, *rest = labelled("FAIL  ", broken.rule, width)
        lines += ["", first.replace("FAIL", paint("FAIL", Validity.NO, colour=colour), 1), *rest]
        lines += _details(broken, runs, width)
    return lines


def _details(broken: BrokenRule, runs: Path, width: int) -> list[str]:
    example = broken.example
    test = broken.tests[0]
    lines = list(example.lines)
    lines += labelled("clients saw: ", ", ".join(broken.clients_saw), width)
    lines += labelled("shown by: ", _names(broken.tests), width)
    lines += labelled("may follow from: ", example.follows, width)
    if test.run:
        lines.append(visible(f"report: {runs / test.run / 'report.html'}"))
    if not example.follows:
        # A wrapped command could not be pasted.
        lines.append(visible(test.command))
    return lines


def _names(tests: Sequence[Outcome]) -> str:
    return ", ".join(test.name for test in tests)
