"""The questions that a run of a user's Raft has left open, and what would decide them."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec import Struct

from crosswind.checkers.raft.messages.verdicts import OPEN_QUESTIONS, OpenQuestion
from crosswind.checkers.runs.replicas import why_not_compared
from crosswind.checkers.runs.stale_reads import may_be_stale
from crosswind.reports.raft.lessons import is_users_raft
from crosswind.reports.stored.record import Run
from crosswind.reports.terminal.overrun import overrun
from crosswind.reports.terminal.rate import shortfall
from crosswind.reports.words import visible

_SAME_STATES = "the replicas had the same state"


class Undecided(Struct, frozen=True):
    """A question without an answer. remedy: what to change, usually one line of the class; "" if nothing helps"""

    question: str
    reason: str
    remedy: str = ""


def undecided_in(run: Run) -> tuple[Undecided, ...]:
    if not is_users_raft(run.history):
        return ()
    of_messages = [
        Undecided(question["question"], visible(question["reason"]), visible(question["remedy"]))
        for question in _open_questions(run)
    ]
    return tuple(dict.fromkeys([*of_messages, *_of_class(run)]))


def minor_warnings(run: Run) -> set[str]:
    """Return the warnings that the screen of many tests can omit: those about the load, and what is undecided."""
    facts = run.history.facts
    warnings = {shortfall(facts), overrun(facts)}
    if is_users_raft(run.history):
        warnings |= {question["warning"] for question in _open_questions(run)}
    return warnings - {""}


def _open_questions(run: Run) -> Iterator[OpenQuestion]:
    for verdict in run.verdicts or ():
        yield from verdict.evidence.get(OPEN_QUESTIONS, ())


def _of_class(run: Run) -> Iterator[Undecided]:
    history = run.history
    if "replicas" not in history.facts:
        remedy = "add `def state(self, node)`, which returns the applied index and the data"
        yield Undecided(_SAME_STATES, "the class has no method `state`", remedy)
    elif reason := why_not_compared(history):
        yield Undecided(_SAME_STATES, visible(reason))
    if may_be_stale(history):
        yield Undecided("reads were fresh", "stale reads are allowed", "write `stale_reads = False`")
    if any(verdict.evidence.get("lacks_snapshot") for verdict in run.verdicts or ()):
        remedy = "let the nodes take one every 50 entries"
        yield Undecided("a follower catches up from a snapshot", "no snapshot was seen", remedy)
