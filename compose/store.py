"""Builds a MinIO image without using a registry. Also detects which server runs in the container `minio`."""

from __future__ import annotations

import http.client
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from compose.engine import PROJECT, ROOT, Trouble, docker, last_line, succeeds

VOLUME = f"{PROJECT}_minio"
# Programs from conda-forge are kept here, in a directory for each platform.
CACHE = ROOT / "build" / "minio"
# {an image's architecture: conda's platform}
PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
_RUN_ONCE = ("run", "--rm", "--network=none")


def add_minio(base: str) -> tuple[str, str]:
    """Build an image that adds MinIO to `base`. Return the image's id and a description of the server.

    Raises Trouble if no MinIO program is available that runs in the image.
    """
    reasons: list[str] = []
    for program in _programs(base, reasons):
        image = _build(base, program)
        if version := _version(image):
            return image, f"MinIO {version}, from {program}"
        docker("rmi", "--no-prune", image)
        reasons.append(f"{program} does not run in the image")
    raise Trouble("; ".join(reasons))


def _programs(base: str, reasons: list[str]) -> Iterator[Path]:
    """Yield the MinIO programs to try: first this machine's, then conda-forge's build for the image's architecture.

    If conda-forge's build cannot be installed, append the reason to `reasons`.
    """
    if sys.platform == "linux":
        for local_program in (shutil.which("minio"), shutil.which("minio", path=ROOT / ".venv" / "bin")):
            if local_program is not None:
                yield Path(local_program)
    architecture = docker("image", "inspect", "--format={{.Architecture}}", base)
    platform = PLATFORMS.get(architecture, f"linux-{architecture}")
    program = CACHE / platform / "minio"
    if not program.exists():
        script = ROOT / "scripts" / "install_minio.py"
        command = [sys.executable, str(script), f"--platform={platform}", str(program.parent)]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        if result.returncode != 0:
            reasons.append(last_line(result.stderr))
            return
    yield program


def _build(base: str, program: Path) -> str:
    """Build an image that adds the program to `base`, and return the image's id.

    This build has its own context, so that other builds need not send the 100 MB program to Docker.
    """
    with TemporaryDirectory() as context:
        shutil.copyfile(program, Path(context, "minio"))
        Path(context, "minio").chmod(0o755)
        Path(context, "Dockerfile").write_text(f"FROM {base}\nCOPY minio /usr/local/bin/minio\n")
        return docker("build", "--quiet", context)


def _version(image: str) -> str:
    """Return the release of the image's MinIO, or "" if it has none that runs."""
    try:
        words = docker(*_RUN_ONCE, "--entrypoint=minio", image, "--version").split()
    except Trouble:
        return ""
    match words:
        case [_, "version", release, *_]:
            return release
    return ""


def volume_has_seaweedfs(image: str) -> bool:
    """Return whether the volume of `make sim-up` contains data of SeaweedFS.

    image: any image that has the `test` command
    """
    if not succeeds("volume", "inspect", VOLUME):
        return False
    return succeeds(
        *_RUN_ONCE, f"--volume={VOLUME}:/data:ro", "--entrypoint=test", image, "-e", "/data/filerldb2"
    )


def serving(port: int, image: str) -> str:
    """Return the name of the server that answers on this port of 127.0.0.1. If it is not MinIO, add the reason.

    image: the object store's image
    """
    try:
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)) as connection:
            connection.request("GET", "/")
            server = connection.getresponse().getheader("Server", "unnamed")
    except (OSError, http.client.HTTPException) as error:  # the engine may be on another machine
        return f"unknown, since port {port} of this machine does not answer: {error}"
    minio_version = _version(image)  # It is "" if the image has no MinIO.
    if not server.startswith("SeaweedFS"):
        return f"{server} {minio_version}".strip()
    if minio_version:
        return (
            "SeaweedFS, since the volume has its data; `make sim-reset` removes the data, and then MinIO runs"
        )
    return "SeaweedFS, since the image has no MinIO; `make build` says why"
