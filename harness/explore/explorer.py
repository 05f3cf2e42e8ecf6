"""Orders the trials, and confirms their failures.

A trial is a run with a fault, a run without one, and the return of every regular exchange. The next fault comes
only after that, since it could hide the damage: a crash, for example, repairs a process. So trials share a cluster
while they pass, but no trial depends on another, and they can be tried in any order.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Iterator
from dataclasses import replace

from crosswind.harness.explore.later import LaterExchanges
from crosswind.harness.explore.points import Name, Selection, name_of
from crosswind.harness.explore.progress import Progress
from crosswind.harness.explore.recovery import Call, added_by_recovery, after_the_fault, calls_in
from crosswind.harness.explore.runner import FailsWithoutFault, Runner
from crosswind.harness.explore.survey import note_strangers, survey
from crosswind.reports.account import Effect
from crosswind.reports.exploration.result import (
    AT_TIMERS,
    FAULTS,
    PAIRS,
    Exploration,
    Message,
    Outcome,
    Point,
    Trial,
)

_NO_CULPRIT = "this regular exchange stopped on a cluster, but after no fault alone"
_AT_A_TIMER = (
    "it hit after the checks, at an exchange that does no work or at a timer that another trial checked"
)


class Explorer:
    """budget_s: for how long second faults are tried. None: not at all"""

    def __init__(
        self, runner: Runner, result: Exploration, progress: Progress, budget_s: float | None = None
    ) -> None:
        self._runner, self._result, self._progress, self._budget_s = runner, result, progress, budget_s
        self._usual: list[list[Message]] = []
        # The calls that every run makes, and those of them that a fresh cluster was seen to keep making.
        self._regular: set[Call] = set()
        self._lasting: set[Call] = set()
        # The names that belong to no run, each with whether it does no work, as an idle poll or a health check.
        self._timers: dict[Name, bool] = {}
        # The faults that have hit a name before the scenario's checks.
        self._checked: set[tuple[str, Name]] = set()
        # For second faults: the run of each fault that has passed.
        self._passed: dict[Point, list[Message]] = {}

    def explore(self, selection: Selection) -> None:
        """Fill in the result."""
        try:
            points = self._survey(selection)
            self._try_all(points)
            while not selection.is_single and (points := self._plan_later(selection)):
                self._try_all(points)
            if self._budget_s is not None:
                self._try_all([*self._pairs(selection)], time.monotonic() + self._budget_s)
            self._runner.close()
            self._note_assumptions()
            self._result.finished = True
        except FailsWithoutFault as error:
            self._result.baseline = error.trial
        finally:
            note_strangers(self._runner, self._result)

    def _survey(self, selection: Selection) -> list[Point]:
        runner, result = self._runner, self._result
        warm_up, *self._usual = (run.messages for run in survey(runner, result, self._progress))
        self._regular = set.intersection(*map(calls_in, self._usual))
        idle = runner.idle()
        self._timers = {name_of(it): True for run in (warm_up, *self._usual) for it in run if it.routine}
        self._timers |= {name_of(it): it.is_repeat or it.routine for it in idle}
        self._later = LaterExchanges(runner, [warm_up, *self._usual], calls_in(idle))
        return selection.plan(self._usual, runner.immortal(), result.account, warm_up)

    def _plan_later(self, selection: Selection) -> list[Point]:
        self._progress.doing("looking for exchanges of later runs")
        return self._later.plan(selection, self._result)

    def _pairs(self, selection: Selection) -> Iterator[Point]:
        """Yield the second faults at what a recovery has added, and then those at all other exchanges.

        A usual name proves nothing: the write that cancels an order may have the name of the one that confirms it.
        """
        added = {first: [*added_by_recovery(self._usual, run)] for first, run in self._passed.items()}
        others = {}
        for first, run in self._passed.items():
            taken = {(it.exchange, it.side) for it, _ in added[first]}
            others[first] = [
                (it, nth) for it, nth in after_the_fault(run) if (it.exchange, it.side) not in taken
            ]
        for messages in (added, others):
            yield from selection.pairs(messages, self._runner.immortal(), self._result.account)

    def _try_all(self, points: Collection[Point], until_s: float = math.inf) -> None:
        self._progress.total += len(points)
        # Waiting for an exchange of a later run takes long, so no second trial waits for one that stayed away.
        absent: set[str] = set()
        for point in points:
            if time.monotonic() >= until_s:
                self._result.account.leave_out(PAIRS, point, f"budget_s={self._budget_s:g} was used up")
                continue
            trial = Trial(point, Outcome.NOT_HIT) if point.exchange in absent else self._try(point)
            if point.later and trial.outcome is Outcome.NOT_HIT:
                absent.add(point.exchange)
            self._record(point, trial)

    def _try(self, point: Point) -> Trial:
        """Try a fault. If it fails, or misses an exchange that it should meet, try it on a fresh cluster."""
        runner = self._runner
        self._progress.doing(str(point))
        was_hit, trial = runner.was_hit, self._run(point)
        if trial.outcome is Outcome.NOT_HIT and (point.regular or point.later) and was_hit:
            runner.close()
            was_hit, trial = False, self._run(point)
        if trial.outcome is not Outcome.FAIL:
            return trial
        self._progress.doing(f"confirming {point}")
        again = self._run(point)
        if again.outcome is Outcome.FAIL and not again.hit:
            raise FailsWithoutFault(replace(again, point=None))
        if again.outcome is not Outcome.FAIL and not trial.vanished:
            trial.outcome = Outcome.FLAKY
            trial.notes.append(f"did not come back {runner.fresh}: {again.outcome}")
            trial.notes += (
                ["earlier faults may have left damage that adds up or shows late"] if was_hit else []
            )
            return trial
        for source, target, label in trial.vanished if again.outcome is not Outcome.FAIL else ():
            self._result.note_gap(source, target, f"{source} -> {target}: {label}: {_NO_CULPRIT}")
        return again

    def _run(self, point: Point) -> Trial:
        """Run a trial. A call that it has ended counts only if it goes on without faults."""
        runner = self._runner
        trial = runner.trial(point, run_again=True, expected=self._regular)
        if doubted := {*trial.vanished} - self._lasting:
            self._lasting |= runner.lasting(doubted)
            self._regular -= doubted - self._lasting
            if not doubted <= self._lasting:
                return self._run(point)
        elif trial.outcome is not Outcome.FAIL and not point.then:
            self._later.note(point)
        return trial

    def _record(self, point: Point, trial: Trial) -> None:
        self._result.record(trial)
        self._progress.done(trial)
        if trial.outcome is not Outcome.OK:
            return
        if self._budget_s is not None and not point.then:
            self._passed[point] = self._runner.faulted
        last = point.faults[-1]
        name = (last.source, last.target, *last.message)
        if not trial.after_checks:
            self._checked.add((last.fault, name))
        elif name in self._timers:
            # A timer belongs to no run, so the checks of the next run judge it too.
            self._result.account.tried(AT_TIMERS, point)
            if self._timers[name] or (last.fault, name) in self._checked:
                self._result.account.leave_out(
                    PAIRS if point.then else FAULTS, point, _AT_A_TIMER, Effect.NONE
                )

    def _note_assumptions(self) -> None:
        most = (
            "one fault" if self._budget_s is None else "two faults, both in one run and the recovery from it"
        )
        self._result.assume(
            f"a bug needs at most {most}",
            "damage shows in the run with the fault, in the next run, or by the end of a regular exchange",
            "the scenario's checks wait for the work that a fault delays or repeats",
            f"an exchange does not occur without faults if none of {self._runner.runs} runs had it, or if only a"
            " recovery had it and more runs without a fault did not",
            "a fault at an exchange does the same in every run, and at any time within one",
            "a role's first start needs no fault",
        )
