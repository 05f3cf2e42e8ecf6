"""Measure the simulator's speed: simulated seconds for each CPU second, with all checks, at a sweep's load.

    python -m benchmarks.simulator [--rounds N] [--seeds N] [--json]

Every round runs the same seeds for each pair of workload and faults, as `crosswind sweep` does. Printed are
the median and the range of the rounds, and the CPU time of a plain loop, to compare machines.
"""

from __future__ import annotations

import argparse
import json
import statistics
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from crosswind.harness.search.sweep import Campaign, probe_all

FAULTS = (("none",), ("partition",), ("kill",), ("partition", "kill"), ("swarm",))
WORKLOADS = ("append", "register")
LOOPS = 2_000_000


@dataclass(frozen=True, slots=True)
class Round:
    """One run of all seeds.

    loop_s: the mean CPU time of the plain loop, before and after the round
    failed: the seeds with violations
    """

    simulated_s: float
    cpu_s: float
    loop_s: float
    failed: tuple[int, ...]

    @property
    def speed(self) -> float:
        """Return simulated seconds for each CPU second."""
        return self.simulated_s / self.cpu_s


def plain_loop_s() -> float:
    """Return the CPU time of two million additions."""
    began_s = time.process_time()
    total = 0
    for number in range(LOOPS):
        total += number
    return time.process_time() - began_s


def once(campaign: Campaign, seeds: Sequence[int]) -> Round:
    before_s = plain_loop_s()
    began_s = time.process_time()
    probes = probe_all(campaign, seeds)
    cpu_s = time.process_time() - began_s
    return Round(
        sum(probe.simulated_s for probe in probes),
        cpu_s,
        (before_s + plain_loop_s()) / 2,
        tuple(probe.plan.seed for probe in probes if probe.findings),
    )


def line(campaign: Campaign, rounds: Sequence[Round], seeds: int) -> str:
    speeds = [result.speed for result in rounds]
    loop_s = statistics.median(result.loop_s for result in rounds)
    cpu_ms = statistics.median(result.cpu_s for result in rounds) / seeds * 1e3
    failed = f", VIOLATIONS in seeds {rounds[0].failed}" if rounds[0].failed else ""
    return (
        f"{campaign.workloads[0]:<9} {','.join(campaign.nemeses):<15}"
        f" {statistics.median(speeds):5.0f} simulated s/CPU s ({min(speeds):.0f} to {max(speeds):.0f}),"
        f" {cpu_ms:6.1f} CPU ms a run, loop {loop_s * 1e3:.0f} ms{failed}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seeds", type=int, default=20)
    parser.add_argument(
        "--json", action="store_true", help="print one object a line, with every round's figures"
    )
    options = parser.parse_args()
    seeds = range(1, options.seeds + 1)
    if not options.json:
        print(f"{options.rounds} rounds of {options.seeds} seeds; the plain loop: {LOOPS:,} additions")
    for workload in WORKLOADS:
        for nemeses in FAULTS:
            campaign = Campaign(workloads=(workload,), nemeses=nemeses, count_all=True)
            once(campaign, seeds[:1])  # the first run also pays for imports and caches
            rounds = [once(campaign, seeds) for _ in range(options.rounds)]
            if options.json:
                settings = {"workload": workload, "nemeses": nemeses, "seeds": options.seeds}
                print(json.dumps({**settings, "rounds": [asdict(result) for result in rounds]}), flush=True)
            else:
                print(line(campaign, rounds, options.seeds), flush=True)


if __name__ == "__main__":
    main()
