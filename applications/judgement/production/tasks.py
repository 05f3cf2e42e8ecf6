"""Lists the races of the tasks, which are commands that run beside the service."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import combinations

from crosswind.applications.judgement.actions import Action, Answer, Case, LeftOut, NotJudged
from crosswind.applications.judgement.cases.bench import Bench
from crosswind.applications.judgement.cases.pairs import Shape, probe, shape_of
from crosswind.applications.judgement.comparing.replies import answered
from crosswind.applications.judgement.production.scripts import Event, words_of
from crosswind.applications.stores import Snapshot, State, Stores
from crosswind.reports.account import Effect

# Tasks race each other from so many states with different kinds of work.
_MAX_STARTS = 4


@dataclass(slots=True)
class _Survey:
    """What a task does by itself: the kinds of its changes from each state, and the words of its statements."""

    work: dict[Snapshot, Shape] = field(default_factory=dict)
    # The tables and keys of the stored rows that it changes.
    rows: dict[Snapshot, set[tuple[str, str]]] = field(default_factory=dict)
    words: frozenset[str] = frozenset()

    @property
    def tables(self) -> set[str]:
        return {table for shape in self.work.values() for table, _, _ in shape}

    @property
    def starts(self) -> list[Snapshot]:
        """Return the states in which it has work. Those with the most kinds of work come first, and then later ones."""
        starts = [start for start in reversed(self.work) if self.work[start]]
        return sorted(starts, key=lambda start: -len(self.work[start]))


class Tasks:
    """Builds the races of tasks. Nothing runs until a race is due.

    events_of:    returns the recorded requests, or the runs of the commands
    note_untried: gets a sentence on what a task was not tried with
    """

    def __init__(
        self,
        tasks: Sequence[Action],
        events_of: Callable[[Bench], Sequence[Event]],
        note_untried: Callable[[str], None],
    ) -> None:
        self._tasks = tasks
        self._events_of = events_of
        self._note_untried = note_untried
        self._surveys: dict[tuple[Action, Stores], _Survey] = {}

    def races(self, partners: Sequence[Case]) -> Iterator[Case]:
        """Yield the races of each task with itself, with the other tasks, and with the action of each partner."""
        for actions in (*((task, task) for task in self._tasks), *combinations(self._tasks, 2)):
            for index in range(_MAX_STARTS):
                race = Case(actions, variant=f"from state {index + 1}" if index else "")
                yield replace(race, locate=partial(self._among_tasks, race, index))
        for task in self._tasks:
            for partner in partners:
                race = replace(partner, actions=(*partner.actions, task), locate=None)
                # A view or a trigger can hide a shared table, so the other requests race too, but later.
                for suffix, locate, is_likely in (
                    ("where the task has work", self._with_work, race.is_likely),
                    ("", partial(self._as_recorded, shares=True), race.is_likely),
                    ("without a shared table", partial(self._as_recorded, shares=False), False),
                ):
                    case = replace(race, variant=f"{race.variant} {suffix}".strip(), is_likely=is_likely)
                    yield replace(case, locate=partial(locate, case))

    def _survey(self, task: Action, bench: Bench) -> _Survey:
        """Run a task from each recorded state. Raises NotJudged if it never succeeds."""
        if (task, bench.stores) in self._surveys:
            return self._surveys[task, bench.stores]
        events = self._events_of(bench)
        states = [
            state
            for event in events
            if event.work or not event.is_read
            for state in (event.before, event.after)
        ]
        survey = _Survey()
        for start in dict.fromkeys([bench.stores.start, *states, *(event.before for event in events[-1:])]):
            run = bench.run([task], start)
            if run.replies[0].answer is Answer.SUCCESS:
                survey.work[start] = shape_of(run.state, bench.rules, bench.noise)
                survey.rows[start] = _stored_rows(run.state)
                survey.words |= words_of(f"{message.label} {message.statement}" for message in run.messages)
            elif run.replies[0].answer is Answer.NONE:
                raise NotJudged(
                    f"the task {task.name} did not end within timeout_s={bench.rules.timeout_s:g}"
                )
        if not survey.work:
            raise NotJudged(f"the task {task.name} {answered(run.replies[0])} without any fault")
        if not (survey.starts or survey.words):
            raise NotJudged(f"the task {task.name} uses no store; give it an address such as $DB_URL")
        if not survey.starts:
            self._note_untried(f"the task {task.name} with work to do; give it some with `prepare`")
        self._surveys[task, bench.stores] = survey
        return survey

    def _among_tasks(self, race: Case, index: int, bench: Bench) -> Case:
        """Start from one of the states that differ in the tasks' work. Those where both work come first."""
        first, second = (self._survey(task, bench) for task in race.actions)
        by_work: dict[tuple[Shape | None, Shape | None], Snapshot] = {}
        for start in (*first.starts, *second.starts):
            by_work.setdefault((first.work.get(start), second.work.get(start)), start)
        starts = [by_work[work] for work in sorted(by_work, key=all, reverse=True)]
        if len(starts) > _MAX_STARTS:
            self._note_untried(
                f"{race.name} from more than {_MAX_STARTS} states; record shorter commands one by one"
            )
        if index >= len(starts):
            raise LeftOut("no further recorded state gives the task other work", Effect.NONE)
        return replace(race, start=starts[index])

    def _shares_tables(self, race: Case, bench: Bench) -> bool:
        request, task = race.actions
        survey = self._survey(task, bench)
        events = [event for event in self._events_of(bench) if event.action == request]
        return any(event.shares_tables(survey.tables, survey.words) for event in events)

    def _as_recorded(self, race: Case, bench: Bench, *, shares: bool) -> Case:
        """Start where the request was recorded. Even an idle task may find work in the middle of that request."""
        if self._shares_tables(race, bench) != shares:
            raise LeftOut("the task races this request in another round", Effect.NONE)
        request, _ = race.actions
        run = probe(bench, request, race.start)
        event = next(event for event in self._events_of(bench) if event.action == request)
        if race.start and run.reply.status != event.status:
            symptom = answered(run.reply)
            raise LeftOut(f"it cannot be replayed: it {symptom} in place of {event.status}", symptom=symptom)
        return race

    def _with_work(self, race: Case, bench: Bench) -> Case:
        """Start where the task changes the request's own rows, or else does more than where that was recorded."""
        request, task = race.actions
        survey = self._survey(task, bench)

        def promise(start: Snapshot) -> tuple[bool, bool, int]:
            """Return whether the request works, whether both change one row, and how much more the task does."""
            run = probe(bench, request, start)
            shares_rows = bool(_stored_rows(run.changes) & survey.rows.get(start, set()))
            return run.works, shares_rows, len(survey.work.get(start, frozenset()) - usual_work)

        own_start = race.start or bench.stores.start
        usual_work = survey.work.get(own_start, frozenset())
        if survey.starts and self._shares_tables(race, bench):
            promises = {start: promise(start) for start in dict.fromkeys([own_start, *survey.starts])}
            best = max(promises, key=promises.__getitem__)
            request_works, _, _ = promises[best]
            if best is not own_start and request_works:
                return replace(race, start=best)
        raise LeftOut("the task has no more work in another state in which the request works", Effect.NONE)


def _stored_rows(changes: State) -> set[tuple[str, str]]:
    return {(change.table, change.key) for change in changes if change.old}
