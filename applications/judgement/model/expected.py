"""What one case does without faults, fitted from its controls."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from crosswind.applications.judgement.actions import Action, Case, Reply
from crosswind.applications.judgement.comparing.comparison import Comparison, Match, Omissions
from crosswind.applications.judgement.comparing.replies import as_state, only_reads
from crosswind.applications.judgement.experiments import Observation, Run
from crosswind.applications.judgement.model import lessons
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.waits import Waits
from crosswind.applications.stores import Difference, Snapshot, State, differences
from crosswind.applications.stores.differences import column_names

KEPT_RUNS = 5
# How long a worker that waits in a server may take to show that it has a job.
_WAKING_S = 0.5

Actions = tuple[Action, ...]
# The runs that cases may take over from each other, by their actions and their start.
SharedRuns = dict[tuple[Actions, Snapshot | None], tuple[Run, ...]]


class Expected:
    """The expected results of a case on one cluster.

    probes:   the runs from its start that were made to locate it, until it has controls of its own
    learned:  the sequences of actions whose runs are enough to judge by
    changes:  the tables that its work changes
    omissions: what the comparison has left out of its runs and trials. No rule reads this
    between_calls: the states between the requests of its action, or None until a finding has needed them
    rate_limits:   for each table that was examined, whether it holds a rate limit
    endurance:  after how few resets each symptom of wear may come without a fault
    lasting:    the kinds of differences that its findings have kept through a whole wait
    controlled: the names of the findings that have had a run without faults beside them
    """

    def __init__(self, begins: lessons.CaseBegins, habits: Habits, shared_runs: SharedRuns) -> None:
        self.case: Case = begins.case
        self.title = begins.case.title
        self.habits = habits
        self.probes = dict(begins.probes)
        self.changes: list[str] = []
        self.rate_limits: dict[str, bool] = {}
        self.endurance: dict[str, int] = {}
        self.lasting: set[object] = set()
        self.controlled: set[str] = set()
        self._shared_runs = shared_runs
        self._begin()

    def _begin(self) -> None:
        self.is_learned = False
        self.comparison = Comparison(self.habits.rules, self.case.sessions, self.habits.background.noise)
        self.omissions = Omissions()
        self.learned: list[Actions] = []
        self.between_calls: tuple[State, ...] | None = None
        self._runs: dict[Actions, tuple[Run, ...]] = {}

    def fit(self, lesson: lessons.CaseLesson) -> None:
        self._fit_runs(lesson)
        self._fit_findings(lesson)
        self._fit_omissions(lesson)

    def _fit_runs(self, lesson: lessons.CaseLesson) -> None:
        match lesson:
            case lessons.Control(_, actions, run):
                self._runs[actions] = (*self.runs_of(actions), run)
            case lessons.Compared(_, actions, are_enough):
                self._compare(actions, are_enough=are_enough)
            case lessons.Explained(_, actions):
                self._runs[actions] = self.runs_of(actions)[-KEPT_RUNS:]
                self._shared_runs[actions, self.case.start] = self._runs[actions]
                if actions not in self.learned:
                    self.learned.append(actions)
            case lessons.Outdated():
                # Other cases keep the runs that they have learned from.
                for actions in (*self.singles, *self.sequences):
                    self._shared_runs.pop((actions, self.case.start), None)
                self.probes = {}
                self._begin()
            case lessons.Learned():
                self.is_learned = True
                self.changes = self.changed_tables()
            case lessons.Varies(_, patterns):
                self.comparison.noise.add(patterns)

    def _fit_findings(self, lesson: lessons.CaseLesson) -> None:
        """Take in what only a finding has made worth learning."""
        match lesson:
            case lessons.BetweenCalls(_, states):
                self.between_calls = states
            case lessons.RateLimit(_, table, is_limit):
                self.rate_limits[table] = is_limit
            case lessons.WearsOut(_, symptom, runs):
                self.endurance[symptom] = runs
            case lessons.Lasting(_, found):
                self.lasting.update(map(_kind_of, found))
            case lessons.WaitInFull():
                self.lasting.clear()
            case lessons.HasControl(_, names):
                self.controlled |= names

    def _fit_omissions(self, lesson: lessons.CaseLesson) -> None:
        match lesson:
            case lessons.TrialEnds(_, states):
                self.omissions |= self.comparison.omissions(states)
            case lessons.Control(_, _, run) if self.is_learned:
                self.omissions |= self.comparison.omissions([run.state])
            case lessons.Varies(_, patterns, is_used=True):
                self.omissions |= Omissions(frozenset(patterns))
            case lessons.Varies() | lessons.Explained() | lessons.Learned():
                self.omissions |= self.comparison.omissions(self._control_states())

    def _control_states(self) -> Iterator[State]:
        """Yield the states after the runs without faults, and for a race their replies too."""
        for actions in dict.fromkeys([*self.learned, *self._runs]):
            for run in self.runs_of(actions):
                yield run.state
                if self.is_race:
                    for action, reply in zip(actions, run.replies, strict=False):
                        yield as_state(action.name, reply)

    def _compare(self, actions: Actions, *, are_enough: bool) -> None:
        runs = self.runs_of(actions)
        states = [run.state for run in runs]
        if not are_enough:
            self.comparison.learn(states, only_reads=bool(runs) and only_reads(runs[0].calls))
            return
        for index, action in enumerate(actions):
            self.comparison.masks.learn([as_state(action.name, run.replies[index]) for run in runs])
        if len(actions) == 1:
            self.comparison.learn_own(states)

    def forget_changes(self, muted: State) -> None:
        """Remove changes from the runs, since their files have turned out to be only logs or caches."""
        self._runs = {actions: without_changes(runs, muted) for actions, runs in self._runs.items()}
        self.probes = {actions: without_changes([run], muted)[0] for actions, run in self.probes.items()}

    @property
    def is_race(self) -> bool:
        return len(self.case.actions) > 1

    @property
    def action(self) -> Action:
        return self.case.actions[0]

    @property
    def singles(self) -> list[Actions]:
        return [(action,) for action in dict.fromkeys(self.case.actions)]

    @property
    def sequences(self) -> list[Actions]:
        """Return the two serial orders. For one action, both are that action twice."""
        last = self.case.actions[-1]
        return [(self.action, last), (last, self.action)]

    def runs_of(self, actions: Sequence[Action]) -> tuple[Run, ...]:
        """Return the runs of some actions, or else those that another case has made from the same start."""
        key = tuple(actions)
        return self._runs.get(key) or self._shared_runs.get((key, self.case.start), ())

    def all_runs(self) -> Iterator[Run]:
        yield from self.probes.values()
        for runs in self._runs.values():
            yield from runs

    @property
    def once(self) -> Run:
        """Return the result of the first action by itself."""
        return self.runs_of([self.action])[-1]

    @property
    def alone(self) -> list[Run]:
        """Return the result of each action by itself."""
        return [self.runs_of([action])[-1] for action in self.case.actions]

    @property
    def serial(self) -> list[Run]:
        """Return the result of each serial order. A case of one action lacks them until a finding has needed them."""
        if all(actions in self.learned for actions in self.sequences):
            return [self.runs_of(actions)[-1] for actions in self.sequences]
        return []

    @property
    def lacks_runs(self) -> bool:
        """Tell whether the serial orders or the states between the action's requests are still unknown."""
        lacks_stops = self.between_calls is None and len(self.once.calls) > 1
        return lacks_stops or not self.serial

    @property
    def waits(self) -> Waits:
        return self.habits.waits(self.case)

    def changed_tables(self) -> list[str]:
        views = [self.comparison.view(self.runs_of(actions)[-1].state) for actions in self.learned]
        return sorted({fact.table for view in views for fact in view})

    def reply_differences(self, name: str, reply: Reply, wanted: Reply) -> list[Difference]:
        """Return how the texts of two replies of an action differ."""
        view = self.comparison.view
        return differences(view(as_state(name, reply)), view(as_state(name, wanted)))

    def is_lasting(self, matches: Collection[Match]) -> bool:
        """Tell whether a state is wrong only in ways that the application was seen not to mend."""
        groups = (match.suspects or match.differences for match in matches)
        return any(found and self.lasting.issuperset(map(_kind_of, found)) for found in groups)

    def patience_s(self, matches: Collection[Match], seen: Observation) -> float | None:
        """Return how long a wrong state must last, or None if the application gets the whole wait to mend it."""
        if self.is_lasting(matches):
            return self.habits.after_jobs_s(self.case, seen.state) or self.waits.quiet_s
        # A row that no run without faults has may be a job for later.
        has_job = any(self.comparison.is_unusual(found) for match in matches for found in match.differences)
        return _WAKING_S if not has_job and self.waits.all_sleep(seen) else None


def without_changes(runs: Sequence[Run], muted: State) -> tuple[Run, ...]:
    return tuple(
        replace(run, state=tuple(change for change in run.state if change not in muted)) for run in runs
    )


def _kind_of(difference: Difference) -> object:
    return difference.table, difference.effect, *column_names(difference.columns)
