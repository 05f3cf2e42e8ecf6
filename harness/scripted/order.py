"""The order of the steps of several actors, and its short form, such as "A:2 B:5 A:3"."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from itertools import groupby

RACE = "race"
# Joins an order and the fault within it.
WITH = "; with "
# A turn is an actor's name, and may end in one of these marks.
# The reply to the step is slow, so it is a later step of its own.
SLOW = "~"
# The actor goes on for as long as it polls.
TO_ITS_END = "*"
# The step is released at once with the next one.
AT_ONCE = "&"
# The function only starts, and its first request is a later step.
STARTS = "^"
# What the step makes a server push is slow.
SLOW_PUSH = ">"
# The job that the step adds stays in its queue.
QUEUED = "<"
MARKS = SLOW, TO_ITS_END, AT_ONCE, STARTS, SLOW_PUSH, QUEUED
# The delay of SLOW_PUSH or QUEUED ends with a step of an actor that has this prefix, such as "to-worker".
TO = "to-"
# How often an order with AT_ONCE is run to repeat a failure, since the server decides whether the steps overlap.
REPLAYS = 300


@dataclass(slots=True)
class RaceStep:
    """One step of an actor in a race. A step is usually one request.

    If `link` is empty, the step is not a request. It only records that the actor continued to run.

    is_switch: whether another actor was stopped so that this step could run
    waited:    whether the request waited in the server, for example for a lock
    is_wake:   whether the step only marks the end of a wait in the server
    is_slow:   whether the step is the arrival of a slow reply
    at_once:   whether the step was released together with the next step
    has_job:   whether the actor is a worker that a server has woken for a job (as opposed to an idle worker that polls)
    delays:    SLOW_PUSH or QUEUED, if the step has that mark. is_push: whether the step ends such a delay
    is_repeated_poll: whether the step continues a turn with the mark TO_ITS_END

    The step counts in an order such as "A:2 B:5" do not include steps with `is_wake` or `is_repeated_poll`.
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
    is_repeated_poll: bool = False

    def __str__(self) -> str:
        text = self.label
        if self.outcome:
            text += f" -> {self.outcome}"
        if self.delays == SLOW_PUSH:
            text += " (what it pushes is slow)"
        elif self.delays == QUEUED:
            text += " (its job stays queued)"
        if self.waited:
            text += " (waits)"
        if self.at_once:
            text += " (at once with the next)"
        return text


def split_turn(turn: str) -> tuple[str, str]:
    """Split a turn such as "A~" into the actor's name and the trailing mark, which may be empty."""
    return (turn[:-1], turn[-1]) if turn.endswith(MARKS) else (turn, "")


def spell_order(actors: Iterable[str]) -> str:
    """Format a sequence of turns in the short form, such as "A:2 B:5". In "A:2~", "~" marks A's second step."""
    runs: list[tuple[str, int, str]] = []
    for actor, mark in map(split_turn, actors):
        if runs:
            last_actor, count, last_mark = runs[-1]
            # A mark ends a run of turns.
            if last_actor == actor and not last_mark:
                runs[-1] = actor, count + 1, mark
                continue
        runs.append((actor, 1, mark))
    return " ".join(f"{actor}:{count}{mark}" for actor, count, mark in runs)


def parse_order(text: str) -> list[str]:
    """Parse the short form that `spell_order` returns. Raises ValueError."""
    matches = [re.fullmatch(r"([A-Za-z][\w-]*):([1-9]\d{0,3})([~*&^><]?)", run) for run in str(text).split()]
    if not isinstance(text, str) or not all(matches):
        raise ValueError(
            f'{text!r:.80} is not a valid order; expected actors and their steps, such as "A:2 B:5 A:3"'
        )
    turns = []
    for match in filter(None, matches):
        actor, count, mark = match.groups()
        turns += [actor] * (int(count) - 1)
        turns.append(actor + mark)
    return turns


def overlaps(steps: Sequence[RaceStep]) -> bool:
    """Return whether an actor took a step between two steps of another actor, or at the same time as one.

    Idle polls of a background worker are ignored, with one exception: a worker overlaps another one if it sent the same
    request while that worker was still at work, for example to ask for the same job.
    """
    # Steps that were released together overlap, and so does a delayed push or job with the steps that overtook it.
    if any(step.at_once or step.is_push for step in steps):
        return True

    # The steps that do work: all requests of the test's functions, whose names have one letter, and the requests of
    # workers that are not idle. A step without a `link` is not a request.
    work = [
        (index, step)
        for index, step in enumerate(steps)
        if step.link and (len(step.actor) == 1 or not _is_idle(step))
    ]
    last_work_at = {step.actor: index for index, step in work}
    # A turn is a series of consecutive steps of one actor. A start or a slow reply does not count as a step here.
    moves = (
        step for step in steps if step.actor in last_work_at and not (step.is_slow or step.label == "starts")
    )
    turns = [actor for actor, _ in groupby(move.actor for move in moves)]
    if len(turns) > len(last_work_at):
        # There are more turns than actors, so some actor was interrupted by another one and continued later.
        return True

    # Look for an actor that sent the same request while another was still at work.
    for index, step in work:
        for other in steps[index : last_work_at[step.actor]]:
            if other.actor != step.actor and (other.link, other.label) == (step.link, step.label):
                return True
    return False


def is_serial(steps: Sequence[RaceStep]) -> bool:
    """Return whether the actors ran one after another, and none of them is a background worker.

    An order with a background worker is never serial, since the worker's steps could have come at other times.
    """
    return all(len(step.actor) == 1 for step in steps) and not overlaps(steps)


def _is_idle(step: RaceStep) -> bool:
    found_nothing = step.outcome in ("empty", "0") or step.label in ("COMMIT of nothing", "ROLLBACK")
    return found_nothing and not step.has_job
