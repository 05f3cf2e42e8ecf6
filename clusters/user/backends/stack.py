"""Runs an unchanged Compose file behind proxies, for scripted tests and explorations. Each service is a role.

The supervisor runs in a sidecar container (side_supervisor.py). This module needs only the Docker engine. It needs no
network route to the containers and no access to their processes, because Docker Desktop provides neither.
"""

from __future__ import annotations

import asyncio
import socket
import subprocess
import time
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from crosswind._polling import until
from crosswind.clusters.container import compose_command, enclosure, holders, readiness, sidecar
from crosswind.clusters.container.compose_copy import SIDE
from crosswind.clusters.container.compose_stubs import STUB
from crosswind.clusters.container.containers import STOPPED_WITHIN_S
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.recreating import Preload, recreate
from crosswind.clusters.errors import ClusterError, node_ended
from crosswind.clusters.facts import Facts
from crosswind.clusters.logs.files import OUTPUT, Source
from crosswind.clusters.machine import host
from crosswind.clusters.machine.supervisor_client import Supervision
from crosswind.clusters.proxies.listeners import CLIENT
from crosswind.clusters.user.backends.compose import copy_logs
from crosswind.clusters.user.backends.local import STALL_LIMIT_S, SystemCluster
from crosswind.clusters.user.base import POLL_S
from crosswind.clusters.user.forwarding import Forwarding
from crosswind.clusters.user.layout import Layout
from crosswind.clusters.user.roles import NEWS_S
from crosswind.system.description import Description
from crosswind.system.interface import Node
from crosswind.system.servers import rabbitmq_census

if TYPE_CHECKING:
    from crosswind._records import ProcessReports
    from crosswind.clusters.wire.declaration import Declaration

# How long to wait for what may never come: a port that only an image declares, or that only a debugger would open.
PORT_S = 3.0
# A program without a port that is still busy after this time counts as started.
BUSY_S = 15.0
# A port from this number on may have been chosen by the kernel, so the program may get another one after a restart.
_FIRST_DRAWN_PORT = 32_768
# The exit codes of a command that is missing or cannot run.
_NO_COMMAND = (126, 127)


class StackCluster(SystemCluster):
    """A cluster whose nodes are the containers of a Compose file. One-off jobs are not nodes.

    The fault methods and their results are the same as in SystemCluster.
    """

    name = "stack"
    holds_traffic = False
    capabilities = frozenset(
        {"cut", "hold", "delay", "pause", "kill", "reset", "lose-reply", "close", "delay-request"}
    )

    def __init__(self, system: Any, seed: int, nodes: Sequence[str], *, data_dir: Path) -> None:
        super().__init__(system, seed, nodes, data_dir=data_dir, scripted=True)
        self._holders: holders.Holders | None = None
        self._forwarding = Forwarding()
        self._pids: dict[str, int] = {}
        self._started_s: dict[str, float] = {}
        # {RabbitMQ node: since when its usual ports are open}. The census port opens last, if the image allows it.
        self._listening_s: dict[str, float] = {}
        self._images: dict[str, Facts] = {}
        # {container: the task that ends with its last start, and has its exit code}
        self._exit_tasks: dict[str, asyncio.Task[int]] = {}
        self._ordered_to_end: set[str] = set()
        self._starting: set[str] = set()
        self._frozen: set[str] = set()
        # The services of unknown kind that have turned out to run only once.
        self._finished_jobs: set[str] = set()
        # The ports on which each node listened when it was first ready, and why it was last found not ready.
        self._ports: dict[str, list[int]] = {}
        self._unready_reasons: dict[str, str] = {}
        self._is_up = False
        source = self.description.source
        self._enclosure = source.enclosure if isinstance(source, enclosure.HasEnclosure) else None

    @staticmethod
    def check(system: Any) -> None:
        """Raise ClusterError if there is no Docker engine."""
        Engine().close()

    @classmethod
    def offers(cls, system: Any) -> frozenset[str]:
        return super().offers(system) - {"throttle", "members", "versions"}

    def layout_of(self, system: Any, nodes: Sequence[str]) -> Layout:  # type: ignore[override]
        """Read the Compose file into `stack` and `_services`, and return the layout of the containers that are nodes.

        The layout has no ports, because these are known only once the containers run.
        """
        self.stack = holders.stack_of(system)
        self._services = holders.containers_of(self.stack)
        roles = {
            name: holders.role_of(service.name)
            for name, service in self._services.items()
            if not service.once
        }
        if not roles:
            raise ClusterError(
                "all services of the Compose file run only once; at least one must keep running"
            )
        # Clients talk to the containers that publish a port, or to all if none does.
        served = [name for name in roles if self._services[name].published] or roles
        return Layout(roles, {name: {} for name in roles}, tuple(served), equal=False)

    @classmethod
    def raft_of(cls, description: Description, layout: Layout) -> Declaration | None:
        """Check `raft` against the ports that the class names, because the layout has none."""
        ports = {name: _named_ports(description, role) for name, role in layout.roles.items()}
        return super().raft_of(description, replace(layout, ports=ports))

    # Starting and stopping.

    async def _open(self) -> None:
        """Create the containers, and start the supervisor in the sidecar."""
        self._failure = asyncio.get_running_loop().create_future()
        self.on_start({"env": self.stack.settings})
        if self.description.keep_ports:
            await self._open_published_ports()

        # A holder is a sleeping container that owns a service's network namespace. The holders may still run from an
        # earlier cluster. Then only the services' containers must be created again.
        project = holders.take(self.stack)
        self._holders = project
        is_new = not project.running
        if is_new:
            await project.create(self._data_dir)

        # The supervisor takes about as long to start as the engine takes for its remaining work, so both happen at the
        # same time. If the holders are new, the engine must start them. If they are reused, it must create the
        # services' containers.
        log = self._data_dir / "supervisor.log"
        side = project.container(SIDE)
        booting = asyncio.create_task(sidecar.start_supervisor(project.engine, side, log, is_new=is_new))
        try:
            if is_new:
                await project.start()
            else:
                await project.create(self._data_dir)
        finally:
            self._supervision = Supervision(
                await booting, log, self._note_exit, self._fail, self._on_notification
            )

        if is_new:
            # "exits" are the addresses outside the cluster that the container may connect to.
            for name, holder in project.running.items():
                holder["exits"] = await enclosure.resolve(
                    project.engine, project.holder(name), self._may_reach(name)
                )
        harmless = self.description.harmless
        await self._ask(
            "open_stack",
            timeout_s=60.0,
            holders=project.running,
            nodes={name: self._for_supervisor(name) for name in self.nodes},
            is_new=is_new,
            certificate=self.stack.certificate,
            tells_refusals=bool(self._enclosure),
            harmless=[harmless] if isinstance(harmless, str) else list(harmless),
            delay_s=self.delay_s,
            delays_s=self.clouds.delays_s(),
            stall_limit_s=STALL_LIMIT_S,
            seed=self._seed,
        )
        self._forwarding.notify = self._supervision.notify
        if self.raft_recorder:
            asked_ns = time.monotonic_ns()
            sidecar.check_clock(asked_ns, (await self._ask("take_capture"))["until_ns"])
            await self._record(self.raft_recorder)

    def _may_reach(self, name: str) -> list[str]:
        """Return the hosts outside the cluster that a container may connect to."""
        # A store that Crosswind resets may reach nothing outside. It could be a connection pooler in front of the
        # user's own server, and a reset would then change the user's data.
        if self._services[name].login:
            return []
        if self._enclosure:
            return self._enclosure.may_reach(holders.role_of(self._services[name].name))
        return list(cast("Sequence[str]", self.description.may_reach))

    def _for_supervisor(self, name: str) -> Facts:
        """Return what the supervisor must know about a container.

        login:  (port, user, password) if it is a store that Crosswind can read
        shared: the paths at which it mounts something that another node mounts too
        stub:   its ports if it is a stub, which stands in for an outside server
        """
        mounts = {node: self._service_settings(node).get("volumes", []) for node in self.nodes}
        nodes_per_source: Counter[str | None] = Counter()
        for node_mounts in mounts.values():
            nodes_per_source.update({mount.get("source") for mount in node_mounts})
        shared_paths = [
            mount["target"]
            for mount in mounts[name]
            if "source" in mount and nodes_per_source[mount["source"]] > 1
        ]
        service = self._services[name]
        login = service.login
        return {
            "login": (login.port, login.user, login.password) if login else None,
            "shared": shared_paths,
            "stub": service.ports if service.kind == STUB else False,
        }

    async def _start_roles(self) -> None:
        """Start each container as soon as its dependencies are ready or have finished."""

        async def start(name: str) -> None:
            needed_services = readiness.needs(self.stack, self._services[name].name)
            # `tasks`, which is created below, has the task that starts each container.
            dependencies = [
                task for other, task in tasks.items() if self._services[other].name in needed_services
            ]
            if dependencies:
                await asyncio.gather(*dependencies)
            if name in self.nodes:
                await self._first_start(name)
            else:
                await self._run_once(name)

        self.logs.start()
        tasks = {name: asyncio.create_task(start(name)) for name in self._services}
        try:
            await asyncio.gather(*tasks.values())
        finally:
            for task in tasks.values():
                task.cancel()
            await asyncio.wait(tasks.values())

        await self.hear_exits()
        self._is_up = True
        self.restarts.clear()  # Many programs exit and restart until their dependencies are up. That is no finding.
        # A service that has exited with code 0 during the start is a one-off job, and no longer counts as a node.
        self.nodes = tuple(name for name in self.nodes if name not in self._finished_jobs)
        self.roles = {name: self.roles[name] for name in self.nodes}
        for name in self.nodes:  # a program may have opened more ports since it was ready
            await self._open_ports(name)

    async def _first_start(self, name: str) -> None:
        self._images[name] = await self._held.engine.image_settings(self._held.image(name))
        self._direct_nodes[name] = self._peer_nodes[name] = Node(
            name,
            self._data_dir / name,
            {},
            {},
            role=self.roles[name],
            zone=self.zones.get(name, ""),
            shell=self._shell(name),
        )
        self._was_ready.add(name)  # so that its restart policy holds from the beginning
        await self.start_nodes([name])

    async def _run_once(self, name: str) -> None:
        """Run a one-off job until it succeeds, or fails in a way that its restart policy does not cover."""

        async def has_succeeded() -> bool:
            _, exit_code = await self._start_container(name)
            code = await asyncio.shield(exit_code)
            if code and not readiness.restarts(self._service_settings(name), code):
                raise node_ended(name, f"{name} ended with code {code}{self._log_tail(name)}")
            return not code

        remedy = f'; if it keeps running, say services = {{"{self._services[name].name}": "worker"}}'
        await self._wait_until(
            has_succeeded,
            lambda: f"{name} has not run to its end{remedy}{self._log_tail(name)}",
            what=f"{name} to run to its end",
        )

    async def stop(self) -> None:
        """Remove the containers and volumes. Keep the holder containers only if they can be reused. Idempotent."""
        held = self._holders
        self._holders = None
        is_sound = self._is_up and not self._failure.done()
        self._forwarding.close()
        for task in self._exit_tasks.values():
            task.cancel()
        try:
            await super().stop()
        finally:
            if held:
                await holders.give_back(held, are_sound=is_sound)

    @property
    def _held(self) -> holders.Holders:
        if self._holders is None:
            raise ClusterError("the cluster is not running")
        return self._holders

    def _service_settings(self, name: str) -> Facts:
        """Return the file's settings for a container."""
        settings: Facts = self.stack.file["services"][self._services[name].name]
        return settings

    def is_store(self, name: str) -> bool:
        return self._services[name].is_store

    def side_command(self, module: str) -> list[str]:
        return sidecar.module_command(self._held.container(SIDE), module)

    async def inspect(self, name: str) -> Facts:
        container = self._held.container(name)
        return await self._held.engine.call(f"inspect {name}", lambda api: api.inspect_container(container))

    # The test's connections.

    async def _open_published_ports(self) -> None:
        """Forward the localhost ports that the Compose file publishes to each service's first container."""
        first_containers = {self._services[name].name: name for name in reversed(self.nodes)}
        for name in first_containers.values():
            for port, published in self._services[name].published.items():
                await self._forwarding.publish(name, port, published)

    async def _open_ports(self, name: str) -> None:
        """Create a local forwarding address for each open port of a node. Declared ports are listed first."""
        service = self._services[name]
        open_ports = (await self._ask("listening", name=name))["ports"]
        declared_ports = [*(service.ports or ()), *service.published]
        ports = [port for port in dict.fromkeys([*declared_ports, *open_ports]) if port in open_ports]
        self._ports[name] = ports

        named_ports = _named_ports(self.description, self.roles[name])
        # The harness' own addresses bypass the client's link. The test's addresses lead through it.
        for nodes, direct in ((self._direct_nodes, True), (self._peer_nodes, False)):
            forwarded = {port: await self._forwarding.address(name, port, direct=direct) for port in ports}
            addresses = {
                port_name: forwarded[port] for port_name, port in named_ports.items() if port in ports
            }
            addresses |= {str(port): address for port, address in forwarded.items()}
            nodes[name] = replace(nodes[name], listen=addresses, address=addresses)

    async def hand_over(self, published: int) -> list[socket.socket]:
        """Stop accepting on a published port, and return its listeners, which the caller must close."""
        return self._forwarding.hand_over(published)

    def compose_variables(self) -> dict[str, str]:
        """Return the environment variables that make `docker compose` use Crosswind's copy of the services."""
        return {
            "COMPOSE_FILE": str(self._data_dir / "compose.json"),
            "COMPOSE_PROJECT_NAME": self._held.project,
        }

    def _on_notification(self, message: Facts) -> None:
        if "tunnel" in message:
            self._forwarding.hear(*message["tunnel"])
        elif "refused" in message and self._enclosure:
            name, address = message["refused"]
            self._enclosure.note_refusal(
                holders.role_of(self._services[name].name),
                address,
                is_starting=not self._is_up or name in self._starting,
            )
        else:
            self._ordered_to_end.add(message["killed"])

    async def find_workers(self) -> list[str]:
        """Return the workers: nodes that fetch jobs, and that received no connection over a link.

        A worker may have a port, for example for metrics.
        """
        calls = await self._ask("calls")
        callers = calls["callers"] if CLIENT in calls["callers"] else ()
        uncalled_nodes = [name for name in self.nodes if name not in calls["called"]]
        return [
            name
            for name in uncalled_nodes
            if not self._ports[name] or self._services[name].kind == "worker" or name in callers
        ]

    # Readiness.

    async def _ready(self, node: Node) -> bool:
        """Return whether a node is ready: its ports are open, and its healthcheck passes.

        A node without ports must be idle instead. The ports are checked first, because `pg_isready` also succeeds
        against the temporary server that initialises the data.
        """
        name = node.name
        if name in self._finished_jobs:
            return True
        if not (await self._runs(name) and await self._has_come_up(name) and await self._is_healthy(name)):
            return False
        self._starting.discard(name)
        if not self._is_up:  # This is the cluster's first start, so the node has no forwarding addresses yet.
            await self._open_ports(name)
        if self._descriptions[name].ready is None:  # The user has no `ready` method to ask as well.
            return True
        return await super()._ready(self._direct_nodes[name])

    async def _has_come_up(self, name: str) -> bool:
        """Return whether a container has opened the ports that it should. One without ports must be idle."""
        service = self._services[name]
        waited_s = time.monotonic() - self._started_s[name]
        open_ports = set((await self._ask("listening", name=name))["ports"])
        expected_ports = set(service.ports or ())
        if self._is_up:  # After a restart, the ports of the first start must be open again.
            expected_ports |= {
                port for port in self._ports[name] if port < _FIRST_DRAWN_PORT or port in service.published
            }

        self._unready_reasons[name] = ""
        missing_ports = expected_ports - open_ports
        if missing_ports or (service.kind == "server" and not open_ports):
            port = f"port {min(missing_ports)}" if expected_ports else "any port"
            self._unready_reasons[name] = (
                f"; others cannot reach it on {port} (in `services`, correct its kind or port)"
            )
            return False
        if service.kind == "rabbitmq" and rabbitmq_census.PORT not in open_ports:
            # Crosswind counts the queues' messages through this port (rabbitmq_census.py). Some images never open it,
            # so wait for it only for a while.
            listening_since_s = self._listening_s.setdefault(name, time.monotonic())
            return time.monotonic() - listening_since_s > BUSY_S
        if expected_ports:
            return True
        if service.kind == "server":
            # A published port may be meant for a debugger, and never open. So wait for all of them only briefly.
            return open_ports >= set(service.published) or waited_s > PORT_S

        # The service has no known port. If it may be a server, give it a moment to open a port. It may be a server if
        # its image has EXPOSE and another service depends on it. EXPOSE alone is not enough, because a worker often
        # shares its image with a server.
        may_serve = self._images[name].get("ExposedPorts") and readiness.conditions(self.stack, service.name)
        is_undecided = not self._is_up and not open_ports and not service.kind
        if may_serve and is_undecided and waited_s <= PORT_S:
            return False
        return waited_s > BUSY_S or bool((await self._ask("is_idle", name=name))["idle"])

    async def _is_healthy(self, name: str) -> bool:
        """Run a container's healthcheck, if it has one, and return whether it passes."""
        command = readiness.healthcheck(self._service_settings(name), self._images[name])
        if not command:
            return True
        try:
            code, output = await self._held.engine.execute(self._held.container(name), command)
        except ClusterError:  # it has ended just now
            return False
        self._unready_reasons[name] = (
            f"; its healthcheck ends with code {code}: {host.last_line([output])}" if code else ""
        )
        # A healthcheck whose command is missing can never pass. Under Compose, that does no harm unless another service
        # waits for this one to be healthy. So we also ignore such a healthcheck unless a service waits for it.
        is_awaited = readiness.HEALTHY in readiness.conditions(self.stack, self._services[name].name)
        return code == 0 or (code in _NO_COMMAND and not is_awaited)

    def _log_tail(self, name: str) -> str:
        is_running = name in self._exit_tasks and not self._exit_tasks[name].done()
        return (self._unready_reasons.get(name, "") if is_running else "") + super()._log_tail(name)

    # Containers.

    async def _start_container(self, name: str) -> tuple[int, asyncio.Future[int]]:
        directory = self._data_dir / name
        directory.mkdir(exist_ok=True)
        logs = [directory / log for log in OUTPUT]
        for log in logs:
            log.touch()
        return await self._held.engine.start_attached(self._held.container(name), *logs)

    async def preload(self, name: str, folder: Path, preload: Preload) -> None:
        container = self._held.container(name)
        copies = self._services[name].copies
        await self._held.engine.call(
            f"create {name} again", lambda api: recreate(api, container, copies, folder, preload)
        )

    async def _start_node(self, name: str) -> Facts:
        """Start a container unless it is running, and return {"pid", "was_pid"}. Do not wait until it is ready."""
        self._down.discard(name)
        if await self._runs(name):
            return {"pid": self._pids[name], "was_pid": self._pids[name]}
        await self.logs.read([name], ended=True)  # A start may overwrite the logs.
        self._ordered_to_end.discard(name)
        # Mark the current ends of the logs, so that the output of earlier starts is not taken for that of this one.
        self._outputs[name].begin(self._outputs[name].sizes())
        self._starting.add(name)

        await self._ask("starting", name=name)
        if self.raft_recorder:
            self.raft_recorder.transcript.note_start(name, time.monotonic_ns())
        self._pids[name], exit_code = await self._start_container(name)
        self._exit_tasks[name] = asyncio.create_task(self._watch_exit(name, exit_code))
        self._started_s[name] = time.monotonic()
        self.starts[name] = self.starts.get(name, 0) + 1
        await self._ask("started", name=name, pid=self._pids[name])
        return {"pid": self._pids[name], "was_pid": 0}

    async def _watch_exit(self, name: str, exit_code: asyncio.Future[int]) -> int:
        """Wait until a container exits, record the exit unless it was expected, and return the exit code.

        If the engine fails, the cluster fails with it, and the result is -1.
        """
        try:
            code = await exit_code
        except ClusterError as error:
            self._fail(error)
            return -1
        restarts = readiness.restarts(self._service_settings(name), code)
        must_keep_running = self._services[name].kind == "worker" or self.is_store(name)
        if code == 0 and not restarts and not self._is_up and not must_keep_running:
            # It has succeeded while the cluster was starting, so it is a one-off job and not a node.
            self._finished_jobs.add(name)
        elif name not in self._ordered_to_end:
            # `_note_exit` restarts a node if its description has `restart`, so put the restart policy's answer there.
            self._descriptions[name] = replace(self._descriptions[name], restart=restarts)
            self._note_exit({"node": name, "time_ns": time.monotonic_ns(), "code": code})
        return code

    async def _runs(self, node: str) -> bool:
        return node in self._exit_tasks and not self._exit_tasks[node].done()

    async def _ask_if_leader(self, name: str) -> bool | None:
        if self._descriptions[name].leads:
            return await super()._ask_if_leader(name)
        return self._leads_by_messages(name) if await self._runs(name) else None

    async def hear_exits(self) -> None:
        """Wait until the engine has reported the exits of the containers whose programs have ended."""

        async def are_exits_reported() -> bool:
            running = (await self._ask("running"))["names"]
            return all(name in running or exit_task.done() for name, exit_task in self._exit_tasks.items())

        _: bool = await until(are_exits_reported, NEWS_S, POLL_S / 5, what="the engine's reports of exits")

    async def kill(self, nodes: Sequence[str], *, lose_unsynced: bool) -> ProcessReports:
        await self._take_down(nodes)
        await self._ask("kill", names=list(nodes))
        return await self._until_gone(nodes)

    async def stop_nodes(self, nodes: Sequence[str]) -> ProcessReports:
        await self._take_down(nodes)
        self._ordered_to_end.update(nodes)
        await asyncio.gather(
            *(self._held.engine.stop(self._held.container(name), STOPPED_WITHIN_S) for name in nodes)
        )
        results = await self._until_gone(nodes)
        for name in nodes:
            if results[name]["gone"]:
                code = self._exit_tasks[name].result()
                results[name]["exit_code"] = 0 if host.obeyed(code) else code
        return results

    async def _until_gone(self, nodes: Sequence[str]) -> ProcessReports:
        await self.resume([name for name in nodes if name in self._frozen])  # a frozen process cannot end
        await asyncio.wait([self._exit_tasks[name] for name in nodes], timeout=3 * STOPPED_WITHIN_S)
        return {name: {"pid": self._pids[name], "gone": self._exit_tasks[name].done()} for name in nodes}

    async def pause(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._freeze(nodes, frozen=True)

    async def resume(self, nodes: Sequence[str]) -> ProcessReports:
        return await self._freeze(nodes, frozen=False)

    async def _freeze(self, nodes: Sequence[str], *, frozen: bool) -> Facts:
        """Freeze or unfreeze containers, and return {node: {"pid", "state"}} with the state afterwards."""
        results = {}
        engine = self._held.engine
        for name in nodes:
            container = self._held.container(name)
            condition = await engine.condition(container)
            if frozen and condition.state == "running":
                condition = await engine.pause(container)
            elif not frozen and condition.state == "frozen":
                condition = await engine.resume(container)
            if condition.state == "frozen":
                self._frozen.add(name)
            else:
                self._frozen.discard(name)
            results[name] = {"pid": condition.pid, "state": condition.state}
        return results

    async def still_harmed(self) -> list[str]:
        return [*await super().still_harmed(), *(f"{name} is frozen" for name in sorted(self._frozen))]

    async def run_on(
        self, name: str, argv: Sequence[str], stdin: bytes = b"", timeout_s: float = 60.0
    ) -> subprocess.CompletedProcess[bytes]:
        return await compose_command.execute(self._held.container(name), argv, stdin, timeout_s)

    async def _log_sources(self, name: str) -> Mapping[str, Source]:
        output = {log: Source(str(self._data_dir / name / log)) for log in OUTPUT}
        mirror = self._data_dir / f"{name}.mirror"
        files = self._log_settings[name].files
        return output | await copy_logs(self._held.engine, self._held.container(name), files, mirror)


def _named_ports(description: Description, role: str) -> Mapping[str, int]:
    """Return {name: number}. The class's `ports` has these either for all roles, or under each role's name."""
    ports = description.ports or {}
    named_ports: Mapping[str, int] = ports.get(role, ports)
    return named_ports
