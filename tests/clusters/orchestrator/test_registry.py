"""Every pytest session with Crosswind imports the clusters, also where one of them cannot run."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import compose
from crosswind.clusters.orchestrator.docker import DockerCluster

SLOW = {"aiohttp", "boto3", "docker", "matplotlib", "numba", "numpy", "requests"}


@pytest.mark.slow
def test_importing_the_clusters_imports_no_slow_package() -> None:
    code = "import sys; import crosswind.clusters.orchestrator.registry; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout
    assert SLOW & set(loaded.split()) == set()


def test_an_installed_package_says_that_the_docker_cluster_needs_a_checkout(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(compose, "FILE", tmp_path / "docker-compose.yml")
    with pytest.raises(ClusterError, match=r"run this from a checkout of Crosswind$"):
        DockerCluster.check()
