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
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind.clusters.container import compose_command, compose_copy, private_copies, sidecar
from crosswind.clusters.container.addresses import addresses_of
from crosswind.clusters.container.compose_copy import SIDE
from crosswind.clusters.container.compose_services import Service, Stack, read_stack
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
_OF_THE_NETWORK: tuple[str, ...] = ("networks", "network_mode", "hostname", "domainname", "mac_address")
_OF_THE_NETWORK += ("dns", "dns_search", "dns_opt", "extra_hosts", "expose")


def role_of(service: str) -> str:
    """Return a service's role name. A service called "client" is renamed, because that name is reserved for tests."""
    return "client-service" if service == "client" else service


def containers_of(stack: Stack) -> dict[str, Service]:
    """Return {container name: service} for all containers of a stack. Raises ClusterError."""
    found: dict[str, Service] = {}
    for service in stack.services.values():
        role = role_of(service.name)
        mode = stack.file["services"][service.name].get("network_mode", "")
        if mode.startswith(("service:", "container:")) and not service.once:
            raise ClusterError(
                f"{service.name} has `network_mode: {mode}`, so its calls cannot be distinguished from those"
                " of the container whose network it shares; give it a network of its own in a second Compose"
                " file"
            )
        for name in [role] if service.count == 1 else [f"{role}-{it + 1}" for it in range(service.count)]:
            if found.setdefault(name, service) is not service:
                raise ClusterError(f"two services have a container called {name}; rename one of them")
    return found


def with_holders(stack: Stack, image: str) -> Facts:
    """Return the copy of the Compose file, with the holders added.

    Each replica becomes a separate service, since it needs its own holder.
    """
    side = sidecar.service(image)
    side["cap_add"] += ["KILL", "DAC_OVERRIDE"]  # the second for the stacks of services that are not root
    side["cap_add"] += ["SYS_CHROOT", "CHOWN", "FOWNER", "LEASE"]  # to reset their files
    side["cap_add"].append("NET_BIND_SERVICE")  # for the HTTPS of stubs
    made = compose_copy.make(stack.file, {}, (), keep_ports=False, side=side)
    originals = made["services"]
    containers = containers_of(stack)
    services = made["services"] = {SIDE: originals.pop(SIDE)}
    aliases = {name: [name] for name in originals}
    for original in originals.values():
        for name, _, alias in (link.partition(":") for link in original.pop("links", ())):
            aliases[name] += [alias] if alias else []
        if original.get("network_mode") == "bridge":  # the user's containers are on the engine's own bridge
            original["networks"] = {original.pop("network_mode"): None}
            made.setdefault("networks", {}).setdefault("bridge", {"labels": services[SIDE]["labels"]})
    first = {service.name: name for name, service in reversed(containers.items())}
    for name, service in containers.items():
        it = services[name] = copy.deepcopy(originals[service.name])
        if service.kind == STUB:
            it["image"] = image
        for setting in ("depends_on", "scale", "restart"):  # the cluster follows these itself
            it.pop(setting, None)
        it["deploy"] = {"resources": it.get("deploy", {}).get("resources", {})}
        # The engine's healthchecks would be traffic in every trial, and a logging driver may send to a server.
        it |= {"healthcheck": {"disable": True}, "logging": {"driver": "none"}}
        if name != first[service.name]:
            _use_built_image(it)
        mode = it.get("network_mode", "")
        if mode.startswith("service:"):
            it["network_mode"] = f"service:{_HOLDER}{first[mode.removeprefix('service:')]}"
            continue
        holder = services[_HOLDER + name] = {key: it.pop(key) for key in _OF_THE_NETWORK if key in it}
        for network, how in holder.get("networks", {}).items():
            names = [*(how or {}).get("aliases", ()), *aliases[service.name]]
            holder["networks"][network] = {**(how or {}), "aliases": names}
        sysctls = it.get("sysctls", {})
        holder["sysctls"] = {key: sysctls.pop(key) for key in list(sysctls) if key.startswith("net.")}
        # Docker restarts a container in a new namespace, so a server needs no SO_REUSEADDR there.
        holder["sysctls"]["net.ipv4.tcp_max_tw_buckets"] = "0"
        holder |= {key: services[SIDE][key] for key in ("image", "entrypoint", "cap_drop", "labels")}
        it["network_mode"] = f"service:{_HOLDER}{name}"
    return made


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
        with contextlib.ExitStack() as undo:
            self.engine = undo.enter_context(contextlib.closing(Engine()))
            self._copy = with_holders(stack, sidecar.image(self.engine))
            self._slot = free_slot(self.engine)
            undo.callback(self._slot.release)
            self._janitor = start_janitor(self._slot)
            self._undo = undo.pop_all()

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
        for name in (name for name, it in self._containers.items() if it.kind == STUB):
            calls = directory / name / Stub.CALLS
            calls.parent.mkdir(exist_ok=True)
            calls.touch()
            calls.chmod(0o666)
            self._copy["services"][name]["volumes"] = [f"{calls.parent}:{CALLS_FOLDER}"]
        file = directory / "compose.json"
        file.write_text(json.dumps(self._copy, indent=2))
        options = ["--env-file", os.devnull, "-p", self._slot.project, "create", "--no-recreate"]
        assert self._janitor.stdin
        # Compose may outlive this process. With this pipe open, the janitor waits for it.
        keep = [self._janitor.stdin.fileno()]
        await compose_command.run([file], options, {"COMPOSE_COMPATIBILITY": "0"}, CREATED_WITHIN_S, keep)
        for name, service in self._containers.items():
            _use_built_image(self._copy["services"][name])
            fill = partial(private_copies.fill, container=self.container(name), copies=service.copies)
            await self.engine.call(f"copy files into {name}", fill)

    async def start(self) -> None:
        """Start the holder containers one at a time.

        Docker 20.10 can deadlock if several network endpoints change at the same time.
        """

        def start(api: APIClient, name: str) -> Facts:
            api.start(self.container(_HOLDER + name))
            facts = api.inspect_container(self.container(_HOLDER + name))
            return {"pid": facts["State"]["Pid"], "addresses": addresses_of([facts])}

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
        for error in filter(None, await asyncio.gather(*removals, return_exceptions=True)):
            raise error
        await self.engine.call("remove the volumes of the copy", remove_volumes)

    def remove(self) -> None:
        """Remove the whole copy. If that fails or is interrupted, the janitor tries again."""
        assert self._janitor.stdin
        with self._undo, self._janitor.stdin:
            self.engine.remove_project(self._slot.project)
            self._janitor.communicate(GOODBYE)


@dataclass
class _Kept:
    stacks: dict[object, Stack] = field(default_factory=dict)
    idle: list[Holders] = field(default_factory=list)


# The open blocks of `keeping`. The first has all that is kept. A fork must not use its parent's holders.
_BLOCKS: list[_Kept] = []
os.register_at_fork(after_in_child=_BLOCKS.clear)


@contextlib.contextmanager
def keeping() -> Iterator[None]:
    """Within this `with` block, cache each Compose file, and reuse its holder containers for later clusters."""
    if _BLOCKS:
        yield
        return
    _BLOCKS.append(kept := _Kept())
    try:
        yield
    finally:
        _BLOCKS.clear()
        with contextlib.ExitStack() as removals:
            for holders in kept.idle:
                removals.callback(holders.remove)


def stack_of(system: Any, *, is_dry: bool = False) -> Stack:
    """Return the result of `read_stack` for a system. Within a `keeping` block, the result is cached."""
    said = Description.of(system)
    stacks = _BLOCKS[0].stacks if _BLOCKS else {}
    key = said.kind, repr((said.compose, said.services, said.may_reach, is_dry))
    if key not in stacks:
        stacks[key] = read_stack(said, is_dry=is_dry)
        if isinstance(said.source, HasEnclosure) and said.source.stubs:
            stacks[key] = with_stubs(stacks[key], said.source.stubs)
    return stacks[key]


def take(stack: Stack) -> Holders:
    """Return the holder containers that `give_back` has kept for this stack, or else new ones."""
    idle = _BLOCKS[0].idle if _BLOCKS else []
    kept = next((it for it in idle if it.stack is stack), None)
    if kept:
        idle.remove(kept)
    return kept or Holders(stack)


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
