"""Searches the faults or the races of a scenario that has assertions of its own."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

from crosswind.applications.explore.faults.planner import ScenarioPlanner
from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.faults.priority import Costs
from crosswind.applications.explore.faults.source import FaultSource
from crosswind.applications.explore.lines import locate
from crosswind.applications.explore.races.scenario import OrderedScenario, OrderRunner
from crosswind.applications.explore.races.source import RaceSource
from crosswind.applications.explore.running.runner import FailsWithoutFault, Runner
from crosswind.applications.explore.running.scenario import Scenario
from crosswind.applications.explore.running.survey import note_strangers
from crosswind.applications.explore.search.jobs import Jobs
from crosswind.applications.explore.search.loop import TrialSearch
from crosswind.applications.explore.search.options import Options
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.explore.search.queue import Round, Source
from crosswind.applications.results.grouping import grouped_failures
from crosswind.applications.results.result import Exploration
from crosswind.harness.scripted import App

_MAX_LOCATED_FAILURES = 3
_LINES_WITHIN_S = 15.0


def search_faults(
    runner: Runner,
    options: Options,
    job_count: int,
    result: Exploration,
    progress: Progress,
    selection: Selection,
) -> None:
    """Try each selected fault at each exchange, and record the trials in the result."""
    planner = ScenarioPlanner(runner, result, progress, options.depth)
    source = FaultSource(runner, planner, selection, result, progress, options, Costs(runner.cluster))
    with (
        _finishing(runner, result),
        closing(planner),
        closing(source),
        Jobs([runner]).running(1 if selection.is_single else job_count, result.warnings) as jobs,
    ):
        TrialSearch([source], options.seed, progress, jobs).run()


def search_races(
    runner: Runner,
    scenario: OrderedScenario,
    options: Options,
    result: Exploration,
    progress: Progress,
    selection: Selection,
) -> None:
    """Try the orders of a race and the selected faults within them, until a failure is confirmed.

    Then try the faults once more, as a search without races does. Only that search also covers a cluster's first run,
    exchanges that occur only in later runs, and timers.
    """
    order_runner = OrderRunner(runner, scenario)
    faults = selection if selection.has_faults else None
    with _finishing(runner, result), ExitStack() as cleanup:
        first_trial, trace = order_runner.warm_up(result, progress)
        sources = list[Source]()
        # `is_single` and `scenario.single` mean that the user has asked for only one fault, or only one order.
        result.is_replay = selection.is_single
        if not selection.is_single:
            races = RaceSource(order_runner, result, progress, options, faults, ends_at_failure=True)
            sources.append(cleanup.enter_context(closing(races)))
            races.begin_with(first_trial, trace)
            # The last round, of trials that seem to repeat others, waits until the faults below have had their turn.
            TrialSearch(sources, options.seed, progress).run(before=Round.ASSUMED)
        if faults and not (scenario.single or result.failures):
            planner = cleanup.enter_context(closing(ScenarioPlanner(runner, result, progress, depth=1)))
            single_faults = FaultSource(
                runner, planner, faults, result, progress, options, Costs(runner.cluster)
            )
            sources.append(cleanup.enter_context(closing(single_faults)))
        # This runs the faults just added, and the last round of the races.
        TrialSearch(sources, options.seed, progress).run()


def find_lines(runner: Runner, scenario: Scenario, result: Exploration, left_s: float) -> None:
    """Find the lines of code of the first few failures, within `left_s`. Each of them needs a cluster of its own."""
    if result.on_disk:
        return

    def running_app() -> App:
        # Warm up as the search did: "" runs the requests in their default order, and None does not order them.
        if isinstance(scenario, OrderedScenario):
            scenario.order = "" if result.baseline.order else None
        runner.ensure_cluster()
        return runner.cluster.app

    trial_runner = OrderRunner(runner, scenario) if isinstance(scenario, OrderedScenario) else runner
    # Take the first trial of each group of equal failures, if its failure was confirmed and came again.
    trials = [
        trial for trial, *_ in grouped_failures(result) if trial in result.failures and not trial.vanished
    ]
    locate(
        trials[:_MAX_LOCATED_FAILURES],
        running_app,
        lambda _: trial_runner,
        of_test=True,
        within_s=_LINES_WITHIN_S,
        left_s=left_s,
    )


@contextmanager
def _finishing(runner: Runner, result: Exploration) -> Iterator[None]:
    """Record how a search has ended: finished, or by a failure without any fault."""
    try:
        yield
        runner.close()
        result.finished = True
    except FailsWithoutFault as error:
        result.baseline = error.trial
    finally:
        note_strangers(runner, result)
