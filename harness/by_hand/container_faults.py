"""The process that keeps the faults of the cluster in containers.

The first fault starts it in the background. It ends when no fault is left, or when the cluster is gone. If it is
killed, its faults stay, and its successor removes them.
"""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from crosswind._bugs import child_command
from crosswind.clusters.container.engine import Condition, Engine
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import slots
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.supervisor_client import python_env
from crosswind.clusters.orchestrator import compose, sites
from crosswind.clusters.orchestrator.deployment import Deployment
from crosswind.clusters.orchestrator.docker import DockerCluster
from crosswind.clusters.orchestrator.firewall import Firewall
from crosswind.harness.by_hand import fault_server, in_containers
from crosswind.harness.by_hand.faults import NODES, PROCESSES, Faults, Reply, Request
from crosswind.harness.by_hand.in_containers import Container

if TYPE_CHECKING:
    from crosswind._records import ProcessReports

READY = "ready"
# How often to look whether the cluster is still there.
LOOK_S = 2.0
FIRST_REQUEST_WITHIN_S = 60.0
_STATES = {"running": "running", "frozen": "paused"}


class _OptionalFirewall(Firewall):
    """A firewall that only partitions need. Some engines refuse the privileges for it, and other faults work there.

    refusals: {container: why its rules cannot be changed}
    """

    def __init__(self, engine: Engine, homes: Mapping[str, str], container: Callable[[str], str]) -> None:
        super().__init__(engine, homes, container)
        self.refusals: dict[str, str] = {}

    async def prepare(self, site: str, condition: Condition) -> None:
        self.refusals.pop(site, None)
        try:
            await super().prepare(site, condition)
        except ClusterError as error:
            self.gone(site)
            # The error quotes a command of many lines, and ends with the reason.
            self.refusals[site] = str(error).splitlines()[-1].removeprefix("` ")

    async def cut(self, links: Sequence[Pair]) -> None:
        if self.refusals:
            reason = next(iter(self.refusals.values()))
            raise ClusterError(
                f"a partition needs iptables, which {reason}; run this as root on the engine's machine,"
                " or use `crosswind cluster up`"
            )
        await super().cut(links)


class _ExistingDeployment(Deployment):
    """A deployment whose names and addresses come from its containers, since a user may have changed both."""

    def __init__(self, containers: Mapping[str, Container], log_directory: Path) -> None:
        self._names = {service: container.name for service, container in containers.items()}
        super().__init__(Engine(), slots.attach(), log_directory, NODES, sites.WORKERS)
        # SITES has the form "cp-aws-1=10.10.0.11,…".
        site_items = containers[compose.GATEWAY].variables["SITES"].split(",")
        homes = dict(item.split("=") for item in site_items)
        self.firewall: _OptionalFirewall = _OptionalFirewall(self.engine, homes, self.container)

    def container(self, site: str) -> str:
        return self._names[site]


class ExistingContainers(DockerCluster):
    """The fault methods of DockerCluster, for containers that a user has started. Their data is left alone."""

    def __init__(self, log_directory: Path) -> None:
        """Connect to the Docker engine, and lease the cluster. Raises ClusterError."""
        super().__init__(seed=0, data_dir=log_directory)
        containers = in_containers.containers()
        if missing := [name for name in (compose.GATEWAY, *PROCESSES) if name not in containers]:
            raise ClusterError(
                f"faults need the whole cluster, but {missing[0]} is missing; run `make sim-up`"
            )
        self._up = self._deployment = _ExistingDeployment(containers, log_directory)
        # {container: the pid that it had when it was prepared for faults}
        self._prepared_pids: dict[str, int | None] = {}

    async def prepare(self) -> None:
        """Prepare the running containers for faults. A user may have restarted some, which removes their rules."""
        for name in (compose.GATEWAY, *PROCESSES):
            condition = await self._deployment.engine.condition(self._deployment.container(name))
            if condition.state == "running" and self._prepared_pids.get(name) != condition.pid:
                await self.start_nodes([name])

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        """Start the containers that are down, and prepare all of them for faults. Do not wait until they serve."""
        reports = await self._deployment.containers.start(nodes)
        self._prepared_pids |= {name: report["pid"] for name, report in reports.items()}
        return reports

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        reports = await super().resume(nodes)
        await self.prepare()
        return reports

    async def process_states(self) -> dict[str, str]:
        conditions = [
            await self._deployment.engine.condition(self._deployment.container(name)) for name in PROCESSES
        ]
        return {
            name: _STATES.get(condition.state, "down")
            for name, condition in zip(PROCESSES, conditions, strict=True)
        }

    def unchecked_containers(self) -> list[str]:
        """Return the containers whose rules for partitions can be neither read nor changed."""
        return list(self._deployment.firewall.refusals)

    async def gateway_id(self) -> str | None:
        """Return the id of the gateway's container, or None if it was removed."""
        try:
            return (await self._deployment.engine.condition(self._deployment.container(compose.GATEWAY))).id
        except ClusterError:
            return None

    async def stop(self) -> None:
        """Release the cluster, and leave its containers as they are."""
        await self._deployment.close()


def ask(request: Request) -> Reply:
    """Send a request to the process that keeps the faults, and start that process if necessary. Raises ClusterError."""
    path = fault_server.socket_path(None)
    reply = fault_server.ask(path, request)
    if reply is not None:
        return reply

    log = path.with_suffix(".log")
    with log.open("w") as errors:
        keeper = subprocess.Popen(
            child_command("crosswind.harness.by_hand.container_faults"),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=errors,
            env=python_env(os.environ),
            start_new_session=True,
            text=True,
        )
    assert keeper.stdout is not None
    with keeper.stdout:
        first_line = keeper.stdout.readline().strip()
    # The new process prints READY once it listens. If it cannot start, it prints the reason instead.
    if first_line == READY:
        reply = fault_server.ask(path, request)
    if reply is None:
        problem = first_line.removeprefix(READY)
        raise ClusterError(problem or f"the process that keeps the faults has ended; see {log}")
    return reply


async def keep_faults() -> None:
    """Serve requests until no fault is left, or until the cluster is gone. Raises ClusterError."""
    path = fault_server.socket_path(None)
    cluster = ExistingContainers(path.parent)
    faults = Faults(cluster)
    finished = asyncio.Event()

    async def carry_out(request: Request) -> Reply:
        first_request_timer.cancel()
        try:
            await cluster.prepare()
            reply = await faults.carry_out(request)
            if request.kind == "heal" and (unchecked := cluster.unchecked_containers()):
                reply.lines.append(
                    f"not checked for partitions, since iptables fails there: {', '.join(unchecked)}"
                )
            return reply
        finally:
            if not faults.are_active:
                finished.set()

    first_request_timer = asyncio.get_running_loop().call_later(FIRST_REQUEST_WITHIN_S, finished.set)
    try:
        gateway_id = await cluster.gateway_id()
        async with fault_server.serving(path, carry_out):
            print(READY, flush=True)
            ending = asyncio.create_task(finished.wait())
            # If the id of the gateway's container changes, the user has removed or recreated the cluster.
            while not ending.done() and await cluster.gateway_id() == gateway_id:
                await asyncio.wait([ending], timeout=LOOK_S)
    finally:
        await cluster.stop()


if __name__ == "__main__":
    try:
        asyncio.run(keep_faults())
    except ClusterError as error:
        print(error)
        sys.exit(1)
