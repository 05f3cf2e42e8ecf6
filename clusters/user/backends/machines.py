"""Runs any system on remote machines over SSH (see ssh/), with one machine for each node."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.logs.files import OUTPUT, Source
from crosswind.clusters.machine import scratch
from crosswind.clusters.machine.host import DISK_FULL
from crosswind.clusters.netns.network import BETWEEN_NODES, WITH_CLIENTS, HasNetwork, Links
from crosswind.clusters.ssh import names
from crosswind.clusters.ssh.connection import Connection
from crosswind.clusters.ssh.disks import MachineDisks
from crosswind.clusters.ssh.fleet import Fleet, every, refusal
from crosswind.clusters.ssh.links import MachineLinks
from crosswind.clusters.ssh.machine import Machine
from crosswind.clusters.ssh.shipping import Shipping
from crosswind.clusters.user.backends.hosts import HostsCluster
from crosswind.clusters.user.backends.local import SystemCluster
from crosswind.system.description import Description, is_package, lacks
from crosswind.system.interface import Address, Node

if TYPE_CHECKING:
    from crosswind._records import MachineReport


def abilities(system: Description, needs: Collection[str]) -> list[str]:
    """Return the features (see ssh/fleet.py) that the machines must support for this system and its faults.

    needs: the capabilities that the faults need
    """
    is_needed = {
        "hosts": system.network == "hosts",
        "links": not (BETWEEN_NODES | WITH_CLIENTS).isdisjoint(needs),
        "disks": not {"power", "disk", "disk-files"}.isdisjoint(needs),
        "clocks": "clock" in needs,
    }
    return [ability for ability in is_needed if is_needed[ability]]


def required(system: Description, role: str) -> dict[str, str]:
    """Return the system's `requires` dict, merged with the `requires` dict of the given role."""
    return {**system.requires, **(system.parts[role].requires if role in system.parts else {})}


def not_installed(machine: str, requires: Mapping[str, str], found: Collection[str]) -> str:
    """Return a line that names the required programs and files that a machine lacks, or "" if it has them all.

    Python packages are not checked, because they are needed by the clients, which run at the harness.
    """
    missing = {name: how for name, how in requires.items() if name not in found and not is_package(name)}
    if not missing:
        return ""
    remedy = " && ".join(dict.fromkeys(missing.values()))
    where = f"on {machine}"
    if all(lacks(name) for name in missing):
        where += ", nor here"
    return f"not installed {where}: {', '.join(missing)}; to install: {remedy}"


class SshCluster(HasNetwork, SystemCluster):
    """A cluster whose nodes run on remote machines over SSH. Each node gets one of `machines`, in order.

    A symbolic link to the cluster's directory has the same path on this host and on every machine. So `start` can
    write files and refer to them by path, and fetched logs are stored in the same place as the logs of local nodes.

    needs: the cluster capabilities that the run's faults require
    """

    name = "ssh"
    reads_traffic = False
    has_distances = False
    capabilities = HostsCluster.capabilities
    bind_hint = "; does another program on its machine use that port?"

    def __init__(
        self,
        system: Any,
        seed: int,
        nodes: Sequence[str],
        *,
        machines: Sequence[Machine],
        needs: Collection[str] = (),
        **how: Any,
    ) -> None:
        super().__init__(system, seed, nodes, **how | {"clients": True})
        self._fleet = Fleet(dict(zip(self.nodes, machines[: len(self.nodes)], strict=True)))
        self._needed_abilities = abilities(self.description, needs)
        self._disks = MachineDisks(self._fleet) if self._disks else None
        self._links: MachineLinks | None = None
        self._why_no_links = "network faults need a running cluster"
        self._following: set[asyncio.Task[None]] = set()
        self._cleanup = contextlib.ExitStack()
        # `logs` is a cached property that keeps copies of the logs under `_data_dir`. This line evaluates it now, while
        # `_data_dir` is still the real directory. Later it becomes a link, which `stop` removes.
        self.logs = self.logs
        self._shipping = {
            node: Shipping(
                connection, scratch.link_of(self._fleet.token), required(self.description, self.roles[node])
            )
            for node, connection in self._fleet.of.items()
        }

    @classmethod
    def check_disks(cls) -> None:
        """Do nothing: the disks are on the remote machines, which are checked when they are connected."""

    def machines(self) -> dict[str, MachineReport]:
        """Return {node: facts about its machine} for the report."""
        return {
            node: {
                "name": connection.name,
                "address": self._fleet.dialled.get(node),
                "python": connection.facts.get("version"),
                "is_root": connection.facts.get("is_root"),
                "worst_lag_ns": connection.worst_lag_ns,
                "lost": connection.lost if connection.facts else "",
            }
            for node, connection in self._fleet.of.items()
        }

    # Starting and stopping.

    async def _supervise(self) -> None:
        """Connect to the machines, and start a local supervisor, which measures this host's scheduling delays."""
        self._data_dir.mkdir(parents=True, exist_ok=True)
        self._hosts_file = self._data_dir / "hosts.names" if names.own_mounts() else None
        # While the cluster runs, `_data_dir` is the symbolic link that has the same path on all machines.
        self._cleanup.callback(setattr, self, "_data_dir", self._data_dir)
        self._data_dir = scratch.link(self._fleet.token, self._data_dir)
        self._cleanup.callback(self._data_dir.unlink, missing_ok=True)
        await every([super()._supervise(), self._fleet.open()])
        await super()._ask("open_processes")
        for machine in self._fleet.of.values():
            machine.on_exit = self._note_exit
            machine.on_lost = self._fail

    async def _connect(self) -> Facts:
        """Check the machines, let them find each other, and start their shapers. Return the nodes' addresses."""
        fleet = self._fleet
        await fleet.each(self._expect_installed)
        lacking = await fleet.lacks({"links", *self._needed_abilities})
        if problem := refusal(lacking, self._needed_abilities):
            raise ClusterError(problem)

        await fleet.meet({node: ports.values() for node, ports in self.layout.ports.items()})
        await fleet.each(lambda _, machine: machine.ask("name_nodes", addresses=fleet.dialled))
        self._cleanup.enter_context(names.resolving(fleet.dialled, self._hosts_file))

        # Network faults need the ability "links" on every machine. They also need a distinct source address for each
        # machine, which `confusion` checks. We set up the links whenever we can. If we cannot, that is an error only
        # for a run that needs network faults.
        self._why_no_links = refusal(lacking, ["links"]) or fleet.confusion()
        if not self._why_no_links:
            self._links = MachineLinks(fleet)
            await self._links.open(self._seed)
            for machine in fleet.of.values():
                machine.on_moved = self._follow_addresses
        elif "links" in self._needed_abilities:
            raise ClusterError(self._why_no_links)
        return {"real": self._addresses_on(fleet.listen), "public": self._addresses_on(fleet.dialled)}

    def _addresses_on(self, hosts: Mapping[str, str]) -> dict[str, dict[str, str]]:
        """Return {node: {port's name: "ip:port"}}, given {node: IP address}."""
        return {
            node: {name: f"{hosts[node]}:{number}" for name, number in ports.items()}
            for node, ports in self.layout.ports.items()
        }

    async def _expect_installed(self, node: str, machine: Connection) -> None:
        requires = required(self.description, self.roles[node])
        if problem := not_installed(machine.name, requires, await machine.ask("find", names=list(requires))):
            raise ClusterError(problem)

    async def _open(self) -> None:
        await super()._open()
        for machine in self._fleet.of.values():
            machine.worst_lag_ns = 0  # until now its agent was busy starting
        # A machine may bind another address than the one that is dialled. The harness must use the dialled one.
        for name, node in self._direct_nodes.items():
            host = self._fleet.dialled[name]
            self._direct_nodes[name] = replace(
                node, listen=_with_host(host, node.listen), address=_with_host(host, node.address)
            )

    async def stop(self) -> None:
        for task in self._following:
            task.cancel()
        with self._cleanup:
            try:
                if self._supervision and not self._has_started:  # a failed start saves its logs afterwards
                    await self._catch_up()
                    await self.logs.read(ended=True)
                await super().stop()
            finally:
                await self._fleet.close()

    async def save_logs(self, into: Path) -> None:
        await self._catch_up()
        await super().save_logs(into)

    async def _catch_up(self) -> None:
        """Fetch the logs from all machines, which also detects a machine that was lost.

        The silence of a lost machine would otherwise be blamed on the system under test.
        """

        async def catch_up(_: str, machine: Connection) -> None:
            with contextlib.suppress(ClusterError):
                await machine.catch_up()

        await self._fleet.each(catch_up)

    # Processes.

    async def _ask(self, verb: str, *, timeout_s: float = 15.0, **arguments: Any) -> Facts:
        """Send a request to the machines of the named nodes (by default, all nodes), and merge the answers."""
        if verb == "measure":  # The stalls of the harness' own machine are measured too.
            await super()._ask(verb, **arguments)
        if "name" in arguments:
            arguments_by_node = {arguments["name"]: arguments}
        elif "names" in arguments:
            arguments_by_node = {name: arguments | {"names": [name]} for name in arguments["names"]}
        else:
            arguments_by_node = dict.fromkeys(self.nodes, arguments)
        replies = await every(
            self._fleet.of[node].ask(verb, timeout_s=timeout_s, **node_arguments)
            for node, node_arguments in arguments_by_node.items()
        )

        # Merge the replies key by key. Lists are concatenated, and for any other value the last reply wins.
        merged: Facts = {}
        for reply in replies:
            for key, value in reply.items():
                if isinstance(value, list):
                    merged[key] = merged.get(key, []) + value
                else:
                    merged[key] = value
        return merged

    async def _runs(self, node: str) -> bool:
        return node in (await self._fleet.of[node].ask("running"))["names"]

    async def hear_exits(self) -> None:
        await self._ask("running")

    def _blame(self, facts: Facts) -> str | None:
        machine = self._fleet.of[facts["node"]]
        if not machine.trouble:
            return machine.trouble
        if machine.trouble == DISK_FULL and self._disks and self._disks.filled:
            return None  # its log may repeat the error of a node on another machine
        return f"on {machine.name}, {machine.trouble.replace('TMPDIR', 'CROSSWIND_SSH_DIR')}"

    def _is_root(self, name: str) -> bool:
        return bool(self._fleet.of[name].facts["is_root"])

    async def _start_node(self, name: str) -> Facts:
        await self._fleet.of[name].catch_up()  # late lines of the last start must not pass for this one's
        result = await super()._start_node(name)
        for nodes in (self._direct_nodes, self._peer_nodes):
            # On this machine, the pid would mean some other process.
            nodes[name] = replace(nodes[name], pid=None)
        return result

    async def _spawn(self, name: str, argv: Sequence[str], env: dict[str, str]) -> Facts:
        for log in OUTPUT:
            (self._data_dir / name / log).touch()
        argv, env = await self._shipping[name].prepare(self._peer_nodes[name].directory, argv, env)
        return await self._ask("spawn", name=name, argv=argv, env=env, directory=str(self._data_dir / name))

    async def _execute(self, name: str, argv: Sequence[str], files: Path, timeout_s: float) -> int | None:
        machine = self._fleet.of[name]
        argv, env = await self._shipping[name].prepare(self._peer_nodes[name].directory, argv, {})
        await machine.put(files / "stdin", (files / "stdin").read_bytes())
        code: int | None = await machine.ask(
            "run", timeout_s=timeout_s + 15, argv=argv, env=env, directory=str(files), within_s=timeout_s
        )
        await every(machine.fetch(files / log, files / log) for log in OUTPUT)
        await machine.ask("remove", path=str(files))
        return code

    async def _wipe(self, name: str) -> None:
        await super()._wipe(name)
        self._shipping[name].forget(self._peer_nodes[name].directory)

    async def _log_sources(self, name: str) -> Mapping[str, Source]:
        if name not in self._peer_nodes:  # the start failed before any node had a directory
            return {}
        machine = self._fleet.of[name]
        mirror = self._data_dir / f"{name}.mirror"
        await machine.catch_up()
        files = await machine.mirror(self._peer_nodes[name].directory, self._log_settings[name].files, mirror)
        output = {log: Source(str(self._data_dir / name / log)) for log in OUTPUT}
        return output | {file: Source(str(mirror / file)) for file in files}

    # Links.

    @property
    def _shaper(self) -> Links:
        if self._links is None:
            raise ClusterError(self._why_no_links)
        return self._links

    def _follow_addresses(self) -> None:
        """Extend the faults to a machine's new addresses, such as an address that has moved to it in a failover."""

        async def follow(links: MachineLinks) -> None:
            try:
                await links.follow()
            except ClusterError as error:
                self._fail(error)

        if self._links:
            task = asyncio.create_task(follow(self._links))
            self._following.add(task)
            task.add_done_callback(self._following.discard)

    def _client_nodes(self) -> Mapping[str, Node]:
        return self._direct_nodes

    async def _ask_if_leader(self, name: str) -> bool | None:
        ask = partial(super()._ask_if_leader, name)
        return await (self._links.poll(name, ask) if self._links else ask())

    async def _ready(self, node: Node) -> bool:
        """Return whether a node is ready. If a fault separates it from the clients, dial it from its own machine."""
        ask = partial(super()._ready, node)
        if self._links is None or isinstance(self._descriptions[node.name].ready, str):
            return await ask()
        ready = await self._links.poll(node.name, ask)
        if ready is not None:
            return ready
        address = self._fleet.listen[node.name]
        ports = list(self.layout.ports[node.name].values())
        return bool(await self._fleet.of[node.name].ask("accepts", address=address, ports=ports))

    async def bypasses(self) -> list[str]:
        return []

    async def still_harmed(self) -> list[str]:
        faults = await super().still_harmed()
        if self._links:
            return faults + await self._links.still_harmed()
        return faults


def _with_host(host: str, addresses: Mapping[str, Address]) -> dict[str, Address]:
    return {port: Address(f"{host}:{address.port}") for port, address in addresses.items()}
