"""Reads what a user has set for the cluster of `make sim-up`: in the environment, in .env, or in compose/.env.

compose/settings.py reads the same for `make sim-up` itself, but the installed package does not have that module.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from pathlib import Path

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import compose

ENVIRONMENT = "the environment"
COMMAND = "CP_COMMAND"
# Each group is {a variable of compose/.env.example: its default}.
ROUND_TRIPS = {"CROSS_CLOUD_LATENCY_MS": "50", "AZURE_LATENCY_MS": "", "GCP_AZURE_LATENCY_MS": ""}
OF_PROCESSES = {
    "RAFT_HEARTBEAT_MS": "150",
    "RAFT_ELECTION_TIMEOUT_MS": "300-600",
    "RAFT_MAX_BATCH": "64",
    "RAFT_SNAPSHOT_ENTRIES": "50000",
    "JOB_PLACEMENT": "any",
    "HEARTBEAT_INTERVAL_S": "5",
    "WORKER_OFFLINE_AFTER_S": "15",
}
SEEDS = {"RAFT_SEED": "", "WORKER_SEED": "", "GATEWAY_SEED": ""}
OF_CONTAINERS = {
    "GATEWAY_BACKEND": "auto",
    "GATEWAY_CPUS": "1.0",
    "GATEWAY_MEMORY": "256m",
    "CONTROL_PLANE_CPUS": "1.0",
    "CONTROL_PLANE_MEMORY": "256m",
    "WORKER_CPUS": "1.0",
    "WORKER_MEMORY": "256m",
    "MINIO_CPUS": "1.0",
    "MINIO_MEMORY": "1g",
    "CLIENTS_CPUS": "1.0",
    "CLIENTS_MEMORY": "512m",
}
# The variables that can change a run's result. The others give names, ports, keys and images, or say what is logged.
DEFAULTS = {
    COMMAND: "python -m crosswind.system.orchestrator.control_plane",
    "JITTER_MS": "0",
    **ROUND_TRIPS,
    **OF_PROCESSES,
    **SEEDS,
    **OF_CONTAINERS,
}
_ASSIGNMENT = re.compile(
    r"""\s*(?:export\s+)?(?P<name>\w+)\s*[=:]\s*(?P<quote>["']?)(?P<value>.*?)(?P=quote)(?:\s+#.*)?\s*"""
)


@dataclass(frozen=True, slots=True)
class Setting:
    """A variable that a user has set. source: ENVIRONMENT, or the path of its file"""

    name: str
    value: str
    source: str

    def __str__(self) -> str:
        return f"{self.name}={self.value!r} in {self.source}"


def changed_settings() -> dict[str, Setting]:
    """Return those of DEFAULTS that have another value. An empty one means the default. Raises ClusterError."""
    root = compose.FILE.parents[1] if compose.FILE.exists() else Path.cwd()
    sources = {os.path.relpath(file): _read(file) for file in (root / "compose" / ".env", root / ".env")}
    sources[ENVIRONMENT] = dict(os.environ)

    # A later source overrides an earlier one.
    settings = {
        name: Setting(name, variables[name].strip(), source)
        for source, variables in sources.items()
        for name in DEFAULTS
        if name in variables
    }
    return {name: setting for name, setting in settings.items() if setting.value not in ("", DEFAULTS[name])}


def _read(file: Path) -> dict[str, str]:
    if not file.is_file():  # A virtual environment may be named .env too.
        return {}
    try:
        lines = file.read_text("utf-8-sig", "replace").splitlines()
    except OSError as error:
        raise ClusterError(f"cannot read the settings in {file}: {error.strerror}") from None
    return {match["name"]: match["value"] for match in map(_ASSIGNMENT.fullmatch, lines) if match}
