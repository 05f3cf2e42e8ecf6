"""Starts a worker's container. Every setting but ORCHESTRATOR_ADDR has a default here, so the image also runs alone."""

from __future__ import annotations

import os
import socket
import sys
from collections.abc import Mapping


def with_defaults(env: Mapping[str, str], hostname: str) -> dict[str, str]:
    """Return the environment, with a default for each of the worker's settings that is missing or empty.

    The worker itself has no such defaults, because outside a container it must not listen on all addresses unasked.
    """
    listen_address = env.get("LISTEN_ADDR") or "0.0.0.0:50052"
    port = listen_address.rpartition(":")[2]
    defaults = {
        "WORKER_ID": hostname,
        "CLUSTER_ID": "sim",
        "CLOUD": "local",
        "LISTEN_ADDR": listen_address,
        "HTTP_ADDR": "0.0.0.0:8080",
        "ADVERTISE_ADDR": f"{hostname}:{port}",
    }
    missing = {name: value for name, value in defaults.items() if not env.get(name)}
    return {**env, **missing}


def main() -> None:
    command = [sys.executable, "-m", "crosswind.system.orchestrator.worker"]
    os.execve(sys.executable, command, with_defaults(os.environ, socket.gethostname()))


if __name__ == "__main__":
    main()
