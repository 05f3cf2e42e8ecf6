"""The source of the trials that run concurrent requests in different orders, with and without faults."""

from __future__ import annotations

import contextlib
import time
from collections import deque
from collections.abc import Callable
from dataclasses import replace

from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.series import ANY, Repeat
from crosswind.applications.explore.profile.slow_timers import may_have_timer
from crosswind.applications.explore.races.conflicts import only_in_first_run
from crosswind.applications.explore.races.orders import ALIKE, FEW_SAMPLES, SAMPLES, Order, Orders
from crosswind.applications.explore.races.scenario import describe_order, single_trial
from crosswind.applications.explore.races.timers import Timers
from crosswind.applications.explore.running.attempt import Attempt, Plan, TrialRunner, attempt
from crosswind.applications.explore.search.assumed import LastRound
from crosswind.applications.explore.search.confirm import confirm
from crosswind.applications.explore.search.options import Options
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.queue import Round
from crosswind.applications.results.grouping import symptoms_of
from crosswind.applications.results.result import (
    BLIND_SPOTS,
    FAULTS,
    ORDERS,
    TRIAL_VARIABLE,
    Exploration,
    Outcome,
    Point,
    Trial,
)
from crosswind.clusters.proxies.gate import GAVE_UP
from crosswind.harness.scripted.order import (
    AT_ONCE,
    MARKS,
    RACE,
    REPLAYS,
    SLOW,
    WITH,
    overlaps,
    parse_order,
)
from crosswind.harness.scripted.schedule import Choice, Trace
from crosswind.reports.account import NOT_REACHED, Account, Effect, budget_used_up

# How often an order is run before it counts as one that does not repeat.
ATTEMPTS = 3
# How long the roles are left alone after the warm-up, if one of them may have a timer.
_SECOND_ROUND_S = 1.6
_POLLS = "an actor that seemed to poll let the others go first, so not every number of polls was tried"
_ASSUMED = (
    "an actor's code between two requests runs without a switch",
    "a request is atomic, unless it is SQL that both reads and writes",
    "what a program sets up on first use without a write has no race, since each order follows a warm-up run",
    "a role that serves calls or jobs has no timer, unless one fired twice during the search",
    "after `together`, no order matters for reads, for the test's own threads, or for a service that has a call",
)
_ONE_SWITCH = f"a fault needs at most one switch, and no order with another mark than {SLOW}"
_SAME_BEGINNING = "an order that begins alike has this fault, and the orders of its recovery were listed"
_HELD = "it failed while the others waited for a poll to end, perhaps since a timeout had expired"
_NOT_REPEATED = "the order did not repeat; timers or earlier runs may change the steps"
_LIFTED = "after `crash` or `restart` the actors run freely, so no orders of that recovery were tried"


class RaceSource:
    """Yields the orders with at most one switch, then the faults within them, and then the other orders.

    faults: the faults to try within the orders, if any
    ends_at_failure: if so, orders go by their number of switches, so that the one failure has the fewest.
        If not, they go by rounds, and the search goes on, since another order may show another defect
    """

    def __init__(
        self,
        runner: TrialRunner,
        result: Exploration,
        progress: Progress,
        options: Options,
        faults: Selection | None = None,
        *,
        ends_at_failure: bool,
        has_files: bool = False,
        has_restarts: bool = False,
    ) -> None:
        self._runner = runner
        self._result = result
        self._progress = progress
        self._options = options
        self._faults = faults
        self._ends_at_failure = ends_at_failure
        self._single = single_trial(options.trial)
        # A search that only repeats one trial must not list the other orders, so they go into an account of their own.
        account = Account() if self._single else result.account
        draws = options.draws(result.scenario)
        self._orders = Orders(
            options.switches,
            account,
            by_rounds=not ends_at_failure,
            draws=draws,
            has_files=has_files,
            has_restarts=has_restarts,
        )
        self._fault_plans: deque[Plan] = deque()
        # {(a fault, the turns until it hit): the orders that go on from there}
        self._recoveries: dict[tuple[Point | None, tuple[str, ...]], Orders] = {}
        # The order under way, with the queue that it comes from.
        self._current_order: tuple[Orders, Order] | None = None
        # The trials that passed, with their steps, to show the nearest beside a failure.
        self._passed_trials: list[Trial] = []
        self._timers = Timers(is_thorough=ends_at_failure)
        self._spent_s = 0.0
        self._first_run: list[Choice] = []
        self._has_finished = False
        self.first_round_left = 1  # at first, only the first order is known
        self._last_round = LastRound(result, progress, options)
        self._assumed_orders: dict[Plan, tuple[Orders, Order]] = {}
        progress.total += 1

    @property
    def is_done(self) -> bool:
        has_failed = self._ends_at_failure and self._result.failures
        return self._has_finished and bool(has_failed or self._result.stopped or not self._last_round)

    def begin_with(self, warm_up: Trial, trace: Trace) -> None:
        """Learn from a run in the first order that was no trial."""
        self._timers.has_disturbed("", trace)
        self._passed_trials.append(warm_up)
        self._first_run = trace.choices
        if not self._single and may_have_timer(trace, self._timers.steps.footprint):
            time.sleep(_SECOND_ROUND_S)

    def due(self) -> int | None:
        if self.is_done:
            return None
        if self._has_finished:
            return self._last_round.due()
        return self._orders.next_round if self._orders else Round.WRITES

    def next(self) -> Plan | None:
        """Return the next trial, or None if there is none left before the last round."""
        if self._single:
            order_text, point = self._single
            return Plan(point, order_text)
        if self._has_finished:
            return self._last_round.take()
        # The faults are planned, once, when the orders with at most one switch are done or the search must stop.
        if self._faults and (self._orders.next_switches > 1 or not self._orders or self._why_stop()):
            self._plan_faults(self._faults)
        if plan := self._next_fault():
            return plan

        # The orders within the recovery from a fault go before the remaining orders without a fault.
        queues = [queue for queue in (*self._recoveries.values(), self._orders) if queue]
        if not queues or self._why_stop():
            self._finish(queues)
            return None
        orders = queues[0]
        order = orders.take()
        self._current_order = orders, order
        # While the faults are not planned yet, a trial must keep its messages, since the plan is made from them.
        return Plan(orders.fault, order.beginning, is_brief=not self._faults)

    def _plan_faults(self, faults: Selection) -> None:
        """Plan each fault at each exchange of the orders that passed."""
        result = self._result
        self._faults = None  # so that they are planned only once
        # Faults are tried only in orders that have no mark, or only slow replies.
        excluding_marks = set(MARKS) - {SLOW}
        for trial in result.having(Outcome.OK):
            if excluding_marks & set(trial.order):
                continue
            draft_account = Account()
            repeats = list[Repeat]()
            points = faults.plan(
                [trial.messages], self._runner.cluster.immortal(), draft_account, assumed=repeats
            )
            for point, assumption, rank in repeats:
                self._last_round.add(Plan(point, trial.order, assumption=assumption), rank)
            self._fault_plans += [Plan(point, trial.order) for point in points]
            # The evidence of a trial that passed was kept only for this plan.
            trial.messages = []
            trial.logs = {}

            # In the real account, a fault is named with its order.
            for entry in draft_account:
                case = f"{RACE} {trial.order}{WITH}{entry.case}" if entry.unit == FAULTS else entry.case
                result.account.leave_out(entry.unit, case, entry.reason, entry.effect, entry.size)
        self._progress.total += len(self._fault_plans)
        result.assume(_ONE_SWITCH)

    def _next_fault(self) -> Plan | None:
        while self._fault_plans:
            plan = self._fault_plans.popleft()
            turns = tuple(parse_order(plan.order))
            if any((plan.point, turns[:length]) in self._recoveries for length in range(len(turns) + 1)):
                self._result.account.leave_out(FAULTS, plan.name, _SAME_BEGINNING, Effect.NONE)
                self._progress.total -= 1
                self._last_round.add(replace(plan, assumption=_SAME_BEGINNING), ANY)
            elif reason := self._why_stop():
                self._result.account.leave_out(FAULTS, plan.name, reason)
            else:
                return plan
        return None

    def _why_stop(self) -> str:
        if self._ends_at_failure and self._result.failures:
            return "the search ends at the first failure"
        budget_s = self._options.orders_s
        return budget_used_up(budget_s) if self._spent_s >= budget_s else ""

    def _finish(self, queues: list[Orders]) -> None:
        """End the rounds before the last, and record what they have left out."""
        stop_reason = self._why_stop()
        self._has_finished = True
        # Orders are left only if the search was stopped. A stop at a failure is its normal end, and is not recorded.
        if queues and not self._result.failures:
            self._result.stopped = stop_reason
        for orders in queues:
            while orders:
                orders.leave_out(orders.take(), stop_reason)

        # Report the timers that no order has met. After a stop, the slow ones may only have lacked time.
        unmet_timers = list(self._timers.left_out())
        if not stop_reason:
            unmet_timers += self._timers.too_slow()
        for sentence, effect in unmet_timers:
            self._result.account.leave_out(BLIND_SPOTS, sentence, sentence, effect)
        if not stop_reason:
            for sentence in self._timers.between_polls(self._runner.cluster):
                self._gap(sentence)

        # An actor whose requests never passed a proxy could not be ordered at all.
        steps = [step for trial in self._passed_trials for step in trial.steps if not step.is_push]
        actors_with_requests = {step.actor for step in steps if step.link}
        for actor in sorted({step.actor for step in steps} - actors_with_requests):
            self._gap(f"{actor} made no request through the proxies; connect to app.address(role)")

    def attempt(self, plan: Plan, job_attempt: Attempt | None) -> Attempt:
        queue_and_order = self._current_order or self._assumed_orders.get(plan)
        if not queue_and_order:
            return self._repeat(plan)
        _, order = queue_and_order
        last_attempt = self._follow(plan, order.is_followed_by, FEW_SAMPLES if plan.assumption else SAMPLES)
        if last_attempt.trial.outcome is Outcome.FAIL and _was_held_too_long(last_attempt.trace):
            last_attempt.trial.outcome = Outcome.NOT_HIT
        return last_attempt

    def confirm(self, plan: Plan, failed: Attempt) -> Attempt:
        repetition = replace(plan, order=failed.trial.order, repeats=failed.trial)
        return confirm(failed, lambda: self._repeat(repetition), self._runner.fresh, self._result)

    def symptoms(self, trial: Trial) -> set[object]:
        return symptoms_of(trial)

    def _repeat(self, plan: Plan) -> Attempt:
        # `bool` accepts every run that has any steps.
        return self._run(plan) if plan.point else self._follow(plan, bool, REPLAYS)

    def _follow(self, plan: Plan, is_followed: Callable[[list[Choice]], bool], samples: int) -> Attempt:
        """Run an order. Repeat a run that passed, but left the order or was disturbed by a timer. Return the last run.

        is_followed: tells from the steps of a run whether it followed the order
        samples:     how often to run the order if it releases steps at the same time. Chance then decides which is
                     first, so all samples are run unless one fails
        """
        is_sampled = AT_ONCE in plan.order
        for _ in range(samples if is_sampled else ATTEMPTS):
            last_attempt = self._run(plan)
            trace = last_attempt.trace
            if last_attempt.trial.outcome is not Outcome.OK or trace.missed_timer:
                break
            is_disturbed = plan.point is None and self._timers.has_disturbed(plan.order, trace)
            is_disturbed |= self._timers.slow.have_disturbed(trace) or trace.was_hasty
            # `trace.left` means that the run has left the prescribed order.
            if not (is_disturbed or trace.left or is_sampled) and is_followed(trace.choices):
                break
        return last_attempt

    def _run(self, plan: Plan) -> Attempt:
        """Make one attempt. Note in its trial the actual order, and the background requests that were not ordered."""
        self._progress.doing(plan.name, is_repetition=bool(plan.repeats))
        new_attempt = attempt(self._runner, plan)
        self._spent_s += new_attempt.seconds
        describe_order(new_attempt.trial, new_attempt.trace)
        new_attempt.trial.excused += [
            f"{role} also sends {label} without any request, so no order of a race holds it"
            for role, label in sorted(new_attempt.trace.passed)
        ]
        if new_attempt.trace.has_polls:
            self._result.account.leave_out(BLIND_SPOTS, _POLLS, _POLLS, Effect.NONE)
        if plan.point:  # the fault changes the steps, so only the planned order names the trial
            new_attempt.trial.order = plan.order
            new_attempt.has_deviated = new_attempt.trace.left
        return new_attempt

    def learn(self, plan: Plan, last_attempt: Attempt) -> None:
        """Record a finished trial, and queue the orders that it reveals."""
        trial = last_attempt.trial
        trace = last_attempt.trace
        if plan.assumption:
            self._learn_assumed(plan, last_attempt)
            return
        self._last_round.note(trial)
        if self._current_order:
            orders, order = self._current_order
            self._learn_order(orders, order, last_attempt)
            self._fill_last_round(orders)
            self._current_order = None
            self.first_round_left = self._orders.likely
            return

        # The trial is the one that the user has named, or else has a fault, whose recovery has orders of its own.
        if self._single:
            self._learn_single(plan, trace)
        elif trace.is_lifted:  # the fault has let the actors run freely
            self._gap(_LIFTED)
        elif trial.point and trial.outcome is Outcome.OK and trace.hit_at is not None:
            # Orders that are equal until the fault hits have the same recoveries, so these are queued only once.
            key = trial.point, tuple(choice.turn for choice in trace.choices[: trace.hit_at])
            if key not in self._recoveries:
                self._recoveries[key] = self._orders.recovery(trial.point, trace.choices, trace.hit_at)
                self._progress.total += len(self._recoveries[key])
                self._fill_last_round(self._recoveries[key])
        self._record(trial)

    def _fill_last_round(self, orders: Orders) -> None:
        """Move the orders that are assumed to repeat others to the last round."""
        for order in orders.assumed:
            # An ALIKE order only swaps two equal actors. A search that is judged by the stores does not end at a
            # failure, and skips such an order: there, equal actors are one action, and the first to start is called A.
            if self._ends_at_failure or order.assumption != ALIKE:
                plan = Plan(orders.fault, order.beginning, assumption=order.assumption)
                self._assumed_orders[plan] = orders, order
                self._last_round.add(plan, 1 + order.switches)
        orders.assumed.clear()

    def _learn_assumed(self, plan: Plan, last_attempt: Attempt) -> None:
        trial = last_attempt.trial
        choices = last_attempt.trace.choices
        if trial.outcome is Outcome.OK and plan in self._assumed_orders:
            orders, order = self._assumed_orders.pop(plan)
            if last_attempt.trace.left or not order.is_followed_by(choices):
                trial.outcome = Outcome.NOT_HIT
            else:
                orders.tried(order, choices)
                self._fill_last_round(orders)
        self._last_round.learn(plan, trial)
        if not trial.is_assumed:
            self._record(trial)

    def _learn_order(self, orders: Orders, order: Order, last_attempt: Attempt) -> None:
        """Record the trial of an order, and queue the orders that branch from it."""
        trial = last_attempt.trial
        trace = last_attempt.trace
        earlier_order_count = len(orders)
        if trace.missed_timer and trial.outcome is Outcome.OK and not self._timers.slow.met:
            # The order has waited for a timer in vain, and no timer has ever come. It is no gap here, because `_finish`
            # reports that timer.
            self._result.account.leave_out(ORDERS, order, "no timer fired", Effect.NONE)
            self._progress.total -= 1
            return
        if trial.outcome is Outcome.OK and not orders.fault:
            self._learn_rare_steps(trace)

        why_unchecked = _why_unchecked(order, trial, trace)
        if why_unchecked:
            trial.outcome = Outcome.NOT_HIT
        else:
            # The trial's steps give new orders, unless the search ends at this failure, or the trial did not get beyond
            # its prescribed steps.
            goes_on = trial.outcome is Outcome.OK or not self._ends_at_failure
            has_branches = goes_on and len(trace.choices) > order.at
            orders.tried(order, trace.choices if has_branches else ())
        self._progress.total += len(orders) - earlier_order_count
        self._record(trial)
        if why_unchecked:
            orders.leave_out(order, why_unchecked, trace.choices)

    def _learn_rare_steps(self, trace: Trace) -> None:
        """Plan the orders of slow timers, and name what only the warm-up has done."""
        for sleeper in self._timers.to_await(trace):
            self._orders.await_timer(sleeper.actor, trace.choices[: sleeper.at])
        for label in only_in_first_run(self._first_run, trace.choices):
            self._gap(
                f"only the first run had {label}, so its races were not tried;"
                " let the scenario reset that state, or set it up before `together`"
            )
        self._first_run = []

    def _learn_single(self, plan: Plan, trace: Trace) -> None:
        self._has_finished = self._result.is_replay = True
        self._gap(f"other orders were left out, since {TRIAL_VARIABLE} is set")
        if plan.point is None:
            self._result.account.tried(ORDERS, plan.order)
            if trace.left:
                self._gap(f"the order {plan.order} could not be followed; the steps have changed")

    def _record(self, trial: Trial) -> None:
        """Enter a trial in the result. Only failures, and passes without a fault, keep their steps."""
        result = self._result
        if trial.outcome is Outcome.FAIL:
            # The report shows the failure beside the passing order that is most like it, the latest among equals.
            trials_with_steps = [other for other in reversed(self._passed_trials) if other.steps]
            result.beside = max(
                trials_with_steps, key=lambda other: _common_prefix_length(other, trial), default=None
            )
        elif trial.outcome is Outcome.OK and trial.point is None:
            self._passed_trials.append(trial)
            result.overlapped += overlaps(trial.steps)
        elif trial.outcome is not Outcome.FLAKY:
            trial.steps = []
        # Each guess of the scheduler may have missed an order, so it is a gap.
        for sentence in trial.guesses:
            self._gap(sentence)
        result.record(trial)
        self._progress.done(trial)

    def _gap(self, sentence: str) -> None:
        self._result.account.leave_out(BLIND_SPOTS, sentence, sentence)

    def working(self) -> contextlib.AbstractContextManager[None]:
        return contextlib.nullcontext()

    def close(self) -> None:
        result = self._result
        self._last_round.close()
        result.first_round_done = not self.first_round_left
        if self._current_order:
            orders, order = self._current_order
            orders.leave_out(order, NOT_REACHED)
        if not self._single:
            result.assume(*_ASSUMED)
            result.bound = self._orders.bound
        for trial in self._passed_trials:
            if trial is not result.baseline and trial is not result.beside:
                trial.steps = []


def _why_unchecked(order: Order, trial: Trial, trace: Trace) -> str | None:
    """Return why a trial says nothing about its order, or None if it does."""
    if trial.outcome in (Outcome.FAIL, Outcome.FLAKY):
        return None
    if trial.outcome is Outcome.NOT_HIT and trial.error:
        return _HELD
    if trace.left or not order.is_followed_by(trace.choices):
        return _NOT_REPEATED
    return None


def _was_held_too_long(trace: Trace) -> bool:
    """Return whether a polling loop was interrupted, or ran so long that another actor's held request timed out."""
    has_given_up = any(GAVE_UP in warning for warning in trace.doubts)
    return any(choice.is_endless or (choice.polls and has_given_up) for choice in trace.choices)


def _common_prefix_length(one: Trial, other: Trial) -> int:
    """Return the length of the common prefix of two trials' steps."""
    for index, (step, other_step) in enumerate(zip(one.steps, other.steps, strict=False)):
        if (step.actor, step.label) != (other_step.actor, other_step.label):
            return index
    return len(one.steps)
