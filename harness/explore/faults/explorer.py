"""Decides the order of the trials, and confirms their failures.

A trial runs the scenario with a fault, and then without a fault. It then waits until each periodic call recurs.
The next fault is injected only after that, because a new fault could hide the damage from the previous one.
For example, a crash would restart a broken process.

Trials that pass share one cluster. No trial depends on another, so trials can run in any order.
"""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import replace

from crosswind.harness.explore.faults.later import LaterExchanges
from crosswind.harness.explore.faults.points import Name, Selection, name_of
from crosswind.harness.explore.faults.priority import likely_first
from crosswind.harness.explore.faults.recovery import Call, added_by_recovery, after_the_fault, calls_in
from crosswind.harness.explore.running.attempt import Attempt, attempt
from crosswind.harness.explore.running.runner import FailsWithoutFault, Runner
from crosswind.harness.explore.running.survey import note_strangers, survey
from crosswind.harness.explore.search.jobs import Jobs
from crosswind.harness.explore.search.progress import Progress
from crosswind.reports.account import Effect
from crosswind.reports.exploration.result import (
    AT_TIMERS,
    BLIND_SPOTS,
    FAULTS,
    PAIRS,
    Exploration,
    Message,
    Outcome,
    Point,
    Trial,
)

# How often a confirmation is tried until the machine does not stall.
_CONFIRMATIONS = 3
_NO_CULPRIT = "this regular exchange stopped on a cluster, but after no fault alone"
_AT_A_TIMER = (
    "it hit after the checks, at an exchange that does no work or at a timer that another trial checked"
)


class Explorer:
    """The search that tries each fault at each exchange.

    budget_s: the time to spend on trials that add a second fault. If None, there are no such trials
    jobs:     the number of clusters that run trials
    """

    def __init__(
        self,
        runner: Runner,
        result: Exploration,
        progress: Progress,
        budget_s: float | None = None,
        jobs: int = 1,
    ) -> None:
        self._runner, self._result, self._progress, self._budget_s = runner, result, progress, budget_s
        self._jobs, self._job_count = Jobs(runner), jobs
        self._usual: list[list[Message]] = []
        # The place of each point in the plan. The result keeps this order, whichever trial has ended first.
        self._places: dict[Point | None, int] = {}
        # The most runs that one job has made.
        self._runs = 0
        # The calls that every run makes, and those of them that a fresh cluster was seen to keep making.
        self._regular: set[Call] = set()
        self._lasting: set[Call] = set()
        # The names that belong to no run, each with whether it does no work, as an idle poll or a health check.
        self._timers: dict[Name, bool] = {}
        # Waiting for an exchange of a later run takes long, so no second trial waits for one that stayed away.
        self._absent: set[str] = set()
        # For second faults: the run of each fault that has passed.
        self._passed: dict[Point, list[Message]] = {}
        # When this search must leave the rest of a time limit to others.
        self._share_until_s = math.inf

    def explore(self, selection: Selection) -> None:
        """Run the selected trials, and record them in the result."""
        result = self._result
        try:
            with closing(self._jobs):
                self._jobs.start(1 if selection.is_single else self._job_count)
                self._search(selection)
                self._jobs.finish()
            self._runner.close()
            result.finished = True
        except FailsWithoutFault as error:
            result.baseline = error.trial
        finally:
            result.trials.sort(key=lambda it: self._places[it.point])
            result.warnings += [f"a job has ended early: {it}" for it in dict.fromkeys(self._jobs.problems)]
            note_strangers(self._runner, result)
            self._excuse_timers()
            if result.trials:
                self._note_assumptions()

    def _search(self, selection: Selection) -> None:
        points = self._survey(selection)
        seen = [it for run in self._usual for it in run]
        self._try_all(points, likely_first(points, seen, self._timers))
        while not selection.is_single and (points := self._plan_later(selection)):
            self._try_all(points, likely_first(points, seen, self._timers))
        if self._budget_s is not None:
            self._passed = dict(sorted(self._passed.items(), key=lambda it: self._places[it[0]]))
            pairs = [*self._pairs(selection)]
            self._try_all(pairs, pairs, time.monotonic() + self._budget_s)

    def _survey(self, selection: Selection) -> list[Point]:
        runner, result = self._runner, self._result
        warm_up, *self._usual = (run.messages for run in survey(runner, result, self._progress))
        self._regular = set.intersection(*map(calls_in, self._usual))
        idle = runner.idle()
        self._timers = {name_of(it): True for run in (warm_up, *self._usual) for it in run if it.routine}
        self._timers |= {name_of(it): it.is_repeat or it.routine for it in idle}
        self._later = LaterExchanges(runner, [warm_up, *self._usual], calls_in(idle))
        polls = {name_of(it) for it in idle if it.is_repeat}
        return selection.plan(self._usual, runner.immortal(), result.account, warm_up, polls)

    def _plan_later(self, selection: Selection) -> list[Point]:
        self._progress.doing("looking for exchanges of later runs")
        return self._later.plan(selection, self._result)

    def _pairs(self, selection: Selection) -> Iterator[Point]:
        """Yield pairs of faults. The second fault of each pair hits the recovery from the first fault.

        Exchanges that occur only in the recovery come first. All other exchanges follow, because different requests
        can have the same name. For example, the writes that cancel and confirm a purchase may have the same name.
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

    def _try_all(
        self, planned: Sequence[Point], in_order: Sequence[Point], until_s: float = math.inf
    ) -> None:
        """Try the fault points. Workers make the first attempts, and this process retries once all workers are idle."""
        self._places |= {point: place for place, point in enumerate(planned, len(self._places))}
        self._progress.total += len(planned)
        jobs, waiting, unsettled = self._jobs, deque(in_order), deque[tuple[Point, Attempt | None]]()
        while waiting or unsettled or jobs.are_busy:
            if unsettled and not jobs.are_busy:
                self._try(*unsettled.popleft())
            elif unsettled or not waiting or (jobs.are_busy and not jobs.has_room):
                self._progress.doing(
                    "waiting for the other jobs" if unsettled else "trying faults side by side"
                )
                for point, made in jobs.collect():
                    if made and not _needs_another(point, made):
                        self._record(point, made)
                        continue
                    if made and made.trial.outcome is Outcome.FAIL and not made.doubt:
                        self._progress.suspect(made.trial)
                    unsettled.append((point, made))
            elif time.monotonic() >= self._share_until_s and self._result.trials:
                point, reason = waiting.popleft(), "its share of the time limit was used up"
                self._result.account.leave_out(PAIRS if point.then else FAULTS, point, reason)
            elif time.monotonic() >= until_s:
                reason = f"budget_s={self._budget_s:g} was used up"
                self._result.account.leave_out(PAIRS, waiting.popleft(), reason)
            elif jobs.has_room and waiting[0].exchange not in self._absent:
                self._progress.doing(str(waiting[0]))
                jobs.begin(waiting.popleft(), self._regular)
            else:
                self._try(waiting.popleft())

    def _try(self, point: Point, made: Attempt | None = None) -> None:
        """Run the trial for one fault, and record its result. made: the first attempt, if a worker process made it

        The trial is repeated if it fails, or if the exchange that it aims at was expected but did not occur.
        """
        self._progress.doing(str(point))
        if point.exchange in self._absent and not (made and made.trial.hit):
            self._result.record(trial := Trial(point, Outcome.NOT_HIT))
            self._progress.done(trial)
            return
        made = self._run(point, made)
        if made.trial.outcome is Outcome.NOT_HIT and _needs_another(point, made):
            made = self._run_afresh(point)
        if made.trial.outcome is Outcome.FAIL:
            if not made.doubt:
                self._progress.suspect(made.trial)
            made = self._confirm(point, made)
        self._record(point, made)

    def _confirm(self, point: Point, first: Attempt) -> Attempt:
        """Repeat a failed trial on a fresh cluster, and return the attempt to report as its result."""
        trial = first.trial
        for _ in range(_CONFIRMATIONS):
            self._progress.doing(f"confirming {point}")
            again = self._run_afresh(point)
            if not (is_doubted := bool(again.stall_s) and again.is_late):
                break
        if is_doubted:
            trial.outcome = Outcome.FLAKY
            trial.notes.append(f"not confirmed, since each repetition missed a deadline {again.doubt}")
            return first
        if again.trial.outcome is Outcome.FAIL:
            if not again.trial.hit:
                raise FailsWithoutFault(replace(again.trial, point=None))
            return again
        if first.doubt:
            said = f"failed once {first.doubt}, but not when it was repeated: {trial.error}"
            again.trial.notes.append(said)
            if not (first.stall_s and first.is_late):  # the machine may be to blame, but nothing shows that
                self._result.account.leave_out(BLIND_SPOTS, point, said)
            return again
        for source, target, label in trial.vanished:
            self._result.note_gap(source, target, f"{source} -> {target}: {label}: {_NO_CULPRIT}")
        if trial.vanished:
            return again
        trial.outcome = Outcome.FLAKY
        trial.notes.append(f"did not come back {self._runner.fresh}: {again.trial.outcome}")
        if first.was_hit:
            trial.notes.append("earlier faults may have left damage that adds up or shows late")
        return first

    def _run_afresh(self, point: Point) -> Attempt:
        if self._runner.was_hit:
            self._runner.end_cluster()
        return self._run(point)

    def _run(self, point: Point, made: Attempt | None = None) -> Attempt:
        """Run a trial, unless `made` already holds the attempt of a worker process.

        If a regular call stops after the fault, check whether it also stops without faults. If so, it is not a failure.
        """
        made = made or attempt(self._runner, point, self._regular)
        if doubted := {*made.trial.vanished} - self._lasting:
            self._lasting |= self._runner.lasting(doubted)
            self._regular -= doubted - self._lasting
            if not doubted <= self._lasting:
                return self._run(point)
        return made

    def _record(self, point: Point, made: Attempt) -> None:
        trial, self._runs = made.trial, max(self._runs, made.runs)
        self._result.record(trial)
        self._progress.done(trial)
        if point.later and trial.outcome is Outcome.NOT_HIT:
            self._absent.add(point.exchange)
        if trial.outcome not in (Outcome.FAIL, Outcome.FLAKY) and not point.then:
            self._later.note(point, made)
        if trial.outcome is Outcome.OK and self._budget_s is not None and not point.then:
            self._passed[point] = made.faulted

    def _excuse_timers(self) -> None:
        """Record the faults that hit a periodic background exchange after the scenario's checks had already run.

        The effect of such a fault is still checked, by the next run of the scenario.
        """
        passed = {it.point: it.after_checks for it in self._result.having(Outcome.OK) if it.point}
        checked = {_aim(point) for point, is_late in passed.items() if not is_late}
        for point in (it for it, is_late in passed.items() if is_late):
            fault, name = _aim(point)
            if name in self._timers:
                self._result.account.tried(AT_TIMERS, point)
                if self._timers[name] or (fault, name) in checked:
                    unit = PAIRS if point.then else FAULTS
                    self._result.account.leave_out(unit, point, _AT_A_TIMER, Effect.NONE)

    def _note_assumptions(self) -> None:
        most = (
            "one fault" if self._budget_s is None else "two faults, both in one run and the recovery from it"
        )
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


def _needs_another(point: Point, made: Attempt) -> bool:
    """Tell whether a trial must be repeated on a fresh cluster.

    That is so if it failed, or if its fault hit nothing and an earlier fault or a parallel cluster may be the reason.
    """
    if made.trial.outcome is Outcome.NOT_HIT:
        return (point.regular or point.later) and (made.was_hit or made.is_crowded)
    return made.trial.outcome is Outcome.FAIL


def _aim(point: Point) -> tuple[str, Name]:
    last = point.faults[-1]
    return last.fault, (last.source, last.target, *last.message)
