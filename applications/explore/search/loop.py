"""The search: takes trials from the queue, runs them, and has their failures confirmed."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Sequence

from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.explore.search.jobs import Jobs
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.queue import Queue, Round, Source, WatchingSource
from crosswind.applications.report.text import REPEAT, UNCONFIRMED
from crosswind.applications.results.result import Outcome

_UNWATCHED = "it came back when it was repeated, but the search ended before the watch for a repair"


class TrialSearch:
    """One search through the trials of some sources.

    Jobs make only first attempts. Everything else runs in this process while they are idle.

    has_time: tells whether another trial may begin. If not, the search ends once the trials under way are settled
    grouped:  see `Queue`
    can_postpone: tells whether watches of so many seconds still fit after another trial. If so, they wait until the
              other sources have had their first round. It must say no if there are jobs
    """

    def __init__(
        self,
        sources: Sequence[Source],
        seed: int,
        progress: Progress,
        jobs: Jobs | None = None,
        *,
        has_time: Callable[[], bool] = lambda: True,
        grouped: Sequence[Source] = (),
        can_postpone: Callable[[float], bool] = lambda seconds: False,
    ) -> None:
        self._can_postpone = can_postpone
        self._has_time = has_time
        self._seed = seed
        self._queue = Queue(sources, seed, grouped)
        self._progress = progress
        self._jobs = jobs or Jobs([])
        self._confirmed_symptoms: set[object] = set()
        self._plans_at_jobs: dict[Plan, Source] = {}
        # The trials that this process has yet to finish, and the latest attempt at each.
        self._unsettled: deque[tuple[Source, Plan]] = deque()
        self._attempts: dict[Plan, Attempt] = {}
        # The confirmed failures that wait for their watch. Their sources are not in the queue.
        self._provisional: deque[tuple[WatchingSource, Plan]] = deque()

    @property
    def has_trials_left(self) -> bool:
        return bool(self._queue)

    def run(self, before: float = math.inf) -> None:
        """Return when no source has a trial left before this round. Raises Stopped at a limit."""
        try:
            while self._step(before):
                pass
        except KeyboardInterrupt:
            self._keep_unconfirmed()
            raise

    def resume(self, sources: Sequence[Source]) -> None:
        """Go on with only these sources, although `has_time` has ended the search. Raises Stopped at a limit."""
        self._queue = Queue(sources, self._seed)
        self._has_time = lambda: True
        self.run()

    def _step(self, before: float) -> bool:
        """Do the next piece of work, for a round earlier than `before`. Return False if none is left."""
        if self._provisional and not self._unsettled and not self._watches_can_wait():
            self._watch(*self._provisional[0])
            self._provisional.popleft()
            return True

        jobs = self._jobs
        # A trial that a job is running may reveal trials of earlier rounds, so the last round must wait for it.
        if any(not plan.assumption for plan in self._plans_at_jobs):
            before = min(before, Round.ASSUMED)
        # An unsettled trial is one that this process must still run or confirm. It needs the machine to itself, so no
        # new trial begins while one is waiting, and it runs only once all jobs are idle. A new trial also needs an idle
        # job, unless no job is busy, as in a search without jobs.
        has_room = not self._unsettled and (jobs.has_room or not jobs.are_busy)
        source = self._queue.take(before) if has_room and self._has_time() else None
        if source:
            self._begin(source)
        elif jobs.are_busy:
            self._progress.doing("trying faults side by side")
            self._collect(jobs.collect())
        elif self._unsettled:
            # The trial stays in the queue until it is settled, so that an interrupt can still record it.
            self._settle(*self._unsettled[0])
            self._unsettled.popleft()
        else:
            return bool(self._provisional)
        return True

    def _begin(self, source: Source) -> None:
        """Give the source's next trial to a job, or else keep it for this process."""
        with source.working():
            plan = source.next()
            if plan and plan.is_for_jobs and self._jobs.has_room:
                self._progress.doing(plan.name)
                self._plans_at_jobs[plan] = source
                self._jobs.begin(plan)
            elif plan:
                self._unsettled.append((source, plan))
                return  # `_settle` puts the source back
        self._queue.put(source)

    def _collect(self, results: Iterable[tuple[Plan, Attempt | None]]) -> None:
        for plan, attempt in results:
            source = self._plans_at_jobs.pop(plan)
            if attempt:
                self._attempts[plan] = attempt
            if attempt and (not attempt.needs_another or self._is_repeat(source, attempt)):
                self._settle(source, plan)
            else:
                self._unsettled.append((source, plan))

    def _settle(self, source: Source, plan: Plan) -> None:
        """Finish a trial: make its attempt unless a job has, confirm a new failure, and record it."""
        with source.working():
            attempt = source.attempt(plan, self._attempts.get(plan))
            # If the search is interrupted during the confirmation, `_keep_unconfirmed` finds the attempt here.
            self._attempts[plan] = attempt
            if self._is_repeat(source, attempt):
                attempt.trial.is_repeat = True
                attempt.trial.notes.append(REPEAT)
            elif attempt.trial.outcome is Outcome.FAIL:
                attempt = source.confirm(plan, attempt)
                if isinstance(source, WatchingSource) and (cost_s := source.watch_cost_s(attempt)):
                    # The time that is kept for earlier failures is theirs, so a new one waits behind them.
                    if self._provisional or self._watches_can_wait(cost_s):
                        source.postpone_watch(attempt)
                        self._attempts[plan] = attempt
                        self._provisional.append((source, plan))
                        return  # `_watch` puts the source back
                    attempt = source.watch(plan, attempt)
            self._record(source, plan, attempt)
        self._queue.put(source)

    def _watches_can_wait(self, new_cost_s: float = 0.0) -> bool:
        """Tell whether another trial of the first round may go before the watches of all provisional failures."""
        cost_s = sum(source.watch_cost_s(self._attempts[plan]) for source, plan in self._provisional)
        return self._queue.has_first_round and self._has_time() and self._can_postpone(cost_s + new_cost_s)

    def _watch(self, source: WatchingSource, plan: Plan) -> None:
        with source.working():
            self._record(source, plan, source.watch(plan, self._attempts[plan]))
        self._queue.put(source)

    def _record(self, source: Source, plan: Plan, attempt: Attempt) -> None:
        if attempt.trial.outcome is Outcome.FAIL:
            self._confirmed_symptoms |= source.symptoms(attempt.trial)
        del self._attempts[plan]
        source.learn(plan, attempt)

    def _is_repeat(self, source: Source, attempt: Attempt) -> bool:
        """Tell whether a trial has failed only with symptoms that are confirmed already."""
        if attempt.trial.outcome is not Outcome.FAIL or attempt.host_problem:
            return False
        symptoms = source.symptoms(attempt.trial)
        return bool(symptoms) and symptoms <= self._confirmed_symptoms

    def _keep_unconfirmed(self) -> None:
        """Record the failures that the search had no time to confirm."""
        for watching_source, plan in self._provisional:
            if attempt := self._attempts.get(plan):
                attempt.trial.outcome = Outcome.FLAKY
                attempt.trial.notes.append(_UNWATCHED)
                watching_source.learn(plan, attempt)
        for source, plan in self._unsettled:
            attempt = self._attempts.get(plan)
            if attempt and attempt.trial.outcome is Outcome.FAIL and not attempt.host_problem:
                attempt.trial.outcome = Outcome.FLAKY
                attempt.trial.notes.append(UNCONFIRMED)
                source.learn(plan, attempt)
