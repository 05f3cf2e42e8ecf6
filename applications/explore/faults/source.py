"""The source of the trials that try each fault at each exchange of one scenario or request.

A trial runs the scenario with a fault, and then without a fault. The next fault is injected only after that, because a
new fault could hide the damage from the previous one. For example, a crash would restart a broken process.

Trials that pass share one cluster. They are assumed not to depend on each other, and the last round tests that.
"""

from __future__ import annotations

import itertools
import time
from collections import defaultdict, deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from typing import Protocol

from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.priority import Costs, in_rounds, likeliest, with_ranks
from crosswind.applications.explore.faults.recovery import RETRY, added_by_recovery, after_the_fault, reaction
from crosswind.applications.explore.faults.series import Name, Repeat
from crosswind.applications.explore.running.attempt import Attempt, Plan, TrialRunner, attempt
from crosswind.applications.explore.search.assumed import LastRound
from crosswind.applications.explore.search.confirm import confirm
from crosswind.applications.explore.search.options import IN_ANOTHER_SHARD, Options
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.queue import Round
from crosswind.applications.results.grouping import symptoms_of
from crosswind.applications.results.result import FAULTS, PAIRS, Exploration, Message, Outcome, Point, Trial
from crosswind.reports.account import Effect, budget_used_up

_AS_ON_FRESH = "it was tried after other faults, which are assumed not to change how the program handles it"


@dataclass(frozen=True, slots=True)
class Exchanges:
    """Holds the exchanges of the runs without faults, and the faults planned at them.

    points: the faults to try
    usual:  the messages of each run
    timers: the names that belong to no run, each with whether it does no work, as an idle poll or a health check
    """

    points: Sequence[Point]
    usual: Sequence[Sequence[Message]]
    timers: Mapping[Name, bool]


class FaultPlanner(Protocol):
    """Finds the faults to try, for a scenario with assertions or for an action that the stores judge.

    assumed: the faults that it has left to the last round
    """

    assumed: list[Repeat]

    def survey(self, selection: Selection) -> Exchanges:
        """Make the runs without faults, and enter their faults in the account."""

    def later(self, selection: Selection) -> Sequence[Point]:
        """Return the faults at the exchanges that only the trials have revealed."""

    def record(self, point: Point, attempt: Attempt) -> None:
        """Enter a finished trial in the result."""


class FaultSource:
    """Gives the single faults by their rounds, then those of later runs, pairs of faults, and assumed repeats."""

    def __init__(
        self,
        runner: TrialRunner,
        planner: FaultPlanner,
        selection: Selection,
        result: Exploration,
        progress: Progress,
        options: Options,
        costs: Costs,
    ) -> None:
        self._runner = runner
        self._planner = planner
        self._selection = selection
        self._result = result
        self._progress = progress
        self._options = options
        self._costs = costs
        self._exchanges: Exchanges | None = None

        # The waiting trials are kept in queues: {(round, fault, link): (position, point) for each trial}. The trials of
        # one queue take equally long, so a slow queue can be postponed as a whole. Positions are counted across all
        # queues.
        self._queues: dict[tuple[int, str, str], deque[tuple[int, Point]]] = defaultdict(deque)
        self._queue_positions = itertools.count()
        # The index of each point in the plan. The result keeps this order, whichever trial has ended first.
        self._plan_indices: dict[Point | None, int] = {}
        self._first_round: set[Point] = set()
        self._running_count = 0
        self._has_planned_all = False
        # Some exchanges occur only after several runs of the scenario, so a trial must wait long for them. This set
        # holds the exchanges for which a trial has waited in vain. Further trials at them are skipped as "not hit".
        self._absent_exchanges: set[str] = set()

        # {a single fault whose trial passed: the messages of its run}. Pairs of faults are planned from these runs.
        self._passed_runs: dict[Point, list[Message]] = {}
        self._pairs_s = 0.0  # The time that pairs of faults have taken so far.

        # The last round repeats the likeliest fault at each exchange on fresh programs, and compares the reactions.
        self._last_round = LastRound(result, progress, options)
        # {the likeliest fault at an exchange: its round}
        self._likeliest: dict[Point, int] = {}
        # {a likeliest fault that ran after other faults: (the trial's outcome, the caller's next request)}
        self._reactions: dict[Point, tuple[Outcome, str]] = {}

    @property
    def is_done(self) -> bool:
        return self._has_planned_all and not (self._queues or self._running_count or self._last_round)

    @property
    def first_round_left(self) -> int:
        return len(self._first_round) if self._exchanges else 1

    def due(self) -> int | None:
        if not self._exchanges:
            return Round.FIRST
        if self._queues:
            round_number, _ = min(map(self._rank, self._queues))
            return round_number
        if self._has_planned_all:
            return self._last_round.due()
        if self._running_count:
            return None
        return Round.LAST if self._passed_runs else Round.WRITES

    def _rank(self, queue_key: tuple[int, str, str]) -> tuple[int, int]:
        """Return the round and the position of a queue's next point. A slow fault is moved to a later round."""
        round_number, _, _ = queue_key
        position, point = self._queues[queue_key][0]
        if round_number not in (Round.FIRST, Round.LAST):
            round_number = min(round_number + self._costs.delay(point), Round.LAST - 1)
        return round_number, position

    def next(self) -> Plan | None:
        """Return the next trial. Return None if this call has only planned trials, or has left one out."""
        if self._has_planned_all and not self._queues:
            plan = self._last_round.take()
            if plan:
                self._running_count += 1
            return plan
        if not self._queues:
            self._plan()
            self._fill_last_round()
            return None

        queue_key = min(self._queues, key=self._rank)
        _, point = self._queues[queue_key].popleft()
        if not self._queues[queue_key]:
            del self._queues[queue_key]
        # Pairs of faults have a time budget. This condition never drops a single fault, because `_pairs_s` stays 0
        # until the pairs are planned, and from then on the queues hold only pairs.
        if self._pairs_s >= self._options.pairs_s:
            self._result.account.leave_out(PAIRS, point, budget_used_up(self._options.pairs_s))
            return None
        self._running_count += 1
        return Plan(
            point, runner=self._runner.number, is_for_jobs=point.exchange not in self._absent_exchanges
        )

    def _plan(self) -> None:
        """Plan the next stage: the faults of the first runs, then those that trials have revealed, then pairs."""
        if not self._exchanges:
            self._exchanges = self._planner.survey(self._selection)
            self._add_single_faults(self._exchanges.points)
            return
        later_points = () if self._selection.is_single else self._planner.later(self._selection)
        if later_points:
            self._add_single_faults(later_points)
            return

        # Planning the pairs counts against their time budget too.
        started_s = time.monotonic()
        pairs = list(self._pairs())
        self._has_planned_all = True
        self._add(pairs, ((Round.LAST, pair) for pair in pairs))
        self._pairs_s = time.monotonic() - started_s

    def _add_single_faults(self, points: Sequence[Point]) -> None:
        """Queue those of the faults that belong to this shard, each in its round."""
        assert self._exchanges
        scenario = self._result.scenario
        timers = self._exchanges.timers
        messages = [message for run in self._exchanges.usual for message in run]
        rounds = in_rounds(points, messages, timers, self._options.draws(scenario))

        in_shard = dict.fromkeys(
            point for point in points if self._options.is_in_shard(f"{scenario}: {point}")
        )
        for point in points:
            if point not in in_shard:
                self._result.account.leave_out(FAULTS, point, IN_ANOTHER_SHARD, Effect.NONE)
        self._add(list(in_shard), ((number, point) for number, point in rounds if point in in_shard))

        # Remember the likeliest faults, which the last round repeats on fresh programs. A fault in a cluster's first
        # run needs no such repeat, because it always meets fresh programs.
        round_by_point = {point: number for number, point in rounds}
        for point in likeliest(points, messages, timers):
            if not point.first_run:
                self._likeliest[point] = round_by_point[point]

    def _fill_last_round(self) -> None:
        """Move the planner's assumed repeats to the last round."""
        assert self._exchanges
        options = self._options
        messages = [message for run in self._exchanges.usual for message in run]
        for point, assumption, rank in with_ranks(self._planner.assumed, messages, self._exchanges.timers):
            if point in self._plan_indices:
                continue  # It is planned as an ordinary trial already.
            # A pair belongs to the shard of its first fault, which is this one.
            if point.then or options.is_in_shard(f"{self._result.scenario}: {point}"):
                plan = Plan(
                    replace(point, regular=False),
                    runner=self._runner.number,
                    # A sample of these trials has a time budget, which is checked after each trial. So parallel jobs
                    # get them only if the user has asked for all.
                    is_for_jobs=options.assumed == "all",
                    assumption=assumption,
                )
                self._last_round.add(plan, rank)
        self._planner.assumed.clear()

    def _add(self, planned: Sequence[Point], in_order: Iterable[tuple[int, Point]]) -> None:
        self._plan_indices |= {point: index for index, point in enumerate(planned, len(self._plan_indices))}
        self._progress.total += len(planned)
        for round_number, point in in_order:
            self._queues[round_number, point.fault, point.link].append((next(self._queue_positions), point))
            if round_number == Round.FIRST:
                self._first_round.add(point)

    def _pairs(self) -> Iterator[Point]:
        """Yield pairs of faults. The second fault of each pair hits the recovery from the first fault.

        Exchanges that occur only in the recovery come first. All other exchanges follow, because different requests
        can have the same name. For example, the writes that cancel and confirm a purchase may have the same name.
        """
        assert self._exchanges
        added_messages = {}
        other_messages = {}
        for first in sorted(self._passed_runs, key=lambda point: self._plan_indices[point]):
            run = self._passed_runs[first]
            added_messages[first] = list(added_by_recovery(self._exchanges.usual, run))
            added_ids = {(message.exchange, message.side) for message, _ in added_messages[first]}
            other_messages[first] = [
                (message, nth)
                for message, nth in after_the_fault(run)
                if (message.exchange, message.side) not in added_ids
            ]
        for messages in (added_messages, other_messages):
            yield from self._selection.pairs(
                messages, self._runner.cluster.immortal(), self._result.account, self._planner.assumed
            )

    def attempt(self, plan: Plan, job_attempt: Attempt | None) -> Attempt:
        assert plan.point
        if plan.point.exchange in self._absent_exchanges and not (job_attempt and job_attempt.trial.hit):
            return Attempt(Trial(plan.point, Outcome.NOT_HIT))
        first_attempt = job_attempt or self._run(plan)
        if first_attempt.trial.outcome is Outcome.NOT_HIT and first_attempt.needs_another:
            return self._run(replace(plan, repeats=first_attempt.trial))
        return first_attempt

    def confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        repetition = replace(plan, repeats=failed.trial)
        return confirm(failed, lambda: self._run(repetition), self._runner.fresh, self._result)

    def _run(self, plan: Plan) -> Attempt:
        self._progress.doing(plan.name, is_repetition=bool(plan.repeats))
        return attempt(self._runner, plan)

    def symptoms(self, trial: Trial) -> set[object]:
        return symptoms_of(trial)

    def learn(self, plan: Plan, last_attempt: Attempt) -> None:
        """Record a finished trial, and keep what later trials need: its cost, and its run for second faults."""
        point = plan.point
        trial = last_attempt.trial
        assert point
        assert self._exchanges
        self._running_count -= 1
        next_request = reaction(last_attempt.faulted, self._exchanges.timers)
        if plan.assumption:
            self._learn_from_last_round(plan, last_attempt, next_request)
            return

        self._planner.record(point, last_attempt)
        self._last_round.note(trial)
        self._plan_checks_of_assumptions(plan, last_attempt, next_request)
        self._first_round.discard(point)
        if point.later and trial.outcome is Outcome.NOT_HIT:
            self._absent_exchanges.add(point.exchange)
        if point.then:  # a pair of faults
            self._pairs_s += last_attempt.seconds
        elif trial.outcome is Outcome.OK:
            self._costs.measure(point, trial.seconds)
            if self._options.depth == 2:
                self._passed_runs[point] = last_attempt.faulted

    def _learn_from_last_round(self, plan: Plan, last_attempt: Attempt, next_request: str) -> None:
        """Count a trial that was assumed to repeat another. If it did not, it replaces any trial of its name."""
        point = plan.point
        trial = last_attempt.trial
        assert point
        if plan.is_first_fault:
            trial.notes.append("as the first fault since the start")
        differs = point in self._reactions and self._reactions[point] != (trial.outcome, next_request)
        self._last_round.learn(plan, trial, differs=differs)
        if not trial.is_assumed:
            self._result.trials[:] = [other for other in self._result.trials if other.name != trial.name]
            self._plan_indices.setdefault(point, len(self._plan_indices))
            self._planner.record(point, last_attempt)

    def _plan_checks_of_assumptions(self, plan: Plan, last_attempt: Attempt, next_request: str) -> None:
        """Plan to repeat a trial in the last round if its runner has shortened it, or if it ran after other faults.

        next_request: the label of the caller's first request after the fault, or RETRY
        """
        point = plan.point
        outcome = last_attempt.trial.outcome
        assert point
        # An attempt has an `assumption` if its runner has skipped or shortened the trial. The text says why.
        # The repeats here and below get `regular=False`. That means that a run need not cause the fault's exchange, so
        # a repeat whose fault does not hit is not reported as an unexpected miss.
        if last_attempt.assumption and outcome in (Outcome.OK, Outcome.WAITED):
            full_trial = Plan(
                replace(point, regular=False), runner=plan.runner, assumption=last_attempt.assumption
            )
            # Lower ranks go first, among the trials that have the same assumption.
            self._last_round.add(full_trial, rank=1 if point.fault == "hang" else 2)

        # If earlier faults had hit the cluster, the trial is repeated on fresh programs, which must react alike.
        ran_after_other_faults = last_attempt.was_hit
        has_passed = outcome in (Outcome.OK, Outcome.CLIENT_ERROR)
        if point in self._likeliest and ran_after_other_faults and has_passed:
            self._reactions[point] = outcome, next_request
            fresh_trial = Plan(
                replace(point, regular=False),
                runner=plan.runner,
                assumption=_AS_ON_FRESH,
                is_first_fault=True,
            )
            rank = 1 + self._likeliest[point]
            # A caller that did not retry may have used up its retries on earlier faults. That is the more suspicious
            # case, so a trial in which the caller did retry comes later.
            if next_request == RETRY:
                rank += 1
            self._last_round.add(fresh_trial, rank)

    def working(self) -> AbstractContextManager[None]:
        return nullcontext()

    def close(self) -> None:
        self._result.first_round_done = not self.first_round_left
        self._last_round.close()
        self._result.trials.sort(
            key=lambda trial: -1 if trial.order else self._plan_indices.get(trial.point, -1)
        )
