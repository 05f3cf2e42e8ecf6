"""Makes a copy of a user's Compose file for one run.

The copy can run at the same time as the original and other copies. It shares no name, port, network, built image
or data with them.
"""

from __future__ import annotations

import copy
import hashlib
import inspect
import json
import subprocess
from collections import Counter
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

from crosswind.clusters.container import compose_command
from crosswind.clusters.container.compose_guard import NAMESPACES, service_of
from crosswind.clusters.container.compose_guard import check_data as check_data  # noqa: PLC0414
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.clusters.machine.slots import OWNER, OWNER_LABEL
from crosswind.system.description import Description

# A container of a project: (service, number).
Member = tuple[str, int]

SIDE = "crosswind-side"
# The name of the images that copies build.
BUILT = "crosswind-built"


def read(system: Any, *, with_contents: bool = False) -> Facts:
    """Return the system's Compose file, with every variable, path and extension resolved by Compose.

    Raises ClusterError.
    with_contents: whether secrets and configs that come from a variable get its value as their `content`
    """
    user_file = _run_config(_files(system))
    if with_contents:
        values = secret_variables(system, user_file)
        for source in _from_variables(user_file):
            source["content"] = values.get(source.pop("environment"), "").replace("$", "$$")
    return user_file


def secret_variables(system: Any, user_file: Facts) -> dict[str, str]:
    """Return the variables that secrets and configs come from, also those of `.env`. Raises ClusterError."""
    names = [source["environment"] for source in _from_variables(user_file)]
    if not names:
        return {}
    # Only Compose knows all its sources of variables, so a further service asks for them.
    probe_service = {"image": SIDE, "environment": {name: f"${{{name}-}}" for name in names}}
    answer = _run_config([*_files(system), Path("-")], json.dumps({"services": {SIDE: probe_service}}))
    values = answer["services"][SIDE]["environment"]
    return {name: value.replace("$$", "$") for name, value in values.items() if value}


def _from_variables(user_file: Facts) -> list[Facts]:
    sources = [*user_file.get("secrets", {}).values(), *user_file.get("configs", {}).values()]
    return [source for source in sources if "environment" in source]


def _files(system: Any) -> list[Path]:
    system = Description.of(system)
    folder = Path(inspect.getfile(system.owner("compose") or system.kind)).parent
    names = [system.compose] if isinstance(system.compose, str | Path) else system.compose
    files = [folder / name for name in names]
    for file in files:
        if not file.is_file():
            raise ClusterError(f"compose is {system.compose!r}, but there is no file {file}")
    return files


def _run_config(files: list[Path], text: str = "") -> Facts:
    result = subprocess.run(
        compose_command.command(files, ["config", "--format", "json"]),
        input=text.encode(),
        capture_output=True,
        check=False,
    )
    if result.returncode != 0:
        raise ClusterError(
            f"Docker Compose cannot read {files[0].name}: {compose_command.reason(result.stderr)}"
        )
    config: Facts = json.loads(result.stdout)
    return config


def members(nodes: object, users: Facts) -> dict[str, Member]:
    """Return {node name: (service, replica number)}.

    A node is named after its service. If the service has several containers, a number is added, as in "web-2".
    Raises ClusterError if a node has no container, or if its network links cannot be cut.

    nodes: the names that the user has given as nodes
    users: the user's Compose file, as `read` returns it
    """
    counts = {name: count(service) for name, service in users["services"].items()}
    container_names = []
    for service, size in counts.items():
        if size == 1:
            container_names.append(service)
        else:
            container_names += [f"{service}-{number}" for number in range(1, size + 1)]
    if not isinstance(nodes, tuple | list) or not nodes:
        raise ClusterError(
            f"nodes is {nodes!r}; expected a tuple of the services that are nodes,"
            f" chosen from {', '.join(container_names)}"
        )

    members_by_node = {}
    for node in nodes:
        if node not in container_names:
            raise ClusterError(
                f"nodes has {node!r}, but the Compose file has only {', '.join(container_names)}"
            )
        if node in counts:
            service = node
            replica = "1"
        else:
            service, _, replica = node.rpartition("-")
        mode = users["services"][service].get("network_mode")
        if mode not in (None, "bridge"):
            raise ClusterError(
                f"{node} has `network_mode: {mode}`, so it cannot be cut off; a node needs a network of its own"
            )
        members_by_node[node] = (service, int(replica))
    return members_by_node


def make(
    users: Facts, nodes: Mapping[str, Member], ports: Collection[int], *, keep_ports: bool, side: Facts
) -> Facts:
    """Return a copy of the user's Compose file that can run beside the original.

    users:      the user's file, as `read` returns it
    ports:      the nodes' ports to publish for clients on this machine; the engine chooses the published numbers
    keep_ports: whether to also publish the ports that the file publishes, with the same numbers
    side:       the definition of the helper container that injects faults; it is added as the service SIDE
    """
    file = copy.deepcopy(users)
    labels = {OWNER_LABEL: OWNER}

    # The copy gets its own networks and volumes. Compose names them after the copy's project.
    for network in file.get("networks", {}).values():
        network.pop("external", None)  # Otherwise the nodes of two copies would find each other there.
        network.get("driver_opts", {}).pop("com.docker.network.bridge.name", None)
    for resource in (*file.get("networks", {}).values(), *file.get("volumes", {}).values()):
        if not resource.get("external"):  # An external volume stays the user's, and is mounted read-only.
            resource.pop("name", None)
            resource["labels"] = {**resource.get("labels", {}), **labels}

    node_services = {service for service, _ in nodes.values()}
    for name, service in file["services"].items():
        service["labels"] = {**service.get("labels", {}), **labels}
        # `read` returns only the services of active profiles, and all of those must start in the copy.
        service.pop("profiles", None)
        # This is the name that Compose gives to an image which the user builds.
        service.setdefault("image", f"{users['name']}-{name}")
        _replace_name_by_aliases(service, name, users)
        _replace_container_references(service, users)
        if not keep_ports:
            service.pop("ports", None)
        if name in node_services:
            service["restart"] = "no"  # A node that a fault has ended stays down until the fault is healed.
            service.get("deploy", {}).pop("restart_policy", None)
            client_ports = [{"target": port, "host_ip": "127.0.0.1", "mode": "ingress"} for port in ports]
            service["ports"] = [*service.get("ports", ()), *client_ports]

    _protect_image_tags(file["services"].values())
    file["services"][SIDE] = {**side, "labels": labels}
    del file["name"]
    return file


def put_on_disks(made: Facts, nodes: Mapping[str, Member], disks: Mapping[str, Path]) -> None:
    """Bind each node's volumes to directories on its disk. Raises ClusterError if a node has no unshared volume.

    made:  the copy of the Compose file, which this function changes
    disks: {node: the directory at which its disk is mounted}
    """
    writable_volumes = {}  # {service: the named volumes that it may write to}
    container_counts: Counter[str] = Counter()  # {volume: the number of containers that may write to it}
    for name, definition in made["services"].items():
        writable_volumes[name] = [
            mount["source"]
            for mount in definition.get("volumes", ())
            if mount["type"] == "volume" and "source" in mount and not mount.get("read_only")
        ]
        for source in writable_volumes[name]:
            container_counts[source] += count(definition)

    for node, (service, _) in nodes.items():
        unshared_volumes = [source for source in writable_volumes[service] if container_counts[source] == 1]
        if not unshared_volumes:
            raise ClusterError(
                f"{node} has no volume of its own that could lose data; mount one at its data directory"
            )
        for source in unshared_volumes:
            directory = disks[node] / source
            directory.mkdir()
            options = {"type": "none", "o": "bind", "device": str(directory)}
            made["volumes"][source] |= {"driver": "local", "driver_opts": options}


def _replace_container_references(service: Facts, user_file: Facts) -> None:
    """Replace a service's references to container names by references to services.

    In the copy of the Compose file, a container name would refer to the user's original container.
    """
    for setting in NAMESPACES:
        kind, _, container = service.get(setting, "").partition(":")
        if kind == "container" and (other := service_of(container, user_file)):
            service[setting] = f"service:{other}"
    for index, source in enumerate(service.get("volumes_from", ())):
        if not source.startswith("container:"):
            continue
        _, container, *access = source.split(":")  # as in "container:NAME:ro"
        if other := service_of(container, user_file):
            service["volumes_from"][index] = ":".join([other, *access])


def _protect_image_tags(services: Collection[Facts]) -> None:
    """Change image tags and pull policies, so that no build or pull overwrites the user's images.

    The same build settings give the same tag in every run, so that the number of tags does not grow.
    """
    copy_tags = {}
    for service in services:
        if "build" in service:
            for setting in ("tags", "cache_to"):
                service["build"].pop(setting, None)
            build_settings = json.dumps(
                [service["image"], service["build"], service.get("platform")], sort_keys=True
            )
            tag = f"{BUILT}:{hashlib.sha256(build_settings.encode()).hexdigest()[:12]}"
            copy_tags[service["image"].removesuffix(":latest")] = tag
            service.update(image=tag, pull_policy="build")

    # A service that uses an image which another one builds gets the copy's tag too.
    for service in services:
        if copy_tag := copy_tags.get(service["image"].removesuffix(":latest")):
            service.update(image=copy_tag, pull_policy="never")
        elif service.get("pull_policy") not in ("never", "build"):
            # With the default policy, only missing images are pulled, so the user's tags stay as they are.
            service.pop("pull_policy", None)


def count(service: Mapping[str, Any]) -> int:
    """Return how many containers a service has."""
    return int(service.get("scale", service.get("deploy", {}).get("replicas", 1)))


def _replace_name_by_aliases(service: Facts, name: str, user_file: Facts) -> None:
    """Remove a container's fixed name, but keep all names by which it is reached in the user's project."""
    container_names = []
    if count(service) <= 1:
        container_names.append(service.pop("container_name", f"{user_file['name']}-{name}-1"))
    for network, attachment in service.get("networks", {}).items():
        aliases = [*(attachment or {}).get("aliases", ()), *container_names]
        if domain := user_file.get("networks", {}).get(network, {}).get("name"):
            aliases += [f"{alias}.{domain}" for alias in (name, *aliases)]
        service["networks"][network] = {**(attachment or {}), "aliases": aliases}
