"""Builds the images (`make build`) from a base image that is available on this machine."""

from __future__ import annotations

import gzip
import hashlib
import subprocess
import sys
import time
from collections.abc import Mapping

from compose import store
from compose.engine import ROOT, Trouble, docker, image_exists, image_label, last_line
from compose.settings import settings

ROLES = ("gateway", "control-plane", "worker", "clients")
NAMES = {role: f"crosswind/{role}" for role in (*ROLES, "minio")}
WITHOUT_MINIO = "crosswind/seaweedfs"
DEFAULT_BASE = "debian:bookworm-slim"
DEFAULT_STORE = "quay.io/minio/minio:RELEASE.2025-09-07T16-13-09Z"
PULL_TIMEOUT_S = 300
SOURCES_LABEL = "crosswind.sources"
SOURCES = (".py", ".sh", ".html")


def build() -> None:
    """Build all images. Raises Trouble."""
    variables = settings()
    base = _base_image(variables)
    for role in ROLES:
        _build_stage(role, NAMES[role], base)
    _provide_store(variables, base)


def stale() -> list[str]:
    """Return the images that are missing, or were built from other sources."""
    digest = _sources_digest()
    built_from = {role: image_label(NAMES[role], SOURCES_LABEL) for role in ROLES}
    stale_images = [NAMES[role] for role in ROLES if built_from[role] != digest]
    return stale_images if image_exists(NAMES["minio"]) else [*stale_images, NAMES["minio"]]


def _sources_digest() -> str:
    """Return a digest of all sources of the images, without the base image."""
    digest = hashlib.sha256()
    paths = [ROOT / "constraints.txt", *sorted((ROOT / "compose" / "node").glob("*.txt"))]
    for package in ("compose", "system", "clusters"):
        paths += sorted(path for path in (ROOT / package).rglob("*") if path.suffix in SOURCES)
    paths += [ROOT / "crosswind" / "_log.py", ROOT / "crosswind" / "_polling.py"]
    for path in [*paths, ROOT / "compose" / "Dockerfile"]:
        digest.update(f"{path.relative_to(ROOT)}\0{path.stat().st_size}\0".encode())
        digest.update(path.read_bytes())
    return digest.hexdigest()


def _base_image(variables: Mapping[str, str]) -> str:
    base = variables.get("BASE_IMAGE")
    if base is None and _is_available_or_pulled(DEFAULT_BASE):
        base = DEFAULT_BASE
    if base is None:
        print(f"{DEFAULT_BASE} cannot be pulled: building a base image here")
        result = subprocess.run(
            ["sh", str(ROOT / "scripts" / "base-image.sh")], stdout=subprocess.PIPE, text=True, check=False
        )
        if result.returncode != 0:
            raise Trouble("no base image is available; name one that can be pulled: make build BASE_IMAGE=…")
        base = result.stdout.strip()
    return base


def _is_available_or_pulled(image: str) -> bool:
    """Pull the image unless it exists locally. Return whether it is available now."""
    if image_exists(image):
        return True
    try:
        docker("pull", "--quiet", image, timeout_s=PULL_TIMEOUT_S)
    except Trouble:
        return False
    return True


def _build_stage(stage: str, name: str, base: str, minio_image: str = DEFAULT_STORE) -> None:
    started_s = time.monotonic()
    arguments = ["build", "--file=compose/Dockerfile", f"--build-arg=BASE_IMAGE={base}", f"--target={stage}"]
    arguments.append(f"--build-arg=MINIO_IMAGE={minio_image}")
    arguments.append(f"--label={SOURCES_LABEL}={_sources_digest()}")
    result = subprocess.run(
        ["docker", *arguments, f"--tag={name}", "."], cwd=ROOT, capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        sys.stderr.write(result.stdout + result.stderr)
        raise Trouble(f"cannot build the image {name}, see above: {last_line(result.stderr)}")
    print(f"{name} built in {time.monotonic() - started_s:.1f} s")


def _provide_store(variables: Mapping[str, str], base: str) -> None:
    """Pull or build the object store's image, and print which server it contains.

    The image gets the same tag whether it was pulled or built. MINIO_IMAGE names the image to pull. Its special value
    "seaweedfs" asks for an image that is built here, with only the server SeaweedFS.
    """
    requested = variables.get("MINIO_IMAGE", DEFAULT_STORE)
    name = NAMES["minio"]
    # MinIO cannot read the files of SeaweedFS. So if the volume has such files, MinIO's official image would show no
    # objects. In that case the image is built below, with both servers in it.
    needs_both = requested == DEFAULT_STORE and store.volume_has_seaweedfs(NAMES["gateway"])
    if requested != "seaweedfs" and not needs_both and _is_available_or_pulled(requested):
        _build_stage("minio", name, base, requested)
        print(f"{name} is {requested}")
        return
    if requested not in ("seaweedfs", DEFAULT_STORE):
        raise Trouble(
            f"MINIO_IMAGE={requested} cannot be pulled; unset MINIO_IMAGE to build without a registry"
        )

    # Build an image with SeaweedFS, and add MinIO to it if that is wanted and possible.
    _build_stage("seaweedfs", WITHOUT_MINIO, base)
    image = WITHOUT_MINIO
    server = "SeaweedFS, as MINIO_IMAGE asks"
    if requested != "seaweedfs":
        try:
            image, server = store.add_minio(WITHOUT_MINIO)
        except Trouble as trouble:
            problem = "cannot open the volume's data" if needs_both else "cannot be pulled"
            server = f"SeaweedFS, since MinIO's image {problem}, and {trouble}"
    docker("tag", image, name)
    print(f"{name} is {server}")


def print_sizes() -> None:
    """Print the compressed sizes, base image included. Raises Trouble."""
    for name in NAMES.values():
        if not image_exists(name):
            raise Trouble(f"the image {name} is missing: run `make build`")
        print(f"{name:<24}{_compressed_bytes(name) / 1e6:6.1f} MB compressed")


def _compressed_bytes(name: str) -> int:
    with subprocess.Popen(["docker", "save", name], stdout=subprocess.PIPE) as saving:
        assert saving.stdout is not None
        counter = _Counter()
        with gzip.GzipFile(fileobj=counter, mode="wb", compresslevel=6) as packed:
            while chunk := saving.stdout.read(1 << 20):
                packed.write(chunk)
    if saving.returncode != 0:
        raise Trouble(f"docker save {name} failed")
    return counter.count_bytes


class _Counter:
    """A file that only counts bytes."""

    count_bytes = 0

    def write(self, data: bytes) -> int:
        self.count_bytes += len(data)
        return len(data)

    def flush(self) -> None:
        """Do nothing."""
