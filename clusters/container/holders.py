"""The parts of a Compose project's copy that survive restarts: the networks, the side container, and the holders.

A holder is a container that only sleeps. It owns the addresses and host names of a service, and the service's container
joins the holder's network namespace. So the addresses survive every restart, and the relays (proxies) are ready before
the service starts. An exploration reuses the holders for all its clusters, but gives each cluster new service
containers and volumes.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import json
import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind.clusters.container import compose_command, compose_copy, private_copies, sidecar
from crosswind.clusters.container.addresses import addresses_of
from crosswind.clusters.container.compose_copy import SIDE, Member
from crosswind.clusters.container.compose_services import (
    HasInstances,
    Service,
    Stack,
    read_stack,
    with_instances,
)
from crosswind.clusters.container.compose_stubs import CALLS_FOLDER, STUB, with_stubs
from crosswind.clusters.container.enclosure import HasEnclosure
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.leftovers import free_slot, start_janitor
from crosswind.clusters.container.projects import PROJECT_LABEL
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.pipe import GOODBYE
from crosswind.system.description import Description
from crosswind.system.servers.stub import Stub

if TYPE_CHECKING:
    from docker import APIClient

# Images may have to be pulled or built.
CREATED_WITHIN_S = 900.0
_HOLDER = "crosswind-holder-"
# The settings of a service that belong to its network namespace.
_NETWORK_SETTINGS: tuple[str, ...] = ("networks", "network_mode", "hostname", "domainname", "mac_address")
_NETWORK_SETTINGS += ("dns", "dns_search", "dns_opt", "extra_hosts", "expose")


def role_of(service: str) -> str:
    """Return a service's role name. A service called "client" is renamed, because that name is reserved for tests."""
    return "client-service" if service == "client" else service


def containers_of(stack: Stack) -> dict[str, Service]:
    """Return {container name: service} for all containers of a stack. Raises ClusterError."""
    containers: dict[str, Service] = {}
    for service in stack.services.values():
        mode = stack.file["services"][service.name].get("network_mode", "")
        if mode.startswith(("service:", "container:")) and not service.once:
            raise ClusterError(
                f"{service.name} has `network_mode: {mode}`, so its calls cannot be distinguished from those"
                " of the container whose network it shares; give it a network of its own in a second Compose"
                " file"
            )
        role = role_of(service.name)
        numbered_names = [f"{role}-{number}" for number in range(1, service.count + 1)]
        names = [role] if service.count == 1 else numbered_names
        for name in names:
            if name in containers:
                raise ClusterError(f"two services have a container called {name}; rename one of them")
            containers[name] = service
    return containers


def with_holders(stack: Stack, image: str) -> Facts:
    """Return the copy of the Compose file, with the holders added.

    Each replica becomes a separate service, since it needs its own holder.
    image: the image of the side container, which is the helper that injects faults. Holders and stubs use it too
    """
    side = sidecar.service(image)
    # With these, the side container can signal the services, and read the stacks of those that do not run as root.
    side["cap_add"] += ["KILL", "DAC_OVERRIDE"]
    side["cap_add"] += ["SYS_CHROOT", "CHOWN", "FOWNER", "LEASE"]  # to reset the services' files
    side["cap_add"].append("NET_BIND_SERVICE")  # for the HTTPS of stubs
    file = compose_copy.make(stack.file, {}, (), keep_ports=False, side=side)
    containers = containers_of(stack)
    originals = file["services"]
    side = originals.pop(SIDE)

    host_names = _replace_links(originals)
    for original in originals.values():
        # The user's own containers are on the engine's default bridge, so the copy gets a network in its place.
        if original.get("network_mode") == "bridge":
            del original["network_mode"]
            original["networks"] = {"bridge": None}
            file.setdefault("networks", {}).setdefault("bridge", {"labels": side["labels"]})

    # Replace the services by one for each container, and one for its holder.
    services = {SIDE: side}
    # {service: its first container}. The order is reversed, so that the first one overwrites the others.
    first_containers = {service.name: name for name, service in reversed(containers.items())}
    for name, service in containers.items():
        definition = _single_container(originals[service.name])
        services[name] = definition
        if service.kind == STUB:
            definition["image"] = image
        if name != first_containers[service.name]:  # Only the first replica builds the image.
            _use_built_image(definition)

        mode = definition.get("network_mode", "")
        if mode.startswith("service:"):
            # It shares the network of another service, so it joins that one's holder.
            network_owner = first_containers[mode.removeprefix("service:")]
        else:
            network_owner = name
            services[_HOLDER + name] = _extract_holder(definition, host_names[service.name], side)
        definition["network_mode"] = f"service:{_HOLDER}{network_owner}"
    file["services"] = services
    return file


def add_holders(file: Facts, nodes: Mapping[str, Member]) -> dict[str, Member]:
    """Give each node in a run's copy of a Compose file a holder, and return the nodes' new members.

    Compose still starts the nodes. Each further replica becomes a separate service, since it needs its own holder.
    """
    services = file["services"]
    host_names = _replace_links(services)
    for name, aliases in host_names.items():
        for attachment in services[name].get("networks", {}).values():
            attachment["aliases"] += aliases

    new_members = {}
    for name in dict.fromkeys(service for service, _ in nodes.values()):
        original = services[name]
        for number in range(1, compose_copy.count(original) + 1):
            replica = name if number == 1 else f"{name}-{number}"
            new_members[name, number] = (replica, 1)
            definition = services[replica] = copy.deepcopy(original)
            definition.pop("scale", None)
            definition.get("deploy", {}).pop("replicas", None)
            if number > 1:
                _use_built_image(definition)

    for node, member in nodes.items():
        replica, _ = new_members[member]
        definition = services[replica]
        holder = _extract_holder(definition, [], services[SIDE])
        services[holder_of(node)] = holder | {"ports": definition.pop("ports")}
        definition["network_mode"] = f"service:{holder_of(node)}"
    return {node: new_members[member] for node, member in nodes.items()}


def holder_of(node: str) -> str:
    """Return the service of a node's holder."""
    return _HOLDER + node


def may_change_network(service: Facts) -> bool:
    """Return whether a service may add routes or rules, which would outlast it in its holder's namespace."""
    capabilities = {name.upper().removeprefix("CAP_") for name in service.get("cap_add", ())}
    return not capabilities.isdisjoint({"NET_ADMIN", "ALL"})


def _replace_links(services: Facts) -> dict[str, list[str]]:
    """Remove the services' `links`. Return {service: its name, and the aliases that those links have given it}."""
    host_names = {name: [name] for name in services}
    for service in services.values():
        for link in service.pop("links", ()):
            name, _, alias = link.partition(":")
            if alias:
                host_names[name].append(alias)
    return host_names


def _single_container(original: Facts) -> Facts:
    """Return a copy of a service's definition that has one container, which the engine does not manage by itself."""
    definition = copy.deepcopy(original)
    for setting in ("depends_on", "scale", "restart"):  # The cluster implements these settings itself.
        definition.pop(setting, None)
    definition["deploy"] = {"resources": definition.get("deploy", {}).get("resources", {})}
    # The engine's healthchecks would be traffic in every trial, and a logging driver may send to a server.
    definition["healthcheck"] = {"disable": True}
    definition["logging"] = {"driver": "none"}
    return definition


def _extract_holder(definition: Facts, host_names: list[str], side: Facts) -> Facts:
    """Move the network settings out of a container's definition, and return the definition of its holder."""
    holder = {key: definition.pop(key) for key in _NETWORK_SETTINGS if key in definition}
    for network, attachment in holder.get("networks", {}).items():
        aliases = [*(attachment or {}).get("aliases", ()), *host_names]
        holder["networks"][network] = {**(attachment or {}), "aliases": aliases}
    sysctls = definition.get("sysctls", {})
    holder["sysctls"] = {key: sysctls.pop(key) for key in list(sysctls) if key.startswith("net.")}
    # Docker normally restarts a container in a new network namespace, so a server can bind its port again even without
    # SO_REUSEADDR. The holder's namespace survives restarts, so closed connections in TIME_WAIT would block that port.
    holder["sysctls"]["net.ipv4.tcp_max_tw_buckets"] = "0"
    return holder | {key: side[key] for key in ("image", "entrypoint", "cap_drop", "labels")}


def _use_built_image(service: Facts) -> None:
    if service.pop("build", None):
        service["pull_policy"] = "never"


class Holders:
    """One copy of a Compose project on the Docker engine. Methods raise ClusterError.

    If this process is killed, a cleanup process (the janitor) removes the copy.

    running: for each container, the "pid" and "addresses" of its holder container; empty until the holders have started
    """

    def __init__(self, stack: Stack) -> None:
        self.stack = stack
        self._containers = containers_of(stack)
        self.running: Facts = {}
        with contextlib.ExitStack() as cleanup:
            self.engine = cleanup.enter_context(contextlib.closing(Engine()))
            self._copy = with_holders(stack, sidecar.image(self.engine))
            self._slot = free_slot(self.engine)
            cleanup.callback(self._slot.release)
            self._janitor = start_janitor(self._slot)
            self._undo = cleanup.pop_all()

    @property
    def project(self) -> str:
        return self._slot.project

    def container(self, name: str) -> str:
        """Return the full name that Docker uses for a container."""
        return f"{self._slot.project}-{name}-1"

    def holder(self, name: str) -> str:
        return self.container(_HOLDER + name)

    def image(self, name: str) -> str:
        return str(self._copy["services"][name]["image"])

    async def create(self, directory: Path) -> None:
        """Create the missing containers and volumes, without starting the user's services."""
        # Each stub writes the calls that it gets to a file on this machine.
        stubs = [name for name, service in self._containers.items() if service.kind == STUB]
        for name in stubs:
            calls = directory / name / Stub.CALLS
            calls.parent.mkdir(exist_ok=True)
            calls.touch()
            calls.chmod(0o666)
            self._copy["services"][name]["volumes"] = [f"{calls.parent}:{CALLS_FOLDER}"]

        file = directory / "compose.json"
        file.write_text(json.dumps(self._copy, indent=2))
        options = ["--env-file", os.devnull, "-p", self._slot.project, "create", "--no-recreate"]
        assert self._janitor.stdin
        # Compose may outlive this process. It inherits the pipe to the janitor, which cleans up only when that pipe
        # has closed, and so after Compose has ended.
        keep_fds = [self._janitor.stdin.fileno()]
        await compose_command.run([file], options, {"COMPOSE_COMPATIBILITY": "0"}, CREATED_WITHIN_S, keep_fds)

        for name, service in self._containers.items():
            _use_built_image(self._copy["services"][name])  # The next `create` does not build again.
            fill = partial(private_copies.fill, container=self.container(name), copies=service.copies)
            await self.engine.call(f"copy files into {name}", fill)

    async def start(self) -> None:
        """Start the holder containers one at a time.

        Docker 20.10 can deadlock if several network endpoints change at the same time.
        """

        def start(api: APIClient, name: str) -> Facts:
            api.start(self.container(_HOLDER + name))
            inspection = api.inspect_container(self.container(_HOLDER + name))
            return {"pid": inspection["State"]["Pid"], "addresses": addresses_of([inspection])}

        for name in self._containers:
            if _HOLDER + name in self._copy["services"]:
                self.running[name] = await self.engine.call(f"start {name}", partial(start, name=name))

    async def empty(self) -> None:
        """Remove the user's containers and all volumes.

        These containers have no network endpoints, so they can safely be removed concurrently.
        """

        def remove_volumes(api: APIClient) -> None:
            for volume in api.volumes({"label": f"{PROJECT_LABEL}={self._slot.project}"})["Volumes"] or ():
                api.remove_volume(volume["Name"])

        removals = (self.engine.remove(self.container(name)) for name in self._containers)
        for result in await asyncio.gather(*removals, return_exceptions=True):
            if isinstance(result, BaseException):
                raise result
        await self.engine.call("remove the volumes of the copy", remove_volumes)

    def remove(self) -> None:
        """Remove the whole copy. If that fails or is interrupted, the janitor tries again."""
        assert self._janitor.stdin
        with self._undo, self._janitor.stdin:
            self.engine.remove_project(self._slot.project)
            self._janitor.communicate(GOODBYE)


@dataclass
class _Cache:
    stacks: dict[object, Stack] = field(default_factory=dict)
    idle: list[Holders] = field(default_factory=list)


# The cache of the outermost `keeping` block, or nothing if none is open. A fork must not use its parent's holders.
_BLOCKS: list[_Cache] = []
os.register_at_fork(after_in_child=_BLOCKS.clear)


@contextlib.contextmanager
def keeping() -> Iterator[None]:
    """Within this `with` block, cache each Compose file, and reuse its holder containers for later clusters."""
    if _BLOCKS:
        yield
        return
    kept = _Cache()
    _BLOCKS.append(kept)
    try:
        yield
    finally:
        _BLOCKS.clear()
        with contextlib.ExitStack() as removals:
            for holders in kept.idle:
                removals.callback(holders.remove)


def stack_of(system: Any, *, is_dry: bool = False) -> Stack:
    """Return the result of `read_stack` for a system. Within a `keeping` block, the result is cached."""
    description = Description.of(system)
    stacks = _BLOCKS[0].stacks if _BLOCKS else {}
    key = description.kind, repr((description.compose, description.services, description.may_reach, is_dry))
    if key not in stacks:
        stacks[key] = read_stack(description, is_dry=is_dry)
        if isinstance(description.source, HasInstances) and description.source.instances:
            stacks[key] = with_instances(stacks[key], description.source.instances)
        if isinstance(description.source, HasEnclosure) and description.source.stubs:
            stacks[key] = with_stubs(stacks[key], description.source.stubs)
    return stacks[key]


def take(stack: Stack) -> Holders:
    """Return the holder containers that `give_back` has kept for this stack, or else new ones."""
    idle = _BLOCKS[0].idle if _BLOCKS else []
    for holders in idle:
        if holders.stack is stack:
            idle.remove(holders)
            return holders
    return Holders(stack)


async def give_back(holders: Holders, *, are_sound: bool) -> None:
    """Remove the user's containers and the volumes, and keep the holder containers for the next cluster.

    The holders are removed too if they do not work, or if no `keeping` block is active.
    """
    try:
        await holders.empty()
    except ClusterError:  # a start that has failed may not have made all containers
        are_sound = False
    if are_sound and _BLOCKS:
        _BLOCKS[0].idle.append(holders)
    else:
        await asyncio.to_thread(holders.remove)
