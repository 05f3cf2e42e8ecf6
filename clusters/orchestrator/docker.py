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

from crosswind._polling import until
from crosswind.clusters.container.containers import DATA
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.leftovers import free_slot
from crosswind.clusters.disks.of_nodes import Disks, HasDisks
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine import host, slots
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.machine.clock import HostClock
from crosswind.clusters.orchestrator import compose, launch, node_files, sites
from crosswind.clusters.orchestrator.deployment import START_TIMEOUT_S, Deployment
from crosswind.clusters.orchestrator.observer import Observed
from crosswind.clusters.orchestrator.remote import RemoteClient, RemoteObserver
from crosswind.clusters.proxies.links import CutKind
from crosswind.system.orchestrator.client import Service

# How long to wait until a cut has dropped something on each link.
SEEN_WITHIN_S = 2.0
POLL_S = 0.05


class DockerCluster(Observed, HasDisks):
    """Three control-plane nodes, four workers, the gateway and the object store, each in a container.

    cross_cloud_ms: the one-way delay between clouds
    data_dir:       the directory for measurements of the host's lag and for the stderr of helper processes
    mutant:         the planted bug with which the control plane starts
    store:          ignored, because this cluster always has an object store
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
        | {"power", "disk", "disk-files"}
        | set(compose.SERVICES)
    )

    def __init__(
        self,
        seed: int,
        *,
        nodes: int = 3,
        cross_cloud_ms: float = 25.0,
        data_dir: Path,
        mutant: str | None = None,
        store: bool = True,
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
        self._env = {
            "CLUSTER_ID": self.cluster_id,
            "EVENT_LOG": "on",
            "RAFT_SEED": str(seed),
            "WORKER_SEED": str(seed),
            "GATEWAY_SEED": str(seed),
            "CROSS_CLOUD_LATENCY_MS": f"{2 * cross_cloud_ms:g}",
            "CP_COMMAND": " ".join(["python", *launch.node_command(mutant)[1:]]),
            **(env or {}),
        }
        self.starts: dict[str, int] = {}
        self.exits: list[Facts] = []
        self._attach = attach
        # The object store of `make sim-up` still has the objects of other runs.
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
        slot = slots.attach() if self._attach else await asyncio.to_thread(free_slot, engine)
        self._up = up = Deployment(engine, slot, self._data_dir, self.nodes, self.workers)
        if self._disks:
            up.containers.disks = self._disks
            self._disks.look = up.containers.note_crash
        self.starts = up.containers.starts
        self.exits = up.containers.exits
        try:
            await up.watch_host(own=not self._attach)
            await (self._take_over(up) if self._attach else self._create(up))
            up.cluster_id = self.cluster_id
            await up.containers.start([*self.services, *self.nodes, compose.CLIENTS])
            await self._until_serving([*self.nodes, compose.STORE])
            await up.containers.start(self.workers)  # one of them creates the store's bucket
            if self._disks:
                await self._disks.sync()  # the directories of the logs are old when the faults begin
        except BaseException:
            await self.stop()
            raise

    async def stop(self) -> None:
        """Remove every container, network and volume. If attached, only heal the cluster and remove the
        clients' container. Idempotent."""
        up = self._up
        self._up = None
        if up is None:
            return
        try:
            if not self._attach:
                await asyncio.to_thread(up.engine.remove_project, up.slot.project)
            elif up.taken_over:
                await self._let_go(up)
        finally:
            if self._disks:
                await self._disks.unmount()
            await up.close()

    async def failure(self) -> ClusterError:
        """Wait for a failure that neither the system under test nor a fault has caused, and return it as an error."""
        up = self._running("failure")
        tasks = [asyncio.create_task(it.failure()) for it in (self._disks, up.containers) if it]
        for task in tasks:
            task.add_done_callback(lambda task: None if task.cancelled() else up.fail(task.result()))
        try:
            return await asyncio.shield(up.failure)
        finally:
            for task in tasks:
                task.cancel()

    async def save_logs(self, into: Path) -> None:
        """Copy the nodes' files as LocalCluster.save_logs does, with all nodes paused. Copies nothing if
        the cluster does not run."""
        into.mkdir(parents=True, exist_ok=True)
        if self._up is not None and not self._up.failure.done():  # as in LocalCluster
            await self._save_nodes(self._up, into)
        host.save_records(self._data_dir, into, self.exits)

    async def _save_nodes(self, up: Deployment, into: Path) -> None:
        names = [*self.nodes, *self.workers]
        metrics = await asyncio.gather(*(self.metrics(name) for name in names))
        await up.containers.note_exits()
        await up.containers.pause(names)
        try:
            await asyncio.gather(
                *(_save(up, name, into / name, text) for name, text in zip(names, metrics, strict=True))
            )
        finally:
            await up.containers.resume(names)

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
        """Return a client at this site, in the clients' container."""
        how: Facts = {"cluster_id": self.cluster_id, "pinned": pinned}
        if service == "workers":
            how |= {"addresses": self.worker_addresses(site), "prefix": self._prefix}
        else:
            how |= {"addresses": self.addresses(site), "retry": retry}
        return RemoteClient(self._running("client").carriers[sites.cloud(site)], service, client_id, how)

    def _look(self) -> RemoteObserver | None:
        return self._up.observer if self._up else None

    async def still_harmed(self) -> list[str]:
        up = self._running("still_harmed")
        return [
            *await up.firewall.still_cut(),
            *await up.shaping.still_harmed(),
            *await up.containers.still_frozen([*self.services, *self.nodes, *self.workers]),
            *await self.harmed_disks(),
        ]

    # Links.

    async def cut(self, links: Sequence[Pair], kind: CutKind) -> Facts:
        """Drop all packets on these links. Raises ClusterError if `kind` is not "packets"."""
        if kind != "packets":
            raise ClusterError(f"the Docker cluster cannot cut {kind}, only packets")
        up = self._running("cut")
        await up.firewall.cut(links)
        up.cut_from |= await up.firewall.counts([*links, *_reversed(links)])

        def are_held(facts: Facts) -> bool:
            return all(facts[f"{a}->{b}"]["held_bytes"] for a, b in links)

        return await until(
            lambda: self.link_evidence(links),
            SEEN_WITHIN_S,
            POLL_S,
            are_held,
            what="packets that meet the cut links",
        )

    async def mend(self, links: Sequence[Pair]) -> Facts:
        facts = await self.link_evidence(links)
        await self._running("mend").firewall.mend(links)
        return facts

    async def link_evidence(self, links: Sequence[Pair]) -> Facts:
        """Return how many bytes each link has dropped and passed since it was cut. Packets of every type count."""
        up = self._running("link_evidence")
        counts = await up.firewall.counts([*links, *_reversed(links)])
        facts = {}
        for (a, b), (held_bytes, passed_bytes) in counts.items():
            held_before, passed_before = up.cut_from.get((a, b), (0, 0))
            facts[f"{a}->{b}"] = {
                "held_bytes": max(0, held_bytes - held_before),
                "passed_bytes": max(0, passed_bytes - passed_before),
            }
        return facts

    async def delay(self, links: Sequence[Pair], extra_ms: float, jitter_ms: float) -> Facts:
        return await self._running("delay").shaping.delay(links, extra_ms, jitter_ms)

    async def undelay(self, links: Sequence[Pair]) -> Facts:
        return await self._running("undelay").shaping.undelay(links)

    async def shape(self, links: Sequence[Pair], how: Mapping[str, float]) -> Facts:
        return await self._running("shape").shaping.shape(links, how)

    async def unshape(self, links: Sequence[Pair], which: Sequence[str]) -> Facts:
        return await self._running("unshape").shaping.unshape(links, which)

    # Processes.

    async def pause(self, nodes: Sequence[str]) -> Facts:
        return await self._running("pause").containers.pause(nodes)

    async def resume(self, nodes: Sequence[str]) -> Facts:
        return await self._running("resume").containers.resume(nodes)

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> Facts:
        return await self._running("kill").containers.kill(nodes)

    async def stop_nodes(self, nodes: Sequence[str]) -> Facts:
        return await self._running("stop_nodes").containers.stop(nodes)

    async def start_nodes(self, nodes: Sequence[str]) -> Facts:
        facts = await self._running("start_nodes").containers.start(nodes)
        await self._until_serving([node for node in nodes if node != compose.GATEWAY])
        return facts

    # Inside.

    async def _runs(self, node: str) -> bool:
        up = self._running("start_nodes")
        return (await up.engine.condition(up.container(node))).runs

    async def _start_node(self, name: str) -> Facts:
        return await self._running("start_nodes").containers.start([name])

    @property
    def _all(self) -> list[str]:
        return [*self.services, *self.nodes, *self.workers]

    async def _create(self, up: Deployment) -> None:
        env = compose.environment(up.slot.number) | self._env
        realtime = await up.engine.has_realtime(compose.GATEWAY_IMAGE, compose.REALTIME_US)
        more = []
        if self._disks:
            await self._disks.mount({node: self._data_dir / node for node in self.nodes})
            # Directories on the disks: the engine refuses them if it cannot see the disks.
            logs = {node: self._data_dir / node / "log" for node in self.nodes}
            for directory in logs.values():
                directory.mkdir()
                os.chown(directory, compose.NODE_UID, compose.NODE_UID)
            more.append(compose.on_disks(logs, self._data_dir))
        await compose.create(up.slot.project, env, realtime=realtime, more=more)

    async def _take_over(self, up: Deployment) -> None:
        """Wipe the control plane of a running cluster, and heal faults that a killed run has left."""
        there = await up.engine.services(up.slot.project)
        if missing := [name for name in self._all if name not in there]:
            raise ClusterError(
                f"there is no complete cluster to attach to ({missing[0]} is missing): run `make sim-up`"
            )
        old = [name for name in self._all if not await up.engine.is_current(there[name])]
        if old:
            raise ClusterError(f"{old[0]} runs an outdated image: run `make sim-down sim-up`")
        up.taken_over = True
        self.cluster_id = await up.engine.variable(there[self.nodes[0]], "CLUSTER_ID")
        await compose.add_clients(up.slot.project)
        await up.containers.resume(self._all)
        await up.containers.kill(self.nodes)
        await asyncio.gather(*(up.engine.wipe(there[node], DATA) for node in self.nodes))

    async def _let_go(self, up: Deployment) -> None:
        await up.containers.resume(self._all)
        await up.containers.start(self._all)
        await up.shaping.clear()
        await up.firewall.open()
        clients = (await up.engine.services(up.slot.project)).get(compose.CLIENTS)
        if clients is not None:
            await up.engine.remove(clients)

    def _running(self, verb: str) -> Deployment:
        if self._up is None:
            raise ClusterError(f"`{verb}` needs a running cluster")
        return self._up

    async def _until_serving(self, names: Sequence[str]) -> None:
        await asyncio.gather(*map(self._until_one_serves, names))

    async def _until_one_serves(self, name: str) -> None:
        """Wait until a node serves. Raises ClusterError if its container ends or does not serve in time."""
        up = self._running("start")
        deadline_s = time.monotonic() + START_TIMEOUT_S
        while not await up.serves(name):
            condition = await up.engine.condition(up.container(name))
            if not condition.runs or time.monotonic() > deadline_s:
                went = f"ended with code {condition.exit_code} while starting"
                late = f"did not answer within {START_TIMEOUT_S:g} s"
                last = await up.engine.last_lines(up.container(name))
                raise ClusterError(f"{name} {late if condition.runs else went}{last}")
            await asyncio.sleep(POLL_S)


def _reversed(links: Sequence[Pair]) -> list[Pair]:
    return [(b, a) for a, b in links]


async def _save(up: Deployment, name: str, into: Path, metrics: bytes | None) -> None:
    await asyncio.to_thread(node_files.save_files, await up.containers.files(name), into, metrics)
