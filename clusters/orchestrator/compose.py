"""Creates the Compose project of a Docker cluster, and defines the names and addresses of its containers."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from crosswind.clusters.container.compose_command import run
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import slots
from crosswind.clusters.orchestrator import sites

FILE = Path(__file__).resolve().parents[2] / "compose" / "docker-compose.yml"
# A share of real-time scheduling for the gateway, in µs of each second, as that file has it.
REALTIME_US = 400_000
GATEWAY_IMAGE = "crosswind/gateway"
REALTIME = FILE.with_name("docker-compose.realtime.yml")
GATEWAY = "gateway"
STORE = "minio"
SERVICES = (GATEWAY, STORE)
CLIENTS = "clients"
# The user ids in the clients' container. The traffic of each user is routed as if it came from that cloud.
# The observer has a user id of its own.
CLIENT_UIDS = {"aws": 2001, "gcp": 2002, "azure": 2003}
OBSERVER_UID = 2000
NODE_UID = 10001
GRPC_PORT = 50051
WORKER_PORT = 50052
HTTP_PORT = 8080
STORE_PORT = 9000
_LAST_OCTETS = {
    "worker-aws-2": 22,
    **dict.fromkeys(sites.control_plane(3), 11),
    **{worker: 21 for worker in sites.WORKERS if worker.endswith("-1")},
    **dict.fromkeys(sites.CLIENT_SITES, 41),
    "minio": 31,
}


def home(site: str, slot: int) -> str:
    """Return a site's address."""
    return f"10.{slots.CLOUD_OCTETS[sites.cloud(site)]}.{slot}.{_LAST_OCTETS[site]}"


def homes(slot: int) -> dict[str, str]:
    return {site: home(site, slot) for site in _LAST_OCTETS}


def container(slot: int, site: str) -> str:
    return f"crosswind-{slot}-{site}" if slot else site


def environment(slot: int) -> dict[str, str]:
    """Return the Compose variables that give a cluster its own names, subnets and published ports.

    All other variables are reset to their defaults. Only a run's plan may change them; the user's environment must
    have no effect. harness/adapters/unused_settings.py tells the user so.

    slot: the number that tells this cluster from the others on the host
    """
    # .env.example lists every variable that a user may set. An empty value makes the Compose file use its default.
    example = FILE.with_name(".env.example").read_text()
    tunables = re.findall(r"^([A-Z][A-Z0-9_]*)=", example, re.MULTILINE)
    ports = [name for name in tunables if name.endswith("_PORT")]
    return {
        **dict.fromkeys(tunables, ""),
        "SUBNET": str(slot),
        "OWNER": slots.OWNER,
        "NAME_PREFIX": f"crosswind-{slot}-",
        **dict.fromkeys(ports, "0"),  # Port 0 means any free port.
    }


def exec_command(container: str, argv: Sequence[str], *, user: str = "") -> list[str]:
    """Return a `docker exec` command that runs `argv` in a container, connected to the caller's stdin and stdout."""
    user_option = ["-u", user] if user else []
    return ["docker", "exec", "-i", *user_option, container, *argv]


def check_checkout() -> None:
    """Raise ClusterError unless Crosswind runs from a source checkout. The installed package has no Compose files."""
    if not FILE.exists():
        raise ClusterError(
            "the installed package has no images or compose files; run this from a checkout of Crosswind"
        )


def check_images() -> None:
    """Raise ClusterError unless the images were built from the current sources.

    With older images, a run would test another version of the system.
    """
    result = subprocess.run(
        [sys.executable, "-m", "compose.commands", "current"],
        cwd=FILE.parents[1],
        capture_output=True,
        text=True,
        check=False,
    )
    if result.returncode != 0:
        raise ClusterError(
            result.stderr.strip() or "cannot find out whether the images are current; run `make build`"
        )


def on_disks(disks: Mapping[str, Path], into: Path) -> Path:
    """Write a Compose override file that puts each node's write-ahead log on the node's disk. Return the file's path.

    The event logs stay outside the disks.

    disks: {node: a directory on its disk}
    into:  the directory in which to write the file
    """
    nodes = {
        node: {
            "environment": {"DATA_DIR": "/data/disk", "EVENT_DIR": "/data"},
            "volumes": [
                {
                    "type": "bind",
                    "source": str(directory),
                    "target": "/data/disk",
                    "bind": {"create_host_path": False},
                }
            ],
        }
        for node, directory in disks.items()
    }
    file = into / "disks.json"
    file.write_text(json.dumps({"services": nodes}))
    return file


async def create(project: str, env: Mapping[str, str], *, realtime: bool, more: Sequence[Path] = ()) -> None:
    """Create the project's containers, networks and volumes, without starting them. Raises ClusterError.

    The user's .env file is ignored.
    realtime: whether the Docker engine lets the gateway use real-time scheduling
    more:     additional Compose files
    """
    files = [FILE]
    if realtime:
        files.append(REALTIME)
    files += more
    options = ["--env-file", os.devnull, "--profile", "harness"]
    await run(files, [*options, "-p", project, "create", "--no-build"], env)


async def add_clients(project: str) -> None:
    """Create the clients' container in an existing project, with the user's .env, without starting it."""
    options = ["--profile", "harness", "-p", project]
    # The same files in the same order as for `make sim-up` (compose/settings.py).
    for env_file in (FILE.with_name(".env"), FILE.parents[1] / ".env"):
        if env_file.is_file():
            options += ["--env-file", str(env_file)]
    await run([FILE], [*options, "create", "--no-build", "--no-recreate", CLIENTS], {})
