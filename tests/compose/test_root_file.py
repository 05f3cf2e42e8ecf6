"""`docker compose` at the root of a clone and `make sim-up` describe the same cluster, from the same settings."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys

import pytest

from compose import images
from compose.engine import ROOT

pytestmark = pytest.mark.docker(images=False)

# Prints the configuration that `make sim-up` starts.
SIM_UP = "from compose import commands; commands._show('config', '--format=json')"


@pytest.fixture
def clone(tmp_path):
    shutil.copytree(ROOT / "compose", tmp_path / "compose", ignore=shutil.ignore_patterns(".env"))
    shutil.copy(ROOT / "compose.yaml", tmp_path)
    return tmp_path


def output(clone, *command: str) -> str:
    env = {name: value for name, value in os.environ.items() if name in ("PATH", "HOME", "DOCKER_CONFIG")}
    return subprocess.run(command, cwd=clone, env=env, stdout=subprocess.PIPE, text=True, check=True).stdout


def configuration(clone) -> dict:
    return json.loads(output(clone, "docker", "compose", "config", "--format=json"))


def test_nine_containers_on_the_named_networks_with_the_volumes_of_earlier_releases(clone) -> None:
    project = configuration(clone)
    assert len(project["services"]) == 9
    networks = sorted(network["name"] for network in project["networks"].values())
    assert networks == ["gateway-edge", "net-aws", "net-azure", "net-gcp"]
    for volume in ("minio", "cp-aws-1", "cp-gcp-1", "cp-azure-1", "certificates-control-plane"):
        assert project["volumes"][volume]["name"] == f"crosswind_{volume}"


def test_each_image_is_built_once(clone) -> None:
    services = configuration(clone)["services"].values()
    built = [(service["image"], service["build"]["target"]) for service in services if "build" in service]
    assert sorted(built) == sorted((name, role) for role, name in images.NAMES.items() if role != "clients")


def test_a_worker_waits_only_for_the_node_of_its_cloud(clone) -> None:
    services = configuration(clone)["services"]
    for worker in ("worker-aws-1", "worker-aws-2", "worker-gcp-1", "worker-azure-1"):
        cloud = services[worker]["environment"]["CLOUD"]
        conditions = {name: wait["condition"] for name, wait in services[worker]["depends_on"].items()}
        assert conditions == {f"cp-{cloud}-1": "service_healthy"}


def test_both_env_files_are_read_and_the_root_s_wins(clone) -> None:
    (clone / "compose" / ".env").write_text("CROSS_CLOUD_LATENCY_MS=70\nAZURE_LATENCY_MS=90\n")
    (clone / ".env").write_text("CROSS_CLOUD_LATENCY_MS=80\n")
    services = configuration(clone)["services"]
    assert services["gateway"]["environment"]["CROSS_CLOUD_LATENCY_MS"] == "80"
    assert services["gateway"]["environment"]["AZURE_LATENCY_MS"] == "90"
    assert json.loads(output(clone, sys.executable, "-c", SIM_UP))["services"] == services

    print_settings = "import json, compose.settings as s; print(json.dumps(s.settings()))"
    settings = json.loads(output(clone, sys.executable, "-c", print_settings))
    assert (settings["CROSS_CLOUD_LATENCY_MS"], settings["AZURE_LATENCY_MS"]) == ("80", "90")
