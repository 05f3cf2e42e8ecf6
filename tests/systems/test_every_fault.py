"""Every fault that docs/reference/faults.md promises takes effect, is proven and ends, in every way to run a system."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest

from crosswind.harness.adapters.fault_matrix import WAYS, faults
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import cluster_of
from crosswind.harness.search.probe import probe
from crosswind.system.interface import Fault, Node
from crosswind.system.loading import word_of
from tests.required import lacking
from tests.suffering import suffer

pytestmark = pytest.mark.slow


def switch(name: str) -> Fault:
    """Return a fault that is in force as long as there is a file."""
    file = f"$SWITCHES/{name}"
    return Fault(do=f"touch {file}", undo=f"rm -f {file}", proof=f"test -e {file}")


class Switches:
    """A system that runs already: its faults are files, and the first node without any leads."""

    nodes = dict.fromkeys("abc", "127.0.0.1")
    ports = {"none": 1}
    failover_s = 0.2
    maintenance = ("ready",)
    faults = {
        **{name: switch(name + "-{a.name}-{b.name}") for name in ("partition", "latency")},
        **{name: switch(name + "-{name}") for name in ("pause", "kill")},
    }

    def ready(self, node: Node) -> bool:
        return True

    def leads(self, node: Node) -> bool:
        on = {file.name for file in Path(os.environ["SWITCHES"]).iterdir()}
        free = [
            name
            for name in self.nodes
            if not on & {f"pause-{name}", f"kill-{name}"}
            and not on >= {f"partition-{name}-{other}" for other in self.nodes if other != name}
        ]
        return [node.name] == free[:1]

    class Client:
        values: dict[str, int] = {}

        def __init__(self, node: Node, nodes: list[Node]) -> None:
            """Need nothing."""

        def read(self, key: str) -> int | None:
            return self.values.get(key)

        def write(self, key: str, value: int) -> None:
            self.values[key] = value


COMPOSED = f"{Path(__file__).parent / 'compose' / 'composed.py'}:Etcd"
# {way: how its tests are marked, and what their plans say}
RUNS: dict[str, tuple[pytest.MarkDecorator | tuple[pytest.MarkDecorator, ...], dict[str, str]]] = {
    "start": ((pytest.mark.systems, pytest.mark.long), {"system": "etcd", "network": "proxies"}),
    "compose": ((pytest.mark.docker(images=False), pytest.mark.long), {"system": COMPOSED}),
    "nodes": (pytest.mark.slow, {"system": word_of(Switches)}),
    "local": (pytest.mark.long, {"cluster": "local"}),
}
# Those of these ways have tests elsewhere: below, with those of the Docker cluster, and in the table on hosts.
ELSEWHERE = ("simulator", "docker", "hosts")


@pytest.mark.parametrize("way", [pytest.param(way, marks=mark) for way, (mark, _) in RUNS.items()])
def test_every_fault_takes_effect_and_ends(
    way: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setenv("SWITCHES", str(tmp_path))
    if way == "compose":
        request.getfixturevalue("etcd_image")
    workload = "register" if way == "nodes" else "append"
    try:
        plan = Plan(workload, tuple(faults(way)), 1, **RUNS[way][1])  # type: ignore[arg-type]
    except PlanError as missing:
        lacking("etcd", "etcd", missing)

    async def test() -> dict[str, str]:
        """Return {fault: what was not proven}."""
        cluster = cluster_of(plan, tmp_path / "cluster")
        unproven = {}
        await cluster.start()
        try:
            await until_online(cluster)
            for name in faults(way):
                evidence = await suffer(cluster, plan, name)
                left = await cluster.still_harmed()
                if left or not evidence.took_effect:
                    unproven[name] = "; ".join([evidence.summary, *left])
        finally:
            await cluster.stop()
        return unproven

    assert asyncio.run(test()) == {}


async def until_online(cluster: Any) -> None:
    """Wait for the workers, if there are any: as long as they start, this host is slow."""
    async with asyncio.timeout(60):
        while cluster.workers:
            said = await cluster.worker_states()
            if said and {said["workers"].get(name) for name in cluster.workers} == {"online"}:
                return
            await asyncio.sleep(0.1)


@pytest.mark.parametrize("name", faults("simulator"))
def test_a_simulated_fault_takes_effect_and_ends(name: str) -> None:
    found = probe(Plan("append", (name,), 1, "simulator", time_limit_s=4, rate=8, concurrency=5))
    assert not found.findings
    assert not found.vacuous


def test_no_way_is_left_out() -> None:
    assert {*RUNS, *ELSEWHERE} == set(WAYS)
