"""The search: takes trials from the queue, runs them, and has their failures confirmed."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterable, Sequence

from crosswind.harness.explore.running.attempt import Attempt, Plan
from crosswind.harness.explore.search.jobs import Jobs
from crosswind.harness.explore.search.progress import Progress
from crosswind.harness.explore.search.queue import Queue, Round, Source
from crosswind.reports.exploration.result import Outcome
from crosswind.reports.exploration.text import REPEAT, UNCONFIRMED


class Search:
    """One search through the trials of some sources.

    Jobs make only first attempts. Everything else runs in this process while they are idle.
    """

    def __init__(
        self, sources: Sequence[Source], seed: int, progress: Progress, jobs: Jobs | None = None
    ) -> None:
        self._queue = Queue(sources, seed)
        self._progress = progress
        self._jobs = jobs or Jobs([])
        self._confirmed: set[object] = set()
        self._at_jobs: dict[Plan, Source] = {}
        # The trials that this process has yet to finish, and the latest attempt at each.
        self._unsettled: deque[tuple[Source, Plan]] = deque()
        self._made: dict[Plan, Attempt] = {}

    def run(self, before: float = math.inf) -> None:
        """Return when no source has a trial left before this round. Raises Stopped at a limit."""
        try:
            while self._step(before):
                pass
        except KeyboardInterrupt:
            self._keep_unconfirmed()
            raise

    def _step(self, before: float) -> bool:
        jobs = self._jobs
        has_room = not self._unsettled and (jobs.has_room or not jobs.are_busy)
        if any(
            not at_job.assumption for at_job in self._at_jobs
        ):  # these may reveal trials of earlier rounds
            before = min(before, Round.ASSUMED)
        if has_room and (source := self._queue.take(before)):
            self._begin(source)
        elif jobs.are_busy:
            self._progress.doing("trying faults side by side")
            self._collect(jobs.collect())
        elif self._unsettled:
            self._settle(*self._unsettled[0])
            self._unsettled.popleft()
        else:
            return False
        return True

    def _begin(self, source: Source) -> None:
        with source.working():
            plan = source.next()
            if plan and plan.is_for_jobs and self._jobs.has_room:
                self._progress.doing(plan.name)
                self._at_jobs[plan] = source
                self._jobs.begin(plan)
            elif plan:
                self._unsettled.append((source, plan))
                return
        self._queue.put(source)

    def _collect(self, ended: Iterable[tuple[Plan, Attempt | None]]) -> None:
        for plan, made in ended:
            source = self._at_jobs.pop(plan)
            if made:
                self._made[plan] = made
            if made and (not made.needs_another or self._is_repeat(source, made)):
                self._settle(source, plan)
            else:
                self._unsettled.append((source, plan))

    def _settle(self, source: Source, plan: Plan) -> None:
        with source.working():
            made = self._made[plan] = source.attempt(plan, self._made.get(plan))
            if self._is_repeat(source, made):
                made.trial.is_repeat = True
                made.trial.notes.append(REPEAT)
            elif made.trial.outcome is Outcome.FAIL:
                made = source.confirm(plan, made)
            if made.trial.outcome is Outcome.FAIL:
                self._confirmed |= source.symptoms(made.trial)
            del self._made[plan]
            source.learn(plan, made)
        self._queue.put(source)

    def _is_repeat(self, source: Source, made: Attempt) -> bool:
        if made.trial.outcome is not Outcome.FAIL or made.doubt:
            return False
        symptoms = source.symptoms(made.trial)
        return bool(symptoms) and symptoms <= self._confirmed

    def _keep_unconfirmed(self) -> None:
        """Record the failures that the search had no time to confirm."""
        for source, plan in self._unsettled:
            made = self._made.get(plan)
            if made and made.trial.outcome is Outcome.FAIL and not made.doubt:
                made.trial.outcome = Outcome.FLAKY
                made.trial.notes.append(UNCONFIRMED)
                source.learn(plan, made)
