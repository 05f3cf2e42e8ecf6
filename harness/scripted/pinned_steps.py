"""Compares the steps of an `in_order` block with those of the finding that it repeats.

An order only counts steps. If another request takes a turn, the same order interleaves the actors in another way.
"""

from __future__ import annotations

import json
from collections.abc import Sequence

from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.order import RaceStep
from crosswind.harness.scripted.schedule import Trace

_LINE_WIDTH = 90


def step_names(steps: Sequence[RaceStep]) -> list[str]:
    """Return the names of the steps that an order decides, such as "A -> db: SELECT coupons".

    A name has no outcome, because a fix often changes only that.
    """
    names = []
    is_second_of_pair = False
    for step in steps:
        if step.is_wake or step.is_repeated_poll:
            continue
        _, arrow, server = step.link.partition(" -> ")
        names.append(f"{step.actor}{arrow}{server}: {step.label}")
        if is_second_of_pair:
            break  # The server decides which of two steps at once wins, and so what follows them.
        is_second_of_pair = step.at_once
    return names


def as_source(names: Sequence[str]) -> list[str]:
    """Return lines of Python that assign the names to `steps`."""
    lines: list[str] = []
    for name in names:
        item = f"{json.dumps(name, ensure_ascii=False)},"
        if lines and len(lines[-1]) + len(item) < _LINE_WIDTH:
            lines[-1] += f" {item}"
        else:
            lines.append(f"    {item}")
    return ["steps = [", *lines, "]"]


def check_names(names: object) -> None:
    """Raise PlanError unless the argument `steps` is a list of names."""
    if not (isinstance(names, (list, tuple)) and names and all(isinstance(name, str) for name in names)):
        raise PlanError(f'steps is {names!r:.80}; expected a list such as ["A -> db: GET", "B -> db: SET"]')


def deviation(expected: Sequence[str], trace: Trace) -> str | None:
    """Return how a run has left the expected steps, and what to do. Return None if it has tested them.

    Further steps may follow the expected ones, since the failure may have cut the finding short.
    """
    actual = step_names(trace.steps)
    for index, name in enumerate(expected):
        if index < len(actual) and actual[index] == name:
            continue
        actor = name.partition(" ")[0].removesuffix(":")
        if (index, actor) in trace.locked_out:
            return None  # The run was that of the finding up to here, and the database forbids the rest.
        what_happened = f"was `{actual[index]}`" if index < len(actual) else "never came"
        lines = [
            f"step {index + 1} {what_happened}, but the finding had `{name}`. So the bug may still be there.",
            "If you have not changed these requests, a timer may have taken a turn; turn it off in the test.",
            'If your fix has changed them, check it with crosswind.explore(…, "race").',
            "When that finds no failure, give this test the new steps:",
            *as_source(actual),
        ]
        return "\n".join(lines)
    return None
