"""A cluster defined by a user's Docker Compose file. Some of the file's services are the nodes (system/interface.py).

Each run starts a copy of the file (compose_copy.py), and injects network faults from outside the nodes (sidecar.py).

A container gets a new network namespace at each start, and talks before any rule can be put there. Distances and the
relays of scenarios must hold from its first packet on. For these, each node joins a holder's namespace (holders.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from ipaddress import ip_address, ip_interface
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind._polling import until
from crosswind._stored_texts import NOT_READY
from crosswind._threads import ThreadDump
from crosswind.clusters.container import compose_command, compose_copy, fixed_subnets, holders, sniffing
from crosswind.clusters.container.addresses import addresses_of, end_of, machine_of
from crosswind.clusters.container.compose_copy import Member
from crosswind.clusters.container.containers import STOPPED_WITHIN_S, Containers
from crosswind.clusters.container.engine import SERVICE_LABEL, Condition, Engine
from crosswind.clusters.container.leftovers import free_slot
from crosswind.clusters.container.sidecar import check_clock, exec_command, image, service, start_shaper
from crosswind.clusters.container.signalled import SignalledContainers
from crosswind.clusters.container.threads import threads_in
from crosswind.clusters.disks.of_nodes import Disks, HasDisks
from crosswind.clusters.errors import ClusterError, node_ended
from crosswind.clusters.facts import Facts
from crosswind.clusters.logs.files import OUTPUT, Source, find, fixed_part, log_of
from crosswind.clusters.machine import host
from crosswind.clusters.machine.pipe import Pipe
from crosswind.clusters.machine.slots import Slot
from crosswind.clusters.machine.supervisor_client import Supervision
from crosswind.clusters.netns.ends import CLIENTS
from crosswind.clusters.netns.network import ANSWERS_WITHIN_S, BETWEEN_NODES, HasNetwork
from crosswind.clusters.user.base import POLL_S, Described
from crosswind.clusters.user.layout import Layout
from crosswind.system.description import Description
from crosswind.system.interface import Address, Node

if TYPE_CHECKING:
    from crosswind._records import ProcessReports
    from crosswind.clusters.wire.recorder import RaftRecorder

# Images may have to be pulled or built.
UP_WITHIN_S = 900.0
NUMBER_LABEL = "com.docker.compose.container-number"
# Connections to a node that does not run are refused at once, whoever has its address now.
NOWHERE = "127.0.0.1:1"
# Eight times Docker's default.
_SIDE_CPU_SHARES = 8192


@dataclass
class _Project:
    """The containers of a running cluster.

    names:     {node: its container}
    members:   {node: (service, replica number)}
    followers: {node: the containers that share its network namespace}
    renewed:   the nodes whose holders restart with them, because they expect a network that they have not changed yet
    """

    engine: Engine
    slot: Slot
    containers: Containers
    names: dict[str, str]
    members: dict[str, Member] = field(default_factory=dict)
    followers: dict[str, list[str]] = field(default_factory=dict)
    renewed: set[str] = field(default_factory=set)
    failures: asyncio.Queue[ClusterError] = field(default_factory=asyncio.Queue)
    supervision: Supervision | None = None
    sniffer: Pipe | None = None

    def container(self, service: str) -> str:
        return f"{self.slot.project}-{service}-1"


class ComposeCluster(HasNetwork, Described, HasDisks):
    """A cluster that runs a user's Compose file. nemesis/nemesis.py describes the methods and their results.

    Clients run on this machine and are never cut off.
    disks: whether the nodes' volumes are on disks that can lose power (disks/). Some faults need this
    relays: whether Raft's messages pass relays, which scenarios need. Otherwise a sniffer reads them
    """

    name = "compose"
    in_containers = True
    reads_traffic = True
    holds_traffic = True
    has_distances = True
    capabilities = BETWEEN_NODES | {"reset", "lose-reply", "pause", "kill", "power", "disk", "disk-files"}

    def __init__(
        self,
        system: Any,
        seed: int,
        nodes: Sequence[str],
        *,
        data_dir: Path,
        disks: bool = False,
        relays: bool = False,
    ) -> None:
        super().__init__(system, seed, nodes)
        self._seed = seed
        self._data_dir = data_dir.absolute()
        self._project: _Project | None = None
        self._locating = asyncio.Lock()
        self._disks = Disks(private=False) if disks else None
        self._has_relays = relays
        self._reservations = contextlib.AsyncExitStack()

    @property
    def _has_holders(self) -> bool:
        return self._has_relays or bool(self.clouds.round_trips_ms)

    @property
    def raft_links(self) -> RaftRecorder:
        if self.raft_recorder is None or not self._has_relays:
            raise ClusterError("a scenario needs a cluster that relays Raft's messages")
        return self.raft_recorder

    @staticmethod
    def check(system: Any) -> None:
        """Raise ClusterError if there is no Docker engine, or if the file cannot be used."""
        engine = Engine()
        try:
            user_file = compose_copy.read(system)
            compose_copy.members(Description.of(system).nodes, user_file)
            compose_copy.check_data(user_file)
            image(engine)
        finally:
            engine.close()

    @classmethod
    def layout_of(cls, system: Any, nodes: Sequence[str]) -> Layout:
        """Return the layout of the nodes. Each node's role is the name of its Compose service."""
        members = compose_copy.members(Description.of(system).nodes, compose_copy.read(system))
        return Layout.of_nodes(system, nodes, {node: service for node, (service, _) in members.items()})

    # Starting and stopping.

    async def start(self) -> None:
        """Start the cluster, and wait until it is usable.

        It is usable when every node is ready, one node leads (if the system has leaders), and `prepare` has succeeded.
        Raises ClusterError with the last lines of a node's log.
        """
        if self._project is not None:
            raise ClusterError("the cluster has already been started")
        engine = await asyncio.to_thread(Engine)
        slot = await asyncio.to_thread(free_slot, engine)
        # {node: its container's name}. `_locate_nodes` fills this in once the containers exist.
        names: dict[str, str] = {}
        containers: Containers
        if self._has_relays:
            containers = SignalledContainers(engine, names.__getitem__, _on_node_end, self._ask_shaper)
        else:
            containers = Containers(engine, names.__getitem__, self._started, _on_node_end)
        if self._disks:
            containers.disks = self._disks
            # Before a disk fault begins or ends, an earlier crash is recorded, so that the fault does not excuse it.
            self._disks.look = containers.note_crash
        project = _Project(engine, slot, containers, names)
        self._project = project
        self.starts = containers.starts
        self.exits = containers.exits

        try:
            project.supervision = await host.watch(self._data_dir, slot=slot, own=True)
            await self._create(project)
            # Compose has made each node's first start, so `start_nodes` only waits until they are ready.
            self.starts |= dict.fromkeys(self.nodes, 1)
            await self.start_nodes(self.nodes)
            await self._until_usable()
            if self._disks:
                await self._disks.sync()  # The set-up is durable before the faults begin.
                for node in self.nodes:
                    if not any(files for _, _, files in os.walk(self._data_dir / node / "disk")):
                        raise ClusterError(
                            f"{node} has no files in its volumes, so a disk fault would have no effect;"
                            " mount a volume at its data directory"
                        )
        except BaseException:
            await self.stop()
            raise

    async def _create(self, project: _Project) -> None:
        """Start all containers of a copy of the Compose file, and the shaper, which injects network faults."""
        user_file = await asyncio.to_thread(compose_copy.read, self.description)
        await self._reservations.enter_async_context(fixed_subnets.reserved(user_file))
        copy = await self._copy_of(user_file, project)
        file = self._data_dir / "compose.json"
        file.write_text(json.dumps(copy, indent=2))
        # The copy reads no `.env`, but Compose takes the values of secrets from variables only now.
        variables = await asyncio.to_thread(compose_copy.secret_variables, self.description, user_file)

        async def up(*options: str) -> None:
            arguments = ["--env-file", os.devnull, "-p", project.slot.project, "up", *options]
            await compose_command.run([file], arguments, variables, UP_WITHIN_S)

        # The capture and the distances must begin before the first election.
        await up("--no-start", "--build")
        if sniffing.SERVICE in copy["services"]:
            project.sniffer = await sniffing.start(project.engine, project.slot.project)
        await self._start_network(project)

        self.started_ns = time.monotonic_ns()
        await up("--detach", "--no-recreate", "--no-build")
        await self._locate_nodes(project)
        if self.raft_recorder:
            for node in self.nodes:
                self.raft_recorder.transcript.note_start(node, 0)
            self._record(self.raft_recorder, project.sniffer)

    def _record(self, recorder: RaftRecorder, sniffer: Pipe | None) -> None:
        assert self._network is not None
        if sniffer:
            recorder.start(partial(sniffer.ask, "take_capture", timeout_s=ANSWERS_WITHIN_S))
        else:
            recorder.start(
                partial(self._network.ask, "take_capture"), partial(self._network.notify, "end_capture_wait")
            )

    async def _copy_of(self, user_file: Facts, project: _Project) -> Facts:
        """Return this cluster's copy of the Compose file, after mounting the disks that it names."""
        compose_copy.check_data(user_file)  # The file may have changed since the plan was checked.
        project.members = compose_copy.members(self.nodes, user_file)
        copy = compose_copy.make(
            user_file,
            project.members,
            sorted({port for ports in self.layout.ports.values() for port in ports.values()}),
            keep_ports=self.description.keep_ports,
            side=service(await asyncio.to_thread(image, project.engine)),
        )
        if self._disks:
            disks = {node: self._data_dir / node / "disk" for node in self.nodes}
            await self._disks.mount(disks)
            compose_copy.put_on_disks(copy, project.members, disks)
        services = copy["services"]
        if self._has_holders:
            # Every packet between the nodes waits for the shaper, so it must not wait for them.
            services[compose_copy.SIDE]["cpu_shares"] = _SIDE_CPU_SHARES
            project.members = holders.add_holders(copy, project.members)
            project.renewed = {
                node
                for node, (name, _) in project.members.items()
                if holders.may_change_network(services[name])
            }
        if self._has_relays:
            side = services[compose_copy.SIDE]
            side["cap_add"] = sorted({*side["cap_add"], "KILL"})
        elif self.raft_recorder:
            services[sniffing.SERVICE] = sniffing.service(services[compose_copy.SIDE])
        return copy

    async def _start_network(self, project: _Project) -> None:
        """Start the shaper, and the holders with their distances and relays."""
        side = project.container(compose_copy.SIDE)
        await project.engine.start(side)
        shaper = asyncio.create_task(
            start_shaper(exec_command(side), self._seed, project.failures.put_nowait, relays=self._has_relays)
        )
        try:
            if self._has_holders:
                # One at a time, because Docker 20.10 can deadlock if several network endpoints change at once.
                for node in self.nodes:
                    await project.engine.start(project.container(holders.holder_of(node)))
        finally:
            self._network = await shaper

        if self._has_holders:
            await self._shaper.ask("set_delays", delays_s=self.clouds.delays_s())
            await self._locate_nodes(project)
        if self.raft_recorder and self._has_relays:
            asked_ns = time.monotonic_ns()
            check_clock(asked_ns, (await self._shaper.ask("take_capture"))["until_ns"])
            await self._shaper.ask("capture", nodes=self.raft_recorder.nodes)
        if self.raft_recorder:  # Only then is it known that the containers have our clock.
            await self._network.log_lag(self._data_dir / host.LAG)

    async def stop(self) -> None:
        """Remove every container, network and volume of this run. Idempotent."""
        project = self._project
        self._project = None
        if project is None:
            return
        await self._end_user_code()
        try:
            network = self._network
            self._network = None
            if network is not None:
                await network.close()
            if project.sniffer is not None:
                await project.sniffer.close(STOPPED_WITHIN_S)
            if self._has_holders:
                # These have no network endpoints, so they can go at once. `remove_project` reports what fails here.
                names = [*project.names.values(), project.container(compose_copy.SIDE)]
                await asyncio.gather(*map(project.engine.remove, names), return_exceptions=True)
            await asyncio.to_thread(project.engine.remove_project, project.slot.project)
        finally:
            await self._reservations.aclose()
            if self._disks:
                await self._disks.unmount()
            if project.supervision is not None:
                await project.supervision.close()
            project.slot.release()
            project.engine.close()

    async def failure(self) -> ClusterError:
        """Wait until the cluster fails for a reason outside the system and its faults; return the reason."""
        project = self._running("failure")
        tasks = [asyncio.create_task(part.failure()) for part in (self._disks, project.containers) if part]
        tasks.append(asyncio.create_task(project.failures.get()))
        try:
            return await next(asyncio.as_completed(tasks))
        finally:
            for task in tasks:
                task.cancel()

    async def save_logs(self, into: Path) -> None:
        """Copy the nodes' output to into/<node>/stdout.log and stderr.log, and write into/lag.jsonl and
        into/exits.jsonl."""
        if self._project is not None:
            await self._project.containers.note_exits()
            for node, container in self._project.names.items():
                (into / node).mkdir(parents=True, exist_ok=True)
                stdout, stderr = await self._project.engine.logs(container)
                (into / node / "stdout.log").write_bytes(stdout)
                (into / node / "stderr.log").write_bytes(stderr)
            await self.logs.save(into)
        if self.raft_recorder:
            await self.raft_recorder.save(into)
        host.save_records(self._data_dir, into, self.exits)

    async def threads(self, node: str) -> ThreadDump | None:
        project = self._running("threads")
        return await threads_in(project.engine, project.names[node])

    async def _log_sources(self, name: str) -> Mapping[str, Source]:
        """Copy a node's output and log files out of its container, which need not run, and return the copies."""
        project = self._running("logs")
        log_settings = self._log_settings[name]
        mirror = self._data_dir / f"{name}.mirror"
        files = await copy_logs(project.engine, project.names[name], log_settings.files, mirror)
        for log, text in zip(OUTPUT, await project.engine.logs(project.names[name]), strict=True):
            (mirror / log).write_bytes(text)
        return {log: Source(str(mirror / log)) for log in OUTPUT} | files

    async def run_on(
        self, name: str, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0
    ) -> subprocess.CompletedProcess[bytes]:
        return await compose_command.execute(self._running("run_on").names[name], argv, stdin, timeout_s)

    def _location(self, node: Node) -> str:
        return f"container {self._running('how_to_reach').names[node.name]}"

    # Links.

    async def _ask_shaper(self, verb: str, **arguments: Any) -> Any:
        return await self._shaper.ask(verb, **arguments)

    async def still_harmed(self) -> list[str]:
        project = self._running("still_harmed")
        return [
            *await self._shaper.still_harmed(),
            *await project.containers.still_frozen(self.nodes),
            *await self.harmed_disks(),
        ]

    async def _ask_if_leader(self, name: str) -> bool | None:
        return await self._shaper.poll(name, partial(super()._ask_if_leader, name))

    async def _ready(self, node: Node) -> bool:
        return bool(await self._shaper.poll(node.name, partial(super()._ready, node)))

    # Containers.

    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._running("pause").containers.pause(nodes)

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._running("resume").containers.resume(nodes)

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports:
        project = self._running("kill")
        results = await project.containers.kill(nodes)
        await self._follow_nodes(project)
        return results

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        project = self._running("stop_nodes")
        results = await project.containers.stop(nodes)
        await self._follow_nodes(project)
        for result in results.values():
            if host.obeyed(result["exit_code"]):
                result["exit_code"] = 0
        return results

    async def start_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        """Start each given node unless it is already running, and wait until all of them are ready."""
        project = self._running("start_nodes")
        await self.logs.read(nodes, ended=True)  # a start may overwrite them
        results = await self._start_containers(project, nodes)
        await self._restart_followers(project, results)
        await asyncio.gather(*(self._until_ready(project, node) for node in nodes))
        return results

    async def _start_containers(self, project: _Project, nodes: Sequence[str]) -> ProcessReports:
        if self._has_holders:
            for node in nodes:
                if not await self._runs(node):
                    await self._prepare_restart(project, node)
        if self.raft_recorder is None or self._has_holders:
            return await project.containers.start(nodes)
        # A node may get the address that another had. So its traffic is read only once it has been located.
        async with self.raft_recorder.paused():
            started_ns = time.monotonic_ns()
            results = await project.containers.start(nodes)
            for node, result in results.items():
                if not result["was_pid"]:
                    self.raft_recorder.transcript.note_start(node, started_ns)
            return results

    async def _prepare_restart(self, project: _Project, node: str) -> None:
        """Prepare the start of a node that has a holder. The recorder goes on, since held messages wait for it."""
        if node in project.renewed:
            holder = project.container(holders.holder_of(node))
            async with self._locating:
                # The shaper must let go of the namespace first, so that no relay uses it after its end.
                await self._tell_shaper(project, without=node)
                await project.engine.kill(holder)
                await project.engine.start(holder)
                await self._tell_shaper(project)
        if self.raft_recorder:
            self.raft_recorder.transcript.note_start(node, time.monotonic_ns())

    async def _runs(self, node: str) -> bool:
        project = self._running("start_nodes")
        return (await project.containers.condition(node)).runs

    async def _start_node(self, name: str) -> Facts:
        await self.logs.read([name], ended=True)
        project = self._running("start_nodes")
        results = await self._start_containers(project, [name])

        async def has_ended() -> bool:
            return not await self._runs(name)

        try:
            await self._restart_followers(project, results)
        except ClusterError:
            # A node with damaged files may exit at once. It then has no network to join until its next start.
            is_down: bool = await until(has_ended, STOPPED_WITHIN_S, POLL_S, what=f"the exit of {name}")
            if not is_down:
                raise
        return results

    async def _restart_followers(self, project: _Project, starts: ProcessReports) -> None:
        """Restart the containers that share the network of a node that has just started.

        The node has a new network namespace, but they are still in the old one.
        """
        for node, start in starts.items():
            if start["was_pid"]:
                continue
            for follower in project.followers[node]:
                await project.engine.stop(follower, STOPPED_WITHIN_S)
                await project.engine.start(follower)

    async def _started(self, node: str, condition: Condition) -> None:
        await self._follow_nodes(self._running("start_nodes"))

    async def _follow_nodes(self, project: _Project) -> None:
        """Locate the nodes after one has started or ended, unless holders keep their addresses."""
        if not self._has_holders:
            await self._locate_nodes(project)

    async def _until_ready(self, project: _Project, node: str) -> None:
        """Wait until a node is ready. Raises ClusterError, with the end of its log, if it ends or takes too long."""
        if await self._refuses(node):  # A node with damaged files is allowed not to come up.
            return
        container = project.names[node]

        async def ready() -> bool:
            condition = await project.engine.condition(container)
            if not condition.runs:
                raise node_ended(node, f"{node} ended with code {condition.exit_code} while starting")
            return await self._ready(self._direct_nodes[node])

        try:
            await self._wait_until(ready, lambda: f"{node} {NOT_READY}", what=f"{node} to be ready")
        except ClusterError as error:
            error_with_log = ClusterError(f"{error}{await project.engine.last_lines(container)}")
            error_with_log.ended_node = error.ended_node
            raise error_with_log from None

    async def _locate_nodes(self, project: _Project) -> None:
        """Look up the nodes' current containers and addresses, store them, and pass them to the packet shaper.

        A container may get a new address at each start, even one that another node had before.
        """
        async with self._locating:
            await self._tell_shaper(project)

    async def _tell_shaper(self, project: _Project, without: str | None = None) -> None:
        """Do the work of `_locate_nodes`, whose lock the caller holds. The node `without` counts as gone."""
        containers = {}  # {(service, replica number): the result of `docker inspect`}
        for container in await project.engine.containers(project.slot.project):
            labels = container["Config"]["Labels"]
            containers[labels[SERVICE_LABEL], int(labels[NUMBER_LABEL])] = container

        ends = {CLIENTS: machine_of(containers.values())}
        for node, member in project.members.items():
            # Each node is removed from `containers`, so that after the loop it holds only the other containers.
            container = containers.pop(member)
            project.names[node] = _container_name(container)
            project.followers[node] = [
                _container_name(other)
                for other in containers.values()
                if other["HostConfig"]["NetworkMode"] == f"container:{container['Id']}"
            ]
            if self._has_holders:
                container = containers.pop((holders.holder_of(node), 1))
            if container["State"]["Running"] and node != without:
                ends[node] = end_of(container)
            addresses = {name: _address(container, port) for name, port in self.layout.ports[node].items()}
            self._direct_nodes[node] = Node(
                node,
                self._data_dir / node,
                listen=addresses,
                address=addresses,
                role=self.roles[node],
                zone=self.zones.get(node, ""),
                shell=self._shell(node),
            )
        if self.raft_recorder:
            names = self.raft_recorder.transcript.names
            # Another container may have got the address of a node that has ended.
            for address in addresses_of(containers.values()):
                names.pop(address, None)
            for name, end in ends.items():
                names.update(dict.fromkeys(end.addresses, name))
        assert self._network is not None
        await self._network.move(ends, others=addresses_of(containers.values()))

    def _running(self, operation: str) -> _Project:
        if self._project is None:
            raise ClusterError(f"`{operation}` needs a running cluster")
        return self._project


async def copy_logs(engine: Engine, container: str, files: Sequence[str], mirror: Path) -> dict[str, Source]:
    """Copy the log files that match the patterns `files` from a container to a new directory. Return the copies."""
    await asyncio.to_thread(shutil.rmtree, mirror, ignore_errors=True)
    mirror.mkdir(parents=True)
    for path in dict.fromkeys(map(fixed_part, files)):
        await engine.copy(container, path, mirror, lambda file: bool(log_of(file, files)))
    return find(mirror, files)


async def _on_node_end(node: str) -> None:
    """Do nothing when a node ends, because its network rules disappear with its container."""


def _container_name(container: Facts) -> str:
    return str(container["Name"]).removeprefix("/")


def _address(container: Facts, port: int) -> Address:
    """Return the address at which clients on this machine can reach a container's port.

    This is the container's own address if this machine is in the container's network. Otherwise, as with Docker
    Desktop, it is the address of the published port.
    """
    settings = container["NetworkSettings"]
    if container["State"]["Running"]:
        for network in settings["Networks"].values():
            if network["IPAddress"] and _is_neighbour(network["IPAddress"], network["IPPrefixLen"]):
                return Address(f"{network['IPAddress']}:{port}")
        if bindings := settings["Ports"].get(f"{port}/tcp"):
            return Address(f"127.0.0.1:{bindings[0]['HostPort']}")
    return Address(NOWHERE)


def _is_neighbour(address: str, prefix_length: int) -> bool:
    """Return whether this machine has an address in that network."""
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        try:
            probe.connect((address, 9))  # sends nothing
        except OSError:
            return False
        return ip_address(probe.getsockname()[0]) in ip_interface(f"{address}/{prefix_length}").network
