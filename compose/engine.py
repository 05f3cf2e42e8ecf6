"""Runs docker commands for this package."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

ROOT = Path(__file__).parent.parent
# The Compose project of `make sim-up`.
PROJECT = "crosswind"
IN_PROJECT = f"--filter=label=com.docker.compose.project={PROJECT}"
WITHOUT_DOCKER = "`make nemesis` runs everything but this without Docker"
DEFAULT_SOCKET = "unix:///var/run/docker.sock"
REALTIME_US = 400_000
# Timeout of quick requests. A deadlocked engine still answers `docker version`, but nothing else.
ANSWERS_WITHIN_S = 30.0
# Docker 20.10 can deadlock if several containers leave their networks at once (clusters/container/leftovers.py).
ONE_BY_ONE = {"COMPOSE_PARALLEL_LIMIT": "1"}


class Trouble(Exception):
    """An error in one line: what was wrong, and what to do."""


def docker(
    *arguments: str, env: dict[str, str] | None = None, timeout_s: float | None = None, check: bool = True
) -> str:
    """Run a docker command; return its output without the last newline. With `check`, a failure raises Trouble."""
    result = _run(arguments, env, timeout_s)
    if check and result.returncode != 0:
        raise Trouble(f"docker {arguments[0]} failed: {last_line(result.stderr or result.stdout)}")
    return result.stdout.strip()


def succeeds(*arguments: str, timeout_s: float | None = None) -> bool:
    return _run(arguments, None, timeout_s).returncode == 0


def _run(
    arguments: tuple[str, ...], env: dict[str, str] | None, timeout_s: float | None
) -> subprocess.CompletedProcess[str]:
    """Run `docker` with these arguments. A timeout is returned as a failure. Raises Trouble if docker is missing."""
    try:
        return subprocess.run(
            ["docker", *arguments],
            cwd=ROOT,
            env={**os.environ, **(env or {})},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s,
            check=False,
        )
    except FileNotFoundError:
        raise Trouble(
            f"the command docker is missing: run `make engine` (Debian), or install Docker; {WITHOUT_DOCKER}"
        ) from None
    except subprocess.TimeoutExpired:
        return subprocess.CompletedProcess(arguments, 1, "", f"no answer within {timeout_s:g} s")


def last_line(text: str) -> str:
    lines = [line.strip() for line in text.splitlines() if line.strip()]
    return lines[-1] if lines else "it gave no reason"


def require_engine() -> None:
    """Raise Trouble if no engine answers, or Docker Compose is missing."""
    result = _run(("info", "--format", "{{.ServerVersion}}"), None, ANSWERS_WITHIN_S)
    if result.returncode != 0:
        socket = os.environ.get("DOCKER_HOST", DEFAULT_SOCKET)
        raise Trouble(
            f"no Docker engine answers at {socket}: {last_line(result.stderr)}; "
            f"start one (on Debian, as root: make engine); {WITHOUT_DOCKER}"
        )
    if not succeeds("compose", "version"):
        raise Trouble(
            "Docker Compose v2 is missing: run `make engine` (Debian), or install the compose plugin"
        )


def realtime_allowed(image: str) -> bool:
    """Return whether containers may use real-time scheduling, which cgroup v1 and the daemon must allow."""
    if docker("info", "--format", "{{.CgroupVersion}}", timeout_s=ANSWERS_WITHIN_S) != "1":
        return False
    share = f"--cpu-rt-runtime={REALTIME_US}"
    trial = docker("create", "--network=none", share, image, "true", timeout_s=ANSWERS_WITHIN_S)
    try:
        return succeeds("start", trial, timeout_s=ANSWERS_WITHIN_S)
    finally:
        docker("rm", "--force", trial, timeout_s=ANSWERS_WITHIN_S)


def image_label(name: str, label: str) -> str:
    """Return a label of an image, or "" if the image or the label does not exist."""
    result = _run(
        ("image", "inspect", "--format", f'{{{{index .Config.Labels "{label}"}}}}', name), None, None
    )
    return result.stdout.strip() if result.returncode == 0 else ""


def image_exists(name: str) -> bool:
    return succeeds("image", "inspect", name)
