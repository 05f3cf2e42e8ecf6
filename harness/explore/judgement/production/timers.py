"""Finds the states in which a timer has work, and lists its races with its copy and with requests."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial

from crosswind.harness.explore.judgement.actions import Action, Credentials
from crosswind.harness.explore.judgement.experiments import FindTimers, Reset, TakeTurns, Tick
from crosswind.harness.explore.judgement.model.habits import Habits
from crosswind.harness.explore.judgement.model.lessons import Steps
from crosswind.harness.explore.judgement.pairs import Shape, shape_of
from crosswind.harness.explore.judgement.production.playing import play
from crosswind.harness.explore.judgement.production.routing import on_second
from crosswind.harness.explore.judgement.production.scripts import (
    Agenda,
    Event,
    Reference,
    Script,
    Variation,
    words_of,
)
from crosswind.harness.explore.search.queue import Round
from crosswind.harness.explore.state import Snapshot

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


def timer_races(
    habits: Habits, events: Sequence[Event], within_s: float, *, has_second: bool
) -> Steps[Agenda]:
    """List the races of all timers that fire within some time. has_second: whether requests have two instances"""
    yield Reset(events[-1].after)
    seen = yield FindTimers(within_s)
    assert seen.turns
    agenda = Agenda()
    agenda.untried.append(
        f"timers that call no store within {within_s:g} s; wait longer with timers = 30, or name them in `tasks`"
    )
    copies: dict[tuple[str, str], list[Tick]] = {}
    for tick in seen.turns.ticks:
        copies.setdefault((tick.role, tick.statement), []).append(tick)
    for ticks in copies.values():
        base = TakeTurns(events[-1].after, (), seen.turns.ticks, within_s, silence_s=within_s)
        timer = _Timer(habits, ticks, base, events)
        yield from timer.survey(agenda)
        agenda.variations += timer.races(has_second=has_second)
    return agenda


class _Timer:
    """One timer of a role. ticks: its run on each instance"""

    def __init__(
        self, habits: Habits, ticks: Sequence[Tick], base: TakeTurns, events: Sequence[Event]
    ) -> None:
        self._habits = habits
        self._ticks = ticks
        self._base = base
        self._events = events
        self._name = f"the timer of {ticks[0].role} at {ticks[0].label}"
        self._work: dict[_Start, Shape] = {}
        self._words = frozenset[str]()
        self._pause_s = 0.0
        self._restarts = False
        self._has_run = False

    def survey(self, agenda: Agenda) -> Steps[None]:
        """Run the timer by itself from the recorded states, and note where it has work."""
        last = self._events[-1]
        problem = yield from self._try(_Start("at the end", last.number + 1, last.after))
        if problem:
            agenda.untried.append(f"the races of {self._name}, since {problem}")
            return
        self._has_run = True
        usual_work = set(self._work.values())
        starts = self._recorded_starts()
        for start in starts[:_MAX_STATES]:
            yield from self._try(start)
        if len(starts) > _MAX_STATES:
            agenda.untried.append(f"{self._name} in {len(starts) - _MAX_STATES} less likely states")

        # The timer may have done its work before the recorder saw the reply, and it may remember that work.
        writes = [event for event in self._events if event.work and self._shares_tables(event)]
        for restarts in (False, True):
            if set(self._work.values()) - usual_work or (restarts and usual_work):
                break
            self._restarts = restarts
            for event in [event for event in writes if event.at_reply or not restarts][: _MAX_STATES // 2]:
                yield from self._try(_Start(f"after a new {event}", event.number, event.before, event.action))
        if not self._work:
            self._restarts = False
            agenda.untried.append(f"{self._name} with work to do; record a request that gives it some")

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
            turns = replace(turns, silence_s=1.5 * self._pause_s + _SILENCE_S)
        # Until it is held, a timer must find no work that it could remember. A login, however, needs its user.
        first_state = start.snapshot if start.credentials and not self._restarts else None
        return Script(first_state, (turns,), self._restarts, start.credentials)

    def races(self, *, has_second: bool) -> Iterator[Variation]:
        """Yield the first variation of each race.

        Each script ends with one more run of the timer, since a timer may rightly leave a busy row for its next run.
        """
        if not self._has_run:
            return
        if len(self._ticks) > 1:
            for start in {shape: start for start, shape in reversed(self._work.items())}.values():
                yield from self._with_copy(start)

        seen_kinds = set[object]()
        for event in self._events:
            if (event.is_read and not event.work) or not self._shares_tables(event):
                continue
            kind = event.action.name, event.words
            number = Round.REST if kind in seen_kinds else Round.FIRST
            seen_kinds.add(kind)
            action = on_second(event.action) if has_second else event.action
            for start in self._starts_for(event):
                has_work = any(start.snapshot is other.snapshot for other in self._work)
                yield from self._with_request(start, event, action, number + (not has_work))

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

    def _with_request(self, start: _Start, event: Event, request: Action, number: int) -> Iterator[Variation]:
        tick = self._ticks[0]
        start = replace(start, credentials=event.credentials)
        script = partial(self._script, start)
        is_as_recorded = start.snapshot is event.before and not start.request
        references = (
            Reference(script([request, tick, tick], status=event.status if is_as_recorded else None)),
            Reference(script([tick, request, tick])),
            Reference(script([request, tick]), gives_way=True),
            Reference(script([tick, tick]), gives_way=True),
        )
        name = f"{self._name} races {event} {start.name}".strip()
        race = Variation(name, f"{tick.role}+{request.name}", references[0].script, references, number)
        yield self._paused(replace(race, name=f"{name}, and the timer"), start, [tick, request, tick])
        yield self._paused(replace(race, name=f"{name}, and the request"), start, [request, tick, tick])

    def _paused(
        self, race: Variation, start: _Start, actors: Sequence[Tick | Action], steps: int = 1
    ) -> Variation:
        return replace(
            race,
            name=f"{race.name} pauses after step {steps}",
            script=self._script(start, actors, steps),
            round=race.round + steps // _STEPS_PER_ROUND,
            following=partial(self._paused, race, start, actors, steps + 1),
        )
