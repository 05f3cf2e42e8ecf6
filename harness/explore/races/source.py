"""Searches for races: runs a scenario's concurrent requests in different orders, with and without faults.

The search ends when a trial fails twice.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import Callable

from crosswind.clusters.proxies.gate import GAVE_UP
from crosswind.harness.errors import PlanError
from crosswind.harness.explore.faults.points import Selection
from crosswind.harness.explore.races.orders import SAMPLES, Orders
from crosswind.harness.explore.races.timers import Timers
from crosswind.harness.explore.running.runner import FailsWithoutFault, Runner
from crosswind.harness.explore.running.scenario import Scenario
from crosswind.harness.explore.running.survey import note_strangers, survey
from crosswind.harness.explore.search.progress import Progress
from crosswind.harness.scripted import App, NoEffect
from crosswind.harness.scripted.schedule import Choice, Trace
from crosswind.reports.account import Account, Effect
from crosswind.reports.exploration.order import (
    AT_ONCE,
    RACE,
    REPLAYS,
    TO_ITS_END,
    WITH,
    is_serial,
    overlaps,
    parse_order,
    spell_order,
)
from crosswind.reports.exploration.result import (
    BLIND_SPOTS,
    FAULTS,
    ORDERS,
    TRIAL_VARIABLE,
    Exploration,
    Outcome,
    Point,
    Trial,
)

# How often an order is run before it counts as one that does not repeat.
ATTEMPTS = 3
_POLLS = "an actor that seemed to poll let the others go first, so not every number of polls was tried"
_ASSUMED = (
    "an actor's code between two requests runs without a switch",
    "a request is atomic, unless it is SQL that both reads and writes",
    "after `together`, no order matters for reads, for the test's own threads, or for a service that has a call",
)
_ONE_SWITCH = f"a fault needs at most one switch, and no order with {TO_ITS_END} or {AT_ONCE}"
_SAME_BEGINNING = "an order that begins alike has this fault, and the orders of its recovery were listed"
_HELD = "it failed while the others waited for a poll to end, perhaps since a timeout had expired"
_NOT_REPEATED = "the order did not repeat; timers or earlier runs may change the steps"
_LIFTED = "after `crash` or `restart` the actors run freely, so no orders of that recovery were tried"


class OrderedScenario(Scenario):
    """A scenario whose requests run in the sequence `order`, or in any sequence if that is None. Raises PlanError.

    trial: the value of CROSSWIND_TRIAL. single: the order and the fault that CROSSWIND_TRIAL names
    traces: the traces of the scenario's runs, kept until the caller clears the list
    """

    def __init__(self, function: Callable[..., object], timeout_s: float, trial: str = "") -> None:
        super().__init__(function, timeout_s)
        self.single = _single_trial(trial)
        self.order: str | None = ""
        self.traces: list[Trace] = []

    def run(self, app: object, unblock: Callable[[], object] = bool, *, key: str = "") -> None:
        if self.order is None:
            self.traces.append(Trace())
            super().run(app, unblock, key=key)
            return
        assert isinstance(app, App)
        block, has_returned = app.in_order(self.order), False
        self.traces.append(block.trace)

        def free() -> None:
            block.release()
            unblock()

        try:
            with block:
                super().run(app, free, key=key)
                has_returned = True
        except NoEffect:  # the search judges that from all traces
            if not has_returned:
                raise
        if not block.trace.calls:
            raise PlanError(
                f'"{RACE}" needs a scenario that calls app.together(…), and awaits it if it is async'
            )


def _single_trial(text: str) -> tuple[str, Point | None] | None:
    """Return the order and the fault that CROSSWIND_TRIAL names, if it is set. Raises PlanError."""
    if not text:
        return None
    order, has_fault, fault = text.removeprefix(RACE).partition(WITH)
    with contextlib.suppress(ValueError):
        if text.startswith(RACE) and bool(point := Point.parse(fault)) == bool(has_fault):
            return spell_order(parse_order(order)), point
    raise PlanError(f"{TRIAL_VARIABLE}={text!r}: expected a trial such as '{RACE} A:2 B:5 A:3'")


class RaceExplorer:
    """A search for races. It tries orders with at most one context switch, then adds faults, then tries the rest."""

    _ends_at_failure = True

    def __init__(
        self,
        runner: Runner,
        scenario: OrderedScenario,
        result: Exploration,
        progress: Progress,
        budget_s: float,
        share_s: float = math.inf,
    ) -> None:
        assert result.switches is not None
        self._runner, self._scenario, self._result, self._progress = runner, scenario, result, progress
        self._switches, self._budget_s, self._until_s = result.switches, min(budget_s, share_s), 0.0
        limit = "its share of the time limit" if share_s < budget_s else f"budget_s={budget_s:g}"
        self._spent = f"{limit} was used up"
        self._warm_up: str | None = ""
        # The trials that passed, with their steps, to show the nearest beside a failure.
        self._passed: list[Trial] = []
        self._timers = Timers()

    def explore(self, faults: Selection) -> None:
        """Try the orders and the faults within them, and record the trials in the result."""
        result, self._faults = self._result, faults
        try:
            self._survey()
            self._describe(result.baseline, self._scenario.traces[-1])
            self._timers.has_disturbed("", self._scenario.traces[-1])
            self._passed.append(result.baseline)
            self._until_s = time.monotonic() + self._budget_s
            if single := self._scenario.single:
                self._repeat(*single)
            else:
                self._search()
            self._finish()
            result.finished = True
        except FailsWithoutFault as error:
            result.baseline = self._describe(error.trial, self._scenario.traces[-1])
            if self._warm_up is None and not result.baseline.steps:
                result.baseline.guesses.append("the warm-up had no order, so its actors may have overlapped")
        finally:
            note_strangers(self._runner, result)
            for trial in self._passed:
                if trial is not result.baseline and trial is not result.beside:
                    trial.steps = []

    def _finish(self) -> None:
        self._runner.close()

    def _survey(self) -> None:
        """Run the scenario once without faults, in the first order, to warm up the cluster.

        If that run fails and a race may be the cause, warm up again without controlling the order.
        """
        try:
            survey(self._runner, self._result, self._progress, twice=False)
        except FailsWithoutFault as error:
            first = self._scenario.traces[-1]
            if is_serial(first.steps) and not first.doubts:
                raise
            self._scenario.order = self._warm_up = None
            try:
                survey(self._runner, self._result, self._progress, twice=False)
            except FailsWithoutFault:
                self._scenario.traces.append(first)
                raise error from None

    def _try_faults(self, orders: Orders) -> None:
        """Try each fault at each exchange of the orders that passed. Then try different orders during each recovery."""
        account, planned = self._result.account, []
        for passed in (
            it for it in self._result.having(Outcome.OK) if not {AT_ONCE, TO_ITS_END} & {*it.order}
        ):
            listed = Account()
            points = self._faults.plan([passed.messages], self._runner.immortal(), listed)
            planned += [Trial(it, order=passed.order) for it in points]
            passed.messages, passed.logs = [], {}
            for it in listed:
                case = f"{RACE} {passed.order}{WITH}{it.case}" if it.unit == FAULTS else it.case
                account.leave_out(it.unit, case, it.reason, it.effect, it.size)
        self._progress.total += len(planned)
        self._result.assume(_ONE_SWITCH)
        # {(a fault, the turns until it hit): the orders that go on from there}
        recoveries: dict[tuple[Point | None, tuple[str, ...]], Orders] = {}
        for trial in planned:
            turns = tuple(parse_order(trial.order))
            if any((trial.point, turns[:at]) in recoveries for at in range(len(turns) + 1)):
                account.leave_out(FAULTS, trial.name, _SAME_BEGINNING, Effect.NONE)
                self._progress.total -= 1
            elif reason := self._why_stop():
                account.leave_out(FAULTS, trial.name, reason)
            else:
                done, trace = self._run(trial.order, trial.point)
                if trace.is_lifted:
                    self._gap(_LIFTED)
                elif done.point and done.outcome is Outcome.OK and trace.hit_at is not None:
                    key = done.point, tuple(it.turn for it in trace.choices[: trace.hit_at])
                    if key not in recoveries:
                        recoveries[key] = orders.recovery(done.point, trace.choices, trace.hit_at)
                self._conclude(done)
        for recovery in recoveries.values():
            self._try_orders(recovery, 1)
            self._leave_out(recovery)

    def _leave_out(self, orders: Orders) -> None:
        while orders:
            orders.leave_out(orders.take(), self._why_stop())

    def _search(self) -> None:
        result, orders = self._result, Orders(self._switches, self._result.account)
        result.assume(*_ASSUMED)
        try:
            self._try_orders(orders, 1, brief=not self._faults.has_faults)
            if self._faults.has_faults:
                self._try_faults(orders)
            self._try_orders(orders, self._switches)
        finally:
            result.bound = orders.bound
        self._leave_out(orders)
        for sentence, effect in self._timers.left_out():
            result.account.leave_out(BLIND_SPOTS, sentence, sentence, effect)
        steps = [step for it in self._passed for step in it.steps]
        for actor in sorted({it.actor for it in steps} - {it.actor for it in steps if it.link}):
            self._gap(f"{actor} made no request through the proxies; connect to app.address(role)")

    def _why_stop(self) -> str:
        if self._ends_at_failure and self._result.failures:
            return "the search ends at the first failure"
        return self._spent * (time.monotonic() >= self._until_s)

    def _try_orders(self, orders: Orders, most_switches: int, *, brief: bool = True) -> None:
        while orders and orders.next_switches <= most_switches and not self._why_stop():
            order = orders.take()
            trial, trace = self._follow(order.beginning, orders.fault, order.is_followed_by, brief=brief)
            if trial.outcome is Outcome.FAIL:
                reason = _HELD if _was_held_too_long(trace) else ""
            else:
                reason = "" if not trace.left and order.is_followed_by(trace.choices) else _NOT_REPEATED
            if reason:
                trial.outcome = Outcome.NOT_HIT
            else:
                goes_on = trial.outcome is Outcome.OK or not self._ends_at_failure
                orders.tried(order, trace.choices if goes_on else ())
            self._progress.total = len(self._result.trials) + 1 + len(orders)
            self._conclude(trial)
            if reason:
                orders.leave_out(order, reason, trace.choices)

    def _repeat(self, order: str, point: Point | None) -> None:
        trial, trace = self._run(order, point) if point else self._follow(order, samples=REPLAYS)
        self._progress.total, self._result.is_replay = 1, True
        if point is None:
            self._result.account.tried(ORDERS, order)
        self._gap(f"other orders were left out, since {TRIAL_VARIABLE} is set")
        if trace.left and point is None:
            self._gap(f"the order {order} could not be followed; the steps have changed")
        self._conclude(trial)

    def _follow(
        self,
        order: str,
        point: Point | None = None,
        is_followed: Callable[[list[Choice]], bool] = bool,
        *,
        brief: bool = True,
        samples: int = SAMPLES,
    ) -> tuple[Trial, Trace]:
        """Run the scenario in the given order, and return the trial and the trace of the last attempt.

        Retry if the run passed, but deviated from the order or had extra steps from background timers.
        samples: how often to run the order if it releases steps at the same time
        """
        for _ in range(samples if AT_ONCE in order else ATTEMPTS):
            trial, trace = self._run(order, point, brief=brief)
            if trial.outcome is not Outcome.OK:
                break
            is_disturbed = point is None and self._timers.has_disturbed(order, trace)
            if not (is_disturbed or trace.left or AT_ONCE in order) and is_followed(trace.choices):
                break
        return trial, trace

    def _run(self, order: str, point: Point | None = None, *, brief: bool = True) -> tuple[Trial, Trace]:
        """Run the scenario once, starting with the steps in `order`. brief: discard the messages if the run passes"""
        self._progress.doing(Trial(point, order=order).name)
        scenario = self._scenario
        scenario.order = self._warm_up
        self._runner.ensure_cluster()
        scenario.order, scenario.traces = order, []
        trial = self._runner.trial(point, run_again=True) if point else self._runner.plain_trial(brief=brief)
        trace = scenario.traces[0] if scenario.traces else Trace()
        self._describe(trial, trace)
        if point:  # the fault changes the steps, so only the planned order names the trial
            trial.order = order
        return trial, trace

    def _describe(self, trial: Trial, trace: Trace) -> Trial:
        trial.order, trial.steps = spell_order(it.turn for it in trace.choices), trace.steps
        trial.switches = sum(it.is_switch for it in trace.steps)
        trial.longest_hold_s, trial.guesses = trace.longest_hold_s, [*trace.doubts]
        if trace.has_polls:
            self._result.account.leave_out(BLIND_SPOTS, _POLLS, _POLLS, Effect.NONE)
        return trial

    def _conclude(self, trial: Trial) -> None:
        """Confirm a failure on a fresh cluster, and record the trial."""
        result = self._result
        if trial.outcome is Outcome.FAIL:
            self._progress.suspect(trial)
            if (again := self._confirm(trial)).outcome is Outcome.FAIL:
                drawn = [it for it in reversed(self._passed) if it.steps]
                trial, result.beside = again, max(drawn, key=lambda it: _shared(it, again), default=None)
            else:
                trial.outcome = Outcome.FLAKY
                trial.notes.append(f"did not come back {self._runner.fresh}: {again.outcome}")
        elif trial.outcome is Outcome.OK and trial.point is None:
            self._passed.append(trial)
            result.overlapped += overlaps(trial.steps)
        else:
            trial.steps = []
        for sentence in trial.guesses:
            self._gap(sentence)
        result.record(trial)
        self._progress.done(trial)

    def _confirm(self, trial: Trial) -> Trial:
        """Repeat a failed trial on a fresh cluster, since the failure has ended the old one. Return the new trial."""
        if trial.point is None:
            return self._follow(trial.order, samples=REPLAYS)[0]
        for _ in range(ATTEMPTS):
            again, trace = self._run(trial.order, trial.point)
            if again.outcome is Outcome.FAIL or not trace.left:
                break
        return again

    def _gap(self, sentence: str) -> None:
        self._result.account.leave_out(BLIND_SPOTS, sentence, sentence)


def _was_held_too_long(trace: Trace) -> bool:
    """Return whether a polling loop was interrupted, or ran so long that another actor's held request timed out."""
    has_given_up = any(GAVE_UP in it for it in trace.doubts)
    return any(it.is_endless or (it.polls and has_given_up) for it in trace.choices)


def _shared(one: Trial, other: Trial) -> int:
    """Return the length of the common prefix of two trials' steps."""
    pairs = zip(one.steps, other.steps, strict=False)
    return next(
        (at for at, (a, b) in enumerate(pairs) if (a.actor, a.label) != (b.actor, b.label)), len(one.steps)
    )
