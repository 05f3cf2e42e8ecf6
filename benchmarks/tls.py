"""Measures what TLS costs in commit latency: `python benchmarks/tls.py`.

Two local clusters of three nodes, one with TLS and one without, get appends in turn, so that both see the same load of
this machine. No delay is added between nodes: TLS takes time for each message, but no further round trips.
"""

from __future__ import annotations

import asyncio
import statistics
import sys
import time
from contextlib import AsyncExitStack
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.system.orchestrator import certificates
from crosswind.system.orchestrator.client import Append

WARM_UP = 50
APPENDS = 400


async def main(directory: Path) -> None:
    """Compare the latency of appends with and without TLS. The two clusters take turns, so both see the same load."""
    certificates.create(directory / "certificates")
    took_ms: dict[str, list[float]] = {"without TLS": [], "with TLS": []}
    clients: dict[str, Any] = {}
    async with AsyncExitStack() as stack:
        for seed, name in enumerate(took_ms):
            env = {"TLS_DIR": str(directory / "certificates") if name == "with TLS" else ""}
            cluster = LocalCluster(seed, workers=False, cross_cloud_ms=0, data_dir=directory / name, env=env)
            await cluster.start()
            stack.push_async_callback(cluster.stop)
            clients[name] = cluster.client("client-aws", client_id="bench")
            stack.push_async_callback(clients[name].close)
            await clients[name].open(20.0)
        for number in range(WARM_UP + APPENDS):
            for name, client in clients.items():
                began_s = time.perf_counter()
                await client.submit(Append(f"k{number}", "x" * 100))
                if number >= WARM_UP:
                    took_ms[name].append((time.perf_counter() - began_s) * 1e3)
    for name, times_ms in took_ms.items():
        percentiles = statistics.quantiles(times_ms, n=100)
        print(
            f"{name:<12}  median {percentiles[49]:.2f} ms  p90 {percentiles[89]:.2f} ms  p99 {percentiles[98]:.2f} ms"
        )


if __name__ == "__main__":
    with TemporaryDirectory() as scratch:
        try:
            asyncio.run(main(Path(scratch)))
        except certificates.CertificateError as error:
            sys.exit(str(error))
