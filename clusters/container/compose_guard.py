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
# {setting: what it opens}
_OPENS = {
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
    for way in ways_out(users):
        raise ClusterError(way)


def ways_out(users: Facts) -> Iterator[str]:
    """Yield a sentence for each setting with which a service could change data that do not belong to this run."""
    for name, service in users["services"].items():
        for ways in (_mounts, _devices, _neighbours):
            yield from (f"{name} {way}" for way in ways(service, users))


def service_of(container: str, users: Facts) -> str | None:
    """Return the service that has this container name in the user's original Compose project, or None."""
    for name, service in users["services"].items():
        if container == service.get("container_name", f"{users['name']}-{name}-1"):
            return str(name)
    return None


def _mounts(service: Facts, users: Facts) -> Iterator[str]:
    for mount in service.get("volumes", ()):
        source = mount.get("source", "")
        is_bind = mount["type"] == "bind"
        volume = users.get("volumes", {}).get(source, {}) if mount["type"] == "volume" else {}
        path = source if is_bind else volume.get("driver_opts", {}).get("device", "tmpfs")
        if volume.get("driver", "local") != "local":
            yield (
                f"has the volume {source} of the plugin {volume['driver']}, whose data may not be the test's own:"
                " use an ordinary volume"
            )
        if path.startswith("/") and (socket := _socket_in(Path(path))):
            yield f"may use the socket {socket}, even if it is mounted read-only: leave the mount out"
        elif not mount.get("read_only") and (is_bind or volume.get("external") or path != "tmpfs"):
            yield (
                f"may write to {source if is_bind else f'the volume {source}'}, which is not the test's own:"
                f" mount it read-only ({mount['target']}:ro), or use an ordinary volume"
            )
    for source in service.get("volumes_from", ()):
        kind, container, access, *_ = f"{source}::".split(":")
        if kind == "container" and access != "ro" and not service_of(container, users):
            yield f"may write to the volumes of the container {container}: add `:ro` in `volumes_from`"


def _devices(service: Facts, users: Facts) -> Iterator[str]:
    for device in service.get("devices", ()):
        if isinstance(device, str):  # before Compose 2.29
            source, *rest = device.split(":")
            access = rest[-1] if rest and not rest[-1].startswith("/") else "rwm"
        else:
            source = device["source"]
            access = device.get("permissions") or "rwm"
        if "w" in access and not _DEVICES_WITHOUT_DATA.fullmatch(source):
            yield f"may write to the device {source}: give it the permission `r` only, or leave it out"
    for setting, opened in _OPENS.items():
        if service.get(setting):
            yield f"has `{setting}`, which gives it access to {opened}: leave it out for tests"


def _neighbours(service: Facts, users: Facts) -> Iterator[str]:
    for setting in NAMESPACES:
        kind, _, container = (service.get(setting) or "none").partition(":")
        is_own = kind in ("none", "bridge", "default", "private", "shareable", "service")
        if not is_own and not service_of(container, users):
            yield (
                f"has `{setting}: {service[setting]}`, which shares a namespace with something outside the"
                " test: use `service:NAME`"
            )
    for network in service.get("networks", ()):
        driver = users.get("networks", {}).get(network, {}).get("driver", "bridge")
        if driver not in ("bridge", "overlay"):
            yield (
                f"is in the {driver} network {network}, which reaches outside the test: use `driver: bridge`"
            )


def _socket_in(mounted: Path) -> Path | None:
    """Return the path of a socket at or below a mounted path, or None.

    Any name that ends in `.sock` counts as a socket, because the Docker engine may run on another machine.
    """
    queue = [mounted]
    for path in queue:
        with contextlib.suppress(OSError):
            if path.suffix == ".sock" or path.is_socket():
                return path
            if len(queue) < SEARCHED_FILES:
                with os.scandir(path) as entries:
                    queue += [Path(entry.path) for entry in entries if not entry.is_symlink()]
    return None
