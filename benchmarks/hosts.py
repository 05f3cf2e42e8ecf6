"""Measures how soon five hosts are ready, and what their links cost: `python -m benchmarks.hosts`.

It needs redis-server and redis-benchmark. All ways to one server are measured in shuffled turns, so that they see
the same load of this machine. The exit code is 1 if a target is missed.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from random import Random
from statistics import median

from crosswind.clusters.machine.scratch import temporary
from crosswind.clusters.user.backends.hosts import HostsCluster
from crosswind.harness import on_hosts
from crosswind.system.program import Program

STARTS = 5
ROUNDS = 21
REQUESTS = 20_000
CONNECTIONS = 32
READY_WITHIN_S = 1.0
MIN_SHARE = 0.9
DIRECT = "direct, on loopback"


class Servers:
    roles = {"redis": Program("redis-server --protected-mode no --save ''", port=6379, count=5)}


@asynccontextmanager
async def started(*, delayed: bool) -> AsyncIterator[HostsCluster]:
    with temporary() as scratch:
        cluster = HostsCluster(Servers, 1, (), data_dir=Path(scratch), links=delayed)
        await cluster.start()
        try:
            yield cluster
        finally:
            await cluster.stop()


async def start_s() -> float:
    """Return the time until five servers accept connections, with the network and all helping processes."""
    began_s = time.perf_counter()
    async with started(delayed=True):
        return time.perf_counter() - began_s


async def gets_a_second(host_pid: int | None, server: str) -> float:
    """Run redis-benchmark on the host of the process `host_pid`, or else on the clients' host. Return its rate."""
    enter = ["nsenter", f"--target={host_pid}", "--net"] if host_pid else []
    command = f"redis-benchmark -h {server} -t get -n {REQUESTS} -c {CONNECTIONS} --csv".split()
    process = await asyncio.create_subprocess_exec(*enter, *command, stdout=asyncio.subprocess.PIPE)
    csv, _ = await process.communicate()
    return float(csv.splitlines()[-1].split(b",")[1].strip(b'"'))


async def rates() -> dict[str, list[float]]:
    async with started(delayed=False) as cluster:
        routes = {
            DIRECT: (cluster.node("redis-1").pid, "127.0.0.1"),
            "client to node": (None, "redis-1"),
            "node to node": (cluster.node("redis-2").pid, "redis-1"),
        }
        rates_by_route: dict[str, list[float]] = {route: [] for route in routes}
        for round_number in range(ROUNDS):
            for route in Random(round_number).sample(list(routes), len(routes)):
                rates_by_route[route].append(await gets_a_second(*routes[route]))
        return rates_by_route


def main() -> int:
    times_s = [on_hosts.call(lambda: asyncio.run(start_s())) for _ in range(STARTS)]
    print(
        f"five hosts ready     {median(times_s):.2f} s (at most {max(times_s):.2f}; target {READY_WITHIN_S:g})"
    )
    rates_by_route = on_hosts.call(lambda: asyncio.run(rates()))
    shares = {}
    for route, route_rates in rates_by_route.items():
        rate_pairs = zip(route_rates, rates_by_route[DIRECT], strict=True)
        share = median(rate / direct_rate for rate, direct_rate in rate_pairs)
        shares[route] = share
        print(f"{route:<20} {median(route_rates):,.0f} GET/s, {share:.2f} of direct (target {MIN_SHARE:g})")
    return int(median(times_s) > READY_WITHIN_S or min(shares.values()) < MIN_SHARE)


if __name__ == "__main__":
    sys.exit(main())
