"""docs/reference/cluster-reference.md lists exactly our commands, routes, services, metrics and variables."""

import argparse
import re
from collections import Counter
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace

from crosswind.harness.cli import cluster
from crosswind.system.orchestrator.control_plane.config import config_from_env
from crosswind.system.orchestrator.control_plane.metrics import Metrics
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.tls import CALLERS
from crosswind.system.orchestrator.worker.config import from_environment
from tests.test_docs import rows

ROOT = Path(__file__).parent.parent
PAGE = (ROOT / "docs/reference/cluster-reference.md").read_text(encoding="utf-8")


def first_words(heading):
    """Return the first word of each row in a section's tables, sorted."""
    return sorted(row[0].strip("`").split()[0] for row in rows(PAGE, heading))


class Environment(dict):
    """An environment that records the variables that are read."""

    def __init__(self, **variables):
        super().__init__(variables)
        self.read = set()

    def get(self, name, default=None):
        self.read.add(name)
        return super().get(name, default)


def test_commands():
    commands = argparse.ArgumentParser().add_subparsers()
    for module in cluster.MODULES:
        module.add_commands(commands)
    assert first_words("Commands") == sorted(["crosswind", *commands.choices])


def test_http_routes():
    source = (ROOT / "system/orchestrator/control_plane/http.py").read_text(encoding="utf-8")
    assert first_words("HTTP routes") == sorted(re.findall(r'router\.add_\w+\("(.*?)"', source))


def test_grpc_services():
    listed = {row[0].strip("`"): row for row in rows(PAGE, "gRPC services")}
    assert {name: tuple(row[3].split(", ")) for name, row in listed.items()} == CALLERS
    for proto in (ROOT / "proto").glob("*.proto"):
        module = import_module(f"crosswind.system.orchestrator.pb.{proto.stem}_pb2")
        for service in module.DESCRIPTOR.services_by_name.values():
            assert listed[service.full_name][1] == ", ".join(f"`{method.name}`" for method in service.methods)


def test_metrics():
    status = SimpleNamespace(term=0, commit_index=0, applied_index=0, role=None)
    node = SimpleNamespace(elections=0)
    metrics = Metrics()
    metrics.watch(SimpleNamespace(status=lambda: status, node=node, machine=StateMachine()))
    served = re.findall(r"^# TYPE (\w+) (\w+)$", metrics.render().decode(), re.MULTILINE)
    # The library adds a gauge with the time at which each histogram was created.
    expected = [(f"`{name}`", kind) for name, kind in served if not name.endswith("_created")]
    assert Counter((row[0], row[1]) for row in rows(PAGE, "Metrics")) == Counter(expected)


def test_variables_of_a_node():
    environment = Environment(
        NODE_ID="a", CLUSTER_ID="c", LISTEN_ADDR="a:1", HTTP_ADDR="a:2", DATA_DIR="/data"
    )
    config_from_env(environment)
    assert first_words("Variables of a node") == sorted(environment.read)


def test_variables_of_a_worker():
    environment = Environment(
        WORKER_ID="w",
        CLUSTER_ID="c",
        CLOUD="aws",
        LISTEN_ADDR="w:1",
        HTTP_ADDR="w:2",
        ORCHESTRATOR_ADDR="a:1",
    )
    from_environment(environment)
    own_variables = [name for name in environment.read if not name.startswith("AWS_")]
    assert first_words("Variables of a worker") == sorted(own_variables)
