"""Plays one script, and collects what it has shown."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from crosswind.applications.judgement import experiments as do
from crosswind.applications.judgement.actions import Action, Answer, Case, Reply
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.learning.recovery import end_timers
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import Steps, TrialBegins
from crosswind.applications.judgement.model.waits import FIRST_QUIET_S, WORKER_QUIET_S
from crosswind.applications.judgement.production.routing import on_second
from crosswind.applications.judgement.production.scripts import Event, HandOutAgain, Move, Play, Script
from crosswind.applications.results.result import Message, split_label
from crosswind.applications.stores import State
from crosswind.harness.scripted.order import RaceStep

# How long the stores must stay the same after a request whose recorded work had ended with its reply.
_PROMPT_QUIET_S = 0.05


@dataclass(slots=True)
class Played:
    """The result of a script. All states count from its start.

    states:   the state before each `Restore`, and at the end
    before_last: the state before the last move
    failures: {an event, or None for the script: why it has not done what the run needs}
    lacking:  the tables in which checked requests have not done their recorded work
    queues:   the tables in which a job has waited
    steps:    the exchanges, each with the instance that has got its request
    """

    replies: list[tuple[str, Reply]] = field(default_factory=list)
    states: list[State] = field(default_factory=list)
    before_last: State = ()
    failures: dict[Event | None, str] = field(default_factory=dict)
    lacking: set[str] = field(default_factory=set)
    queues: set[str] = field(default_factory=set)
    messages: Sequence[Message] = ()
    turns: do.TurnsReport | None = None
    seconds: float = 0.0
    job_came_again: bool = False
    steps: list[RaceStep] = field(default_factory=list)


def play(habits: Habits, script: Script, *, is_patient: bool = False, lasts_s: float = 0.0) -> Steps[Played]:
    """Play a script from its start.

    is_patient: whether each write gets time for work that no store shows, such as a message to the other instance
    lasts_s:    how long the run lasts at least, so that timers get as much time as in another run
    """
    case = Case((), script.start, credentials=script.credentials)
    if not script.restarts:
        yield from end_timers(habits, case)
    yield TrialBegins()
    reset = habits.reset(case)
    yield replace(reset, roles=habits.layout.programs) if script.restarts else reset
    return (yield from _Player(habits, is_patient=is_patient).play(script.moves, lasts_s))


def changed_tables(before: State, after: State) -> set[str]:
    def rows(state: State, table: str) -> list[object]:
        return [change for change in state if change.table == table]

    tables = {change.table for change in (*before, *after)}
    return {table for table in tables if rows(before, table) != rows(after, table)}


def wait_after(habits: Habits, action: Action, quiet_s: float) -> do.Wait:
    """Return a wait that lasts until each poll for jobs has come, and the stores have been quiet for some time."""
    case = Case((action,))
    quiet_s = habits.rules.quiet_s or max(quiet_s, habits.waits(case).quiet_s)

    def stay_s(seen: do.Observation) -> float:
        return math.inf if seen.polling and seen.polling.is_due else quiet_s

    # Under its own name, the action would seem to have had its first control, which waits longer.
    name = f"{action.name} in a rehearsal"
    return replace(habits.wait(case, stay_s, quiet_s), after=name, awaits_polls=not habits.rules.quiet_s)


class _Player:
    """One run of a script."""

    def __init__(self, habits: Habits, *, is_patient: bool) -> None:
        self._habits = habits
        self._is_patient = is_patient
        self._result = Played()
        self._state: State = ()
        self._refused: list[Play] = []
        self._job: tuple[Play, do.Job] | None = None

    def play(self, moves: Sequence[Move], lasts_s: float) -> Steps[Played]:
        result = self._result
        began_s = self._habits.now_s
        for index, move in enumerate(moves, 1):
            result.before_last = self._state
            yield from self._make(move, is_last=index == len(moves))

        # Each pass lets at least one more delivery through, if the application only insists on their order.
        for _ in range(len(self._refused)):
            refused = self._refused
            self._refused = []
            for move in refused:
                yield from self._send(move, is_last=True)

        left_s = began_s + lasts_s - self._habits.now_s
        if left_s > 0 and not result.turns:
            self._note((yield do.Watch(left_s)))
        result.states.append(self._state)
        result.seconds = self._habits.now_s - began_s
        return result

    def _note(self, seen: do.Observation) -> None:
        self._state = seen.state
        self._result.messages = seen.messages

    def _make(self, move: Move, *, is_last: bool) -> Steps[None]:
        match move:
            case Play():
                yield from self._send(move, is_last=is_last)
            case HandOutAgain():
                yield from self._hand_out_again(move)
            case do.TakeTurns():
                yield from self._take_turns(move)
            case do.Restore() | do.Restart():
                self._result.states.append(self._state)
                yield move
                self._note((yield do.Read()))

    def _send(self, move: Play, *, is_last: bool) -> Steps[None]:
        """Send a request, wait for its work, and note its reply and its exchanges."""
        event = move.event
        action = on_second(event.action) if move.on_second else event.action
        before = self._state
        sent = yield do.Enqueue(action, move.consumers) if move.consumers else do.Send(action)
        if sent.job:
            self._job = move, sent.job
            self._result.queues = {table for table, _ in sent.job.keys}
        if event.is_read and not event.work:
            self._note((yield do.Read()))
        else:
            self._note((yield wait_after(self._habits, action, self._quiet_s(move, is_last=is_last))))

        instance = "instance 2" if move.on_second else "instance 1"
        for message in self._result.messages[sent.first_message :]:
            if message.side == "reply" and not message.routine:
                label, outcome = split_label(message.label)
                link = f"{message.source} -> {message.target}"
                self._result.steps.append(RaceStep(instance, label, link, outcome, exchange=message.exchange))

        self._result.replies.append((action.name, sent.reply))
        if move.is_retried and sent.reply.answer is not Answer.SUCCESS:
            self._refused.append(move)
        if move.is_checked:
            self._check(event, sent.reply, changed_tables(before, self._state))

    def _quiet_s(self, move: Play, *, is_last: bool) -> float:
        """Return how long the stores must stay the same before the next move."""
        if move.event.is_late or move.consumers:
            return WORKER_QUIET_S
        if self._is_patient or is_last or self._habits.layout.workers:
            return FIRST_QUIET_S
        return _PROMPT_QUIET_S

    def _check(self, event: Event, reply: Reply, tables: set[str]) -> None:
        """Note a failure if a request has not answered or worked as recorded. tables: those that it has changed"""
        self._result.lacking |= event.tables - tables
        if reply.status != event.status or reply.answer is Answer.NONE:
            self._result.failures[event] = (
                f"{event} {answered(reply)} in place of {event.status or 'success'}"
            )
        elif event.tables and event.tables.isdisjoint(tables) and not event.is_read:
            self._result.failures[event] = f"{event} no longer changes the stores"

    def _hand_out_again(self, move: HandOutAgain) -> Steps[None]:
        if not self._job:
            self._result.failures[None] = "no job waited in Redis or RabbitMQ while the workers were stopped"
            return
        first, job = self._job
        seen = yield do.Requeue(job if move.has_job else None, first.consumers)
        self._result.job_came_again = seen.has_effect
        if move.has_job and not seen.has_effect:
            self._result.failures[None] = "no worker took the job a second time"
        self._note((yield wait_after(self._habits, first.event.action, WORKER_QUIET_S)))

    def _take_turns(self, move: do.TakeTurns) -> Steps[None]:
        """Run the race of a timer, and note a failure if an actor has not done its part."""
        seen = yield move
        assert seen.turns
        self._note(seen)
        self._result.turns = seen.turns
        names = [actor.name for actor in move.actors if isinstance(actor, Action)]
        self._result.replies += zip(names, seen.replies, strict=False)
        if seen.turns.problem:
            self._result.failures[None] = seen.turns.problem
        elif move.status is not None and seen.reply.status != move.status:
            self._result.failures[None] = f"{names[0]} {answered(seen.reply)} in place of {move.status}"
        elif move.must_work and not seen.state:
            self._result.failures[None] = "the timer no longer changes the stores"
