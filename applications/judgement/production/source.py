"""Makes one rehearsal a source of the queue, and adds its trials to the result."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.explore.search.queue import Round
from crosswind.applications.judgement.actions import CaseProblem
from crosswind.applications.judgement.experiments import ReadLogs, Stop
from crosswind.applications.judgement.production.judging import Judge, Judged, Unplayable
from crosswind.applications.judgement.production.rule import finding_in
from crosswind.applications.judgement.production.scripts import Rehearsal, Variation
from crosswind.applications.judgement.search.source import Shared
from crosswind.applications.report.judgement_text import case_line, found_line
from crosswind.applications.results.finding import Rule
from crosswind.applications.results.judgement import CaseResult
from crosswind.applications.results.result import BLIND_SPOTS, CASES, VARIATIONS, Outcome, Trial
from crosswind.applications.stores import StoreError
from crosswind.checkers.verdict import Validity
from crosswind.harness.scripted import Crashed
from crosswind.harness.scripted.schedule import Trace
from crosswind.reports.account import Effect

# By so many rounds the variations after a finding are put off, since most would show it again.
_AFTER_A_FINDING = 2


class RehearsalSource:
    """Plans a rehearsal when it is due, and then gives its variations to the search one by one."""

    def __init__(self, shared: Shared, case: Rehearsal) -> None:
        self.case = case
        self._shared = shared
        self._application = shared.application
        self._result = shared.result
        self._entry = CaseResult(case.title, [])
        self._judge: Judge | None = None
        self._waiting: list[Variation] = []
        self._taken: dict[str, Variation] = {}
        self._current: Variation | None = None
        self._judged: Judged | None = None
        self._gaps: list[str] = []
        self._is_closed = False
        self._delay = 0
        self._first_round_s = 0.0

    @property
    def owes_first_round(self) -> bool:
        return self.due() == Round.FIRST

    @property
    def needed_s(self) -> float:
        """Return the time that its first round has taken, with an estimate for the rest."""
        left = (
            sum(variation.round == Round.FIRST for variation in self._waiting) if self.owes_first_round else 0
        )
        return self._first_round_s * (1 + left / (self._entry.trials + 1))

    def due(self) -> int | None:
        if self._is_closed:
            return None
        return self._delay + min((variation.round for variation in self._waiting), default=0)

    def next(self) -> Plan | None:
        self._application.running()
        # The snapshots of a plan fit only the cluster on which it was made.
        if not self._judge or self._judge.habits is not self._application.model.habits:
            self._plan()
            return None
        variation = min(self._waiting, key=lambda variation: variation.round)
        self._shared.progress.doing(variation.name)
        self._current = self._taken[variation.name] = variation
        return Plan(None)

    @timed("learning")
    def _plan(self) -> None:
        self._shared.progress.doing("planning")
        model = self._application.model
        agenda = self._application.run(self.case.plan(model.habits))
        self._judge = Judge(model, self.case)
        self._waiting = [variation for variation in agenda.variations if variation.name not in self._taken]
        self._gaps += agenda.gaps
        self._result.note_untried(*agenda.untried)

    @timed("trials")
    def attempt(self, plan: Plan, job_attempt: Attempt | None) -> Attempt:
        assert self._current
        return self.play(self._current)

    def play(self, variation: Variation) -> Attempt:
        assert self._judge
        self._judged = self._application.run(self._judge.attempt(variation))
        return self._attempt_of(variation, self._judged)

    @timed("trials")
    def confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        assert self._judge
        assert self._current
        assert self._judged
        self._shared.progress.doing(f"the trial in which {self._current.name}", is_repetition=True)
        try:
            judged, is_certain = self._application.run(self._judge.confirm(self._current, self._judged))
        except Unplayable:
            judged = self._judged
            is_certain = False
        attempt = self._attempt_of(self._current, judged)
        if not is_certain:
            attempt.trial.outcome = Outcome.FLAKY
            attempt.trial.notes.append("did not come back in enough repetitions")
        return attempt

    def _attempt_of(self, variation: Variation, judged: Judged) -> Attempt:
        """Turn a judged run into a trial of the search."""
        run = judged.run
        trial = Trial(None, hit=True, seconds=run.seconds, case=self.case.title, variation=variation.name)
        if variation.following and run.turns and not run.turns.has_paused:
            trial.outcome = Outcome.NOT_HIT
        elif judged.match.differences:
            trial.finding = finding_in(self.case, variation, judged.match)
            trial.outcome = Outcome.FAIL
            trial.error = f"{trial.finding.rule}: {trial.finding.sentence}"
            trial.messages = list(run.messages)
            if run.turns:
                trial.steps = list(run.turns.steps)
            elif self.case.rule is Rule.INSTANCES:
                trial.steps = run.steps
            trial.logs = dict(self._application.perform(ReadLogs()).logs)
        for queue in sorted(run.queues):
            self._result.note_untried(
                f"whether a repeated job leaves further jobs in `{queue}`; its own queue is not compared,"
                " only the work of the jobs that a worker takes from there"
            )
        tables = {change.table for state in run.states for change in state}
        self._entry.changes = sorted(tables.union(self._entry.changes))
        return Attempt(trial, trace=Trace(steps=trial.steps), seconds=run.seconds)

    def symptoms(self, trial: Trial) -> set[object]:
        return set(trial.finding.names) if trial.finding else set()

    def learn(self, plan: Plan, attempt: Attempt) -> None:
        variation = self._current
        assert variation
        index = self._waiting.index(variation)
        del self._waiting[index]
        trial = attempt.trial
        if trial.outcome is Outcome.NOT_HIT:  # The actor has no further step at which it could pause.
            return
        if variation.following:
            self._waiting.insert(index, variation.following())

        rules = self._application.settings.rules
        self._entry.trials += 1
        self._result.account.tried(VARIATIONS, variation.name)
        if finding := self._result.add(trial, self._shared.command(self.case), rules.known):
            self._shared.progress.announce(found_line(finding))
            # With a baseline, the order must not depend on what has been accepted.
            if not (rules.baseline or finding.is_known or finding.guess):
                self._delay = _AFTER_A_FINDING

    @contextmanager
    def working(self) -> Iterator[None]:
        """Time the block. If it fails, give up the variation or this rehearsal, and let the search go on."""
        began_s = time.monotonic()
        is_first_round = self.due() == Round.FIRST
        self._shared.progress.case = self.case.title
        try:
            yield
        except Unplayable as error:
            self._drop_current(str(error))
        except (CaseProblem, StoreError, Crashed) as error:
            self._entry.problem = str(error).partition("\n")[0]
            if isinstance(error, Crashed):
                self._application.perform(Stop())
        finally:
            self._entry.spent_s += time.monotonic() - began_s
            if is_first_round:
                self._first_round_s += time.monotonic() - began_s
        if self._entry.problem or not self._waiting:
            self.close()

    def _drop_current(self, reason: str) -> None:
        """Give up the current variation, and those with the same references."""
        assert self._current
        for variation in [other for other in self._waiting if other.references == self._current.references]:
            self._waiting.remove(variation)
            if variation.is_optional:
                why = "a later delivery needs a request that came in between"
                self._result.account.leave_out(VARIATIONS, variation.name, why, Effect.NONE)
            else:
                self._gaps.append(f"in a replay, {reason}")

    def close(self) -> None:
        """Add the coverage and the verdict of the rehearsal to the result."""
        if self._is_closed:
            return
        self._is_closed = True
        entry = self._entry
        result = self._result
        if self._gaps and not (entry.trials or entry.problem or self._waiting):
            entry.problem = self._gaps.pop(0)
        if self._judge:
            self._note_unjudged(self._judge)
        self._note_gaps()
        if not (entry.trials or entry.problem):
            return

        if any(trial.case == entry.name for trial in result.failures):
            entry.validity = Validity.NO
        elif not (entry.problem or any(trial.case == entry.name for trial in result.unconfirmed)):
            entry.validity = Validity.YES
        result.cases.append(entry)
        result.account.tried(CASES, entry.name)
        self._shared.progress.add_to_log(case_line(entry))

    def _note_gaps(self) -> None:
        entry = self._entry
        account = self._result.account
        for gap in self._gaps:
            account.leave_out(BLIND_SPOTS, f"{entry.name}: {gap}", f"{entry.name}: {gap}")
        for variation in self._waiting:
            account.add(VARIATIONS, variation.name)
        if not self._judge:
            account.add(CASES, entry.name)

    def _note_unjudged(self, judge: Judge) -> None:
        """Tell the result what the comparisons have masked or left out."""
        result = self._result
        self._gaps += [
            f"`{table}` differs between equal runs; if its work is late, raise quiet_s"
            for table in sorted(judge.unsteady)
        ]
        result.note(
            *(
                f"{self.case.title}: a replay lacks the recorded work in `{table}`"
                for table in sorted(judge.lost_tables)
            )
        )
        for yardstick in judge.yardsticks.values():
            for column in sorted(yardstick.renewed):
                result.note_untried(
                    f"whether it matters that a second delivery sets `{column}` to a new time"
                )
            for comparison in (yardstick.states, *yardstick.replies.values()):
                result.masks = sorted({*result.masks, *comparison.masks.listed()})
            result.note(*sorted(yardstick.omissions.notes))
            for pattern in sorted(map(str, yardstick.omissions.patterns)):
                result.note(f"{self.case.title}: {pattern} is left out, since a timer or chance changes that")

    def runner_of(self, trial: Trial) -> _Repeater:
        return _Repeater(self, self._taken[trial.variation], self._application.cluster)


@dataclass(slots=True)
class _Repeater:
    """Repeats one variation, so that the lines of its statements can be found."""

    source: RehearsalSource
    variation: Variation
    cluster: Cluster
    number: int = 0
    knowledge: Any = None
    fresh: str = "after a reset"

    def run(self, plan: Plan) -> Attempt:
        return self.source.play(self.variation)

    def close(self) -> None:
        self.cluster.end()
