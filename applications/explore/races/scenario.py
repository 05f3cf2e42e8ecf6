"""Runs a scenario with its concurrent requests in a given order."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any

from crosswind.applications.explore.running.attempt import Attempt, Plan
from crosswind.applications.explore.running.runner import FailsWithoutFault, Runner
from crosswind.applications.explore.running.scenario import Scenario
from crosswind.applications.explore.running.survey import survey
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.results.result import (
    TRIAL_VARIABLE,
    Exploration,
    Point,
    Trial,
)
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App, NoEffect
from crosswind.harness.scripted.order import (
    RACE,
    WITH,
    is_serial,
    parse_order,
    spell_order,
)
from crosswind.harness.scripted.schedule import Trace


class OrderedScenario(Scenario):
    """A scenario whose requests run in the sequence `order`, or in any sequence if that is None. Raises PlanError.

    trial: the value of CROSSWIND_TRIAL
    single: the order and the fault that CROSSWIND_TRIAL names
    traces: the traces of the scenario's runs, kept until the caller clears the list
    pause_s, background: as in `Stage`; what runs without an order have shown
    """

    def __init__(self, function: Callable[..., object], timeout_s: float, trial: str = "") -> None:
        super().__init__(function, timeout_s)
        self.trial = trial
        self.single = single_trial(trial)
        self.order: str | None = ""
        self.traces: list[Trace] = []
        self.pause_s = 0.0
        self.background = set[tuple[str, str]]()

    def run(self, app: object, unblock: Callable[[], object] = bool, *, key: str = "") -> None:
        """Run the scenario in the current `order`, and add its trace to `traces`. Raises PlanError.

        unblock: is called at the time limit. The default, `bool`, does nothing
        """
        if self.order is None:
            self.traces.append(Trace())
            super().run(app, unblock, key=key)
            return
        assert isinstance(app, App)
        block = app.in_order(self.order)
        has_returned = False
        block.pause_s = self.pause_s
        block.background = self.background
        self.traces.append(block.trace)

        def release_all() -> None:
            block.release()
            unblock()

        try:
            with block:
                super().run(app, release_all, key=key)
                has_returned = True
        except NoEffect:
            # At its end, the block complains if the order had no effect. That is ignored, since the search judges it
            # from all traces. But a NoEffect from the scenario itself is passed on.
            if not has_returned:
                raise
        if not block.trace.calls:
            raise PlanError(
                f'"{RACE}" needs a scenario that calls app.together(…), and awaits it if it is async'
            )


def single_trial(text: str) -> tuple[str, Point | None] | None:
    """Return the order and the fault that CROSSWIND_TRIAL names, if it is set. Raises PlanError."""
    if not text:
        return None
    order, separator, fault = text.removeprefix(RACE).partition(WITH)
    if text.startswith(RACE):
        with contextlib.suppress(ValueError):
            point = Point.parse(fault)
            if point or not separator:
                return spell_order(parse_order(order)), point
    raise PlanError(f"{TRIAL_VARIABLE}={text!r}: expected a trial such as '{RACE} A:2 B:5 A:3'")


def describe_order(trial: Trial, trace: Trace) -> Trial:
    """Store in a trial the order that its run had, and return the trial."""
    trial.order = spell_order(choice.turn for choice in trace.choices)
    trial.steps = trace.steps
    trial.switches = sum(step.is_switch + bool(step.delays) for step in trace.steps)
    trial.longest_hold_s = trace.longest_hold_s
    trial.guesses = list(trace.doubts)
    return trial


class OrderRunner:
    """Makes the trials of a scenario with assertions, each in one order."""

    number = 0
    knowledge: Any = None

    def __init__(self, runner: Runner, scenario: OrderedScenario) -> None:
        self._runner = runner
        self._scenario = scenario
        self.cluster = runner.cluster
        self._warm_up: str | None = ""

    @property
    def fresh(self) -> str:
        return self._runner.fresh

    def warm_up(self, result: Exploration, progress: Progress) -> tuple[Trial, Trace]:
        """Run the scenario once without faults, in the first order. Raises FailsWithoutFault.

        If that run fails and a race may be the cause, warm up again without controlling the order.
        """
        traces = self._scenario.traces
        try:
            survey(self._runner, result, progress, twice=False)
        except FailsWithoutFault as error:
            failed_trial = describe_order(error.trial, traces[-1])
            # If the actors ran one after the other, and the scheduler made no guess, no race can be the cause.
            if is_serial(failed_trial.steps) and not failed_trial.guesses:
                raise
            # None lets the actors run freely, now and in the warm-up of each later cluster.
            self._scenario.order = self._warm_up = None
            try:
                survey(self._runner, result, progress, twice=False)
            except FailsWithoutFault:
                raise error from None
        return describe_order(result.baseline, traces[-1]), traces[-1]

    def run(self, plan: Plan) -> Attempt:
        """Make one trial in the plan's order, with its fault if it has one. Raises FailsWithoutFault."""
        runner = self._runner
        scenario = self._scenario
        # A fresh cluster begins with a warm-up run, which must not use the plan's order.
        scenario.order = self._warm_up
        try:
            runner.ensure_cluster()
        except FailsWithoutFault as error:
            describe_order(error.trial, scenario.traces[-1])
            if self._warm_up is None:
                error.trial.guesses.append("the warm-up had no order, so its actors may have overlapped")
            raise
        scenario.order = plan.order
        scenario.traces = []
        trial = (
            runner.trial(plan.point, run_again=True)
            if plan.point
            else runner.plain_trial(brief=plan.is_brief)
        )
        scenario.order = self._warm_up
        # The first trace is that of the trial. Further ones belong to the runs that check the recovery.
        return Attempt(trial, trace=scenario.traces[0] if scenario.traces else Trace())

    def close(self) -> None:
        self._runner.close()
