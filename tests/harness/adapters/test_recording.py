"""The included etcd has Raft's rules where they suit the run, and keeps its other uses."""

import pytest

from crosswind import Raft
from crosswind.harness.adapters import system
from crosswind.harness.hunt.space import Options, Space
from crosswind.harness.planning.plan import Plan, subject
from crosswind.system.description import Description
from crosswind.system.etcd import Etcd


@pytest.fixture(autouse=True)
def _installed(monkeypatch):
    monkeypatch.setattr(system, "check_installed", lambda description: None)


@pytest.mark.parametrize(
    ("fault", "options", "is_recorded"),
    [
        ("partition", {}, True),
        ("raft-late-ack", {"rate": 1000}, True),
        ("partition", {"rate": 1000}, False),
        ("partition", {"rate": "auto"}, False),
        ("partition", {"time_limit_s": 1800}, False),
        ("kill", {"nodes": 1}, False),
        ("membership", {}, False),
        ("wipe", {}, False),
    ],
)
def test_only_suitable_runs_are_recorded(fault, options, is_recorded, tmp_path):
    plan = Plan("register", (fault,), 1, system="etcd", network="proxies", **options)
    assert (subject("etcd").cluster(plan, tmp_path).raft_recorder is not None) == is_recorded


def test_a_subclass_needs_its_own_line_and_then_keeps_it():
    assert Description.of(type("Mine", (Etcd,), {})).raft is None
    assert Description.of(type("Mine", (Etcd,), {"raft": Raft()})).without_optional_raft().raft == Raft()


@pytest.mark.slow
def test_a_hunt_keeps_its_single_node_and_plays_only_the_scenarios_that_are_named():
    space = Space(Options("etcd", 1, include=("raft-late-ack",), network="proxies"))
    assert 1 in space.nodes
    assert {fault for fault, _ in space.alone if fault.startswith("raft")} == {"raft-late-ack"}
