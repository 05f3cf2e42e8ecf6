"""What several tests of systems need."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from crosswind.clusters.netns.hosts import probe
from tests.required import lacking

IMAGE = "crosswind-test/etcd"
DOCKERFILE = 'FROM scratch\nCOPY . /\nENV PATH=/usr/bin\nENTRYPOINT ["etcd"]\n'


@pytest.fixture(scope="session")
def etcd_image(tmp_path_factory: pytest.TempPathFactory) -> None:
    """An image of this machine's etcd, with nothing else in it: no shell, no iptables."""
    if (
        subprocess.run(["docker", "image", "inspect", IMAGE], capture_output=True, check=False).returncode
        == 0
    ):
        return
    etcd = shutil.which("etcd")
    if etcd is None:
        lacking("etcd", "etcd", "etcd is not installed")
    files = tmp_path_factory.mktemp("image")
    listed = subprocess.run(["ldd", etcd], capture_output=True, text=True, check=False).stdout.split()
    for file in [etcd, *(word for word in listed if word.startswith("/"))]:
        copy = files / ("usr/bin/etcd" if file == etcd else file[1:])
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, copy)
    (files / "Dockerfile").write_text(DOCKERFILE)
    subprocess.run(["docker", "build", "--quiet", f"--tag={IMAGE}", files], check=True)


@pytest.fixture(scope="session")
def hosts() -> None:
    if why := probe.refusal():
        lacking("hosts", "hosts", why)


@pytest.fixture
def go(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    if not shutil.which("go"):
        lacking("go", "Go", "go is not on the PATH")
