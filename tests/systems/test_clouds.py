"""A user's nodes stand in three clouds: behind proxies, on hosts, and in a Compose file."""

import shutil
import subprocess
import sys
from contextlib import closing, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

import crosswind
from benchmarks.scenarios import bugs
from crosswind.checkers.history import History
from crosswind.checkers.runs.refuted import refuted
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.sidecar import image
from crosswind.clusters.user.clouds import Clouds
from crosswind.harness.planning.clouds import clouds_of
from crosswind.reports.stored.record import load
from crosswind.system.description import Description
from tests.systems.stores import elections

NODES = dict.fromkeys(("node-1", "node-2", "node-3"), "node")


def placed(roles=NODES, flag=None, **attributes):
    return clouds_of(Description.of(SimpleNamespace(start=print, **attributes)), roles, flag)


def test_each_role_is_spread_over_the_clouds_unless_the_class_places_it():
    zones = placed({"db": "db", **NODES}, clouds={"db": "gcp", "node-2": "aws", "node-5": "aws"}).zones
    assert zones == {"db": "gcp", "node-1": "azure", "node-2": "aws", "node-3": "gcp"}


def test_the_flag_replaces_the_distance_of_the_class():
    clouds = placed(flag="aws-gcp:20", round_trip_ms=100)
    assert list(clouds.round_trips_ms.values()) == [20, 50, 50]


def test_a_class_may_use_the_name_clouds_for_something_else():
    assert placed(clouds=("east", "west")) == placed()


@pytest.mark.parametrize(
    ("attributes", "message"),
    [
        ({"clouds": {"nod-1": "aws"}}, "expected a node or a role: node-1"),
        ({"clouds": {"node-1": "ibm"}}, "expected one of aws, gcp, azure"),
        ({"clouds": ["aws"], "round_trip_ms": 50}, 'expected {"node-1": "aws"'),
        ({"round_trip_ms": -1}, "expected milliseconds"),
        ({"clouds": {"node": "aws"}, "flag": "50"}, "would have no effect"),
    ],
)
def test_a_mistake_gets_its_remedy(attributes, message):
    with pytest.raises(crosswind.ClusterError, match=message):
        placed(**attributes)


@pytest.mark.parametrize(
    ("trip_ms", "message"),
    [(25.0, "took 25 ms, and not 50"), (500.0, "too busy"), (None, "cannot be measured")],
)
def test_a_distance_needs_its_proof(trip_ms, message):
    with pytest.raises(crosswind.ClusterError, match=message):
        placed(round_trip_ms=50).proven([50.5, trip_ms, 50.5])


def test_traffic_around_the_links_refutes_only_a_run_with_a_distance():
    facts = {"system": "kv.py", "bypasses": ["a uses UDP"]}
    assert list(refuted(History(facts=facts))) == []
    distant = History(facts=facts | {"round_trips_ms": {"aws-gcp": 50.5}})
    assert list(refuted(distant)) == ["the distance between the clouds is not proven: a uses UDP"]


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    elections.Base.Client.values.clear()
    return tmp_path


class TwoInGcp(elections.Elections):
    clouds = {"node-1": "aws", "node-2": "gcp", "node-3": "gcp"}
    round_trip_ms = 60


@pytest.mark.slow
def test_links_without_the_distance_end_the_start(folder, monkeypatch):
    monkeypatch.setattr(Clouds, "delays_s", lambda self: [])
    with pytest.raises(crosswind.ClusterError, match="and not 200"):
        crosswind.run(TwoInGcp, nemesis="none", round_trip_ms=200)


@pytest.mark.long
@pytest.mark.parametrize("network", ["proxies", "hosts"])
def test_clouds_are_apart_and_fail_whole(folder, network, request):
    if network == "hosts":
        request.getfixturevalue("hosts")
    with suppress(AssertionError):  # Without a log, the rules about entries are vacuous.
        crosswind.run(TwoInGcp, nemesis="cloud", rate=10, seed=1, network=network)
    history = load(folder / "reports/runs/latest").history
    assert history.facts["round_trips_ms"]["aws-gcp"] >= 58
    killed = {fault.nodes for fault in history.faults() if fault.took_effect}
    assert killed
    assert killed <= {("node-1",), ("node-2", "node-3")}


class Distant(elections.Composed):
    round_trip_ms = 50


@pytest.mark.long
@pytest.mark.docker(images=False)
@pytest.mark.parametrize("network", [None, "side-container"])
def test_a_script_learns_the_leader_from_the_messages(folder, monkeypatch, network):
    with closing(Engine()) as engine:
        monkeypatch.setenv("PYTHON_IMAGE", image(engine))
    with crosswind.start(Distant, network=network) as app:
        assert app.node("b").zone == "gcp"
        first = app.leader()
        with app.paused(first):
            app.eventually(lambda: app.leader() != first, 30)


def play_in_containers(class_file: Path, scenario: str) -> str:
    flags = ["--system=clouds.py", "--workload=append", f"--nemesis=raft-{scenario}", "--seed=1"]
    command = [sys.executable, "-m", "pytest", *flags]
    return subprocess.run(command, cwd=class_file.parent, capture_output=True, text=True, check=False).stdout


@pytest.mark.long
@pytest.mark.docker(images=False)
@pytest.mark.skipif(not shutil.which("go"), reason="needs Go")
def test_a_scenario_in_containers_tells_a_bug_from_its_twin(folder, monkeypatch):
    monkeypatch.setenv("CGO_ENABLED", "0")
    bug = next(bug for bug in bugs.BUGS if bug.scenario == "voter-restarts")
    broken = play_in_containers(bugs.build(folder / "broken", bug.edits), bug.scenario)
    assert "FAIL  " in broken
    assert "two-votes" in (folder / "broken/reports/runs/latest/results.json").read_text()

    correct = play_in_containers(bugs.build(folder / "correct", []), bug.scenario)
    assert "1 passed" in correct
    assert "write on all followers  500 ms" in correct
