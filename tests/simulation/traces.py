"""`python -m tests.simulation.traces FIRST COUNT`: the traces of so many seeds, a line each."""

from __future__ import annotations

import gc
import sys

from crosswind.clusters.orchestrator import sites
from crosswind.clusters.orchestrator.simulation.knobs import drawn
from crosswind.harness.planning.plan import Plan
from crosswind.harness.search.probe import probe
from crosswind.harness.simulation import Tuning

NEMESES = (("partition",), ("kill",), ("pause",), ("reorder",))


def main() -> None:
    first, count = map(int, sys.argv[1:])
    gc.disable()  # it takes a third of the time, and there is memory enough
    for seed in range(first, first + count):
        workload = ("append", "register")[seed % 2]
        plan = Plan(
            workload,
            NEMESES[seed % len(NEMESES)],
            seed,
            "simulator",
            time_limit_s=3.0,
            rate=8.0,
            concurrency=3,
        )
        tuning = Tuning(drawn(seed, sites.control_plane(3)), workers=seed % 16 == 0)
        one = probe(plan, tuning=tuning)
        print(f"{seed} {one.trace_hash:016x} {one.operations} {sorted(one.kinds)}")


if __name__ == "__main__":
    main()
