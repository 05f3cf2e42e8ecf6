"""The explorers of earlier releases, on today's search."""

from __future__ import annotations

from dataclasses import dataclass

from crosswind.harness.explore.asserted import search_faults, search_races
from crosswind.harness.explore.faults.points import Selection
from crosswind.harness.explore.races.scenario import OrderedScenario
from crosswind.harness.explore.running.runner import Runner
from crosswind.harness.explore.search.options import Options
from crosswind.harness.explore.search.progress import Progress
from crosswind.reports.exploration.result import Exploration


@dataclass
class Explorer:
    runner: Runner
    result: Exploration
    progress: Progress
    budget_s: float | None = None
    jobs: int = 1

    def explore(self, selection: Selection) -> None:
        options = Options(seed=self.result.seed, budget_s=self.budget_s, depth=2 if self.budget_s else 1)
        search_faults(self.runner, options, self.jobs, self.result, self.progress, selection)


@dataclass
class RaceExplorer:
    runner: Runner
    scenario: OrderedScenario
    result: Exploration
    progress: Progress
    budget_s: float

    def explore(self, faults: Selection) -> None:
        result = self.result
        trial = self.scenario.trial
        options = Options(
            seed=result.seed, budget_s=self.budget_s, switches=result.switches or 0, trial=trial
        )
        search_races(self.runner, self.scenario, options, result, self.progress, faults)
