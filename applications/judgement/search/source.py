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
from crosswind.applications.explore.running.attempt import Attempt, Plan, watched
from crosswind.applications.explore.running.runner import FailsWithoutFault
from crosswind.applications.explore.running.survey import note_unseen
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.queue import END_OF_FIRST_ROUND, MIDDLE_OF_FIRST_ROUND, Round
from crosswind.applications.judgement.actions import Case, LeftOut, NotJudged, Postponed
from crosswind.applications.judgement.comparing.messages import Call, calls_of
from crosswind.applications.judgement.learning.controls import afresh, without_timers
from crosswind.applications.judgement.model.expected import Expected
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
from crosswind.applications.report.judgement_text import case_line, found_line, provisional_line
from crosswind.applications.results.finding import Finding, Rule
from crosswind.applications.results.judgement import CaseResult, Judgement
from crosswind.applications.results.result import (
    ASSUMPTIONS,
    CASES,
    FAULTS,
    ORDERS,
    PAIRS,
    TRIAL_VARIABLE,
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
_USUAL_TRIALS = 4
_LEARNING_TRIALS = 2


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

    def announce(self, line: str) -> None:
        self.progress.announce(line)
        self.team.announce(line)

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
        return any(fault.fault in ("crash", "restart") for fault in self.point.faults)

    @property
    def hit_calls(self) -> set[Call]:
        hit_exchanges = {message.exchange for message in self.made.faulted if message.fault}
        return calls_of(message for message in self.made.faulted if message.exchange in hit_exchanges)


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
        self.entry = CaseResult(case.title, [action.name for action in case.actions])
        self._source: FaultSource | RaceSource | None = None
        self.is_closed = False
        self._has_finding = False
        # Whether only a restart has brought the application back during one of its trials. That tends to recur.
        self._has_needed_restart = False
        self.watched_trials: dict[Point, WatchedTrial] = {}
        # The failures that did not come back once the timers of other trials were ended.
        self._dismissed: list[tuple[Plan, Attempt]] = []
        # The failure that it has seen but not yet recorded, and whether a repetition has confirmed that.
        self._unrecorded: Attempt | None = None
        self._is_confirmed = False
        # Whether a failure's watch for a repair comes only after trials of other cases.
        self._is_postponed = False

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
        trials_left = self._first_round_left if self._trial_count or self.is_closed else _USUAL_TRIALS
        return self._first_round_s * (1 + trials_left / (self._trial_count + _LEARNING_TRIALS))

    @property
    def _trial_count(self) -> int:
        return len(self._result.trials) if self._source else 0

    def due(self) -> float | None:
        """Return the round of its next trial, or None if it has none."""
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
        is_opening = self.is_race and self._trial_count < _OPENING_ORDERS
        return Round.FIRST if is_opening else MIDDLE_OF_FIRST_ROUND

    def next(self) -> Plan | None:
        if not self._shared.team.claim(self.case):
            return None
        try:
            self._source = self._source or self._application.renewing(self._begin)
        except Postponed:
            return None  # `due` now gives a later place
        return self._application.renewing(self._source.next)

    def _begin(self) -> FaultSource | RaceSource:
        """Learn the case, and return the source of its faults or its orders."""
        shared = self._shared
        shared.progress.doing("learning what it does without faults")
        try:
            # Once no trial can follow, learning would only use up the time for the lines of the findings.
            with self._application.stopping_between_runs(shared.progress.check_limits):
                expected = self.runner.expected
        finally:
            shared.note_side_effects(self.case.name)
        self._note_work(expected)

        self._result = self._new_result()
        messages = [message for run in expected.alone for message in run.messages]
        note_unseen(self.runner.cluster, self._result, messages)

        options = self._settings.options
        if not self.is_race:
            planner = CasePlanner(self.runner, self._result, is_thinned=shared.is_thinned)
            return FaultSource(
                self.runner, planner, shared.selection, self._result, shared.progress, options, shared.costs
            )
        facts = [fact for run in expected.serial for fact in expected.comparison.view(run.state)]
        return RaceSource(
            self.runner,
            self._result,
            shared.progress,
            options,
            ends_at_failure=False,
            has_files=any(fact.change.store in ("file", "sqlite") for fact in facts),
            has_restarts=self._model.habits.needs_restart(self.case),
        )

    def _note_work(self, expected: Expected) -> None:
        """Tell the result what the case changes without faults, and how long that takes."""
        self.entry.changes = expected.changes
        for run in expected.alone:
            note_case(self._shared.result, self.case, run.messages, expected.comparison.view(run.state))
        # The search for a start may have chosen other examples than those of `self.case`.
        runs_of_actions = [expected.runs_of([action]) for action in expected.case.actions]
        self.entry.work_s = sum(fmean(run.work_s for run in runs) for runs in runs_of_actions)

    def _new_result(self) -> Exploration:
        """Return an empty result for this case alone. `_merge` adds it to that of all cases."""
        whole = self._shared.result
        return Exploration(
            whole.system,
            self.case.title,
            False,
            self._shared.command(self.case),
            seed=whole.seed,
            allow_gaps=whole.allow_gaps,
            allowed_links=whole.allowed_links,
            blocking_links=whole.blocking_links,
        )

    def attempt(self, plan: Plan, made: Attempt | None) -> Attempt:
        memory = self._model.habits.memory
        recovery_count = len(memory.recoveries)
        attempt = self._timed(partial(self._attempt, plan, made))
        new_cures = [memory.cures[symptom] for symptom in memory.recoveries[recovery_count:]]
        if Step.RESTART in new_cures:
            self._has_needed_restart = True
        return attempt

    def _attempt(self, plan: Plan, made: Attempt | None) -> Attempt:
        """Make the first attempt, and again on fresh programs if late work of an earlier run may have failed it."""
        assert self._source
        # A job does not know which tables the application repairs, so it may have judged too early.
        if made and made.trial.finding and self._model.repaired_tables(self.case.title):
            made = None
        first = self._source.attempt(plan, made)
        self._note_seen(first)
        finding = first.trial.finding
        if not (finding and first.may_be_disturbed) or finding.rule is Rule.ALIVE:
            return first
        only_lacks_work = all(part.kind.endswith(":missing") for part in finding.parts)
        if only_lacks_work or self._model.confirmed.issuperset(finding.names):
            return first

        self._application.run(without_timers(self.runner.expected))
        # A single trial repeats its fault, so its own timers would disturb it again after the restart.
        if self._settings.options.trial:
            again = watched(partial(self.runner.run_despite_timers, plan))
        else:
            again = self._source.attempt(plan, None)
        if not again.trial.finding:
            self._dismissed.append((plan, first))
        self._note_seen(again)
        return again

    def _note_seen(self, made: Attempt, *, is_confirmed: bool = False) -> None:
        has_failed = made.trial.outcome is Outcome.FAIL and not made.host_problem
        self._unrecorded = made if has_failed else None
        self._is_confirmed = is_confirmed

    def _keep_unrecorded(self, problem: str) -> None:
        """Record the failure that was being examined when the case had to end, so that it is not lost."""
        made = self._unrecorded
        if not made:
            return
        if self._is_confirmed:
            made.trial.notes.append(f"it was not watched for a repair, since {problem}")
        else:
            made.trial.outcome = Outcome.FLAKY
            made.trial.notes.append(f"not confirmed, since {problem}")
        self.replace_trial(made)

    def settle_dismissed(self, *, is_explained: bool) -> None:
        """Drop the dismissed failures if late work explains them. Otherwise they may be rare bugs, so confirm them."""
        if is_explained:
            self._dismissed.clear()
        while self._dismissed:
            with self.working():
                plan, failed = self._dismissed[-1]
                made = self.watch(plan, self.confirm(plan, failed))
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
        whole.trials[:] = [
            other for other in whole.trials if (other.case, other.name) != (self.case.title, trial.name)
        ]
        self._record(trial)
        if self._has(whole.failures):
            self.entry.validity = Validity.NO
        elif self._has(whole.unconfirmed):
            self.entry.validity = Validity.UNKNOWN

    def confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        return self._timed(partial(self._confirm, plan, failed))

    def _timed(self, work: Callable[[], Attempt]) -> Attempt:
        started_s = time.monotonic()
        made = self._application.renewing(work)
        self.entry.spent_s += time.monotonic() - started_s
        return made

    def _confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        self._shared.progress.doing(plan.name, is_repetition=True)
        self._note_seen(failed)
        made = self.runner.confirm(plan, failed, self._result)
        self._note_repeated(made)
        if self.is_race:  # its source has noted what the order could not hold
            made.trial.excused = list(dict.fromkeys([*made.trial.excused, *failed.trial.excused]))
        return made

    def _note_repeated(self, made: Attempt) -> None:
        # A watch for a repair restarts the application, after which the case may no longer work.
        # If the user expects slow repairs, only that watch can confirm the failure.
        self._note_seen(made, is_confirmed=not self._settings.expects_slow_repairs)

    def watch_cost_s(self, confirmed: Attempt) -> float:
        if not self._tables_to_watch(confirmed):
            return 0.0
        return self._settings.late_watch_s + self._repetition_s(confirmed.trial)

    def postpone_watch(self, confirmed: Attempt) -> None:
        assert confirmed.trial.finding
        self._shared.announce(provisional_line(confirmed.trial.finding))
        self._is_postponed = True
        # The timer that makes the repair must not fire in a run of another case.
        self._application.run(afresh(self.runner.expected))

    def watch(self, plan: Plan, confirmed: Attempt) -> Attempt:
        return self._timed(partial(self._watch, plan, confirmed))

    def _watch(self, plan: Plan, confirmed: Attempt) -> Attempt:
        made = confirmed
        self._note_repeated(made)
        # Each pass has found one more table that the application repairs.
        while repaired := self._repeat_for_repair(plan, made):
            self._note_seen(repaired)
            made = self.runner.confirm(plan, repaired, self._result)
            self._note_repeated(made)
        if self._is_postponed and made.trial.outcome is Outcome.OK:
            self._shared.announce(f"REPAIRED by the application: {self.case.title}: {plan.name}")
        self._is_postponed = False
        return made

    def _tables_to_watch(self, failed: Attempt) -> frozenset[str]:
        """Return the tables that the application may yet repair after the runner's last attempt."""
        finding = failed.trial.finding
        if not (finding and self._deserves_watch(failed, finding)):
            return frozenset()
        suspected = self.runner.suspected
        final_tables = {difference.table for difference in suspected} - repairable_tables(suspected)
        return frozenset(finding.tables) - final_tables - self._model.repaired_tables(self.case.title)

    def _repeat_for_repair(self, plan: Plan, failed: Attempt) -> Attempt | None:
        """Repeat a confirmed failure, and wait for a repair. Return that attempt if there was one, or else None."""
        finding = failed.trial.finding
        tables = self._tables_to_watch(failed)
        if not (finding and tables):
            return None

        full_watch_s = self._settings.late_watch_s
        watch_s = self._repair_watch_s(failed.trial)
        if watch_s < full_watch_s:
            finding.hint = (
                f"{finding.hint} The time limit left only {int(watch_s)} s of late_watch_s={full_watch_s:g}"
                " to see whether the application repairs this by itself."
            ).lstrip()
        if not watch_s:
            return None

        self._shared.progress.show(f"watching for {watch_s:.0f} s whether {plan.name} is repaired")
        # The trials of other cases may have left dead connections and timers, with which the fault hits differently.
        prepare = afresh if self._is_postponed else without_timers
        self._application.run(prepare(self.runner.expected))
        again = self.runner.examine(plan, tables, watch_s)
        return again if tables & self._model.repaired_tables(self.case.title) else None

    def _deserves_watch(self, failed: Attempt, finding: Finding) -> bool:
        """Tell whether a repair could still turn a finding that fails the search into a pass."""
        if not self._settings.late_watch_s or failed.trial.outcome is not Outcome.FAIL:
            return False
        if self.is_race or failed.was_watched or finding.rule is Rule.ALIVE or finding.gap:
            return False
        return self._shared.result.would_fail(finding, self._settings.rules.known)

    def _repair_watch_s(self, failed: Trial) -> float:
        full_watch_s = self._settings.late_watch_s
        if self._settings.expects_slow_repairs:
            # The user has said that a shorter watch proves nothing, so here the failure must stay unconfirmed.
            return full_watch_s
        # The watch ends before the time limit, because a failure that the limit interrupts counts as not confirmed.
        return max(0.0, min(full_watch_s, self._shared.progress.limits.left_s - self._repetition_s(failed)))

    def _repetition_s(self, failed: Trial) -> float:
        """Estimate the time for a restart, a run without faults, and the trial."""
        return self._application.cluster.start_s + 2 * failed.seconds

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
        self._unrecorded = None
        trial.case = self.case.title
        finding = whole.add(trial, text.command(self._result, trial), rules.known)
        news = found_line(finding) if finding else None
        if news:
            self._shared.progress.announce(news)
        self._shared.team.note_trial(whole, news)
        if trial.finding and trial.outcome is Outcome.FAIL:
            self._application.session.append(Confirmed(frozenset(trial.finding.names)))
            # With a baseline, the order must not depend on what has been accepted.
            if not rules.baseline and self._has(whole.failures):
                self._has_finding = True

    def _has(self, trials: Sequence[Trial]) -> bool:
        return any(trial.case == self.case.title for trial in trials)

    @contextmanager
    def working(self) -> Iterator[None]:
        """Count the time of some work on this case. End the case if that work shows that it cannot be judged."""
        started_s = time.monotonic()
        self._shared.progress.case = self.case.title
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
            self._unrecorded = None
            if self._first_round_left:
                self._first_round_s += time.monotonic() - started_s
                if self._source:
                    self._first_round_left = self._source.first_round_left
        if self._source and self._source.is_done:
            self.close()

    def _leave_out(self, reason: str, effect: Effect) -> None:
        self._keep_unrecorded(reason)
        self.close()
        self._shared.result.account.leave_out(CASES, self.case.title, reason, effect)
        if effect is Effect.NONE:
            self._first_round_left = 0

    def _give_up(self, problem: str, validity: Validity) -> None:
        self.entry.problem = problem.partition("\n")[0]
        self._keep_unrecorded(self.entry.problem)
        self.entry.validity = validity
        if validity is Validity.VACUOUS:
            self._first_round_left = 0
        self.close()

    def close(self) -> None:
        """Add the account and the verdict of the case to the whole result, if the case was begun."""
        if self.is_closed:
            return
        self.is_closed = True
        if not (self._source or self.entry.problem):
            return

        whole = self._shared.result
        whole.cases.append(self.entry)
        whole.account.tried(CASES, self.case.title)
        if self._source:
            self._source.close()
            self._merge()
            if not self.entry.problem:
                self._judge(is_cut_short=bool(self._result.stopped) or not self._source.is_done)
        self._shared.progress.add_to_log(case_line(self.entry))

    def _merge(self) -> None:
        """Add the coverage of the case to that of all cases."""
        whole = self._shared.result
        for entry in self._result.account:
            concerns_all_cases = entry.unit == ASSUMPTIONS or entry.case == entry.reason
            if concerns_all_cases:
                whole.account.enter(entry)
            else:
                whole.account.enter(replace(entry, case=f"{self.case.title}: {entry.case}"))
        for expected in self._model.learned[self.case.title]:
            note_unjudged(whole, expected, self._application.cluster.traffic.background)

        whole.roles = self._result.roles
        whole.stopped = whole.stopped or self._result.stopped
        self.entry.trials = len(self._result.trials)

    def _judge(self, *, is_cut_short: bool) -> None:
        """Give the case its verdict."""
        whole = self._shared.result
        result = self._result
        entry = self.entry
        if self.is_race:
            unit = ORDERS
            has_tested = bool(result.overlapped)
            why_vacuous = f"the two runs of {entry.name} never overlapped"
            if whole.is_replay:
                why_vacuous += f"; if a fix has changed their steps, search again without {TRIAL_VARIABLE}"
        else:
            unit = PAIRS if result.account.count(PAIRS).tried else FAULTS
            has_tested = bool(result.account.count(unit).tried)
            why_vacuous = f"no fault was tried on {entry.name}"

        if self._has(whole.failures):
            entry.validity = Validity.NO
        elif self._has(whole.unconfirmed):
            entry.validity = Validity.UNKNOWN
        elif result.failed or has_tested:
            entry.validity = result.account.validity(unit, allow_gaps=whole.allow_gaps)
        elif is_cut_short or (whole.shard and not result.trials):
            entry.validity = Validity.UNKNOWN
        else:
            entry.validity = Validity.VACUOUS
            entry.problem = why_vacuous
