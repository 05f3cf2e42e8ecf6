"""Finds the cluster of `make sim-up` or `docker compose up`.

The Docker engine knows the ports, the store's password and the certificates, however the cluster was started. The
client's key goes from its volume into this process's memory, and never to a file. So only a user who may use Docker
can read it.
"""

from __future__ import annotations

import io
import json
import shutil
import subprocess
import tarfile
from dataclasses import dataclass
from pathlib import PurePosixPath

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import compose, sites
from crosswind.harness.by_hand.location import Location, NodeAddress, StoreAccess
from crosswind.system.orchestrator.object_client import BUCKET
from crosswind.system.orchestrator.tls import Tls

PROJECT = "crosswind"
NODES = sites.control_plane(3)
DOCKER_TIMEOUT_S = 30
_RESTART = "run `make sim-down sim-up`"


@dataclass(frozen=True, slots=True)
class Container:
    """One container of the cluster. `ports` is {port in the container: port on 127.0.0.1}."""

    name: str
    runs: bool
    variables: dict[str, str]
    ports: dict[int, int]


def containers() -> dict[str, Container]:
    """Return {service: its container}. The result is empty if Docker is missing, or if its engine does not answer."""
    if shutil.which("docker") is None:
        return {}
    try:
        ids = _docker(
            "ps", "--all", "--quiet", f"--filter=label=com.docker.compose.project={PROJECT}"
        ).split()
    except ClusterError:
        return {}
    if not ids:
        return {}

    by_service = {}
    for details in json.loads(_docker("inspect", *map(bytes.decode, ids))):
        service = details["Config"]["Labels"]["com.docker.compose.service"]
        assignments = [assignment.partition("=") for assignment in details["Config"]["Env"]]
        bindings = details["NetworkSettings"]["Ports"] or {}
        by_service[service] = Container(
            name=details["Name"].lstrip("/"),
            runs=details["State"]["Running"],
            variables={name: value for name, _, value in assignments},
            ports={
                int(port.removesuffix("/tcp")): int(bound[0]["HostPort"])
                for port, bound in bindings.items()
                if bound
            },
        )
    return by_service


def find() -> Location | None:
    """Return the cluster in containers, or None if none of its containers runs. Raises ClusterError."""
    by_service = containers()
    if not any(container.runs for container in by_service.values()):
        return None
    gateway = by_service.get(compose.GATEWAY)
    if gateway is None or not gateway.runs:
        raise ClusterError(
            "the gateway is down, and this machine reaches the cluster only through it; run `make sim-up`"
        )
    nodes = [by_service[name] for name in NODES if name in by_service]
    if not nodes:
        raise ClusterError("the cluster has no container of the control plane; run `make sim-up`")

    addresses = {
        name: NodeAddress(
            grpc=_published(gateway, name, compose.GRPC_PORT),
            url=f"http://{_published(gateway, name, compose.HTTP_PORT)}",
        )
        for name in NODES
    }
    variables = nodes[0].variables
    store = StoreAccess(
        url=f"http://{_published(gateway, compose.STORE, compose.STORE_PORT)}",
        bucket=BUCKET,
        access_key=variables["AWS_ACCESS_KEY_ID"],
        secret_key=variables["AWS_SECRET_ACCESS_KEY"],
    )
    return Location(variables["CLUSTER_ID"], addresses, store, _client_certificate(nodes[0]))


def _published(gateway: Container, service: str, port: int) -> str:
    """Return the "host:port" on this machine that the gateway forwards to a service's port. Raises ClusterError."""
    # PORTS has the form "8081=cp-aws-1:8080,…".
    for forwarding in gateway.variables.get("PORTS", "").split(","):
        gateway_port, _, destination = forwarding.partition("=")
        if destination == f"{service}:{port}" and int(gateway_port) in gateway.ports:
            return f"127.0.0.1:{gateway.ports[int(gateway_port)]}"
    raise ClusterError(
        f"port {port} of {service} is not published, since an earlier release started it; {_RESTART}"
    )


def _client_certificate(node: Container) -> Tls:
    """Read the client's certificate and key from a node's container, which may be stopped. Raises ClusterError."""
    archive = _docker("cp", f"{node.name}:{node.variables['TLS_DIR']}/client", "-")
    files = {}
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        for member in tar:
            content = tar.extractfile(member)
            if content is not None:
                files[PurePosixPath(member.name).name] = content.read()
    if not files.keys() >= {"ca.crt", "tls.key", "tls.crt"}:
        raise ClusterError("the control plane has not created its certificates yet; wait until it is healthy")
    return Tls(authority=files["ca.crt"], key=files["tls.key"], certificate=files["tls.crt"])


def _docker(*arguments: str) -> bytes:
    """Run the program `docker`, and return its output. Raises ClusterError."""
    command = f"`docker {arguments[0]}`"
    try:
        result = subprocess.run(
            ["docker", *arguments], capture_output=True, timeout=DOCKER_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        raise ClusterError(
            f"{command} did not answer within {DOCKER_TIMEOUT_S} s; check `docker info`"
        ) from None
    if result.returncode != 0:
        reason = " ".join(result.stderr.decode(errors="replace").split())
        raise ClusterError(f"{command} failed: {reason}")
    return result.stdout
