"""Facts about the host of a run: its hardware, load and software."""

from __future__ import annotations

import os
import platform
import subprocess
from functools import cache
from pathlib import Path
from typing import Any

PACKAGES = (
    "crosswind",
    "grpcio",
    "protobuf",
    "aiohttp",
    "prometheus-client",
    "boto3",
    "pytest",
    "pytest-xdist",
)


def host_facts() -> dict[str, Any]:
    """Return a dict that describes this host. Unknown values are None.

    Its keys are cpu {model, count, usable}, load (1, 5, 15 min), memory {total_bytes, available_bytes}, os, python,
    packages {name: version}, and commit {id, dirty}. `dirty` says whether the working tree has uncommitted changes.
    """
    return {
        "cpu": {"model": _cpu_model(), "count": os.cpu_count(), "usable": _usable_cpus()},
        "load": list(os.getloadavg()),
        "memory": {"total_bytes": _memory("MemTotal"), "available_bytes": _memory("MemAvailable")},
        "os": f"{platform.system()} {platform.release()} {platform.machine()}",
        "python": f"{platform.python_implementation()} {platform.python_version()}",
        "packages": {name: _version(name) for name in PACKAGES},
        "commit": commit_facts(Path(__file__).parent),
    }


def commit_facts(where: Path) -> dict[str, Any]:
    """Return the git commit of the package in the directory `where`, as {"id": 40 hex digits, "dirty": bool}.

    Both values are None if git is missing, or if the package is installed rather than part of a working tree.
    """
    is_tracked = _git(where, "ls-files", "--error-unmatch", "__init__.py")
    commit = _git(where, "rev-parse", "HEAD") if is_tracked else None
    status = _git(where, "status", "--porcelain", "--untracked-files=no") if commit else None
    return {"id": commit, "dirty": None if status is None else bool(status)}


def _git(where: Path, *arguments: str) -> str | None:
    try:
        process = subprocess.run(
            ["git", "-C", str(where), *arguments], capture_output=True, text=True, timeout=5, check=True
        )
    except (OSError, subprocess.SubprocessError):
        return None
    return process.stdout.strip()


@cache
def _version(package: str) -> str | None:
    import importlib.metadata  # slow, and every command imports this module

    try:
        return importlib.metadata.version(package)
    except importlib.metadata.PackageNotFoundError:
        return None


def _cpu_model() -> str | None:
    return _proc_field("cpuinfo", "model name") or platform.processor() or None


def _usable_cpus() -> int | None:
    """Return how many processors this process may use; in a container that may be fewer than there are."""
    affinity = getattr(os, "sched_getaffinity", None)
    return len(affinity(0)) if affinity is not None else os.cpu_count()


def _memory(field: str) -> int | None:
    value = _proc_field("meminfo", field)
    return int(value.split()[0]) * 1024 if value else None


def _proc_field(file: str, field: str) -> str | None:
    try:
        lines = Path("/proc", file).read_text().splitlines()
    except OSError:
        return None
    return next((line.partition(":")[2].strip() for line in lines if line.startswith(field)), None)
