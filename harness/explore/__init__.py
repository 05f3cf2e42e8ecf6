"""Runs a scenario once for each fault at each of its exchanges, or at each of its disk calls."""

from crosswind.harness.explore.api import ExplorationFailed, IncompleteExploration, explore
from crosswind.harness.explore.running.scenario import new_key

__all__ = ["ExplorationFailed", "IncompleteExploration", "explore", "new_key"]
