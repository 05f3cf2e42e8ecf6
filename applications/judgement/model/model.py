"""The model of the application, and the function that fits it from the log."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.comparing.messages import Call
from crosswind.applications.judgement.experiments import Layout, MuteFiles, Observation, Verify
from crosswind.applications.judgement.model import lessons
from crosswind.applications.judgement.model.expected import Expected, SharedRuns, without_changes
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import LateWork, Lesson
from crosswind.applications.judgement.settings import Settings
from crosswind.applications.stores import State
from crosswind.applications.stores.noise import Noise, patterns_of

Entry = Observation | Lesson


def fit(log: Iterable[Entry], settings: Settings) -> Model:
    """Return all that a log shows. A session gets the same model by fitting each entry as it comes."""
    model = Model(settings)
    for entry in log:
        model.fit(entry)
    return model


class Model:
    """All that is known of the application. Only `fit` changes it.

    habits, cases: what is known of the current cluster, and of each case on it
    learned:   what was expected of each case, also on earlier clusters
    confirmed: the names of the findings so far
    patient_links: those whose callers never give up
    repaired:  for each case, the tables that the application repairs by itself
    routine_calls, routine_changes: the late work that needs no fault
    trial_log: the observations since the last run of a trial began
    """

    def __init__(self, settings: Settings) -> None:
        self.settings = settings
        self.learned: dict[str, list[Expected]] = defaultdict(list)
        self.confirmed: set[str] = set()
        self.patient_links: set[str] = set()
        self.checks: set[lessons.ServesOthers | lessons.PoolChecked] = set()
        self.repaired: dict[str, frozenset[str]] = {}
        self.routine_calls: set[Call] = set()
        self.routine_changes = Noise()
        self.trial_log: list[Observation] = []
        self._begin_cluster(Layout(), 0.0)

    def _begin_cluster(self, layout: Layout, began_s: float) -> None:
        self.habits = Habits(self.settings, layout, began_s)
        self.cases: dict[str, Expected] = {}
        self._shared_runs = SharedRuns()

    def fit(self, entry: Entry) -> None:
        """Take in the next entry of the log."""
        if isinstance(entry, Observation):
            self._fit_observation(entry)
        else:
            self._fit_lesson(entry)
        self.habits.fit(entry)

    def _fit_observation(self, seen: Observation) -> None:
        self.trial_log.append(seen)
        if seen.layout:
            self._begin_cluster(seen.layout, seen.ended_s)
        elif seen.has_effect and isinstance(seen.experiment, MuteFiles):
            for key, runs in self._shared_runs.items():
                self._shared_runs[key] = without_changes(runs, seen.state)
            for expected in self.cases.values():
                expected.forget_changes(seen.state)
        elif seen.has_effect and seen.experiment == Verify(will_repeat=True):
            self._shared_runs.clear()

    def _fit_lesson(self, lesson: Lesson) -> None:
        match lesson:
            case lessons.CaseBegins(case):
                self.cases[case.title] = Expected(lesson, self.habits, self._shared_runs)
                self.trial_log = []
            case lessons.CaseLesson(title):
                expected = self.cases[title]
                expected.fit(lesson)
                if expected.is_learned and expected not in self.learned[title]:
                    self.learned[title].append(expected)
            case lessons.TrialBegins():
                self.trial_log = []
            case lessons.Confirmed(names):
                self.confirmed |= names
            case lessons.NeverGivesUp(link):
                self.patient_links.add(link)
            case lessons.ServesOthers() | lessons.PoolChecked():
                self.checks.add(lesson)
            case lessons.Repairs(title, tables):
                self.repaired[title] = self.repaired_tables(title) | tables
            case LateWork(calls, changes):
                self.routine_calls |= calls
                self.routine_changes.add(pattern for change in changes for pattern in patterns_of(change))

    def has_runs_of(self, case: Case) -> bool:
        """Tell whether a case has one action, which an earlier case has learned from the same start."""
        return len(case.actions) == 1 and (case.actions, case.start) in self._shared_runs

    def repaired_tables(self, title: str) -> frozenset[str]:
        return self.repaired.get(title, frozenset())

    def without_routine(self, work: LateWork) -> LateWork:
        changes = tuple(change for change in work.changes if not self.routine_changes.hides(change))
        return LateWork(work.calls - self.routine_calls, changes)

    def file_changes(self) -> State:
        """Return the changes of files in all runs without faults."""
        runs = [run for runs in self._shared_runs.values() for run in runs]
        runs += [run for expected in self.cases.values() for run in expected.all_runs()]
        return tuple(change for run in runs for change in run.state if change.store == "file")
