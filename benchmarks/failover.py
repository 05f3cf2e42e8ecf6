"""Compare failovers in the simulator with failovers of the local cluster.

    make bench-failover      python -m benchmarks.failover [--n N] [--json] [--write]      (some minutes)

The simulator is useful only if its timing resembles that of real processes. This benchmark compares the time of
a failover, which lasts from `kill -9` of the leader until another node leads. The cluster has three
control-plane nodes, without workers or load. A message between two nodes takes 25 ms.

Before each kill in the local cluster, the benchmark measures three delays. The simulator picks its own delays at
random from these measurements:

- sync: the time from writing a record of about 300 bytes to the log until the program's event loop learns that the
  record is on the disk. The table also shows the part that fdatasync takes.
- timer: how late an asyncio timer fires.
- link: a message's extra delay, beyond the intended 25 ms. The benchmark times a status request with its reply,
  halves that time, and subtracts 25 ms. The extra delay arises in the kernel, in both processes, and in the proxy
  that adds the 25 ms. The row "without the links" shows the same measurement without the proxy.

The simulator gets only these three delays. We did not tune it to match the measured failover times.

In about one failover of six, both remaining nodes start an election at almost the same time. Each votes for
itself, so neither wins, and both wait for another timeout. These slow failovers make the 90th percentile (p90)
vary a lot between runs. The last line divides the simulator's times by the real times. Its parentheses give the
95 % confidence intervals, computed by resampling (bootstrap).

The benchmark exits with 1 if the medians or the p90s differ by more than 25 %.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

from benchmarks import baseline_page
from benchmarks.baseline_page import Conditions
from benchmarks.failover_probes import CROSS_CLOUD_MS, PROBE_S, Inputs, Probes, rounded
from benchmarks.histogram import quantile
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.clusters.orchestrator.simulation.knobs import Knobs
from crosswind.clusters.orchestrator.simulator import SimCluster

PAGE = Path(__file__).resolve().with_suffix(".md")
TOLERANCE = 0.25
HEARTBEAT_S = 0.15
SETTLED_WITHIN_S = 30.0
POLL_S = 0.02
# Simulated failovers for each real one.
SIMULATED_TIMES = 10
RESAMPLES = 400
HEAD = ("n", "median", "p90", "p99", "max")

Cluster = LocalCluster | SimCluster
Event = dict[str, Any]


async def failovers(
    cluster: Cluster,
    events: Callable[[str], Iterable[Event]],
    n: int,
    rng: Random,
    before_kill: Callable[[], Awaitable[None]],
) -> list[float]:
    """Kill the leader of a running cluster `n` times, and return how long each failover took, in ms.

    events:      returns the event log of a node's newest boot
    before_kill: is awaited before each kill
    """
    now_ns = cluster.now_ns if isinstance(cluster, SimCluster) else cluster.clock().now_ns
    took_ms = []
    for _ in range(n):
        await settled(cluster)
        await before_kill()
        # Kill at a random point between two heartbeats, as a real crash would.
        await asyncio.sleep(rng.uniform(0.0, HEARTBEAT_S))
        leader = await settled(cluster)
        others = [node for node in cluster.nodes if node != leader]
        killed_ns = now_ns()
        await cluster.kill([leader], lose_unsynced=False)
        until_ns = killed_ns + int(SETTLED_WITHIN_S * 1e9)
        while True:
            led_ns = first_led_ns(map(events, others), killed_ns)
            if led_ns is not None:
                break
            if now_ns() > until_ns:
                raise ClusterError(f"no node led within {SETTLED_WITHIN_S:g} s after {leader} died")
            await asyncio.sleep(POLL_S)
        took_ms.append(rounded((led_ns - killed_ns) / 1e6))
        await cluster.start_nodes([leader])
    return took_ms


def first_led_ns(logs: Iterable[Iterable[Event]], after_ns: int) -> int | None:
    """Return when the first of these nodes became leader after that time; None if none did."""
    election_times_ns = (
        event["time_ns"]
        for log in logs
        for event in log
        if event["event"] == "role" and event["role"] == "leader" and event["time_ns"] > after_ns
    )
    return min(election_times_ns, default=None)


async def settled(cluster: Cluster) -> str:
    """Wait until all nodes follow one leader and have applied the same entries; return the leader."""
    polls = round(SETTLED_WITHIN_S / POLL_S)
    for _ in range(polls):
        statuses = await cluster.statuses()
        views = {(status["leader"], status["term"], status["applied_index"]) for status in statuses.values()}
        if len(statuses) == len(cluster.nodes) and len(views) == 1:
            leader, _, _ = views.pop()
            if leader is not None:
                return str(leader)
        await asyncio.sleep(POLL_S)
    raise ClusterError(f"the nodes did not agree on a leader within {SETTLED_WITHIN_S:g} s")


async def on_local(n: int, seed: int) -> tuple[list[float], Inputs]:
    """Kill the local cluster's leader n times. Return the failovers in ms, and the probes' samples."""
    with tempfile.TemporaryDirectory(prefix="crosswind-failover-") as folder:
        cluster = LocalCluster(
            seed, workers=False, cross_cloud_ms=CROSS_CLOUD_MS, data_dir=Path(folder) / "nodes"
        )
        rng = Random(f"{seed}/failover")
        try:
            await cluster.start()
            probes = Probes(cluster, Path(folder) / "probe", rng)
            try:
                events = partial(_read_events, Path(folder) / "nodes")
                return await failovers(cluster, events, n, rng, probes.measure), probes.inputs
            finally:
                await probes.close()
        finally:
            await cluster.stop()


def _read_events(directory: Path, node: str) -> list[Event]:
    """Return the role changes; the last line may be incomplete."""
    with max((directory / node).glob("events-*.jsonl")).open() as lines:
        return [json.loads(line) for line in lines if line.endswith("\n") and '"event":"role"' in line]


def on_simulator(n: int, seed: int, knobs: Knobs) -> list[float]:
    """Kill the simulated cluster's leader n times, and return the failovers in ms."""
    clock = VirtualClock()
    cluster = SimCluster(
        seed, workers=False, cross_cloud_ms=CROSS_CLOUD_MS, knobs=knobs, keeps_events=True, clock=clock
    )
    took_ms: list[float] = []

    def events(node: str) -> Iterable[Event]:
        return cluster.peer(node).events[-1]

    async def run() -> None:
        await cluster.start()
        rng = Random(f"{seed}/failover")
        took_ms.extend(await failovers(cluster, events, n, rng, partial(asyncio.sleep, PROBE_S)))
        await cluster.stop()

    clock.run(run())
    return took_ms


@dataclass(frozen=True, slots=True)
class Comparison:
    """The failovers of both clusters, ms."""

    local_ms: Sequence[float]
    simulated_ms: Sequence[float]

    def ratio(self, q: float) -> float:
        """Return the simulator's quantile divided by the local cluster's."""
        return quantile(self.simulated_ms, q) / quantile(self.local_ms, q)

    def interval(self, q: float) -> tuple[float, float]:
        """Return the ratio's 95 % interval (bootstrap)."""
        rng = Random(0)

        def resampled_quantiles(samples_ms: Sequence[float]) -> list[float]:
            return [quantile(rng.choices(samples_ms, k=len(samples_ms)), q) for _ in range(RESAMPLES)]

        simulated = resampled_quantiles(self.simulated_ms)
        local = resampled_quantiles(self.local_ms)
        ratios = [simulated_ms / local_ms for simulated_ms, local_ms in zip(simulated, local, strict=True)]
        return quantile(ratios, 0.025), quantile(ratios, 0.975)

    @property
    def agree(self) -> bool:
        return all(abs(self.ratio(q) - 1.0) <= TOLERANCE for q in (0.5, 0.9))


def report(inputs: Inputs, compared: Comparison, conditions: Conditions, load: float) -> str:
    """Return a table of the probes' samples, and of the failovers on the local cluster and in the simulator.

    load: the machine's load average after the measurement
    """
    probe_samples = {
        "sync, until the event loop knows": inputs.sync_ms,
        "  of that, fdatasync": inputs.fdatasync_ms,
        "timer, late by": inputs.timer_ms,
        "link, beyond the 25 ms": inputs.link_ms,
        "  of that, without the links": inputs.process_ms,
    }
    failover_samples = {"local cluster": compared.local_ms, "simulator": compared.simulated_ms}
    rows = [
        _line("measured before each kill, ms", *HEAD),
        *(_line(name, *_figures(samples_ms)) for name, samples_ms in probe_samples.items()),
        _line("failover, ms", *HEAD),
        *(_line(name, *_figures(samples_ms)) for name, samples_ms in failover_samples.items()),
    ]
    table = "\n".join(rows)
    return (
        f"{conditions.date}, {conditions.cpus} CPUs, {conditions.kernel}, Python {conditions.python};"
        f" load average {conditions.load} before, {load:.1f} after\n{table}\n"
        f"simulator / local: median {_ratio(compared, 0.5)}, p90 {_ratio(compared, 0.9)};"
        f" {'within' if compared.agree else 'NOT within'} {TOLERANCE:.0%}"
    )


def _ratio(compared: Comparison, q: float) -> str:
    low, high = compared.interval(q)
    return f"{compared.ratio(q):.2f} ({low:.2f} to {high:.2f})"


def _figures(samples_ms: Sequence[float]) -> list[str]:
    figures = (*(quantile(samples_ms, q) for q in (0.5, 0.9, 0.99)), max(samples_ms))
    return [str(len(samples_ms)), *(f"{figure:.1f}" for figure in figures)]


def _line(name: str, n: str, *figures: str) -> str:
    return f"{name:<42}{n:>6}" + "".join(f"{figure:>9}" for figure in figures)


def page(text: str) -> str:
    # The page explains itself with this module's docstring, without the title and the usage.
    _title, _usage, about = (__doc__ or "").strip().split("\n\n", 2)
    return (
        "# Failovers in the simulator and on the local cluster\n\n"
        "Written by `make bench-failover BENCH=--write`.\n\n"
        f"{about}\n\n```\n{text}\n```\n"
    )


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--n", type=int, default=200, help="kills on the local cluster; default: 200")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--json", action="store_true", help="print one object with every sample")
    parser.add_argument("--write", action="store_true", help=f"also write benchmarks/{PAGE.name}")
    options = parser.parse_args()
    if options.n < 2:
        parser.error("expected at least two kills")

    conditions = Conditions.now()
    try:
        local_ms, inputs = asyncio.run(on_local(options.n, options.seed))
    except (ClusterError, OSError) as error:
        print(f"failover: {error}", file=sys.stderr)
        return 2
    load = os.getloadavg()[0]

    # The simulator gets the delays that the probes have measured, so that the two should agree.
    simulated_ms: list[float] = []
    for seed in range(options.seed, options.seed + SIMULATED_TIMES):
        simulated_ms += on_simulator(options.n, seed, inputs.knobs())
    compared = Comparison(local_ms, simulated_ms)

    text = report(inputs, compared, conditions, load)
    samples = {
        "conditions": asdict(conditions),
        "load_after": load,
        "inputs": asdict(inputs),
        "failovers": asdict(compared),
    }
    print(json.dumps(samples) if options.json else text, flush=True)
    if options.write:
        baseline_page.write(PAGE, page(text))
    return 0 if compared.agree else 1


if __name__ == "__main__":
    sys.exit(main())
