"""Runs `docker compose`."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from crosswind._log import log_command, waiting_for
from crosswind.clusters.errors import ClusterError

# Creating containers usually takes some seconds.
ANSWERS_WITHIN_S = 120.0


def command(files: Sequence[Path], arguments: Sequence[str]) -> list[str]:
    """Return the `docker compose` command line for these files. Raises ClusterError if `docker` is not installed."""
    if shutil.which("docker") is None:
        raise ClusterError("the `docker` command is missing: install Docker with Compose v2")
    argv = ["docker", "compose"]
    for file in files:
        argv += ["-f", str(file)]
    return [*argv, *arguments]


async def run(
    files: Sequence[Path],
    arguments: Sequence[str],
    env: Mapping[str, str],
    within_s: float | None = None,
    keep_fds: Sequence[int] = (),
) -> None:
    """Run `docker compose`, with `env` added to the environment. Raises ClusterError if it fails or takes too long.

    within_s: the timeout; by default ANSWERS_WITHIN_S
    keep_fds: descriptors that the command inherits
    """
    within_s = within_s or ANSWERS_WITHIN_S
    log_command("compose", command(files, arguments))
    process = await asyncio.create_subprocess_exec(
        *command(files, arguments),
        env={**os.environ, **env},
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.DEVNULL,
        stderr=asyncio.subprocess.PIPE,
        pass_fds=keep_fds,
    )
    try:
        async with asyncio.timeout(within_s):
            with waiting_for(f"docker compose {' '.join(arguments)}"):
                _, errors = await process.communicate()
    except TimeoutError:
        raise ClusterError(
            f"`docker compose {' '.join(arguments)}` did not end within {within_s:g} s; if"
            " `docker info` does not answer, restart the engine"
        ) from None
    finally:
        if process.returncode is None:  # Otherwise it would go on creating what the caller now removes.
            process.kill()
            await process.wait()
    if process.returncode != 0:
        raise ClusterError(f"`docker compose {' '.join(arguments)}` failed: {reason(errors)}")


async def execute(
    container: str, argv: Sequence[str], stdin: bytes, timeout_s: float
) -> subprocess.CompletedProcess[bytes]:
    """Run a command in a container. Raises subprocess.TimeoutExpired."""
    exec_argv = ["docker", "exec", "-i", container, *argv]
    return await asyncio.to_thread(
        subprocess.run, exec_argv, input=stdin, capture_output=True, timeout=timeout_s, check=False
    )


def reason(errors: bytes) -> str:
    """Return the line in which a command says why it failed."""
    lines = errors.decode("utf-8", "replace").strip().splitlines()
    return lines[-1] if lines else "it gave no reason"
