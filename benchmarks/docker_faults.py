"""Measure how long it takes to inject and heal faults on an idle Docker cluster.

    python benchmarks/docker_faults.py [REPEATS]        (as root; some minutes; nothing else should run)

The partition cuts all six links between the three control-plane nodes. `seen`: until there is evidence that
the fault took effect, as in a run; for a cut, a dropped packet on every link. Printed: median and worst.
Exits with 1 if the median of setting the partition's rules is 50 ms or more.
"""

from __future__ import annotations

import asyncio
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
sys.path.insert(0, str(ROOT))

from crosswind.clusters.errors import ClusterError  # noqa: E402
from crosswind.clusters.orchestrator import compose  # noqa: E402
from crosswind.clusters.orchestrator.docker import DockerCluster  # noqa: E402
from crosswind.clusters.orchestrator.firewall import Firewall  # noqa: E402

REPEATS = int(sys.argv[1]) if sys.argv[1:] and sys.argv[1].isdigit() else 20
PARTITION_MS = 50.0  # the median must be below

Action = Callable[[], Awaitable[object]]


class ThroughTheEngine(Firewall):
    """Sets rules as on hosts where only the Docker engine is accessible."""

    async def _run(self, site: str, argv: Sequence[str], text: str = "") -> str:
        return await self._in_container(site, argv, text)


async def measure(*actions: tuple[str, Action], repeats: int = REPEATS) -> float:
    """Run the named actions in turn, `repeats` times, and print their times. Return the first one's median in ms."""
    took_ms: dict[str, list[float]] = {name: [] for name, _ in actions}
    for _ in range(repeats):
        for name, action in actions:
            began_s = time.monotonic()
            await action()
            took_ms[name].append(1e3 * (time.monotonic() - began_s))
    for name, samples_ms in took_ms.items():
        median_ms = statistics.median(samples_ms)
        worst_ms = max(samples_ms)
        print(f"{name:<52} {median_ms:>7.0f} ms, worst {worst_ms:>6.0f} ms  (n = {repeats})", flush=True)
    return statistics.median(next(iter(took_ms.values())))


async def faults(cluster: DockerCluster) -> float:
    """Time each kind of fault and its healing. Return the median time to cut all links between the nodes, in ms."""
    running = cluster._running("faults")
    leader = await cluster.leader()
    follower = next(node for node in cluster.nodes if node != leader)
    links = [(a, b) for a in cluster.nodes for b in cluster.nodes if a != b]
    firewall = running.firewall
    # For comparison, set the same rules through the Docker engine. Both firewalls share one record of what is in force.
    engine_firewall = ThroughTheEngine(running.engine, compose.homes(running.slot.number), running.container)
    engine_firewall._conditions = firewall._conditions

    # "Rules only" times just the firewall's change. "Seen" includes the wait for evidence that the fault took effect.
    cut_ms = await measure(
        ("partition, rules only", lambda: firewall.cut(links)),
        ("mend, rules only", lambda: firewall.mend(links)),
    )
    await measure(
        ("partition through the engine, rules only", lambda: engine_firewall.cut(links)),
        ("mend through the engine, rules only", lambda: engine_firewall.mend(links)),
    )
    await measure(
        ("partition, seen", lambda: cluster.cut(links, "packets")), ("mend", lambda: cluster.mend(links))
    )
    await measure(
        ("30 ms more on six links, seen", lambda: cluster.delay(links, 30.0, 0.0)),
        ("the delay removed, seen", lambda: cluster.undelay(links)),
    )
    await measure(
        ("loss of 30 % on six links, seen", lambda: cluster.shape(links, {"loss": 0.3})),
        ("the loss removed", lambda: cluster.unshape(links, ["loss"])),
    )
    for name, sites in {"a node": [follower], "the gateway": ["gateway"]}.items():
        await measure(
            (f"pause {name}", partial(cluster.pause, sites)),
            (f"resume {name}", partial(cluster.resume, sites)),
        )

    start_action = ("start a node, until it serves", lambda: cluster.start_nodes([follower]))
    restart_repeats = max(1, REPEATS // 2)
    await measure(
        ("kill a node", lambda: cluster.kill([follower], lose_unsynced=False)),
        start_action,
        repeats=restart_repeats,
    )
    await measure(
        ("stop a node", lambda: cluster.stop_nodes([follower])), start_action, repeats=restart_repeats
    )
    return cut_ms


async def main() -> int:
    DockerCluster.check()
    began_s = time.monotonic()
    with tempfile.TemporaryDirectory(prefix="crosswind-faults-") as folder:
        cluster = DockerCluster(1, data_dir=Path(folder))
        try:
            await cluster.start()
            print(f"{'start of the cluster':<52} {1e3 * (time.monotonic() - began_s):>7.0f} ms", flush=True)
            cut_ms = await faults(cluster)
        finally:
            await cluster.stop()
    print(f"total: {time.monotonic() - began_s:.0f} s")
    if cut_ms >= PARTITION_MS:
        print(f"a partition takes {cut_ms:.0f} ms, expected less than {PARTITION_MS:g} ms", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    try:
        sys.exit(asyncio.run(main()))
    except ClusterError as error:
        sys.exit(f"docker_faults: {error}")
    except KeyboardInterrupt:
        sys.exit(130)
