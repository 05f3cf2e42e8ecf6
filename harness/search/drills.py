"""The drills of the default matrix. They need no nemesis, so their findings are kept apart from the sweeps."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass

from crosswind.clusters.orchestrator.simulation.drills.run import drill_violations, drills_of
from crosswind.harness.planning.plan import Plan
from crosswind.harness.simulation import endless_loops_ended
from crosswind.system.orchestrator.mutants import planted


@dataclass(frozen=True, slots=True)
class DrillFailure:
    """A violation in one of the drills that belong to a simulated run."""

    plan: Plan
    kind: str
    message: str


@dataclass(frozen=True, slots=True)
class Drills:
    """The drills with which the runs of `plans` would end. command: the shell line that repeats them"""

    id: str
    plans: tuple[Plan, ...]
    command: str

    def run(self) -> tuple[Counter[str], DrillFailure | None]:
        """Run the drills until one fails. Return how often each has run, and the failure."""
        counts: Counter[str] = Counter()
        for plan in self.plans:
            for kind, drill in drills_of(plan.seed, jobs=plan.has_jobs).items():
                counts[kind] += 1
                # No simulated time passes here, so a whole drill counts as one event.
                with planted(plan.mutant), endless_loops_ended(lambda: 0):
                    violations = dict(drill_violations(plan.seed, {kind: drill}))
                if violations:
                    return counts, DrillFailure(plan, kind, violations[kind])
        return counts, None
