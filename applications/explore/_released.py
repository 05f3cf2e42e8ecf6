"""The explorers of earlier releases, on today's search."""

from __future__ import annotations

from dataclasses import dataclass

from crosswind.applications.explore.asserted import search_faults, search_races
from crosswind.applications.explore.faults.points import Selection
from crosswind.applications.explore.races.scenario import OrderedScenario
from crosswind.applications.explore.running.runner import Runner
from crosswind.applications.explore.search.options import Options
from crosswind.applications.explore.search.progress import Progress
from crosswind.applications.results.result import Exploration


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
