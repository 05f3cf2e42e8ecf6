"""Rejects a Compose file if a test copy of it could access the user's own data, containers or networks."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from crosswind.clusters.errors import ClusterError

Facts = Mapping[str, Any]

# Settings with which a service joins a namespace of the host or of another container.
NAMESPACES = ("network_mode", "pid", "ipc")
# {setting: what it gives access to}
_UNSAFE_SETTINGS = {
    "privileged": "all disks of this machine",
    "device_cgroup_rules": "devices of this machine",
    "use_api_socket": "the Docker engine",
    "external_links": "containers outside the test",
    "provider": "a service outside the test",
}
_DEVICES_WITHOUT_DATA = re.compile(
    r"/dev/(null|zero|full|u?random|fuse|kvm|net/tun|dri(/\w+)?|nvidia[\w-]*)|[\w.]+/gpu=.*"
)
# How many entries of a mounted directory are searched for sockets, from the top down.
SEARCHED_FILES = 20_000


def check_data(users: Facts) -> None:
    """Raise ClusterError if a service could change data that do not belong to this run."""
    if problem := next(ways_out(users), None):
        raise ClusterError(problem)


def ways_out(user_file: Facts) -> Iterator[str]:
    """Yield a sentence for each setting with which a service could change data that do not belong to this run."""
    for name, service in user_file["services"].items():
        for find_problems in (_unsafe_mounts, _unsafe_devices, _unsafe_namespaces):
            yield from (f"{name} {problem}" for problem in find_problems(service, user_file))


def service_of(container: str, users: Facts) -> str | None:
    """Return the service that has this container name in the user's original Compose project, or None."""
    for name, service in users["services"].items():
        if container == service.get("container_name", f"{users['name']}-{name}-1"):
            return str(name)
    return None


def _unsafe_mounts(service: Facts, user_file: Facts) -> Iterator[str]:
    """Yield the end of a sentence for each mount through which a service could change the user's data."""
    for mount in service.get("volumes", ()):
        source = mount.get("source", "")
        is_bind = mount["type"] == "bind"
        volume = user_file.get("volumes", {}).get(source, {}) if mount["type"] == "volume" else {}
        # The option `device` backs a volume with a path of this machine. A volume without that option is treated
        # like one with `device: tmpfs`, because neither holds any data of the user's.
        host_path = source if is_bind else volume.get("driver_opts", {}).get("device", "tmpfs")
        belongs_to_user = is_bind or volume.get("external") or host_path != "tmpfs"
        if volume.get("driver", "local") != "local":
            yield (
                f"has the volume {source} of the plugin {volume['driver']}, whose data may not be the test's own:"
                " use an ordinary volume"
            )
        socket = _socket_in(Path(host_path)) if host_path.startswith("/") else None
        if socket:
            yield f"may use the socket {socket}, even if it is mounted read-only: leave the mount out"
        elif belongs_to_user and not mount.get("read_only"):
            mounted = source if is_bind else f"the volume {source}"
            yield (
                f"may write to {mounted}, which is not the test's own:"
                f" mount it read-only ({mount['target']}:ro), or use an ordinary volume"
            )

    for source in service.get("volumes_from", ()):
        # The form is "container:NAME:ro". The added colons supply the parts that are left out.
        kind, container, access, *_ = f"{source}::".split(":")
        if kind == "container" and access != "ro" and not service_of(container, user_file):
            yield f"may write to the volumes of the container {container}: add `:ro` in `volumes_from`"


def _unsafe_devices(service: Facts, user_file: Facts) -> Iterator[str]:
    for device in service.get("devices", ()):
        if isinstance(device, str):  # Before Compose 2.29, a device is "SOURCE[:TARGET][:PERMISSIONS]".
            source, *rest = device.split(":")
            access = rest[-1] if rest and not rest[-1].startswith("/") else "rwm"
        else:
            source = device["source"]
            access = device.get("permissions") or "rwm"
        if "w" in access and not _DEVICES_WITHOUT_DATA.fullmatch(source):
            yield f"may write to the device {source}: give it the permission `r` only, or leave it out"
    for setting, exposed in _UNSAFE_SETTINGS.items():
        if service.get(setting):
            yield f"has `{setting}`, which gives it access to {exposed}: leave it out for tests"


def _unsafe_namespaces(service: Facts, user_file: Facts) -> Iterator[str]:
    """Yield the end of a sentence for each namespace or network that a service shares with something outside."""
    for setting in NAMESPACES:
        kind, _, container = (service.get(setting) or "none").partition(":")
        is_within_test = kind in ("none", "bridge", "default", "private", "shareable", "service")
        if not is_within_test and not service_of(container, user_file):
            yield (
                f"has `{setting}: {service[setting]}`, which shares a namespace with something outside the"
                " test: use `service:NAME`"
            )
    for network in service.get("networks", ()):
        driver = user_file.get("networks", {}).get(network, {}).get("driver", "bridge")
        if driver not in ("bridge", "overlay"):
            yield (
                f"is in the {driver} network {network}, which reaches outside the test: use `driver: bridge`"
            )


def _socket_in(mounted: Path) -> Path | None:
    """Return the path of a socket at or below a mounted path, or None.

    Any name that ends in `.sock` counts as a socket, because the Docker engine may run on another machine.
    """
    queue = [mounted]
    for path in queue:  # The queue grows during the loop, which makes this a breadth-first search.
        with contextlib.suppress(OSError):
            if path.suffix == ".sock" or path.is_socket():
                return path
            if len(queue) < SEARCHED_FILES:
                with os.scandir(path) as entries:
                    queue += [Path(entry.path) for entry in entries if not entry.is_symlink()]
    return None
