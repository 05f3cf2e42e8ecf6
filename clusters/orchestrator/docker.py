"""The Docker cluster: nine containers on three networks, with real gRPC and fsync, and a gateway between the clouds.

Each cluster is a Compose project with its own subnets (slots.py). Clients run in a tenth container, so this host
opens no connection to the cluster.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from crosswind._polling import until
from crosswind.clusters.container.containers import DATA
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.leftovers import free_slot
from crosswind.clusters.disks.of_nodes import Disks, HasDisks
from crosswind.clusters.errors import ClusterError, node_ended
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import host, slots
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.orchestrator import compose, launch, node_files, sites
from crosswind.clusters.orchestrator.deployment import START_TIMEOUT_S, Deployment
from crosswind.clusters.orchestrator.distances import Distances
from crosswind.clusters.orchestrator.observer import Observed
from crosswind.clusters.orchestrator.remote import RemoteClient, RemoteJobOperations, RemoteObserver
from crosswind.clusters.orchestrator.user_settings import COMMAND, DEFAULTS, changed_settings
from crosswind.clusters.proxies.links import CutKind
from crosswind.system.orchestrator.client import Service

if TYPE_CHECKING:
    from crosswind._records import CutReports, DelayReports, NodeExit, PacketReports, ProcessReports

# How long to wait until a cut has dropped something on each link.
SEEN_WITHIN_S = 2.0
POLL_S = 0.05


class DockerCluster(Observed, HasDisks):
    """Three control-plane nodes, four workers, the gateway and the object store, each in a container.

    cross_cloud_ms: the one-way delay between clouds
    distances:      the round trip for each pair of clouds, in place of `cross_cloud_ms`
    data_dir:       the directory for measurements of the host's lag and for the stderr of helper processes
    mutant:         the planted bug with which the control plane starts
    store:          ignored, because this cluster always has an object store
    jobs:           whether the clients of a run submit jobs
    attach:         whether to use the cluster that `make sim-up` has started. The data of its control plane is
                    deleted first, and the cluster keeps running afterwards
    disks:          whether the logs of the control plane are on disks that can lose power, as in LocalCluster
    env:            further variables of the compose file (compose/.env.example)

    starts, exits: as in LocalCluster

    nemesis/nemesis.py describes the fault methods and their results. These methods accept the names of workers and
    services as well as nodes.
    """

    name = "docker"
    in_containers = True
    node_counts = (3,)
    capabilities = frozenset(
        {"cut", "pause", "kill", "delay", "elections", "lose", "duplicate", "reorder", "corrupt", "rate"}
        | {"power", "disk", "disk-files", "hold-sync"}
        | set(compose.SERVICES)
    )

    def __init__(
        self,
        seed: int,
        *,
        nodes: int = 3,
        cross_cloud_ms: float = 25.0,
        distances: Distances | None = None,
        data_dir: Path,
        mutant: str | None = None,
        store: bool = True,
        jobs: bool = False,
        attach: bool = False,
        disks: bool = False,
        env: Mapping[str, str] | None = None,
    ) -> None:
        if nodes not in self.node_counts:
            raise ClusterError(f"the Docker cluster has 3 control-plane nodes, not {nodes}")
        self.nodes = sites.control_plane(nodes)
        self.workers = sites.WORKERS
        self.services = compose.SERVICES
        self.roles = sites.ROLES
        self.zones = sites.ZONES
        self.client_sites = sites.CLIENT_SITES
        self.cluster_id = f"docker-{seed}"
        self._data_dir = data_dir.absolute()
        _, *python_arguments = launch.node_command(mutant)  # A container has its own Python.
        distances = distances or Distances.equal(2 * cross_cloud_ms)
        self._env = {
            "CLUSTER_ID": self.cluster_id,
            "EVENT_LOG": "on",
            "RAFT_SEED": str(seed),
            "WORKER_SEED": str(seed),
            "GATEWAY_SEED": str(seed),
            "CROSS_CLOUD_LATENCY_MS": f"{distances.aws_gcp_ms:g}",
            "AZURE_LATENCY_MS": f"{distances.aws_azure_ms:g}",
            "GCP_AZURE_LATENCY_MS": f"{distances.gcp_azure_ms:g}",
            "CP_COMMAND": " ".join(["python", *python_arguments]),
            **(env or {}),
        }
        self.starts: dict[str, int] = {}
        self.exits: list[NodeExit] = []
        self.runs_jobs = jobs
        self._attach = attach
        # The object store of `make sim-up` still has the objects of other runs, so our keys get a unique prefix.
        self._prefix = f"{time.time_ns():x}/" if attach else ""
        self._up: Deployment | None = None
        self._disks = Disks(private=False) if disks else None

    clock = HostClock

    @staticmethod
    def check() -> None:
        """Raise ClusterError unless there is a source checkout, Docker is running, and the images are up to date."""
        compose.check_checkout()
        Engine().close()
        compose.check_images()

    # Starting and stopping.

    async def start(self) -> None:
        """Start the cluster, and wait until every control-plane node is ready.

        If a node fails to start, remove everything, and raise ClusterError with the node's name and last log lines.
        """
        if self._up is not None:
            raise ClusterError("the cluster has already been started")
        engine = await asyncio.to_thread(Engine)
        # A slot is the number that gives a cluster its own subnets and container names on this host.
        slot = slots.attach() if self._attach else await asyncio.to_thread(free_slot, engine)
        deployment = Deployment(engine, slot, self._data_dir, self.nodes, self.workers)
        self._up = deployment
        if self._disks:
            # An exit that a disk fault explains is no crash. So the containers ask the disks about each exit, and the
            # disks call `look` to record earlier exits before such a fault begins or ends.
            deployment.containers.disks = self._disks
            self._disks.look = deployment.containers.note_crash
        # `starts` and `exits` are shared with the containers, which keep them up to date.
        self.starts = deployment.containers.starts
        self.exits = deployment.containers.exits

        try:
            # Start the supervisor that measures the host's lag. If this run owns the containers, the supervisor also
            # removes them if this process is killed.
            await deployment.watch_host(own=not self._attach)
            if self._attach:
                await self._take_over(deployment)
            else:
                await self._create(deployment)
            deployment.cluster_id = self.cluster_id
            await deployment.containers.start([*self.services, *self.nodes, compose.CLIENTS])
            await self._until_serving([*self.nodes, compose.STORE])
            await deployment.containers.start(self.workers)
            if self.runs_jobs:
                for pipe in deployment.carriers.values():
                    await pipe.ask("load_store_client", timeout_s=START_TIMEOUT_S)
            if self._disks:
                # The directories of the logs must be durable before the faults begin.
                await self._disks.sync()
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Remove every container, network and volume. Idempotent.

        A cluster of `make sim-up` to which this run has attached keeps running. Then only heal it, and remove the
        clients' container.
        """
        deployment = self._up
        self._up = None
        if deployment is None:
            return
        try:
            if not self._attach:
                await asyncio.to_thread(deployment.engine.remove_project, deployment.slot.project)
            elif deployment.taken_over:  # Otherwise the start has failed before it changed anything.
                await self._heal_and_detach(deployment)
        finally:
            if self._disks:
                await self._disks.unmount()
            await deployment.close()

    async def failure(self) -> ClusterError:
        """Wait for a failure that neither the system under test nor a fault has caused, and return it as an error."""
        deployment = self._running("failure")
        # The disks, if any, and the containers can each fail. The first failure of all goes to `deployment.failure`.
        parts = [part for part in (self._disks, deployment.containers) if part]
        tasks = [asyncio.create_task(part.failure()) for part in parts]

        def pass_on(task: asyncio.Task[ClusterError]) -> None:
            if not task.cancelled():
                deployment.fail(task.result())

        for task in tasks:
            task.add_done_callback(pass_on)
        try:
            # The shield keeps the shared future usable if this call is cancelled.
            return await asyncio.shield(deployment.failure)
        finally:
            for task in tasks:
                task.cancel()

    async def save_logs(self, into: Path) -> None:
        """Copy the nodes' files as LocalCluster.save_logs does, with all nodes paused.

        Copy nothing if the cluster does not run.
        """
        into.mkdir(parents=True, exist_ok=True)
        # After a failure, the nodes may have ended at different times, and their logs would not fit together.
        if self._up is not None and not self._up.failure.done():
            await self._save_nodes(self._up, into)
        host.save_records(self._data_dir, into, self.exits)

    async def _save_nodes(self, deployment: Deployment, into: Path) -> None:
        names = [*self.nodes, *self.workers]
        metrics = await asyncio.gather(*(self.metrics(name) for name in names))
        await deployment.containers.note_exits()
        await deployment.containers.pause(names)
        try:
            await asyncio.gather(
                *(
                    _save(deployment, name, into / name, text)
                    for name, text in zip(names, metrics, strict=True)
                )
            )
        finally:
            await deployment.containers.resume(names)

    # Addresses and state.

    def addresses(self, site: str) -> dict[str, str]:
        """Return {control-plane node: "host:port"}. The result does not depend on `site`."""
        return {node: f"{node}:{compose.GRPC_PORT}" for node in self.nodes}

    def worker_addresses(self, site: str) -> dict[str, str]:
        """Return {worker: "host:port"}."""
        return {worker: f"{worker}:{compose.WORKER_PORT}" for worker in self.workers}

    def client(
        self,
        site: str,
        *,
        client_id: str,
        pinned: str | None = None,
        retry: bool = False,
        service: Service = "control-plane",
    ) -> RemoteClient:
        """Return a client at this site, in the clients' container.

        pinned: the only node to which the client sends requests, if any
        retry:  whether the client retries commands. It is ignored for the service "workers"
        """
        arguments: Facts = {"cluster_id": self.cluster_id, "pinned": pinned}
        if service == "workers":
            arguments |= {"addresses": self.worker_addresses(site), "prefix": self._prefix}
        else:
            arguments |= {"addresses": self.addresses(site), "retry": retry}
        # One process runs all clients of a cloud.
        pipe = self._running("client").carriers[sites.cloud(site)]
        return RemoteClient(pipe, service, client_id, arguments)

    def job_operations(self, site: str, pinned: str | None) -> RemoteJobOperations:
        """Return a client of the workload `jobs` at this site, in the clients' container."""
        addresses = self.addresses(site)
        if pinned:
            addresses = {pinned: addresses[pinned]}
        pipe = self._running("job_operations").carriers[sites.cloud(site)]
        return RemoteJobOperations(pipe, addresses, self.cluster_id)

    def _observer_or_none(self) -> RemoteObserver | None:
        return self._up.observer if self._up else None

    async def still_harmed(self) -> list[str]:
        deployment = self._running("still_harmed")
        return [
            *await deployment.firewall.still_cut(),
            *await deployment.shaping.still_harmed(),
            *await deployment.containers.still_frozen([*self.services, *self.nodes, *self.workers]),
            *await self.harmed_disks(),
        ]

    # Links.

    async def cut(self, links: Sequence[Pair], kind: CutKind) -> CutReports:
        """Drop all packets on these links, and wait up to SEEN_WITHIN_S until each link has dropped some.

        Return {"a->b": {"held_bytes": the dropped bytes, "passed_bytes"}} for both directions of each link.
        Raises ClusterError if `kind` is not "packets".
        """
        if kind != "packets":
            raise ClusterError(f"the Docker cluster cannot cut {kind}, only packets")
        deployment = self._running("cut")
        await deployment.firewall.cut(links)
        # The evidence counts from now on, so remember the current values of the counters.
        deployment.cut_from |= await deployment.firewall.counts([*links, *_reversed(links)])

        def are_held(evidence: Facts) -> bool:
            return all(evidence[f"{a}->{b}"]["held_bytes"] for a, b in links)

        return await until(
            lambda: self.link_evidence(links),
            SEEN_WITHIN_S,
            POLL_S,
            are_held,
            what="packets that meet the cut links",
        )

    async def mend(self, links: Sequence[Pair]) -> CutReports:
        evidence = await self.link_evidence(links)
        await self._running("mend").firewall.mend(links)
        return evidence

    async def link_evidence(self, links: Sequence[Pair]) -> Facts:
        """Return how many bytes each link has dropped and passed since it was cut. Packets of every type count."""
        deployment = self._running("link_evidence")
        counts = await deployment.firewall.counts([*links, *_reversed(links)])
        evidence = {}
        for (a, b), (held_bytes, passed_bytes) in counts.items():
            held_before, passed_before = deployment.cut_from.get((a, b), (0, 0))
            evidence[f"{a}->{b}"] = {
                "held_bytes": max(0, held_bytes - held_before),
                "passed_bytes": max(0, passed_bytes - passed_before),
            }
        return evidence

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> DelayReports:
        return await self._running("delay").shaping.delay(links, extra_ms, jitter_ms)

    async def undelay(self, links: Sequence[Pair]) -> DelayReports:
        return await self._running("undelay").shaping.undelay(links)

    async def shape(self, links: Sequence[Pair], how: Mapping[str, float]) -> PacketReports:
        return await self._running("shape").shaping.shape(links, how)

    async def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> PacketReports:
        return await self._running("unshape").shaping.unshape(links, which)

    # Processes.

    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._running("pause").containers.pause(nodes)

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._running("resume").containers.resume(nodes)

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports:
        return await self._running("kill").containers.kill(nodes)

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._running("stop_nodes").containers.stop(nodes)

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        reports = await self._running("start_nodes").containers.start(nodes)
        await self._until_serving([node for node in nodes if node != compose.GATEWAY])
        return reports

    # Private methods.

    async def _runs(self, node: str) -> bool:
        deployment = self._running("start_nodes")
        return (await deployment.engine.condition(deployment.container(node))).runs

    async def _start_node(self, name: str) -> Facts:
        return await self._running("start_nodes").containers.start([name])

    @property
    def _container_names(self) -> list[str]:
        return [*self.services, *self.nodes, *self.workers]

    async def _create(self, deployment: Deployment) -> None:
        env = compose.environment(deployment.slot.number) | self._env
        realtime = await deployment.engine.has_realtime(compose.GATEWAY_IMAGE, compose.REALTIME_US)
        override_files = []
        if self._disks:
            await self._disks.mount({node: self._data_dir / node for node in self.nodes})
            # Each node's log gets a subdirectory on the node's disk. If the engine cannot see the disk's mount, it does
            # not find that subdirectory either, and refuses to create the container.
            logs = {node: self._data_dir / node / "log" for node in self.nodes}
            for directory in logs.values():
                directory.mkdir()
                os.chown(directory, compose.NODE_UID, compose.NODE_UID)
            override_files.append(compose.on_disks(logs, self._data_dir))
        await compose.create(deployment.slot.project, env, realtime=realtime, more=override_files)

    async def _take_over(self, deployment: Deployment) -> None:
        """Wipe the control plane of a running cluster, and heal faults that a killed run has left."""
        containers = await deployment.engine.services(deployment.slot.project)
        if missing := [name for name in self._container_names if name not in containers]:
            raise ClusterError(
                f"there is no complete cluster to attach to ({missing[0]} is missing): run `make sim-up`"
            )
        outdated = [
            name for name in self._container_names if not await deployment.engine.is_current(containers[name])
        ]
        if outdated:
            raise ClusterError(f"{outdated[0]} runs an outdated image: run `make sim-down sim-up`")
        if wanted := changed_settings().get(COMMAND):
            running_command = await deployment.engine.variable(containers[self.nodes[0]], COMMAND)
            # Compose expands variables in a file's values, so another text need not be another program.
            if running_command == DEFAULTS[COMMAND]:
                raise ClusterError(
                    f"{wanted}: the running cluster has Crosswind's own nodes; run `make sim-down sim-up`"
                )

        deployment.taken_over = True
        self.cluster_id = await deployment.engine.variable(containers[self.nodes[0]], "CLUSTER_ID")
        await compose.add_clients(deployment.slot.project)
        # A killed run may have left containers paused. The nodes must be down before their data is wiped.
        await deployment.containers.resume(self._container_names)
        await deployment.containers.kill(self.nodes)
        await asyncio.gather(*(deployment.engine.wipe(containers[node], DATA) for node in self.nodes))

    async def _heal_and_detach(self, deployment: Deployment) -> None:
        await deployment.containers.resume(self._container_names)
        await deployment.containers.start(self._container_names)
        await deployment.shaping.clear()
        await deployment.firewall.open()
        clients = (await deployment.engine.services(deployment.slot.project)).get(compose.CLIENTS)
        if clients is not None:
            await deployment.engine.remove(clients)

    def _running(self, method: str) -> Deployment:
        if self._up is None:
            raise ClusterError(f"`{method}` needs a running cluster")
        return self._up

    async def _until_serving(self, names: Sequence[str]) -> None:
        await asyncio.gather(*map(self._until_one_serves, names))

    async def _until_one_serves(self, name: str) -> None:
        """Wait until a node serves. Raises ClusterError if its container ends or does not serve in time."""
        deployment = self._running("start")
        deadline_s = time.monotonic() + START_TIMEOUT_S
        while not await deployment.serves(name):
            condition = await deployment.engine.condition(deployment.container(name))
            if not condition.runs or time.monotonic() > deadline_s:
                last_lines = await deployment.engine.last_lines(deployment.container(name))
                if condition.runs:
                    raise ClusterError(f"{name} did not answer within {START_TIMEOUT_S:g} s{last_lines}")
                raise node_ended(
                    name, f"{name} ended with code {condition.exit_code} while starting{last_lines}"
                )
            await asyncio.sleep(POLL_S)


def _reversed(links: Sequence[Pair]) -> list[Pair]:
    return [(b, a) for a, b in links]


async def _save(deployment: Deployment, name: str, into: Path, metrics: bytes | None) -> None:
    await asyncio.to_thread(node_files.save_files, await deployment.containers.files(name), into, metrics)
