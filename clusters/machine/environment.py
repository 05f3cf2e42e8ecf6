"""The environment variables that nodes inherit."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

WEB_PROXIES = ("http_proxy", "https_proxy", "grpc_proxy", "all_proxy")
# Variables that processes of a local cluster must not inherit: web proxies, and accounts of real clouds.
_NOT_OURS = (*WEB_PROXIES, "aws_")


def inherited_environment() -> Mapping[str, str]:
    """Return this process' environment for nodes, without proxy and AWS settings, and with unbuffered Python output."""
    environment = {key: value for key, value in os.environ.items() if not key.lower().startswith(_NOT_OURS)}
    if directory := environment.get("TLS_DIR"):  # the nodes have working directories of their own
        environment["TLS_DIR"] = str(Path(directory).absolute())
    return {**environment, "PYTHONUNBUFFERED": "1"}
