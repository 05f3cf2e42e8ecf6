"""The source of the trials that try each fault at each exchange of one scenario or request.

A trial runs the scenario with a fault, and then without a fault. The next fault is injected only after that, because a
new fault could hide the damage from the previous one. For example, a crash would restart a broken process.

Trials that pass share one cluster. They are assumed not to depend on each other, and the last round tests that.
"""

from __future__ import annotations

import itertools
import time
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, replace
from typing import Protocol

from crosswind.harness.explore.faults.points import Name, Repeat, Selection
from crosswind.harness.explore.faults.priority import Costs, in_rounds, likeliest, with_ranks
from crosswind.harness.explore.faults.recovery import RETRY, added_by_recovery, after_the_fault, reaction
from crosswind.harness.explore.running.attempt import Attempt, Plan, TrialRunner, attempt
from crosswind.harness.explore.search.assumed import LastRound
from crosswind.harness.explore.search.confirm import confirm
from crosswind.harness.explore.search.options import IN_ANOTHER_SHARD, Options
from crosswind.harness.explore.search.progress import Progress
from crosswind.harness.explore.search.queue import Round
from crosswind.reports.account import Effect
from crosswind.reports.exploration.grouping import symptoms_of
from crosswind.reports.exploration.result import FAULTS, PAIRS, Exploration, Message, Outcome, Point, Trial

_AS_ON_FRESH = "it was tried after other faults, which are assumed not to change how the program handles it"


@dataclass(frozen=True, slots=True)
class Exchanges:
    """Holds the exchanges of the runs without faults, and the faults planned at them.

    points: the faults to try. usual: the messages of each run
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

    def record(self, point: Point, made: Attempt) -> None:
        """Enter a finished trial in the result."""

    def afresh(self, run: Callable[[], Attempt]) -> Attempt:
        """Make an attempt on programs that have met no fault."""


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
        # {(round, fault, link): its points, each with its place in line}. Points of one line cost the same.
        self._lines: dict[tuple[int, str, str], deque[tuple[int, Point]]] = defaultdict(deque)
        self._numbers = itertools.count()
        # The place of each point in the plan. The result keeps this order, whichever trial has ended first.
        self._places: dict[Point | None, int] = {}
        self._first_round: set[Point] = set()
        self._under_way = 0
        self._has_planned_all = False
        # Waiting for an exchange of a later run takes long, so no second trial waits for one that stayed away.
        self._absent: set[str] = set()
        # For second faults: the run of each fault that has passed, and the time that pairs have taken.
        self._passed: dict[Point, list[Message]] = {}
        self._pairs_s = 0.0
        self._last = LastRound(result, progress, options)
        # The likeliest fault at each exchange with its round, and how the caller has handled it after other faults.
        self._likeliest: dict[Point, int] = {}
        self._reactions: dict[Point, tuple[Outcome, str]] = {}

    @property
    def is_done(self) -> bool:
        return self._has_planned_all and not (self._lines or self._under_way or self._last)

    @property
    def first_round_left(self) -> int:
        return len(self._first_round) if self._exchanges else 1

    def due(self) -> int | None:
        if not self._exchanges:
            return Round.FIRST
        if self._lines:
            return min(map(self._rank, self._lines))[0]
        if self._has_planned_all:
            return self._last.due()
        if self._under_way:
            return None
        return Round.LAST if self._passed else Round.WRITES

    def _rank(self, line: tuple[int, str, str]) -> tuple[int, int]:
        place, point = self._lines[line][0]
        is_fixed = line[0] in (Round.FIRST, Round.LAST)
        return line[0] if is_fixed else min(line[0] + self._costs.delay(point), Round.LAST - 1), place

    def next(self) -> Plan | None:
        if self._has_planned_all and not self._lines:
            plan = self._last.take()
            self._under_way += bool(plan)
            return plan
        if not self._lines:
            self._plan()
            self._put_last()
            return None
        _, point = self._lines[line := min(self._lines, key=self._rank)].popleft()
        if not self._lines[line]:
            del self._lines[line]
        if self._pairs_s >= self._options.pairs_s:
            self._result.account.leave_out(PAIRS, point, f"budget_s={self._options.pairs_s:g} was used up")
            return None
        self._under_way += 1
        return Plan(point, runner=self._runner.number, is_for_jobs=point.exchange not in self._absent)

    def _plan(self) -> None:
        selection = self._selection
        result = self._result
        if not self._exchanges:
            self._exchanges = self._planner.survey(selection)
            points = self._exchanges.points
        elif selection.is_single or not (points := self._planner.later(selection)):
            began_s = time.monotonic()
            self._has_planned_all, pairs = True, list(self._pairs())
            self._add(pairs, ((Round.LAST, it) for it in pairs))
            self._pairs_s = time.monotonic() - began_s
            return
        seen = [it for run in self._exchanges.usual for it in run]
        rounds = in_rounds(points, seen, self._exchanges.timers, self._options.draws(result.scenario))
        ours = {it: None for it in points if self._options.is_in_shard(f"{result.scenario}: {it}")}
        for point in (it for it in points if it not in ours):
            result.account.leave_out(FAULTS, point, IN_ANOTHER_SHARD, Effect.NONE)
        self._add(list(ours), (it for it in rounds if it[1] in ours))
        numbers = {it: number for number, it in rounds}
        self._likeliest |= {
            it: numbers[it] for it in likeliest(points, seen, self._exchanges.timers) if not it.first_run
        }

    def _put_last(self) -> None:
        """Move the planner's assumed repeats to the last round."""
        assert self._exchanges
        options = self._options
        seen = [it for run in self._exchanges.usual for it in run]
        for point, assumption, rank in with_ranks(self._planner.assumed, seen, self._exchanges.timers):
            if point not in self._places and (
                point.then or options.is_in_shard(f"{self._result.scenario}: {point}")
            ):
                plan = Plan(replace(point, regular=False), runner=self._runner.number, assumption=assumption)
                self._last.add(replace(plan, is_for_jobs=options.assumed == "all"), rank)
        self._planner.assumed.clear()

    def _add(self, planned: Sequence[Point], in_order: Iterable[tuple[int, Point]]) -> None:
        self._places |= {point: place for place, point in enumerate(planned, len(self._places))}
        self._progress.total += len(planned)
        for number, point in in_order:
            self._lines[number, point.fault, point.link].append((next(self._numbers), point))
            if number == Round.FIRST:
                self._first_round.add(point)

    def _pairs(self) -> Iterator[Point]:
        """Yield pairs of faults. The second fault of each pair hits the recovery from the first fault.

        Exchanges that occur only in the recovery come first. All other exchanges follow, because different requests
        can have the same name. For example, the writes that cancel and confirm a purchase may have the same name.
        """
        assert self._exchanges
        added = {}
        others = {}
        for first, run in sorted(self._passed.items(), key=lambda it: self._places[it[0]]):
            added[first] = list(added_by_recovery(self._exchanges.usual, run))
            taken = {(it.exchange, it.side) for it, _ in added[first]}
            others[first] = [
                (it, nth) for it, nth in after_the_fault(run) if (it.exchange, it.side) not in taken
            ]
        for messages in (added, others):
            yield from self._selection.pairs(
                messages, self._runner.cluster.immortal(), self._result.account, self._planner.assumed
            )

    def attempt(self, plan: Plan, made: Attempt | None) -> Attempt:
        assert plan.point
        if plan.point.exchange in self._absent and not (made and made.trial.hit):
            return Attempt(Trial(plan.point, Outcome.NOT_HIT))
        made = made or self._run(plan)
        if made.trial.outcome is Outcome.NOT_HIT and made.needs_another:
            return self._run(replace(plan, repeats=made.trial))
        return made

    def confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        again = replace(plan, repeats=failed.trial)
        return confirm(failed, lambda: self._run(again), self._runner.fresh, self._result)

    def _run(self, plan: Plan) -> Attempt:
        self._progress.doing(plan.name, is_repetition=bool(plan.repeats))
        if plan.assumption == _AS_ON_FRESH:
            return self._planner.afresh(lambda: attempt(self._runner, plan))
        return attempt(self._runner, plan)

    def symptoms(self, trial: Trial) -> set[object]:
        return symptoms_of(trial)

    def learn(self, plan: Plan, made: Attempt) -> None:
        point = plan.point
        trial = made.trial
        assert point
        assert self._exchanges
        self._under_way -= 1
        handling = trial.outcome, reaction(made.faulted, self._exchanges.timers)
        if plan.assumption == _AS_ON_FRESH:
            trial.notes.append("as the first fault since the start")
        if plan.assumption:
            self._last.learn(plan, trial, differs=self._reactions.get(point, handling) != handling)
            if not trial.is_assumed:
                self._result.trials[:] = [it for it in self._result.trials if it.name != trial.name]
                self._places.setdefault(point, len(self._places))
                self._planner.record(point, made)
            return
        self._planner.record(point, made)
        self._last.note(trial)
        if made.assumption and trial.outcome in (Outcome.OK, Outcome.WAITED):
            whole = Plan(replace(point, regular=False), runner=plan.runner, assumption=made.assumption)
            self._last.add(whole, 1 + (point.fault != "hang"))
        if point in self._likeliest and made.was_hit and trial.outcome in (Outcome.OK, Outcome.CLIENT_ERROR):
            self._reactions[point] = handling
            fresh = Plan(replace(point, regular=False), runner=plan.runner, assumption=_AS_ON_FRESH)
            # A caller that did not retry may have had no retries left.
            self._last.add(fresh, 1 + self._likeliest[point] + (handling[1] == RETRY))
        self._first_round.discard(point)
        if point.later and trial.outcome is Outcome.NOT_HIT:
            self._absent.add(point.exchange)
        if point.then:
            self._pairs_s += made.seconds
        elif trial.outcome is Outcome.OK:
            self._costs.measure(point, trial.seconds)
            if self._options.depth == 2:
                self._passed[point] = made.faulted

    def working(self) -> AbstractContextManager[None]:
        return nullcontext()

    def close(self) -> None:
        self._result.first_round_done = not self.first_round_left
        self._last.close()
        self._result.trials.sort(key=lambda it: -1 if it.order else self._places.get(it.point, -1))
