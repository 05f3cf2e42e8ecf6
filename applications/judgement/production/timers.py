"""Finds the states in which a timer has work, and lists its races with its copy and with requests."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import permutations, product

from crosswind.applications.explore.search.queue import Round
from crosswind.applications.judgement.actions import Action, Credentials
from crosswind.applications.judgement.cases.pairs import Shape, shape_of
from crosswind.applications.judgement.experiments import FindTimers, Reset, TakeTurns, Tick
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import Steps
from crosswind.applications.judgement.production.playing import play
from crosswind.applications.judgement.production.routing import on_second
from crosswind.applications.judgement.production.scripts import (
    Agenda,
    Event,
    Reference,
    Script,
    Variation,
    words_of,
)
from crosswind.applications.stores import Snapshot

# In so many states a timer is tried in search of its work. Each takes up to two of its periods.
_MAX_STATES = 8
# An actor is paused at so many of its steps in one round.
_STEPS_PER_ROUND = 6
# How much longer than its known pauses a timer may be silent before its run counts as ended.
_SILENCE_S = 0.1


@dataclass(frozen=True, slots=True)
class _Start:
    """A recorded state, or the one that a request leaves there while the timers are held."""

    name: str
    number: int
    snapshot: Snapshot
    request: Action | None = None
    credentials: Credentials | None = None
    pause_s: float = 0.0  # the longest within a run of the other timer, if two race


def _anew(event: Event) -> _Start:
    """Return the start in which an event is sent again while the timers are held."""
    return _Start(f"after a new {event}", event.number, event.before, event.action)


def timer_races(
    habits: Habits, events: Sequence[Event], tasks: Sequence[Action], within_s: float, *, has_second: bool
) -> Steps[Agenda]:
    """List the races of all timers that fire within some time. has_second: whether requests have two instances"""
    yield Reset(events[-1].after)
    seen = yield FindTimers(within_s)
    assert seen.turns
    agenda = Agenda()
    agenda.untried.append(
        f"timers that call no store within {within_s:g} s; wait longer with timers = 30, or name them in `tasks`"
    )
    copies: dict[Tick, list[Tick]] = {}
    for tick in seen.turns.ticks:
        copies.setdefault(replace(tick, node=""), []).append(tick)
    base = TakeTurns(events[-1].after, (), seen.turns.ticks, within_s, silence_s=within_s)
    names = Counter[str]()
    timers: list[_Timer] = []
    for tick, ticks in copies.items():
        name = f"the timer of {tick.role} at {tick.label}"
        names[name] += 1
        timer = _Timer(habits, f"{name} #{names[name]}" if names[name] > 1 else name, ticks, base, events)
        if (yield from timer.survey(agenda)):
            timers.append(timer)

    for timer in timers:
        agenda.variations += timer.with_copy()
    for timer, other in permutations(timers, 2):
        agenda.variations += timer.with_timer(other)
    for timer in timers:
        agenda.variations += timer.with_requests(has_second=has_second)
        agenda.variations += timer.with_tasks(tasks)
    if agenda.variations and any(event.is_read and not event.work for event in events):
        agenda.untried.append(
            "what a GET sees in the middle of a timer's run; that needs a scenario in Python"
        )
    return agenda


class _Timer:
    """One timer of a role. ticks: its run on each instance

    Each race ends with one more run of the timer, since a timer may rightly leave a busy row for its next run.
    """

    def __init__(
        self, habits: Habits, name: str, ticks: Sequence[Tick], base: TakeTurns, events: Sequence[Event]
    ) -> None:
        self._habits = habits
        self._ticks = ticks
        self._base = base
        self._events = events
        self._name = name
        self._work: dict[_Start, Shape] = {}
        self._words = frozenset[str]()
        self._pause_s = 0.0
        self._restarts = False

    def survey(self, agenda: Agenda) -> Steps[bool]:
        """Run the timer by itself from the recorded states, and note where it has work. Return whether it runs."""
        last = self._events[-1]
        problem = yield from self._try(_Start("at the end", last.number + 1, last.after))
        if problem:
            agenda.untried.append(f"the races of {self._name}, since {problem}")
            return False
        usual_work = set(self._work.values())
        starts = self._recorded_starts()
        for start in starts[:_MAX_STATES]:
            yield from self._try(start)
        if len(starts) > _MAX_STATES:
            agenda.untried.append(f"{self._name} in {len(starts) - _MAX_STATES} less likely states")

        # The timer may have done its work before the recorder saw the reply, and it may remember that work.
        writes = [event for event in self._events if event.work and self._shares_tables(event)]
        for restarts in (False, True):
            has_found_work = not usual_work.issuperset(self._work.values())
            if has_found_work or (restarts and usual_work):
                break
            self._restarts = restarts
            for event in [event for event in writes if event.at_reply or not restarts][: _MAX_STATES // 2]:
                yield from self._try(_anew(event))
        if not self._work:
            self._restarts = False
            agenda.untried.append(f"{self._name} with work to do; record a request that gives it some")
        return True

    def _recorded_starts(self) -> list[_Start]:
        """Return the recorded states, the likeliest first."""
        starts: dict[Snapshot, _Start] = {}
        events = sorted(self._events, key=lambda event: (not self._shares_tables(event), not event.at_reply))
        for event in events:
            if event.work:
                snapshot = event.at_reply or event.after
                starts.setdefault(snapshot, _Start(f"after {event}", event.number, snapshot))
        for event in events:
            starts.setdefault(event.before, _Start(f"before {event}", event.number - 1, event.before))
        starts.pop(self._events[-1].after, None)
        return list(starts.values())

    def _try(self, start: _Start) -> Steps[str | None]:
        """Run the timer once on each instance, since only one may lead. Return the problem, if there is one."""
        run = yield from play(self._habits, self._script(start, self._ticks[:2], is_survey=True))
        if run.failures:
            return run.failures[None]
        assert run.turns
        self._words |= words_of(run.turns.statements)
        self._pause_s = max(self._pause_s, run.turns.pause_s)
        if shape := shape_of(run.states[-1], self._habits.rules):
            self._work[start] = shape
        return None

    def _shares_tables(self, event: Event) -> bool:
        return event.shares_tables(
            {table for shape in self._work.values() for table, _, _ in shape}, self._words
        )

    def _script(
        self,
        start: _Start,
        actors: Sequence[Tick | Action],
        pause_after: int | None = None,
        *,
        is_survey: bool = False,
        must_work: bool = False,
        status: str | None = None,
    ) -> Script:
        """Return a script in which the actors run in turn. pause_after: the step at which the first one pauses"""
        turns = replace(
            self._base,
            start=start.snapshot,
            preparation=start.request,
            actors=tuple(actors),
            pause_after=pause_after,
            must_work=must_work,
            status=status,
        )
        if not is_survey:
            turns = replace(turns, silence_s=1.5 * max(self._pause_s, start.pause_s) + _SILENCE_S)
        # Until it is held, a timer must find no work that it could remember. A login, however, needs its user.
        first_state = start.snapshot if start.credentials and not self._restarts else None
        return Script(first_state, (turns,), self._restarts, start.credentials)

    def with_copy(self) -> Iterator[Variation]:
        """Yield the races of the timer with its copy in the other instance."""
        if len(self._ticks) > 1:
            for start in self._distinct_starts():
                yield from self._with_copy(start)

    def _distinct_starts(self) -> list[_Start]:
        """Return one start for each kind of work that the timer does."""
        return list({shape: start for start, shape in reversed(self._work.items())}.values())

    def with_timer(self, other: _Timer) -> Iterator[Variation]:
        """Yield the races in which this timer pauses for another one."""
        one = self._ticks[0]
        two = other._ticks[-1]
        common = {
            (shape, other._work[start]): start for start, shape in self._work.items() if start in other._work
        }
        # One of the two may have done its part before the recorder saw the reply. So that request is sent anew.
        late_writes = [event for event in self._events if event.at_reply and self._shares_tables(event)]
        anew = [_anew(event) for event in late_writes if other._shares_tables(event)]
        for found in list(common.values()) or [*anew[:1], *self._distinct_starts()]:
            start = replace(found, pause_s=other._pause_s)
            script = partial(self._script, start)
            references = (
                Reference(script([one, two, one, two])),
                Reference(script([two, one, one, two])),
                Reference(script([one, one, two]), gives_way=True),
                Reference(script([two, one, two]), gives_way=True),
            )
            name = f"{self._name} races {other._name} {start.name}, and the first"
            subject = "+".join(sorted([one.role, two.role]))
            race = Variation(
                name, subject, references[0].script, references, Round.FIRST if common else Round.READS
            )
            yield self._paused(race, start, [one, two, one, two])

    def with_tasks(self, tasks: Sequence[Action]) -> Iterator[Variation]:
        for task, start in product(tasks, self._distinct_starts()):
            yield from self._with_action(start, task.name, task, Round.WRITES)

    def with_requests(self, *, has_second: bool) -> Iterator[Variation]:
        """Yield the races of the timer with the writing requests that share its tables."""
        seen_kinds = set[object]()
        for event in self._events:
            if (event.is_read and not event.work) or not self._shares_tables(event):
                continue
            kind = event.action.name, event.words
            round_number = Round.REST if kind in seen_kinds else Round.FIRST
            seen_kinds.add(kind)
            action = on_second(event.action) if has_second else event.action
            for start in self._starts_for(event):
                has_work = any(start.snapshot is other.snapshot for other in self._work)
                status = event.status if start.snapshot is event.before and not start.request else None
                logged_in = replace(start, credentials=event.credentials)
                delay = 0 if has_work else 1
                yield from self._with_action(logged_in, str(event), action, round_number + delay, status)

    def _starts_for(self, event: Event) -> list[_Start]:
        """Return the nearest state in which the timer has work, and the one in which the request was recorded."""
        own = _Start("", event.number, event.before)
        nearest = min(
            self._work,
            key=lambda start: (start.number >= event.number, abs(start.number - event.number)),
            default=own,
        )
        return [own] if nearest.snapshot is own.snapshot and not nearest.request else [nearest, own]

    def _with_copy(self, start: _Start) -> Iterator[Variation]:
        one, other = self._ticks[:2]
        script = partial(self._script, start)
        in_turn = Reference(
            script([one, other, one], must_work=True), script([other, one, other], must_work=True)
        )
        alone = Reference(script([one, one]), script([other, other]))
        name = f"{self._name} runs on both instances {start.name}"
        subject = self._ticks[0].role
        first = Variation(f"{name}, and one", subject, in_turn.script, (in_turn, alone))
        yield self._paused(first, start, [one, other, one])

        # A timer that notes its work only in its memory needs no overlap to do it twice.
        on_one = Reference(script([one] * 3), script([other] * 3))
        yield Variation(
            f"{name}, in turn", subject, in_turn.script, (on_one,), Round.WRITES, only_doubles=True
        )

    def _with_action(
        self, start: _Start, partner: str, request: Action, round_number: int, status: str | None = None
    ) -> Iterator[Variation]:
        """Yield two races with a request or a task: in one the timer pauses, and in the other its partner."""
        tick = self._ticks[0]
        script = partial(self._script, start)
        references = (
            Reference(script([request, tick, tick], status=status)),
            Reference(script([tick, request, tick])),
            Reference(script([request, tick]), gives_way=True),
            Reference(script([tick, tick]), gives_way=True),
        )
        name = f"{self._name} races {partner} {start.name}".strip()
        race = Variation(name, f"{tick.role}+{request.name}", references[0].script, references, round_number)
        yield self._paused(replace(race, name=f"{name}, and the timer"), start, [tick, request, tick])
        yield self._paused(replace(race, name=f"{name}, and the other"), start, [request, tick, tick])

    def _paused(
        self, race: Variation, start: _Start, actors: Sequence[Tick | Action], steps: int = 1
    ) -> Variation:
        """Return a race whose first actor pauses after some steps. It leads on to the race with one step more."""
        return replace(
            race,
            name=f"{race.name} pauses after step {steps}",
            script=self._script(start, actors, steps),
            round=race.round + steps // _STEPS_PER_ROUND,
            following=partial(self._paused, race, start, actors, steps + 1),
        )
