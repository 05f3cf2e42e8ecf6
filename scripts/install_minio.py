"""Puts the program `minio` into a directory, from conda-forge's package minio-server.

Needs micromamba, mamba or conda on the PATH. If it fails, it prints one line and exits with 1.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

CLIENTS = ("micromamba", "mamba", "conda")
# Older releases lack conditional puts.
PACKAGE = "minio-server>=2025"


class Unavailable(Exception):
    """Why MinIO cannot be installed, in one line."""


def install(directory: Path, platform: str | None, timeout_s: float) -> None:
    """Install directory/minio, whole or not at all. Raises Unavailable."""
    client = next(filter(shutil.which, CLIENTS), None)
    if client is None:
        raise Unavailable(f"MinIO from conda-forge needs one of {', '.join(CLIENTS)} on the PATH")
    directory.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix=".minio-", dir=directory.absolute()) as scratch:
        prefix = Path(scratch, "env")
        _create(client, prefix, platform, timeout_s)
        # A copy, since the file may be a link into the client's cache.
        Path(shutil.copy(prefix / "bin" / "minio", scratch)).replace(directory / "minio")


def _create(client: str, prefix: Path, platform: str | None, timeout_s: float) -> None:
    """Create a conda environment with MinIO at `prefix`, using the program `client`. Raises Unavailable."""
    env = {**os.environ, "CONDA_REGISTER_ENVS": "false"}
    if platform is not None:
        env["CONDA_SUBDIR"] = platform
    command = [client, "create", "-y", "-q", "-p", str(prefix), "--override-channels", "-c", "conda-forge"]
    try:
        result = subprocess.run(
            [*command, PACKAGE],
            env=env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout_s,
            check=False,
        )
    except subprocess.TimeoutExpired:
        raise Unavailable(f"{client} did not get MinIO from conda-forge within {timeout_s:g} s") from None
    if result.returncode != 0:
        output_lines = (result.stdout + result.stderr).strip().splitlines() or ["it gave no reason"]
        raise Unavailable(f"{client} cannot get MinIO from conda-forge: {output_lines[-1].strip()}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--platform", help="as conda names it, such as linux-64; default: this machine's")
    parser.add_argument("--timeout", type=float, default=300, metavar="SECONDS")
    options = parser.parse_args()
    try:
        install(options.directory, options.platform, options.timeout)
    except Unavailable as error:
        sys.exit(str(error))
    except OSError as error:
        sys.exit(f"MinIO cannot be installed: {error}")


if __name__ == "__main__":
    main()
