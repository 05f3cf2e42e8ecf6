"""Runs the sniffer (netns/sniffer.py) in a container of a Compose project."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from crosswind.clusters.container import sidecar
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.projects import PROJECT_LABEL
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.archive import archive
from crosswind.clusters.machine.pipe import LINE_BYTES, Pipe
from crosswind.clusters.netns.network import ANSWERS_WITHIN_S

SERVICE = "crosswind-sniffer"
_MODULE = "crosswind.clusters.netns.sniffer"
_SOURCES = {
    "crosswind": ("_log.py",),
    "crosswind.clusters": ("errors.py", "machine/pipe.py", "machine/capture.py", "netns/sniffer.py"),
}


def service(side: dict[str, Any]) -> dict[str, Any]:
    """Return the sniffer's service, given the side container's. The bridges are in the engine's own network."""
    shared = {key: value for key, value in side.items() if key not in ("pid", "security_opt")}
    return shared | {"network_mode": "host", "cap_add": ["NET_RAW", "NET_ADMIN"]}


async def start(engine: Engine, project: str) -> Pipe:
    """Begin to capture on the networks of a project that has been created. Raises ClusterError."""
    filters = {"label": f"{PROJECT_LABEL}={project}"}
    networks = await engine.call("list networks", lambda api: api.networks(filters=filters))
    if not networks or any(network["Driver"] != "bridge" for network in networks):
        raise ClusterError(
            "Raft's messages can be read only on the file's own networks, with the driver `bridge`"
        )
    bridges = [f"br-{network['Id'][:12]}" for network in networks]
    subnets = [subnet for network in networks for subnet in network["IPAM"]["Config"] or ()]
    gateways = [subnet["Gateway"].partition("/")[0] for subnet in subnets if subnet.get("Gateway")]

    container = f"{project}-{SERVICE}-1"
    await engine.start(container)
    code = archive(_SOURCES)
    process = await asyncio.create_subprocess_exec(
        *sidecar.exec_command(container),
        *("-ISc", sidecar.BOOT.format(size=len(code), module=_MODULE, variable=sidecar.IMAGE_VARIABLE)),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        limit=LINE_BYTES,
        start_new_session=True,
    )
    assert process.stdin is not None
    process.stdin.write(code)

    pipe = Pipe(process, "the process that reads Raft's packets")
    try:
        asked_ns = time.monotonic_ns()
        opened_ns = await pipe.ask("open", timeout_s=ANSWERS_WITHIN_S, bridges=bridges, ignored=gateways)
        sidecar.check_clock(asked_ns, opened_ns)
    except BaseException:
        await pipe.close(1.0)
        raise
    return pipe
