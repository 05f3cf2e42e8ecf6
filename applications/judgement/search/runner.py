"""Turns the plans of the search into tasks for the loop, and its conclusions into attempts."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.explore.search.confirm import conclude
from crosswind.applications.judgement.actions import Case
from crosswind.applications.judgement.learning.controls import afresh, wait_out_timers
from crosswind.applications.judgement.model.expected import Expected
from crosswind.applications.judgement.model.lessons import Confirmed, NeverGivesUp
from crosswind.applications.judgement.search.application import Application
from crosswind.applications.judgement.trials.confirmation import Result, confirm, first_result
from crosswind.applications.judgement.trials.loop import settle
from crosswind.applications.judgement.trials.running import TrialRun, run_trial
from crosswind.applications.judgement.trials.task import Task
from crosswind.applications.results.finding import Rule
from crosswind.applications.results.result import SILENCES, Exploration, Outcome, Point
from crosswind.applications.stores import Difference

_NO_TIMEOUT = (
    "another request has kept waiting on this link, so this one is assumed to have no timeout either"
)
# Each of these faults costs a whole watch, so they are few.
_WATCHED_FAULTS = 3
_PARTLY_JUDGED = (
    f"the data was judged only after the first fault and the last {_WATCHED_FAULTS},"
    " since timers disturb the quick repetitions between them"
)
_RESTARTED = (
    "the services were restarted before the last faults, since their late work did not end;"
    " a bug that needs many faults may be missed"
)


class CaseRunner:
    """Makes the trials of one case. It resets the stores instead of starting a fresh cluster.

    watched_alone: the faults whose trials wait for late work
    last:          the run behind the attempt that was returned last
    """

    fresh = "after a reset"

    def __init__(self, application: Application, case: Case, number: int) -> None:
        self.application = application
        self.case = case
        self.number = number
        self.cluster = application.cluster
        self.watched_alone: set[Point] = set()
        self.last: TrialRun | None = None
        self._model = application.model
        # The silences that must be tried without relying on how the caller has handled another one.
        self._in_full: set[Point] = set()

    @property
    def expected(self) -> Expected:
        return self.application.expected(self.case)

    @property
    def suspected(self) -> Sequence[Difference]:
        """Return the differences behind the finding of the last attempt."""
        return self.last.suspected if self.last else ()

    @property
    def knowledge(self) -> Any:
        """Return what a job needs. It learns the case itself, since `prepare` makes other ids on each cluster."""
        return [Confirmed(frozenset(self._model.confirmed)), *map(NeverGivesUp, self._model.patient_links)]

    @knowledge.setter
    def knowledge(self, lessons: Any) -> None:
        for lesson in lessons:
            self.application.session.append(lesson)

    def close(self) -> None:
        self.cluster.end()

    def run(self, plan: Plan) -> Attempt:
        """Make the first attempt at a trial. If it fails, it has had one control. Raises NotJudged."""
        return self._first_attempt(self._task(plan))

    def run_despite_timers(self, plan: Plan) -> Attempt:
        """Repeat a fault quickly to see whether the application breaks, and then with watches to judge its data.

        A restart between the faults would end their timers, but would also undo damage that adds up.
        """
        assert plan.point
        quick = self._first_attempt(replace(self._task(plan), tolerates_late_work=True))
        if quick.trial.finding:
            return quick

        notes = [_PARTLY_JUDGED]
        if not self.application.run(wait_out_timers(self.expected)):
            self.application.run(afresh(self.expected))
            notes.append(_RESTARTED)
        self.watched_alone.add(plan.point)
        watched = self._first_attempt(replace(self._task(plan), watched_faults=_WATCHED_FAULTS))
        if watched.trial.outcome is Outcome.OK:
            watched.trial.excused += notes
        return watched

    def examine(self, plan: Plan, tables: frozenset[str], seconds: float) -> Attempt:
        """Repeat a failed trial, and give the application some time to repair these tables."""
        with timed("trials"):
            return self._first_attempt(replace(self._task(plan), examined=tables, examining_s=seconds))

    def replay(self, point: Point, *, may_restart: bool) -> Attempt:
        """Run the action with a fault, and nothing after it, so that its timers and its rows stay."""
        task = Task(self.case, point, is_replay=True, may_restart=may_restart)
        self.last = self.application.run(run_trial(self._model, self.expected, task))
        return self.last.attempt

    @timed("trials")
    def confirm(self, plan: Plan, failed: Attempt, result: Exploration) -> Attempt:
        """Tell a failure from chance, and return the attempt that counts. Raises NotJudged."""
        task = self._task(replace(plan, repeats=failed.trial))
        # Of an attempt that a job has made, only the trial is known here.
        run = self.last if self.last and self.last.attempt is failed else TrialRun(failed)
        decide = partial(confirm, confirmed=self._model.confirmed)
        conclusion = self.application.run(settle(self._model, task, decide, [run]))

        first = self._attempt_of(conclusion.first, task)
        if not conclusion.repetition:
            if conclusion.note:
                first.trial.outcome = Outcome.FLAKY
                first.trial.notes.append(conclusion.note)
            return first
        attempt = conclude(first, self._attempt_of(conclusion.repetition, task), self.fresh, result)
        if conclusion.note:
            attempt.trial.notes.append(conclusion.note)
        return attempt

    def _task(self, plan: Plan) -> Task:
        point = plan.point
        if not point:
            return Task(self.case, order=plan.order)
        if plan.assumption:
            self._in_full.add(point)
        earlier = plan.repeats.finding if plan.repeats else None
        has_broken = earlier is not None and earlier.rule is Rule.ALIVE
        has_wrong_data = earlier is not None and any(part.rule is not Rule.ALIVE for part in earlier.parts)
        fault = point.faults[-1]
        is_patient = fault.fault in SILENCES and fault.link in self._model.patient_links
        return Task(
            self.case,
            point,
            repeats_fault=has_broken or bool(self._model.settings.options.trial),
            tolerates_late_work=has_broken and not has_wrong_data,
            may_assume=is_patient and point not in self._in_full,
            is_watched=point in self.watched_alone,
            watched_faults=_WATCHED_FAULTS if earlier else 1,
            is_first_fault=plan.is_first_fault,
        )

    def _first_attempt(self, task: Task) -> Attempt:
        conclusion = self.application.run(settle(self._model, task, first_result))
        return self._attempt_of(conclusion.first, task)

    def _attempt_of(self, result: Result, task: Task) -> Attempt:
        self.last = result.run
        attempt = result.run.attempt
        finding = result.run.finding
        if task.may_assume:
            attempt.assumption = _NO_TIMEOUT
        if task.point and finding and finding.rule is Rule.ALIVE and result.count > 1:
            finding.hint = f"The damage adds up: it showed when the fault had hit {result.count} times."
        return attempt
