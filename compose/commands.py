"""The commands behind `make build` and `make sim-…`: python -m compose.commands COMMAND."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from compose import images, startup, store
from compose.engine import (
    IN_PROJECT,
    ONE_BY_ONE,
    PROJECT,
    ROOT,
    WITHOUT_DOCKER,
    Trouble,
    docker,
    realtime_allowed,
    require_engine,
)
from compose.round_trip import measure
from compose.settings import env_files, settings

FILES = ("docker-compose.yml", "docker-compose.realtime.yml")
# {variable that changes a published port: (default, the service behind it)}
PORTS = {
    "MINIO_PORT": (9000, "object store (S3)"),
    "MINIO_CONSOLE_PORT": (9001, "object store's console"),
    "CP_AWS_PORT": (8081, "cp-aws-1"),
    "CP_GCP_PORT": (8082, "cp-gcp-1"),
    "CP_AZURE_PORT": (8083, "cp-azure-1"),
    "CP_AWS_GRPC_PORT": (8051, "cp-aws-1 (gRPC)"),
    "CP_GCP_GRPC_PORT": (8052, "cp-gcp-1 (gRPC)"),
    "CP_AZURE_GRPC_PORT": (8053, "cp-azure-1 (gRPC)"),
}


def up() -> None:
    """Start the cluster, and print its addresses. Build the images first if they are stale."""
    require_engine()
    _require_tun()
    if images.stale():
        images.build()
    ports = chosen_ports(settings())
    _remove_earlier_release()
    # If the cluster is running already, its own containers hold the ports, and that is no conflict.
    if not _is_up():
        require_free(ports)

    started_s = time.monotonic()
    command = _command(realtime_allowed(images.NAMES["gateway"]))
    startup.start([*command, "up", "--detach", "--wait", "--no-build", "--remove-orphans"])
    print(f"nine containers healthy after {time.monotonic() - started_s:.1f} s")
    print(f"  {'object store':<24}{store.serving(ports['MINIO_PORT'], images.NAMES['minio'])}")
    for variable, (_, service) in PORTS.items():
        scheme = "" if variable.endswith("_GRPC_PORT") else "http://"
        print(f"  {service:<24}{scheme}127.0.0.1:{ports[variable]}")


def down(*options: str) -> None:
    require_engine()
    _remove_earlier_release()
    arguments = ["--profile=harness", "down", "--timeout=5", "--remove-orphans", *options]
    docker(*_command(realtime=False), *arguments, env=ONE_BY_ONE)
    leftovers = docker("ps", "--all", "--quiet", IN_PROJECT) + docker("network", "ls", "--quiet", IN_PROJECT)
    if leftovers:
        raise Trouble(
            "some containers or networks were not removed: see `docker ps -a` and `docker network ls`"
        )
    print(
        "removed everything" if options else "removed all but the volumes; `make sim-reset` removes them too"
    )


def reset() -> None:
    down("--volumes")


def build() -> None:
    require_engine()
    images.build()


def current() -> None:
    """Raise Trouble unless the images were built from these sources."""
    require_engine()
    if stale_images := images.stale():
        raise Trouble(f"{', '.join(stale_images)}: missing, or built from other sources; run `make build`")


def sizes() -> None:
    require_engine()
    images.print_sizes()


def ping() -> None:
    require_engine()
    prefix = settings().get("NAME_PREFIX", "")
    for to in ("worker-gcp-1", "worker-aws-2"):
        print(f"worker-aws-1 -> {to}: {measure(f'{prefix}worker-aws-1', to)}")


def ps() -> None:
    require_engine()
    _show("ps", "--all")


def logs() -> None:
    require_engine()
    _show("logs", "--follow", "--tail=100")


def _command(realtime: bool) -> list[str]:
    files = FILES if realtime else FILES[:1]
    return [
        "compose",
        f"--project-name={PROJECT}",
        *(f"--env-file={path}" for path in env_files()),
        *(f"--file={ROOT / 'compose' / name}" for name in files),
    ]


def _show(*arguments: str) -> None:
    subprocess.run(["docker", *_command(realtime=False), *arguments], check=False)


def _remove_earlier_release() -> None:
    """Remove the containers and networks of a cluster that an earlier release has started. Its volumes stay.

    Those networks have other names than ours but the same subnets, so ours cannot be created beside them.
    """
    networks = docker("network", "ls", "--format={{.Name}}", IN_PROJECT).split()
    earlier_networks = [name for name in networks if name.startswith(f"{PROJECT}_")]
    if not earlier_networks:
        return
    print("removing the containers and networks of an earlier release")
    # One at a time, for the same reason as ONE_BY_ONE.
    for container in docker("ps", "--all", "--quiet", IN_PROJECT).split():
        docker("stop", container)
        docker("rm", container)
    docker("network", "rm", *earlier_networks)


def _is_up() -> bool:
    return docker("ps", "--quiet", IN_PROJECT, "--filter=label=com.docker.compose.service=gateway") != ""


def chosen_ports(variables: Mapping[str, str]) -> dict[str, int]:
    """Return {variable: port}. Raises Trouble for values that are not ports."""
    ports: dict[str, int] = {}
    for variable, (default, _) in PORTS.items():
        text = variables.get(variable, str(default))
        if not (text.isdecimal() and 0 < int(text) < 65536):
            raise Trouble(f"{variable}={text}: expected a port number, such as {default}")
        ports[variable] = int(text)
    return ports


def require_free(ports: Mapping[str, int]) -> None:
    for variable, port in ports.items():
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                raise Trouble(
                    f"port {port} of 127.0.0.1 is in use, and the {PORTS[variable][1]} needs it: end the"
                    f" program that uses it, or choose another port: make sim-up {variable}={port + 10_000}"
                ) from None


def _require_tun() -> None:
    """Raise Trouble if the engine runs on this machine, and the machine has no TUN device."""
    if sys.platform == "linux" and "DOCKER_HOST" not in os.environ and not Path("/dev/net/tun").exists():
        raise Trouble(
            "/dev/net/tun is missing, and the gateway needs it: run `modprobe tun` as root; " + WITHOUT_DOCKER
        )


COMMANDS: dict[str, Callable[[], None]] = {
    command.__name__: command for command in (build, current, up, down, reset, ps, logs, sizes, ping)
}


def main(arguments: list[str]) -> int:
    if len(arguments) != 1 or arguments[0] not in COMMANDS:
        print(f"expected one of {', '.join(COMMANDS)}", file=sys.stderr)
        return 2
    try:
        COMMANDS[arguments[0]]()
    except Trouble as trouble:
        print(trouble, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
