"""Decides which services of an app.toml run twice, and on which ports."""

from __future__ import annotations

import re
import socket
from collections.abc import Collection, Mapping
from dataclasses import replace

from crosswind.applications.appfile.file import AppFile, ServiceRole
from crosswind.harness.errors import PlanError

# The ports of second instances lie below those that the kernel gives to outgoing connections.
_PORTS = range(20_000, 32_000)


def with_instances(file: AppFile, count: int) -> AppFile:
    """Apply --instances. A service with `instances = 1` must never run twice, so it keeps that. Raises PlanError."""
    if file.compose:
        return replace(file, compose=replace(file.compose, instances=count), replicas=True)
    roles = dict(file.roles)
    for name, service in file.services.items():
        roles[name] = replace(service, instances=min(count, service.instances or count))
    file = replace(file, roles=roles)
    if count > 1 and not file.doubled:
        raise PlanError(f"--instances: {file.path} has no service that may run twice; leave the flag out")
    return file


def second_ports(service: ServiceRole, ports: Mapping[str, int], taken: Collection[int]) -> dict[str, int]:
    """Return the ports of a second instance. They differ from the first's, since a service may listen on all addresses.

    A number that the service's settings spell out cannot change. The instances then differ only in $HOST.
    """
    settings = " ".join([service.run, *service.env.values()])
    chosen: dict[str, int] = {}
    for name, port in ports.items():
        if re.search(rf"(?<!\d){port}(?!\d)", re.sub(r"https?://\S+", "", settings)):
            chosen[name] = port
            continue
        candidates = (_PORTS[(port + offset) % len(_PORTS)] for offset in range(len(_PORTS)))
        chosen[name] = next(
            other for other in candidates if other not in (*taken, *chosen.values()) and _is_free(other)
        )
    return chosen


def _is_free(port: int) -> bool:
    try:
        with socket.socket() as probe:
            probe.bind(("", port))
    except OSError:
        return False
    return True


def cannot_run_twice(role: str) -> str:
    return (
        f"{role} runs once, but not twice. Each instance must listen on its own $HOST and $PORT, and both share their"
        f" files, so put {{name}} into the path of a pid or lock file. If {role} runs only once in production,"
        f" set roles.{role}.instances = 1."
    )
