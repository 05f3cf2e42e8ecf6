"""Adapts the fault search and the race search to run for one of several cases."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Collection, Sequence

from crosswind.harness.explore.faults.explorer import Explorer
from crosswind.harness.explore.faults.points import Selection, name_of
from crosswind.harness.explore.judgement.runner import SILENCES, CaseRunner
from crosswind.harness.explore.races.source import RaceExplorer
from crosswind.harness.explore.running.attempt import Attempt
from crosswind.harness.explore.running.survey import survey
from crosswind.harness.explore.search.jobs import Jobs
from crosswind.harness.explore.search.progress import Progress
from crosswind.harness.explore.search.stopping import Limits
from crosswind.harness.status_line import StatusLine
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.account import Effect
from crosswind.reports.exploration import text
from crosswind.reports.exploration.finding import Rule
from crosswind.reports.exploration.judgement import Judgement
from crosswind.reports.exploration.result import FAULTS, PAIRS, Exploration, Message, Outcome, Point, Trial
from crosswind.reports.words import visible

# These differ from lose-reply only in how the connections end, which the caller's library handles for the whole link.
_ONCE_A_LINK = ("close", "close-idle", "reset-idle", "restart")
_OWN_REQUEST = "a fault between the action and the application shows only what the action does about it"
_BY_THE_LINK = (
    "a fault that only ends connections in another way is tried once for each link; name it to try all"
)
_AT_A_READ = "this exchange changes nothing, so one lost reply and one error stand for its other faults"
_SAME_CRASH = "a crash before a request leaves what a crash after the exchange before it leaves"
# A script that polls may have the same name when it takes a job, so more than the first is tried.
_TIMER_TRIALS = 3
_AT_A_TIMER = "an exchange that idle workers have too is tried only a few times"
_PATIENT = "the caller was seen to keep waiting on this link, while other requests were served"


class CaseProgress(Progress):
    """Adds the trials of one case to the overall result, and prints each finding immediately."""

    def __init__(self, case: Exploration, whole: Judgement, limits: Limits, runner: CaseRunner) -> None:
        super().__init__(case, limits)
        self._whole, self._runner = whole, runner
        self._line = StatusLine(sys.stdout, is_on=sys.stdout.isatty())

    def _announce(self) -> None:
        pass

    def doing(self, what: str) -> None:
        self._limits.check(self._whole)
        said = visible(f"{self._result.scenario} {len(self._result.trials)}/{self.total}: {what}")
        self._show(f" {said}")
        self._line.show(said)

    def done(self, trial: Trial) -> None:
        self._suspects.pop(trial.point, None)
        trial.case = self._result.scenario
        if trial.finding and trial.outcome is Outcome.FAIL:
            self._runner.confirmed.update(trial.finding.names)
        if finding := self._whole.add(trial, text.command(self._result, trial), self._runner.rules.known):
            self.say(f"{'known' if finding.is_known else 'FOUND'} {finding.rule}: {finding.sentence}")

    def say(self, line: str) -> None:
        self._line.clear()
        print(visible(line), flush=True)

    def close(self) -> None:
        self._line.clear()
        super().close()


class FaultSearch(Explorer):
    """Tries the faults for one action. is_thinned: whether to skip faults that are probably redundant"""

    def __init__(
        self,
        runner: CaseRunner,
        jobs: Jobs,
        result: Exploration,
        progress: Progress,
        pairs_s: float | None,
        is_thinned: bool,
        share_s: float,
    ) -> None:
        super().__init__(runner, result, progress, pairs_s)
        self._share_until_s = time.monotonic() + share_s
        self._cases, self._jobs, self._is_thinned = runner, jobs, is_thinned

    def explore(self, selection: Selection) -> None:
        self._is_single = self._cases.is_repeating = selection.is_single
        self._search(selection)
        self._result.assume(
            "a bug needs at most one fault" if self._budget_s is None else "a bug needs at most two faults",
            "what an action does without faults is right, and so is doing it twice when it is sent twice",
            "a value that varies without faults, such as a new id, is right",
            "each run of an action from the same state has the same exchanges",
        )

    def _survey(self, selection: Selection) -> list[Point]:
        _, *self._usual = (it.messages for it in survey(self._runner, self._result, self._progress))
        seen = [it for run in self._usual for it in run]
        idle = self._cases.bench.idle
        self._timers = {name_of(it): it.is_repeat or it.routine for it in idle}
        polls = {name_of(it) for it in (*seen, *idle) if it.is_repeat}
        points = selection.plan(self._usual, self._runner.immortal(), self._result.account, (), polls)
        if selection.is_single:
            return points
        why_not = _thinning(points, seen, idle, self._cases.bench.kinds, is_thinned=self._is_thinned)
        for point in filter(why_not, points):
            self._result.account.leave_out(FAULTS, point, why_not(point), Effect.NONE)
        # A caller that does not give up on a hang does not on a late reply either, so the hangs come first.
        return sorted((it for it in points if not why_not(it)), key=lambda it: it.fault == "late-reply")

    def _plan_later(self, selection: Selection) -> list[Point]:
        return []

    def _run_afresh(self, point: Point) -> Attempt:
        return self._run(point)

    def _confirm(self, point: Point, first: Attempt) -> Attempt:
        finding = first.trial.finding
        assert finding
        if self._cases.confirmed.issuperset(finding.names):
            return first
        self._cases.is_repeating = finding.rule is Rule.ALIVE
        try:
            return super()._confirm(point, first)
        finally:
            self._cases.is_repeating = self._is_single

    def _record(self, point: Point, made: Attempt) -> None:
        trial = made.trial
        if trial.outcome is Outcome.WAITED:
            self._result.account.leave_out(PAIRS if point.then else FAULTS, point, _PATIENT, Effect.NONE)
            self._progress.total -= 1
            return
        self._result.record(trial)
        self._progress.done(trial)
        if trial.outcome is Outcome.OK and not point.then:
            self._passed[point] = made.faulted


class RaceSearch(RaceExplorer):
    """Tries the orders of two actions, and goes on after a failure, since another order may show another defect."""

    _runner: CaseRunner
    _ends_at_failure = False

    def _finish(self) -> None:
        pass

    def _confirm(self, trial: Trial) -> Trial:
        is_known = trial.finding and self._runner.confirmed.issuperset(trial.finding.names)
        return trial if is_known else super()._confirm(trial)


def _thinning(
    points: Sequence[Point],
    seen: Sequence[Message],
    idle: Sequence[Message],
    stores: Collection[str],
    *,
    is_thinned: bool,
) -> Callable[[Point], str]:
    """Return a function that gives the reason for skipping a fault point, or "" if the point must be tried."""
    replies = [it for it in seen if it.side == "reply" or it.one_way]
    writes = {
        (it.source, it.target, it.label.partition(" -> ")[0])
        for it in replies
        if not (it.harmless or it.routine)
    }

    timers = {*map(name_of, idle)}

    def is_write(point: Point) -> bool:
        return (point.source, point.target, point.request) in writes

    # The last write of a link stands for it, or else its last exchange.
    ranked = sorted(points, key=lambda it: (it.regular, is_write(it), not it.before))
    chosen = {(it.fault, it.link): it for it in ranked}

    def why_not(point: Point) -> str:
        if point.source == CLIENT and point.target not in stores:
            return _OWN_REQUEST
        is_idle = (point.source, point.target, *point.message) in timers
        if is_idle and point.nth > (_TIMER_TRIALS if is_write(point) else 1):
            return _AT_A_TIMER
        if not is_thinned:
            return ""
        if is_idle and point.fault not in ("lose-reply", *_ONCE_A_LINK):
            return _AT_A_TIMER
        return _SAME_CRASH if point.fault == "crash" and point.before else why_alike(point)

    def why_alike(point: Point) -> str:
        if point.fault in _ONCE_A_LINK or (point.fault in SILENCES and not is_write(point)):
            return "" if chosen[point.fault, point.link] is point else _BY_THE_LINK
        return "" if is_write(point) or point.fault in ("lose-reply", "error-reply") else _AT_A_READ

    return why_not
