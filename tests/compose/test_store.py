"""Where MinIO comes from, and which server opens a volume."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import pytest

from compose import images, store
from compose.engine import ROOT, Trouble, docker, require_engine, succeeds
from tests.compose.compose_lab import signing
from tests.pretended import pretend
from tests.required import lacking

pytestmark = pytest.mark.slow

# A conda client that creates the prefix after -p, with a MinIO that prints how it was installed.
CREATES = """
export PATH=/usr/bin:/bin
mkdir -p "$5/bin"
echo "$CONDA_SUBDIR $6 $7 $8 $9" >"$5/bin/minio"
"""


def install(tmp_path: Path, *options: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, str(ROOT / "scripts/install_minio.py"), *options, str(tmp_path / "into")]
    return subprocess.run(command, env={"PATH": str(tmp_path)}, capture_output=True, text=True, check=False)


@pytest.mark.parametrize("client", ["micromamba", "mamba", "conda"])
def test_any_client_installs_the_program_alone_from_conda_forge_alone(client: str, tmp_path: Path) -> None:
    pretend(tmp_path, client, CREATES)
    assert install(tmp_path, "--platform=linux-aarch64").returncode == 0
    (program,) = (tmp_path / "into").iterdir()
    assert program.name == "minio"
    assert program.read_text() == "linux-aarch64 --override-channels -c conda-forge minio-server>=2025\n"


@pytest.mark.parametrize(
    ("script", "timeout_s", "said"),
    [
        (None, 60, "needs one of micromamba, mamba, conda on the PATH"),
        (f"{CREATES}echo a; echo no network >&2; exit 1", 60, "from conda-forge: no network"),
        ("exec /bin/sleep 1000", 0.1, "within 0.1 s"),
        ("exit 0", 60, "MinIO cannot be installed"),
    ],
)
def test_a_failed_installation_leaves_one_line_and_no_file(
    script: str | None, timeout_s: float, said: str, tmp_path: Path
) -> None:
    if script is not None:
        pretend(tmp_path, "conda", script)
    done = install(tmp_path, f"--timeout={timeout_s}")
    (line,) = done.stderr.splitlines()
    assert done.returncode == 1
    assert said in line
    assert list(tmp_path.glob("into/*")) == []


@pytest.mark.parametrize(
    ("asked", "pulls", "old_volume", "has_minio", "image", "said"),
    [
        (None, True, False, True, images.DEFAULT_STORE, images.DEFAULT_STORE),
        (None, False, False, True, "both", "MinIO X"),
        (None, True, True, True, "both", "MinIO X"),
        (None, False, False, False, images.WITHOUT_MINIO, "cannot be pulled, and no conda"),
        ("seaweedfs", True, False, True, images.WITHOUT_MINIO, "SeaweedFS, as MINIO_IMAGE asks"),
        ("a/fork", True, False, True, "a/fork", "a/fork"),
    ],
)
def test_the_build_takes_the_first_server_that_it_can_have_and_names_it(
    asked, pulls, old_volume, has_minio, image, said, monkeypatch, capsys
) -> None:
    def add_minio(base: str) -> tuple[str, str]:
        if not has_minio:
            raise Trouble("no conda")
        return "both", "MinIO X"

    # {an image's name: the image from which it was built, or of which it is a tag}
    origins = {}

    def build_stage(stage, name, base, minio_image=None) -> None:
        origins[name] = minio_image if stage == "minio" else base

    monkeypatch.setattr(images, "docker", lambda _tag, source, name: origins.update({name: source}))
    monkeypatch.setattr(images, "_is_available_or_pulled", lambda _: pulls)
    monkeypatch.setattr(images, "_build_stage", build_stage)
    monkeypatch.setattr(store, "volume_has_seaweedfs", lambda _: old_volume)
    monkeypatch.setattr(store, "add_minio", add_minio)
    images._provide_store({"MINIO_IMAGE": asked} if asked else {}, "base")
    assert origins["crosswind/minio"] == image
    (line,) = capsys.readouterr().out.splitlines()
    assert line.endswith(said)


@pytest.fixture(scope="module")
def both() -> str:
    """The image with both servers, also where MinIO's own can be pulled."""
    try:
        require_engine()
    except Trouble as trouble:
        lacking("docker", "Docker", trouble)
    images._build_stage("seaweedfs", images.WITHOUT_MINIO, images._base_image(images.settings()))
    try:
        return store.add_minio(images.WITHOUT_MINIO)[0]
    except Trouble as trouble:
        lacking("minio", "MinIO", trouble)


@pytest.fixture
def volume(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    monkeypatch.setattr(store, "VOLUME", f"crosswind-test-{uuid4().hex}")
    yield store.VOLUME
    docker("volume", "rm", "--force", store.VOLUME)


def options(image: str, volume: str) -> list[str]:
    variables = ("ROOT_USER=crosswind", "ROOT_PASSWORD=crosswind-secret", "UPDATE=off")
    command = ["server", "/data", "--console-address", ":9001"]
    return [f"--volume={volume}:/data", *(f"--env=MINIO_{it}" for it in variables), image, *command]


@contextlib.contextmanager
def serving(image: str, volume: str) -> Iterator[int]:
    """Run the image on the volume, and yield its port."""
    name = docker("run", "--detach", "--publish=127.0.0.1::9000", *options(image, volume))
    try:
        deadline_s = time.monotonic() + 90
        while not succeeds("exec", name, "store-ready"):
            assert time.monotonic() < deadline_s, docker("logs", name)
            time.sleep(0.2)
        yield int(docker("port", name, "9000").rpartition(":")[2])
    finally:
        docker("rm", "--force", name)


@pytest.mark.docker
def test_a_volume_of_seaweedfs_opens_with_its_objects_beside_minio(both: str, volume: str) -> None:
    body = os.urandom(300_000)
    assert not store.volume_has_seaweedfs(both)
    with serving(images.WITHOUT_MINIO, volume) as port:
        client = signing(f"http://127.0.0.1:{port}")
        assert [bucket["Name"] for bucket in client.list_buckets()["Buckets"]] == ["pipeline-data"]
        client.create_bucket(Bucket="old")
        client.put_object(Bucket="old", Key="k", Body=body)
        assert store.serving(port, images.WITHOUT_MINIO).startswith("SeaweedFS, since the image has no MinIO")
    assert store.volume_has_seaweedfs(both)
    with serving(both, volume) as port:
        assert signing(f"http://127.0.0.1:{port}").get_object(Bucket="old", Key="k")["Body"].read() == body
        assert store.serving(port, both).startswith("SeaweedFS, since the volume has its data")


@pytest.mark.docker
def test_a_volume_of_minio_is_refused_by_an_image_without_it(both: str, volume: str) -> None:
    with serving(both, volume) as port:
        assert store.serving(port, both).startswith("MinIO RELEASE.")
        buckets = signing(f"http://127.0.0.1:{port}").list_buckets()["Buckets"]
        assert [bucket["Name"] for bucket in buckets] == ["pipeline-data"]
    assert not store.volume_has_seaweedfs(both)
    with pytest.raises(Trouble, match=r"has data of MinIO.*make sim-reset"):
        docker("run", "--rm", *options(images.WITHOUT_MINIO, volume), timeout_s=60)


@pytest.mark.docker
def test_a_minio_that_does_not_run_in_the_image_is_passed_over(
    both: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pretend(tmp_path, "minio", "exec /of/this/machine/minio")
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    _, server = store.add_minio(images.WITHOUT_MINIO)
    assert server.startswith("MinIO RELEASE.")
    assert str(tmp_path) not in server
