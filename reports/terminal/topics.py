"""Formats the last screen of a class's default tests: their table by topic, and the broken rules."""

from __future__ import annotations

import textwrap
from collections.abc import Sequence

from crosswind.reports.terminal.passes import MIN_WIDTH
from crosswind.reports.terminal.text import paint
from crosswind.reports.topics import NOT_RUN, VALIDITIES, Outcome, by_rule, by_topic
from crosswind.reports.words import visible

_TOPIC_WIDTH = 13
_ABOUT_VACUOUS = "A VACUOUS test could not show its bug. Fix any broken rule, and then try it alone, with -k."


def topic_lines(outcomes: Sequence[Outcome], width: int, *, colour: bool = False) -> list[str]:
    """Return the table. Tests that did not run are only counted."""
    ended = [outcome for outcome in outcomes if outcome.ending != NOT_RUN]
    ending_width = max((len(outcome.ending) for outcome in ended), default=0) + 2
    lines = []
    last_topic = None
    for row in by_topic(ended):
        topic = "" if row.topic == last_topic else row.topic
        last_topic = row.topic
        text = f"{_names(row.tests)}: {row.reason}" if row.reason else _names(row.tests)
        first, *rest = _labelled(f"{topic:<{_TOPIC_WIDTH}}{row.ending:<{ending_width}}", text, width)
        if row.ending in VALIDITIES:
            first = first.replace(row.ending, paint(row.ending, VALIDITIES[row.ending], colour=colour), 1)
        lines += [first, *rest]
    if len(ended) < len(outcomes):
        lines.append(f"{len(outcomes) - len(ended)} of the {len(outcomes)} tests did not run.")
    if any(outcome.ending == "VACUOUS" for outcome in ended):
        lines += _labelled("", _ABOUT_VACUOUS, width)
    return lines


def rule_lines(outcomes: Sequence[Outcome], width: int) -> list[str]:
    """Return a paragraph for each broken rule."""
    lines = []
    for number, broken in enumerate(by_rule(outcomes), 1):
        lines += ["", *_labelled(f"{number}. Broken: ", broken.rule, width)]
        lines += _labelled("   shown by: ", _names(broken.tests), width)
        lines += _labelled("   clients saw: ", ", ".join(broken.clients_saw), width)
        # A wrapped command could not be pasted.
        lines.append(f"   {visible(broken.tests[0].command)}")
    return lines


def _names(tests: Sequence[Outcome]) -> str:
    return ", ".join(test.name for test in tests)


def _labelled(label: str, text: str, width: int) -> list[str]:
    return textwrap.wrap(
        visible(text),
        max(width, MIN_WIDTH),
        initial_indent=label,
        subsequent_indent=" " * len(label),
        break_on_hyphens=False,
    )
