"""Makes one case a source of the queue, and adds its trials to the result of all cases."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from statistics import fmean

from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.priority import Costs
from crosswind.applications.explore.faults.source import FaultSource
from crosswind.applications.explore.races.source import RaceSource
from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.explore.running.runner import FailsWithoutFault
from crosswind.applications.explore.running.survey import note_unseen
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.queue import END_OF_FIRST_ROUND, MIDDLE_OF_FIRST_ROUND, Round
from crosswind.applications.judgement.actions import Case, LeftOut, NotJudged, Postponed
from crosswind.applications.judgement.comparing.messages import Call, calls_of
from crosswind.applications.judgement.learning.controls import without_timers
from crosswind.applications.judgement.model.lessons import Confirmed, Step
from crosswind.applications.judgement.rules.under_fault import repairable_tables
from crosswind.applications.judgement.search.application import Application
from crosswind.applications.judgement.search.blind_spots import note_unjudged
from crosswind.applications.judgement.search.case_facts import note_case
from crosswind.applications.judgement.search.planner import CasePlanner
from crosswind.applications.judgement.search.runner import CaseRunner
from crosswind.applications.judgement.search.side_effects import Watch
from crosswind.applications.judgement.search.team import Alone, Team
from crosswind.applications.report import text
from crosswind.applications.report.judgement_text import case_line, found_line
from crosswind.applications.results.finding import Rule
from crosswind.applications.results.judgement import CaseResult, Judgement
from crosswind.applications.results.result import (
    ASSUMPTIONS,
    CASES,
    FAULTS,
    ORDERS,
    PAIRS,
    Exploration,
    Outcome,
    Point,
    Trial,
)
from crosswind.applications.stores import StoreError
from crosswind.checkers.verdict import Validity
from crosswind.harness.scripted import Crashed
from crosswind.reports.account import Effect

# Each race gets so many orders before any gets more. A request with a hundred statements has dozens of likely orders,
# which would keep the other races waiting. benchmarks/real_applications.py shows the time to the first race.
_OPENING_ORDERS = 4
# By so many rounds the later trials of a case with a finding are put off, since most would show it again.
_AFTER_A_FINDING = 2
# The same for a case that needs restarts. One of its trials takes as long as dozens of others.
_WITH_RESTARTS = 3
# For estimates: the trials of a case in the first round, and as how many trials its learning counts.
_USUAL_TRIALS, _LEARNING_TRIALS = 4, 2


@dataclass(frozen=True, slots=True)
class Shared:
    """Holds the objects that all cases share. command: returns the shell line that explores one case again"""

    application: Application
    result: Judgement
    progress: Progress
    selection: Selection
    costs: Costs
    command: Callable[[Case], str]
    watch: Watch
    is_thinned: bool
    team: Team = field(default_factory=Alone)

    def note_side_effects(self, subject: str) -> None:
        effects = self.watch()
        self.application.cluster.strangers |= dict.fromkeys(effects.reached)
        for line in effects.enter(self.result.account, subject):
            self.progress.say(line)


@dataclass(frozen=True, slots=True, eq=False)
class WatchedTrial:
    """A trial that is watched for late work: its request answered success, or its fault hit a provider."""

    source: CaseSource
    point: Point
    plan: Plan
    made: Attempt

    @property
    def name(self) -> str:
        return f"{self.source.case.title}: {self.point}"

    @property
    def leftovers(self) -> frozenset[str]:
        return self.made.leftovers or frozenset()

    @property
    def kills(self) -> bool:
        return any(it.fault in ("crash", "restart") for it in self.point.faults)

    @property
    def hit_calls(self) -> set[Call]:
        hit_exchanges = {it.exchange for it in self.made.faulted if it.fault}
        return calls_of(it for it in self.made.faulted if it.exchange in hit_exchanges)


class CaseSource:
    """Learns a case when its first trial is due. If the case cannot be judged, it ends, and the others go on."""

    def __init__(self, shared: Shared, case: Case, number: int) -> None:
        self._shared = shared
        self._application = shared.application
        self._model = shared.application.model
        self._settings = shared.application.settings
        self.case = case
        self.runner = CaseRunner(shared.application, case, number)
        self.is_race = len(case.actions) > 1
        self._first_round_left = int(case.is_likely)
        self._first_round_s = 0.0
        self.entry = CaseResult(case.title, [it.name for it in case.actions])
        self._source: FaultSource | RaceSource | None = None
        self.is_closed = self._has_finding = False
        # Whether only a restart has brought the application back during one of its trials. That tends to recur.
        self._has_needed_restart = False
        self.watched_trials: dict[Point, WatchedTrial] = {}
        # The failures that did not come back once the timers of other trials were ended.
        self._dismissed: list[tuple[Plan, Attempt]] = []

    @property
    def is_taken(self) -> bool:
        """Tell whether the search on another copy of the application has this case."""
        return self._shared.team.is_taken(self.case)

    @property
    def first_round_left(self) -> int:
        """Return the number of its known trials in the first round. That is at least 1 until it is learned."""
        return 0 if self._first_round_left and self.is_taken else self._first_round_left

    @property
    def needed_s(self) -> float:
        """Return the time that its first round has taken, with an estimate for the rest; 0 if it has had no turn."""
        made = len(self._result.trials) if self._source else 0
        left = self._first_round_left if made or self.is_closed else _USUAL_TRIALS
        return self._first_round_s * (1 + left / (made + _LEARNING_TRIALS))

    def due(self) -> float | None:
        number = self._source.due() if self._source else Round.FIRST
        if number is None or self.is_closed or self.is_taken:
            return None
        delay = 0
        if self._has_finding:
            delay += _AFTER_A_FINDING
        if self._has_needed_restart or self._model.habits.needs_restart(self.case):
            delay += _WITH_RESTARTS
        if not self.case.is_likely:
            return number + delay + 1
        if number != Round.FIRST:
            return number + delay
        if delay:
            return END_OF_FIRST_ROUND
        trial_count = len(self._result.trials) if self._source else 0
        return Round.FIRST if self.is_race and trial_count < _OPENING_ORDERS else MIDDLE_OF_FIRST_ROUND

    def next(self) -> Plan | None:
        if not self._shared.team.claim(self.case):
            return None
        try:
            self._source = self._source or self._application.renewing(self._begin)
        except Postponed:
            return None  # `due` now gives a later place
        return self._application.renewing(self._source.next)

    def _begin(self) -> FaultSource | RaceSource:
        shared, runner, title = self._shared, self.runner, self.case.title
        whole, progress, options = shared.result, shared.progress, self._settings.options
        progress.doing("learning what it does without faults")
        try:
            expected = runner.expected
        finally:
            shared.note_side_effects(self.case.name)
        self.entry.changes = expected.changes
        for run in expected.alone:
            note_case(whole, self.case, run.messages, expected.comparison.view(run.state))
        # The search for a start may have chosen other examples than those of `self.case`.
        self.entry.work_s = sum(
            fmean(run.work_s for run in expected.runs_of([it])) for it in expected.case.actions
        )
        self._result = result = Exploration(
            whole.system, title, False, shared.command(self.case), whole.seed, whole.allow_gaps,
            allowed_links=whole.allowed_links, blocking_links=whole.blocking_links,
        )  # fmt: skip
        note_unseen(runner.cluster, result, [it for run in expected.alone for it in run.messages])
        if self.is_race:
            judged = (it.change for run in expected.serial for it in expected.comparison.view(run.state))
            has_files = any(it.store in ("file", "sqlite") for it in judged)
            return RaceSource(
                runner,
                result,
                progress,
                options,
                ends_at_failure=False,
                has_files=has_files,
                has_restarts=self._model.habits.needs_restart(self.case),
            )
        planner = CasePlanner(runner, result, is_thinned=shared.is_thinned)
        return FaultSource(runner, planner, shared.selection, result, progress, options, shared.costs)

    def attempt(self, plan: Plan, made: Attempt | None) -> Attempt:
        memory = self._model.habits.memory
        recovery_count = len(memory.recoveries)
        attempt = self._timed(partial(self._attempt, plan, made))
        new_cures = [memory.cures[symptom] for symptom in memory.recoveries[recovery_count:]]
        self._has_needed_restart |= Step.RESTART in new_cures
        return attempt

    def _attempt(self, plan: Plan, made: Attempt | None) -> Attempt:
        """Make the first attempt, and again on fresh programs if late work of another trial may have failed it."""
        assert self._source
        # A job does not know which tables the application repairs, so it may have judged too early.
        if made and made.trial.finding and self._model.repaired_tables(self.case.title):
            made = None
        first = self._source.attempt(plan, made)
        finding = first.trial.finding
        if not (finding and first.may_be_disturbed) or finding.rule is Rule.ALIVE:
            return first
        only_lacks_work = all(it.kind.endswith(":missing") for it in finding.parts)
        if only_lacks_work or self._model.confirmed.issuperset(finding.names):
            return first

        self._application.run(without_timers(self.runner.expected))
        again = self._source.attempt(plan, None)
        if not again.trial.finding:
            self._dismissed.append((plan, first))
        return again

    def settle_dismissed(self, *, is_explained: bool) -> None:
        """Drop the dismissed failures if late work explains them. Otherwise they may be rare bugs, so confirm them."""
        if is_explained:
            self._dismissed.clear()
        while self._dismissed:
            with self.working():
                made = self.confirm(*self._dismissed[-1])
                if made.trial.outcome in (Outcome.FAIL, Outcome.FLAKY):
                    self.replace_trial(made)
            self._dismissed.pop()

    def close_dismissed(self) -> None:
        """Record the dismissed failures that the search had no time to settle."""
        for _, made in self._dismissed:
            made.trial.outcome = Outcome.FLAKY
            made.trial.notes.append("late work of another trial may have caused it")
            self.replace_trial(made)

    def replace_trial(self, made: Attempt) -> None:
        """Record a failure that has shown only after the search, in place of its trial's first result."""
        trial = made.trial
        whole = self._shared.result
        whole.trials[:] = [it for it in whole.trials if (it.case, it.name) != (self.case.title, trial.name)]
        self._record(trial)
        if self._has(whole.failures):
            self.entry.validity = Validity.NO
        elif self._has(whole.unconfirmed):
            self.entry.validity = Validity.UNKNOWN

    def confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        return self._timed(partial(self._confirm, plan, failed))

    def _timed(self, work: Callable[[], Attempt]) -> Attempt:
        began_s, made = time.monotonic(), self._application.renewing(work)
        self.entry.spent_s += time.monotonic() - began_s
        return made

    def _confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        self._shared.progress.doing(plan.name, is_repetition=True)
        made = self.runner.confirm(plan, failed, self._result)
        # Each pass has found one more table that the application repairs.
        while repaired := self._repeat_for_repair(plan, made):
            made = self.runner.confirm(plan, repaired, self._result)
        if self.is_race:  # its source has noted what the order could not hold
            made.trial.excused = list(dict.fromkeys([*made.trial.excused, *failed.trial.excused]))
        return made

    def _repeat_for_repair(self, plan: Plan, failed: Attempt) -> Attempt | None:
        """Repeat a confirmed failure, and wait for a repair. Return that attempt if there was one, or else None."""
        full_watch_s = self._settings.late_watch_s
        finding = failed.trial.finding
        if not (finding and full_watch_s and failed.trial.outcome is Outcome.FAIL):
            return None
        if self.is_race or failed.was_watched or finding.rule is Rule.ALIVE or finding.gap:
            return None
        if not self._shared.result.would_fail(finding, self._settings.rules.known):
            return None
        suspected = self.runner.suspected
        final_tables = {difference.table for difference in suspected} - repairable_tables(suspected)
        tables = frozenset(finding.tables) - final_tables - self._model.repaired_tables(self.case.title)
        if not tables:
            return None

        # The watch ends before the time limit, because a failure that the limit interrupts counts as not confirmed.
        needed_s = self._application.cluster.start_s + 2 * failed.trial.seconds
        watch_s = max(0.0, min(full_watch_s, self._shared.progress.limits.left_s - needed_s))
        if self._settings.expects_slow_repairs:
            # The user has said that a shorter watch proves nothing, so here the failure must stay unconfirmed.
            watch_s = full_watch_s
        if watch_s < full_watch_s:
            finding.hint = (
                f"{finding.hint} The time limit left only {int(watch_s)} s of late_watch_s={full_watch_s:g}"
                " to see whether the application repairs this by itself."
            ).lstrip()
        if not watch_s:
            return None

        self._shared.progress.show(f"watching for {watch_s:.0f} s whether {plan.name} is repaired")
        self._application.run(without_timers(self.runner.expected))
        again = self.runner.examine(plan, tables, watch_s)
        return again if tables & self._model.repaired_tables(self.case.title) else None

    def symptoms(self, trial: Trial) -> set[object]:
        finding = trial.finding
        if not finding:
            return set()
        # A finding's names leave out that the application has stopped working, if its data is wrong too.
        return {*finding.names, *(part.name for part in finding.parts if part.rule is Rule.ALIVE)}

    def learn(self, plan: Plan, made: Attempt) -> None:
        assert self._source
        self._source.learn(plan, made)
        if plan.point and made.leftovers is not None:
            self.watched_trials[plan.point] = WatchedTrial(self, plan.point, plan, made)
        if made.trial.outcome is not Outcome.WAITED and not made.trial.is_assumed:
            self._record(made.trial)

    def _record(self, trial: Trial) -> None:
        rules = self._settings.rules
        whole = self._shared.result
        trial.case = self.case.title
        finding = whole.add(trial, text.command(self._result, trial), rules.known)
        news = found_line(finding) if finding else None
        if news:
            self._shared.progress.announce(news)
        self._shared.team.note_trial(whole, news)
        if trial.finding and trial.outcome is Outcome.FAIL:
            self._application.session.append(Confirmed(frozenset(trial.finding.names)))
            # With a baseline, the order must not depend on what has been accepted.
            self._has_finding |= not rules.baseline and self._has(whole.failures)

    def _has(self, trials: Sequence[Trial]) -> bool:
        return any(it.case == self.case.title for it in trials)

    @contextmanager
    def working(self) -> Iterator[None]:
        began_s, self._shared.progress.case = time.monotonic(), self.case.title
        try:
            yield
        except LeftOut as reason:
            self._leave_out(str(reason), reason.effect)
        except NotJudged as error:
            self._give_up(str(error), error.validity)
        except FailsWithoutFault as error:
            self._give_up(error.trial.error, Validity.UNKNOWN)
        except (StoreError, Crashed) as error:
            self._give_up(str(error), Validity.UNKNOWN)
        finally:
            if self._first_round_left:
                self._first_round_s += time.monotonic() - began_s
                if self._source:
                    self._first_round_left = self._source.first_round_left
        if self._source and self._source.is_done:
            self.close()

    def _leave_out(self, reason: str, effect: Effect) -> None:
        self.close()
        self._shared.result.account.leave_out(CASES, self.case.title, reason, effect)
        if effect is Effect.NONE:
            self._first_round_left = 0

    def _give_up(self, problem: str, validity: Validity) -> None:
        self.entry.problem, self.entry.validity = problem.partition("\n")[0], validity
        if validity is Validity.VACUOUS:
            self._first_round_left = 0
        self.close()

    def close(self) -> None:
        """Add the account and the verdict of the case to the whole result, if the case was begun."""
        was_closed, self.is_closed, whole = self.is_closed, True, self._shared.result
        if was_closed or not (self._source or self.entry.problem):
            return
        whole.cases.append(self.entry)
        whole.account.tried(CASES, self.case.title)
        if self._source:
            self._source.close()
            self._merge()
            if not self.entry.problem:
                self._judge(is_cut_short=bool(self._result.stopped) or not self._source.is_done)
        self._shared.progress.add_to_log(case_line(self.entry))

    def _merge(self) -> None:
        whole, result = self._shared.result, self._result
        for it in result.account:
            is_shared = it.unit == ASSUMPTIONS or it.case == it.reason
            whole.account.enter(it if is_shared else replace(it, case=f"{self.case.title}: {it.case}"))
        for expected in self._model.learned[self.case.title]:
            note_unjudged(whole, expected, self._application.cluster.traffic.background)
        whole.roles, whole.stopped = result.roles, whole.stopped or result.stopped
        self.entry.trials = len(result.trials)

    def _judge(self, *, is_cut_short: bool) -> None:
        whole, result, entry = self._shared.result, self._result, self.entry
        unit = ORDERS if self.is_race else PAIRS if result.account.count(PAIRS).tried else FAULTS
        has_shown = result.failed or (result.overlapped if self.is_race else result.account.count(unit).tried)
        if self._has(whole.failures):
            entry.validity = Validity.NO
        elif self._has(whole.unconfirmed):
            entry.validity = Validity.UNKNOWN
        elif has_shown:
            entry.validity = result.account.validity(unit, allow_gaps=whole.allow_gaps)
        elif is_cut_short or (whole.shard and not result.trials):
            entry.validity = Validity.UNKNOWN
        elif self.is_race:
            entry.validity, entry.problem = Validity.VACUOUS, f"the two runs of {entry.name} never overlapped"
        else:
            entry.validity, entry.problem = Validity.VACUOUS, f"no fault was tried on {entry.name}"
