"""Plans the faults of a scenario that has assertions of its own."""

from __future__ import annotations

from crosswind.applications.explore.faults.later import LaterExchanges
from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.recovery import calls_in
from crosswind.applications.explore.faults.series import Name, Repeat
from crosswind.applications.explore.faults.source import Exchanges
from crosswind.applications.explore.profile.runs import timers_in
from crosswind.applications.explore.running.attempt import Attempt
from crosswind.applications.explore.running.runner import Runner
from crosswind.applications.explore.running.survey import survey
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.results.result import AT_TIMERS, FAULTS, PAIRS, Exploration, Outcome, Point
from crosswind.reports.account import Effect

_AT_A_TIMER = (
    "it hit after the checks, at an exchange that does no work or at a timer that another trial checked"
)


class ScenarioPlanner:
    """Lists the exchanges of a scenario's first runs, and later those that only some runs have."""

    def __init__(self, runner: Runner, result: Exploration, progress: Progress, depth: int) -> None:
        self._runner = runner
        self._result = result
        self._progress = progress
        self._depth = depth
        # {a name that belongs to no run: whether it does no work}
        self._timers: dict[Name, bool] = {}
        # The most runs that one job has made.
        self._max_job_runs = 0
        self.assumed: list[Repeat] = []

    def survey(self, selection: Selection) -> Exchanges:
        runner = self._runner
        result = self._result
        warm_up, *usual_runs = (run.messages for run in survey(runner, result, self._progress))
        runner.regular = set.intersection(*map(calls_in, usual_runs))
        idle = runner.idle()
        self._timers = timers_in(idle.messages, [warm_up, *usual_runs])
        self._later = LaterExchanges(warm_up, usual_runs, idle.calls, self.assumed)
        points = selection.plan(
            usual_runs, runner.immortal(), result.account, warm_up, idle.polls, self.assumed
        )
        return Exchanges(points, usual_runs, self._timers)

    def later(self, selection: Selection) -> list[Point]:
        self._progress.doing("looking for exchanges of later runs")
        self._later.plan_longer_loops(selection, self._runner.immortal())
        return self._later.plan(self._runner, selection, self._result)

    def record(self, point: Point, attempt: Attempt) -> None:
        self._max_job_runs = max(self._max_job_runs, attempt.runs)
        self._result.record(attempt.trial)
        self._progress.done(attempt.trial)
        if attempt.trial.outcome not in (Outcome.FAIL, Outcome.FLAKY) and not point.then:
            self._later.note(point, attempt)

    def close(self) -> None:
        self._note_timer_faults()
        if self._max_job_runs:
            self._note_assumptions()

    def _note_timer_faults(self) -> None:
        """Record the faults that hit a periodic background exchange after the scenario's checks had already run.

        The effect of such a fault is still checked, by the next run of the scenario.
        """
        hit_after_checks = {
            trial.point: trial.after_checks
            for trial in self._result.having(Outcome.OK)
            if trial.point and not trial.order
        }
        checked = {_fault_and_name(point) for point, is_late in hit_after_checks.items() if not is_late}
        late_points = [point for point, is_late in hit_after_checks.items() if is_late]
        for point in late_points:
            fault, name = _fault_and_name(point)
            if name in self._timers:
                self._result.account.tried(AT_TIMERS, point)
                # Such a trial is needless if the timer does no work, or if another trial hit it before the checks.
                does_no_work = self._timers[name]
                if does_no_work or (fault, name) in checked:
                    unit = PAIRS if point.then else FAULTS
                    self._result.account.leave_out(unit, point, _AT_A_TIMER, Effect.NONE)

    def _note_assumptions(self) -> None:
        max_faults = (
            "one fault" if self._depth == 1 else "two faults, both in one run and the recovery from it"
        )
        runs = max(self._max_job_runs, self._runner.runs)
        self._result.assume(
            f"a bug needs at most {max_faults}",
            "damage shows in the run with the fault, in the next run, or by the end of a regular exchange",
            "the scenario's checks wait for the work that a fault delays or repeats",
            f"an exchange does not occur without faults if none of {runs} runs had it, or if only a"
            " recovery had it and more runs without a fault did not",
            "a fault at an exchange does the same in every run, and at any time within one",
            "a role's first start needs no fault",
        )


def _fault_and_name(point: Point) -> tuple[str, Name]:
    last = point.faults[-1]
    return last.fault, (last.source, last.target, *last.message)
