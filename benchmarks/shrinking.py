"""Measure how small failing schedules get: shrink several failing runs for every planted bug.

    python -m benchmarks.shrinking [--repeats N]

Printed for each bug: faults before and after, and the runs and CPU seconds that shrinking took; and over all
bugs the median and the 95th percentile.
"""

from __future__ import annotations

import argparse
import statistics
from concurrent.futures import Executor

from crosswind.harness.search.executors import processes
from crosswind.harness.search.kill_score import APART
from crosswind.harness.search.saved import Saved
from crosswind.harness.search.shrink import Shrunk, shrink
from crosswind.harness.search.sweep import Campaign, sweep
from crosswind.harness.simulation import tuning
from crosswind.system.orchestrator.mutants import MUTANTS

SEEDS = 200


def failing(mutant: str, first_seed: int, executor: Executor) -> Saved | None:
    """Return the first failing run from this seed on."""
    tally = sweep(Campaign(first_seed, SEEDS, mutant=mutant), executor, 1)
    if not tally.found:
        return None
    probe = tally.found[0]
    return Saved(
        probe.plan, probe.schedule, tuning(probe.plan), f"{probe.trace_hash:016x}", tuple(sorted(probe.kinds))
    )


def line(mutant: str, all_shrunk: list[Shrunk]) -> str:
    faults = ", ".join(f"{shrunk.before}→{shrunk.after}" for shrunk in all_shrunk) or "not found"
    tries = ", ".join(str(shrunk.tries) for shrunk in all_shrunk)
    cpu_s = ", ".join(f"{shrunk.took_s:.1f}" for shrunk in all_shrunk)
    return f"{mutant:<22} faults {faults:<20} runs {tries:<14} CPU s {cpu_s}"


def percentile_95(values: list[float]) -> float:
    return statistics.quantiles(values, n=20)[18] if len(values) > 1 else values[0]


def main() -> None:
    """Shrink failing runs of each planted bug, and print how many faults remain and what the shrinking costs."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--repeats", type=int, default=3, help="failing runs for each bug (default 3)")
    options = parser.parse_args()
    all_shrunk: list[Shrunk] = []
    with processes(1) as (executor, _):
        for mutant in MUTANTS:
            first_seeds = [1 + repeat * APART for repeat in range(options.repeats)]
            failing_runs = [failing(mutant, first_seed, executor) for first_seed in first_seeds]
            shrunk_runs = [shrink(run) for run in failing_runs if run is not None]
            all_shrunk += shrunk_runs
            print(line(mutant, shrunk_runs), flush=True)

    for label, values in (
        ("faults left", [float(shrunk.after) for shrunk in all_shrunk]),
        ("runs", [float(shrunk.tries) for shrunk in all_shrunk]),
        ("CPU s", [shrunk.took_s for shrunk in all_shrunk]),
    ):
        median = statistics.median(values)
        p95 = percentile_95(values)
        maximum = f"most {max(values):.3g} (n = {len(values)})"
        print(f"{label:<12} median {median:.3g}, 95th percentile {p95:.3g}, {maximum}")


if __name__ == "__main__":
    main()
