"""Repeats failed trials on a cluster that logs the stack of each request."""

from __future__ import annotations

import json
import math
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from crosswind.applications.explore.lines.places import Places
from crosswind.applications.explore.running.attempt import Plan, TrialRunner
from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.explore.search.stopping import Limits, Stopped
from crosswind.applications.results.excerpt import excerpt_of, statements_of
from crosswind.applications.results.result import Trial
from crosswind.clusters.proxies.stacks.hooks import sitecustomize
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.clusters.user.backends.stack import StackCluster
from crosswind.harness.scripted import App
from crosswind.nemesis.nemesis import CLIENT
from crosswind.reports.statement import Statement

# No repetition begins after this time, and one that is under way is interrupted so much later.
WITHIN_S = 45.0
_GRACE_S = 15.0
_MAX_REPETITIONS = 3
_HOOKS = Path(sitecustomize.__file__).resolve().parent


@timed("finding lines")
def locate(
    trials: Sequence[Trial],
    running: Callable[[], App],
    runner_of: Callable[[Trial], TrialRunner],
    *,
    folder: Path | None = None,
    of_test: bool = False,
    within_s: float = WITHIN_S,
    left_s: float = math.inf,
) -> None:
    """Repeat each failed trial to find the lines of code that sent its statements, and store them in its `excerpt`.

    If a line is not found, the statement's remark says why. No error is raised.

    running:   returns the cluster of the runners. It is ended afterwards, since its roles have hooks that take stacks
    runner_of: returns the runner that can repeat a trial
    folder:    the user's project
    of_test:   whether the client is the user's code, in this process or in a task that it starts
    left_s:    what is left of the time limit. A repetition is interrupted when that is over
    """
    trials = [trial for trial in trials if excerpt_of(trial)]
    if not trials:
        return
    places = Places(folder or Path.cwd())
    until_s = time.monotonic() + min(within_s, left_s)
    hooks = _Hooks({message.source for trial in trials for message in trial.messages}, of_test=of_test)

    def take_stacks(trial: Trial) -> bool:
        """Repeat a trial until it takes its original course, and fill its excerpt. Return whether that has stacks."""
        try:
            # The first run after a restart may have more statements, which shifts the order or the fault.
            for _ in range(_MAX_REPETITIONS):
                if time.monotonic() > until_s:
                    raise Stopped
                hooks.prepare(running())
                repetition = _repeat(trial, runner_of(trial))
                if _is_alike(trial, repetition):
                    trial.excerpt = places.with_stacks(replace(repetition, finding=trial.finding))
                    return True
        except Exception:  # the verdict stands, whatever happens here
            trial.excerpt = _unknown(trial, "the trial could not be repeated")
        else:
            trial.excerpt = _unknown(trial, "the trial went another way when it was repeated")
        return False

    interrupt_after_s = min(within_s + _GRACE_S, left_s)
    if interrupt_after_s > 0:
        with suppress(Stopped), Limits(fail_fast=False, time_limit_s=interrupt_after_s).interrupting():
            _repeat_all(trials, take_stacks)
    if left_s < within_s:
        timeout_reason = "the time limit left no time to repeat the trial"
    else:
        timeout_reason = f"the trial could not be repeated within {within_s:g} s"
    # The lines are chosen only now, since only all stacks together show which functions merely pass statements on.
    # A trial that still has no excerpt was not reached in time.
    for trial in trials:
        trial.excerpt = list(map(places.with_place, trial.excerpt)) or _unknown(trial, timeout_reason)
        with suppress(Exception):
            runner_of(trial).close()


def _repeat_all(trials: Sequence[Trial], take_stacks: Callable[[Trial], bool]) -> None:
    """Repeat the trials in their order. Those that fail before the first success get another turn right after it.

    The most important trial comes first, and so meets programs that are still starting, or whose caches are empty.
    """
    for index, trial in enumerate(trials):
        if take_stacks(trial):
            for other in (*trials[:index], *trials[index + 1 :]):
                take_stacks(other)
            return


def _unknown(trial: Trial, reason: str) -> list[Statement]:
    return [replace(statement, remark=reason) for statement in excerpt_of(trial)]


def _repeat(trial: Trial, runner: TrialRunner) -> Trial:
    attempt = runner.run(Plan(trial.point, trial.order, runner.number, is_brief=False))
    messages = attempt.trial.messages or attempt.faulted or list(runner.cluster.traffic.messages)
    return replace(attempt.trial, messages=messages, steps=attempt.trace.steps)


def _is_alike(first: Trial, repetition: Trial) -> bool:
    """Tell whether a repetition has the same failure, or else the same statements."""
    if first.finding and repetition.finding and set(first.finding.names) & set(repetition.finding.names):
        return True
    if (
        not first.finding
        and repetition.error
        and (repetition.where, repetition.hit) == (first.where, first.hit)
    ):
        return True
    return _without_exchange_numbers(first) == _without_exchange_numbers(repetition)


def _without_exchange_numbers(trial: Trial) -> list[Statement]:
    return [replace(statement, exchange=0) for statement in statements_of(trial)]


class _Hooks:
    """Makes clusters take stacks. Each calling role that needs a hook is restarted once."""

    def __init__(self, roles: set[str], *, of_test: bool) -> None:
        self._roles = roles
        self._of_test = of_test and CLIENT in roles
        self._prepared: App | None = None

    def prepare(self, app: App) -> None:
        """Make the cluster record a call stack at each request. Restart the roles that must load a hook for that."""
        cluster = app._session.cluster
        do = app._session.loop.do
        assert isinstance(cluster, SystemCluster)
        assert cluster.traps
        # A supervisor in a container may be on another machine than the test, so it gets no stacks of the test.
        runs_in_containers = isinstance(cluster, StackCluster)
        records_test_stacks = self._of_test and not runs_in_containers
        if records_test_stacks:
            sitecustomize.listen()
        # A time limit may have cut a fault short. Finish what it has left undone, so that the cluster works again.
        while app._session.interrupted:
            finish_interrupted_work = app._session.interrupted.pop(0)
            do(finish_interrupted_work())
        app.settle()

        unhooked_nodes = do(cluster.traps.take_stacks(of_test=records_test_stacks))
        nodes = [node for node in unhooked_nodes if app.roles.get(node) in self._roles]
        if nodes and app is not self._prepared:
            self._prepared = app
            with app.killed(*nodes):
                for node in nodes:
                    do(cluster.preload(node, _HOOKS, _variables))
            do(cluster.traps.take_stacks(of_test=records_test_stacks))


def hook_variables(app: App, env: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with which a command of the test loads the hooks, while its lines are looked for."""
    cluster = app._session.cluster
    if isinstance(cluster, SystemCluster) and cluster.traps and cluster.traps.takes_stacks_of_test:
        return _variables(env, str(_HOOKS))
    return {}


def _variables(env: Mapping[str, str], hooks: str) -> dict[str, str]:
    """Return the variables that load the hooks from a folder, in addition to what the user's values load."""
    script = json.dumps(f"{hooks}/stacks.cjs", ensure_ascii=False)
    additions = {
        "PYTHONPATH": (hooks, ":"),
        "RUBYLIB": (hooks, ":"),
        "RUBYOPT": ("-rcrosswind_stacks", " "),
        "NODE_OPTIONS": (f"--enable-source-maps --require {script}", " "),
    }
    return {
        name: separator.join(filter(None, (value, env.get(name))))
        for name, (value, separator) in additions.items()
    }
