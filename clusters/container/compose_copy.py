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
    users = _config(_files(system))
    if with_contents:
        values = secret_variables(system, users)
        for thing in _from_variables(users):
            thing["content"] = values.get(thing.pop("environment"), "").replace("$", "$$")
    return users


def secret_variables(system: Any, users: Facts) -> dict[str, str]:
    """Return the variables that secrets and configs come from, also those of `.env`. Raises ClusterError."""
    names = [thing["environment"] for thing in _from_variables(users)]
    if not names:
        return {}
    # Only Compose knows all its sources of variables, so a further service asks for them.
    asking = {"image": SIDE, "environment": {name: f"${{{name}-}}" for name in names}}
    answer = _config([*_files(system), Path("-")], json.dumps({"services": {SIDE: asking}}))
    values = answer["services"][SIDE]["environment"]
    return {name: value.replace("$$", "$") for name, value in values.items() if value}


def _from_variables(users: Facts) -> list[Facts]:
    things = [*users.get("secrets", {}).values(), *users.get("configs", {}).values()]
    return [thing for thing in things if "environment" in thing]


def _files(system: Any) -> list[Path]:
    system = Description.of(system)
    folder = Path(inspect.getfile(system.owner("compose") or system.kind)).parent
    names = [system.compose] if isinstance(system.compose, str | Path) else system.compose
    files = [folder / name for name in names]
    for file in files:
        if not file.is_file():
            raise ClusterError(f"compose is {system.compose!r}, but there is no file {file}")
    return files


def _config(files: list[Path], text: str = "") -> Facts:
    asked = subprocess.run(
        compose_command.command(files, ["config", "--format", "json"]),
        input=text.encode(),
        capture_output=True,
        check=False,
    )
    if asked.returncode != 0:
        raise ClusterError(
            f"Docker Compose cannot read {files[0].name}: {compose_command.reason(asked.stderr)}"
        )
    users: Facts = json.loads(asked.stdout)
    return users


def members(nodes: object, users: Facts) -> dict[str, Member]:
    """Return {node name: (service, replica number)}.

    A node is named after its service. If the service has several containers, a number is added, as in "web-2".
    Raises ClusterError if a node has no container, or if its network links cannot be cut.
    """
    counts = {name: count(service) for name, service in users["services"].items()}
    known = [
        name if size == 1 else f"{name}-{number}"
        for name, size in counts.items()
        for number in range(1, size + 1)
    ]
    if not isinstance(nodes, tuple | list) or not nodes:
        raise ClusterError(
            f"nodes is {nodes!r}; expected a tuple of the services that are nodes, chosen from {', '.join(known)}"
        )
    found = {}
    for node in nodes:
        if node not in known:
            raise ClusterError(f"nodes has {node!r}, but the Compose file has only {', '.join(known)}")
        service, _, number = (node, "", "1") if node in counts else node.rpartition("-")
        mode = users["services"][service].get("network_mode")
        if mode not in (None, "bridge"):
            raise ClusterError(
                f"{node} has `network_mode: {mode}`, so it cannot be cut off; a node needs a network of its own"
            )
        found[node] = service, int(number)
    return found


def make(
    users: Facts, nodes: Mapping[str, Member], ports: Collection[int], *, keep_ports: bool, side: Facts
) -> Facts:
    """Return a copy of the user's Compose file that can run beside the original.

    ports:      the nodes' ports to publish for clients on this machine; the engine chooses the published numbers
    keep_ports: whether to also publish the ports that the file publishes, with the same numbers
    side:       an additional service, which gets the name SIDE
    """
    made = copy.deepcopy(users)
    labels = {OWNER_LABEL: OWNER}
    of_nodes = {service for service, _ in nodes.values()}
    for network in made.get("networks", {}).values():
        network.pop("external", None)  # else nodes of two copies would find each other there
        network.get("driver_opts", {}).pop("com.docker.network.bridge.name", None)
    for thing in (*made.get("networks", {}).values(), *made.get("volumes", {}).values()):
        if not thing.get("external"):  # such a volume is mounted read-only
            thing.pop("name", None)
            thing["labels"] = {**thing.get("labels", {}), **labels}
    for name, service in made["services"].items():
        service["labels"] = {**service.get("labels", {}), **labels}
        service.pop("profiles", None)  # Compose has left out the services of other profiles
        service.setdefault("image", f"{users['name']}-{name}")  # as it is called if the user builds it
        _rename(service, name, users)
        _point_at_copy(service, users)
        if not keep_ports:
            service.pop("ports", None)
        if name in of_nodes:
            service["restart"] = "no"  # what a fault has ended stays so until it is healed
            service.get("deploy", {}).pop("restart_policy", None)
            service["ports"] = [
                *service.get("ports", ()),
                *({"target": port, "host_ip": "127.0.0.1", "mode": "ingress"} for port in ports),
            ]
    _spare_tags(made["services"].values())
    made["services"][SIDE] = {**side, "labels": labels}
    del made["name"]
    return made


def put_on_disks(made: Facts, nodes: Mapping[str, Member], disks: Mapping[str, Path]) -> None:
    """Bind each node's volumes to directories on its disk. Raises ClusterError if a node has no unshared volume."""
    mounts = {
        name: [
            mount["source"]
            for mount in service.get("volumes", ())
            if mount["type"] == "volume" and "source" in mount and not mount.get("read_only")
        ]
        for name, service in made["services"].items()
    }
    used = Counter(
        source for name, sources in mounts.items() for source in sources * count(made["services"][name])
    )
    for node, (service, _) in nodes.items():
        own = [source for source in mounts[service] if used[source] == 1]
        if not own:
            raise ClusterError(
                f"{node} has no volume of its own that could lose data; mount one at its data directory"
            )
        for source in own:
            directory = disks[node] / source
            directory.mkdir()
            options = {"type": "none", "o": "bind", "device": str(directory)}
            made["volumes"][source] |= {"driver": "local", "driver_opts": options}


def _point_at_copy(service: Facts, users: Facts) -> None:
    """Replace a service's references to container names by references to services.

    In the copy of the Compose file, a container name would refer to the user's original container.
    """
    for setting in NAMESPACES:
        kind, _, container = service.get(setting, "").partition(":")
        if kind == "container" and (other := service_of(container, users)):
            service[setting] = f"service:{other}"
    for at, source in enumerate(service.get("volumes_from", ())):
        kind, *rest = source.split(":")
        if kind == "container" and rest and (other := service_of(rest[0], users)):
            service["volumes_from"][at] = ":".join([other, *rest[1:]])


def _spare_tags(services: Collection[Facts]) -> None:
    """Change image tags and pull policies, so that no build or pull overwrites the user's images.

    The same build settings give the same tag in every run, so that the number of tags does not grow.
    """
    built = {}
    for service in services:
        if "build" in service:
            for setting in ("tags", "cache_to"):
                service["build"].pop(setting, None)
            what = json.dumps([service["image"], service["build"], service.get("platform")], sort_keys=True)
            tag = f"{BUILT}:{hashlib.sha256(what.encode()).hexdigest()[:12]}"
            built[service["image"].removesuffix(":latest")] = tag
            service.update(image=tag, pull_policy="build")
    for service in services:
        if ours := built.get(service["image"].removesuffix(":latest")):
            service.update(image=ours, pull_policy="never")
        elif service.get("pull_policy") not in ("never", "build"):
            service.pop("pull_policy", None)


def count(service: Mapping[str, Any]) -> int:
    """Return how many containers a service has."""
    return int(service.get("scale", service.get("deploy", {}).get("replicas", 1)))


def _rename(service: Facts, name: str, users: Facts) -> None:
    """Remove a container's fixed name, but keep all names by which it is reached in the user's project."""
    names = [service.pop("container_name", f"{users['name']}-{name}-1")] if count(service) <= 1 else []
    for network, how in service.get("networks", {}).items():
        aliases = [*(how or {}).get("aliases", ()), *names]
        if domain := users.get("networks", {}).get(network, {}).get("name"):
            aliases += [f"{it}.{domain}" for it in (name, *aliases)]
        service["networks"][network] = {**(how or {}), "aliases": aliases}
