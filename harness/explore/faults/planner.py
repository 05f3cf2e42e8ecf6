"""Plans the faults of a scenario that has assertions of its own."""

from __future__ import annotations

from collections.abc import Callable

from crosswind.harness.explore.faults.later import LaterExchanges
from crosswind.harness.explore.faults.points import Name, Repeat, Selection, name_of
from crosswind.harness.explore.faults.recovery import calls_in
from crosswind.harness.explore.faults.source import Exchanges
from crosswind.harness.explore.running.attempt import Attempt
from crosswind.harness.explore.running.runner import Runner
from crosswind.harness.explore.running.survey import survey
from crosswind.harness.explore.search.progress import Progress
from crosswind.reports.account import Effect
from crosswind.reports.exploration.result import AT_TIMERS, FAULTS, PAIRS, Exploration, Outcome, Point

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
        self._timers: dict[Name, bool] = {}
        # The most runs that one job has made.
        self._runs = 0
        self.assumed: list[Repeat] = []

    def survey(self, selection: Selection) -> Exchanges:
        runner = self._runner
        result = self._result
        warm_up, *usual = (run.messages for run in survey(runner, result, self._progress))
        runner.regular = set.intersection(*map(calls_in, usual))
        idle = runner.idle()
        self._timers = {name_of(it): True for run in (warm_up, *usual) for it in run if it.routine}
        self._timers |= {name_of(it): it.is_repeat or it.routine for it in idle}
        self._later = LaterExchanges(warm_up, usual, calls_in(idle), self.assumed)
        polls = {name_of(it) for it in idle if it.is_repeat}
        points = selection.plan(usual, runner.immortal(), result.account, warm_up, polls, self.assumed)
        return Exchanges(points, usual, self._timers)

    def later(self, selection: Selection) -> list[Point]:
        self._progress.doing("looking for exchanges of later runs")
        self._later.plan_longer_loops(selection, self._runner.immortal())
        return self._later.plan(self._runner, selection, self._result)

    def record(self, point: Point, made: Attempt) -> None:
        self._runs = max(self._runs, made.runs)
        self._result.record(made.trial)
        self._progress.done(made.trial)
        if made.trial.outcome not in (Outcome.FAIL, Outcome.FLAKY) and not point.then:
            self._later.note(point, made)

    def afresh(self, run: Callable[[], Attempt]) -> Attempt:
        if self._runner.cluster.was_hit:
            self._runner.cluster.end()
        return run()

    def close(self) -> None:
        self._excuse_timers()
        if self._runs:
            self._note_assumptions()

    def _excuse_timers(self) -> None:
        """Record the faults that hit a periodic background exchange after the scenario's checks had already run.

        The effect of such a fault is still checked, by the next run of the scenario.
        """
        passed = {
            it.point: it.after_checks for it in self._result.having(Outcome.OK) if it.point and not it.order
        }
        checked = {_aim(point) for point, is_late in passed.items() if not is_late}
        for point in (it for it, is_late in passed.items() if is_late):
            fault, name = _aim(point)
            if name in self._timers:
                self._result.account.tried(AT_TIMERS, point)
                if self._timers[name] or (fault, name) in checked:
                    unit = PAIRS if point.then else FAULTS
                    self._result.account.leave_out(unit, point, _AT_A_TIMER, Effect.NONE)

    def _note_assumptions(self) -> None:
        most = "one fault" if self._depth == 1 else "two faults, both in one run and the recovery from it"
        runs = max(self._runs, self._runner.runs)
        self._result.assume(
            f"a bug needs at most {most}",
            "damage shows in the run with the fault, in the next run, or by the end of a regular exchange",
            "the scenario's checks wait for the work that a fault delays or repeats",
            f"an exchange does not occur without faults if none of {runs} runs had it, or if only a"
            " recovery had it and more runs without a fault did not",
            "a fault at an exchange does the same in every run, and at any time within one",
            "a role's first start needs no fault",
        )


def _aim(point: Point) -> tuple[str, Name]:
    last = point.faults[-1]
    return last.fault, (last.source, last.target, *last.message)
