"""The order of the steps of several actors, and its short form, such as "A:2 B:5 A:3"."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import groupby

RACE = "race"
# Joins an order and the fault within it.
WITH = "; with "
# A turn is an actor's name, and may end in one of these marks. The reply to the step is slow, and so a later step of
# its own; the actor goes on for as long as it polls; the step is released at once with the next.
SLOW = "~"
TO_ITS_END = "*"
AT_ONCE = "&"
# The function only starts, and its first request is a later step; what the step makes a server push is slow; the job
# that the step adds stays in its queue. The last two end with a step of an actor such as "to-worker".
STARTS = "^"
SLOW_PUSH = ">"
QUEUED = "<"
MARKS = SLOW, TO_ITS_END, AT_ONCE, STARTS, SLOW_PUSH, QUEUED
TO = "to-"
# How often an order with AT_ONCE is run to repeat a failure, since the server decides whether the steps overlap.
REPLAYS = 300


@dataclass(slots=True)
class Step:
    """One step of an actor in a race. A step is usually one request.

    If `link` is empty, the step is not a request. It only records that the actor continued to run.

    is_switch: whether another actor was stopped so that this step could run
    waited:    whether the request waited in the server, for example for a lock
    is_wake:   whether the step only marks the end of a wait in the server
    is_slow:   whether the step is the arrival of a slow reply
    at_once:   whether the step was released together with the next step
    has_job:   whether the actor is a worker that a server has woken for a job (as opposed to an idle worker that polls)
    delays:    SLOW_PUSH or QUEUED, if the step has that mark. is_push: whether the step ends such a delay

    The step counts in an order such as "A:2 B:5" do not include steps with `is_wake`.
    """

    actor: str
    label: str
    link: str = ""
    outcome: str = ""
    is_switch: bool = False
    waited: bool = False
    is_wake: bool = False
    is_slow: bool = False
    at_once: bool = False
    has_job: bool = False
    # The number of its exchange, which differs from run to run.
    exchange: int = field(default=0, compare=False)
    delays: str = ""
    is_push: bool = False

    def __str__(self) -> str:
        outcome = f" -> {self.outcome}" if self.outcome else ""
        outcome += {SLOW_PUSH: " (what it pushes is slow)", QUEUED: " (its job stays queued)"}.get(
            self.delays, ""
        )
        return f"{self.label}{outcome}{' (waits)' * self.waited}{' (at once with the next)' * self.at_once}"


def split_turn(turn: str) -> tuple[str, str]:
    """Split a turn such as "A~" into the actor's name and the trailing mark, which may be empty."""
    return (turn[:-1], turn[-1]) if turn.endswith(MARKS) else (turn, "")


def spell_order(actors: Iterable[str]) -> str:
    """Format a sequence of turns in the short form, such as "A:2 B:5". In "A:2~", "~" marks A's second step."""
    rows: list[tuple[str, int, str]] = []
    for actor, mark in map(split_turn, actors):
        before = rows.pop()[1] if rows and rows[-1][::2] == (actor, "") else 0
        rows.append((actor, before + 1, mark))
    return " ".join(f"{actor}:{count}{mark}" for actor, count, mark in rows)


def parse_order(text: str) -> list[str]:
    """Parse the short form that `spell_order` returns. Raises ValueError."""
    rows = [re.fullmatch(r"([A-Za-z][\w-]*):([1-9]\d{0,3})([~*&^><]?)", it) for it in str(text).split()]
    if not isinstance(text, str) or not all(rows):
        raise ValueError(
            f'{text!r:.80} is not a valid order; expected actors and their steps, such as "A:2 B:5 A:3"'
        )
    return [turn for row in rows if row for turn in (*[row[1]] * (int(row[2]) - 1), row[1] + row[3])]


def overlaps(steps: Sequence[Step]) -> bool:
    """Return whether an actor took a step between two steps of another actor, or at the same time as one.

    A worker that found no work counts only if it asked for the job that another worker was working on.
    """
    work = [(at, it) for at, it in enumerate(steps) if it.link and (len(it.actor) == 1 or not _is_idle(it))]
    last = {it.actor: at for at, it in work}
    moves = (step for step in steps if step.actor in last and not (step.is_slow or step.label == "starts"))
    turns = [actor for actor, _ in groupby(move.actor for move in moves)]
    competes = any(
        it.actor != step.actor and (it.link, it.label) == (step.link, step.label)
        for at, step in work
        for it in steps[at : last[step.actor]]
    )
    return len(turns) > len(last) or competes or any(step.at_once or step.is_push for step in steps)


def is_serial(steps: Sequence[Step]) -> bool:
    """Return whether the actors ran one after another, and none of them is a background worker.

    An order with a background worker is never serial, since the worker's steps could have come at other times.
    """
    return all(len(step.actor) == 1 for step in steps) and not overlaps(steps)


def _is_idle(step: Step) -> bool:
    found_nothing = step.outcome in ("empty", "0") or step.label in ("COMMIT of nothing", "ROLLBACK")
    return found_nothing and not step.has_job
