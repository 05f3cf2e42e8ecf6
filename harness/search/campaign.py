"""Search for planted bugs on real processes: count the seeds until the right checker finds a violation."""

from __future__ import annotations

import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass, field

from crosswind.checkers.verdict import Validity
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import RUNS, Result, run_plan
from crosswind.reports.terminal.text import table_of
from crosswind.system.orchestrator.mutants import ALL_MUTANTS, Mutant


@dataclass
class Tally:
    """The results of one mutant's campaigns. seeds: the number of seeds that each successful campaign needed"""

    mutant: Mutant
    campaigns: int = 0
    seeds: list[int] = field(default_factory=list)
    caught_by: dict[str, int] = field(default_factory=dict)
    run_s: list[float] = field(default_factory=list)


def campaigns(names: Sequence[str], count: int, seeds: int, first_seed: int) -> bool:
    """Run `count` campaigns for each planted bug. Print a line for each run, and a table at the end.

    Return whether every bug was found in at least 90% of its campaigns.
    """
    tallies = [_run_campaigns(ALL_MUTANTS[name], count, seeds, first_seed) for name in names]
    print(_table(tallies, seeds))
    return all(len(tally.seeds) >= 0.9 * tally.campaigns for tally in tallies)


def _run_campaigns(mutant: Mutant, count: int, max_seeds: int, first_seed: int) -> Tally:
    """Run `count` campaigns. Each tries its own seeds in turn, until one of the expected checkers finds the bug."""
    tally = Tally(mutant)
    for campaign in range(count):
        tally.campaigns += 1
        campaign_first_seed = first_seed + campaign * max_seeds
        for seed in range(campaign_first_seed, campaign_first_seed + max_seeds):
            started_s = time.monotonic()
            result = run_plan(Plan(mutant.workload, mutant.nemeses, seed, mutant=mutant.name), RUNS)
            tally.run_s.append(time.monotonic() - started_s)

            checkers = _caught_by(result)
            outcome = ", ".join(checkers) or "not found"
            print(f"{mutant.name} campaign {campaign + 1} seed {seed}: {outcome}", flush=True)
            for checker in checkers:
                tally.caught_by[checker] = tally.caught_by.get(checker, 0) + 1
            if any(checker in mutant.caught_by for checker in checkers):
                tally.seeds.append(seed - campaign_first_seed + 1)
                break
    return tally


def _caught_by(result: Result) -> list[str]:
    return [verdict.checker for verdict in result.verdicts if verdict.valid is Validity.NO]


def _table(tallies: Sequence[Tally], seeds: int) -> str:
    """Format a row for each mutant. `tally.seeds` has, for each successful campaign, how many seeds it needed."""
    rows = [
        ("mutant", f"found within {seeds} seeds", "seeds (median, worst)", "run, median", "found by (runs)")
    ]
    for tally in tallies:
        rows.append(
            (
                tally.mutant.name,
                f"{len(tally.seeds)} of {tally.campaigns} campaigns",
                f"{statistics.median(tally.seeds):g}, {max(tally.seeds)}" if tally.seeds else "–",
                f"{statistics.median(tally.run_s):.1f} s",
                ", ".join(f"{name} ({runs})" for name, runs in sorted(tally.caught_by.items())) or "–",
            )
        )
    return table_of(rows)
