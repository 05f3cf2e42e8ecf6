"""The copy with holders, and what the file says about starts. No engine is needed."""

import subprocess
import sys

import pytest

from crosswind.clusters.container import readiness, sidecar
from crosswind.clusters.container.compose_services import Login, Service, Stack
from crosswind.clusters.container.holders import containers_of, with_holders
from crosswind.clusters.errors import ClusterError


def stack(*services, **said):
    """Return a stack of these services, and of workers for the other names."""
    known = {name: Service(name, "worker") for name in said} | {service.name: service for service in services}
    file = {name: {"image": "i", "networks": {"default": None}, **said.get(name, {})} for name in known}
    for it in file.values():
        if "network_mode" in it:
            del it["networks"]
    return Stack({"name": "shop", "services": file, "networks": {"default": {}}}, known)


def test_each_replica_gets_a_holder_with_all_its_names_and_only_one_builds():
    said = {
        "web": {"build": {"context": "."}, "deploy": {"replicas": 2}, "hostname": "h"},
        "job": {"links": ["web:www"]},
    }
    made = with_holders(stack(Service("web", "server", 2), **said), "side")["services"]
    for name in ("web-1", "web-2"):
        holder = made[made[name]["network_mode"].removeprefix("service:")]
        assert (holder["networks"]["default"]["aliases"], holder["hostname"]) == (["web", "www"], "h")
        assert "replicas" not in made[name]["deploy"]
        assert "hostname" not in made[name]
    assert made["web-1"]["network_mode"] != made["web-2"]["network_mode"]
    assert ["build" in made[name] for name in ("web-1", "web-2")] == [True, False]


def test_a_service_on_the_engines_bridge_gets_a_network_of_the_copy():
    made = with_holders(stack(old={"network_mode": "bridge"}), "side")
    holder = made["services"]["crosswind-holder-old"]
    assert "network_mode" not in holder
    assert holder["networks"].keys() <= made["networks"].keys()


def test_only_a_job_that_runs_once_may_share_a_network():
    said = {"db": {}, "side": {"network_mode": "service:db"}}
    made = with_holders(stack(Service("side", "once"), **said), "side")["services"]
    assert made["side"]["network_mode"] == made["db"]["network_mode"]
    with pytest.raises(ClusterError, match=r"^side has `network_mode: service:db`.*second Compose file$"):
        containers_of(stack(**said))


def test_a_replica_with_the_name_of_a_service_is_refused():
    with pytest.raises(ClusterError, match="two services have a container called web-1"):
        containers_of(stack(Service("web", "server", 2), Service("web-1", "worker")))


def test_stores_start_first_unless_they_wait_for_another_service():
    stores = [Service(name, "redis", login=Login("redis", 6379, "", "", "")) for name in ("cache", "queue")]
    made = stack(*stores, queue={"depends_on": {"chown": {}}}, chown={})
    assert [readiness.needs(made, it) for it in ("cache", "chown", "queue")] == [
        set(),
        {"cache"},
        {"cache", "chown"},
    ]


@pytest.mark.parametrize(
    ("said", "after_success", "after_failure"),
    [
        ({}, False, False),
        ({"restart": "unless-stopped"}, True, True),
        ({"restart": "on-failure:3"}, False, True),
        ({"deploy": {"restart_policy": {"delay": "1s"}}}, True, True),
        ({"restart": "always", "deploy": {"restart_policy": {"condition": "none"}}}, False, False),
    ],
)
def test_a_service_restarts_as_under_compose(said, after_success, after_failure):
    assert [readiness.restarts(said, code) for code in (0, 1)] == [after_success, after_failure]


@pytest.mark.parametrize(
    ("said", "command"),
    [
        ({}, ["of-image"]),
        ({"interval": "1s"}, ["of-image"]),
        ({"disable": True}, []),
        ({"test": ["NONE"]}, []),
        ({"test": ["CMD-SHELL", "ready $$USER"]}, ["/bin/sh", "-c", "ready $USER"]),
    ],
)
def test_the_files_healthcheck_replaces_that_of_the_image(said, command):
    image = {"Healthcheck": {"Test": ["CMD", "of-image"]}}
    assert readiness.healthcheck({"healthcheck": said}, image) == command


@pytest.mark.slow
def test_the_supervisors_code_has_all_that_its_parsers_import(tmp_path):
    pytest.importorskip("kafka")
    pytest.importorskip("bson")
    (tmp_path / "code.zip").write_bytes(sidecar.supervisor_code())
    program = f"""
import importlib, pkgutil, sys, zipfile
zipfile.ZipFile("code.zip").extractall("code")
sys.path.insert(0, "code")
import {sidecar.SUPERVISOR}
import crosswind.applications.sandbox.files.keeper
from crosswind.clusters.proxies import exchanges, gate
for it in pkgutil.iter_modules(exchanges.__path__):
    if it.name != "packing":  # which is for the parsers of local roles
        importlib.import_module(f"{{exchanges.__name__}}.{{it.name}}")
assert exchanges.kafka._description("ProduceRequest") and exchanges.mongodb._encode({{"a": 1}})
for parser in exchanges.parser.Parser.__subclasses__():
    assert all(map(exchanges.watcher._is_installed, parser.requires)), parser
"""
    subprocess.run([sys.executable, "-ISc", program], cwd=tmp_path, check=True)
