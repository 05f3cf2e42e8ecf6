"""Roles, and users' own workloads, checks and faults, as they are used from tests and from the command line."""

import json
import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

import pytest

import crosswind
from crosswind import Program
from crosswind.clusters.errors import ClusterError
from crosswind.harness.cli import main
from crosswind.harness.errors import PlanError
from crosswind.reports.stored.record import load
from crosswind.system.interface import Address, Node
from crosswind.workloads.answers import ShapeError

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a user's own system needs Linux")

LATEST = Path("reports/runs/latest")
APP = """
import pathlib, crosswind
pathlib.Path("loaded").touch()

class App:
    roles = {"api": crosswind.Program("sleep 600")}
    class Client:
        def __init__(self, node, nodes):
            self.switch = node.directory / "on"
        def double(self, number):
            return 2 * number + self.switch.exists()

class Doubles:
    def draw(self, rng):
        return "double", rng.randrange(1000)
    def check(self, history):
        for op in history.ok("double"):
            assert op.result == 2 * op.value

class Switch:
    def inject(self, node):
        (node.directory / "on").touch()
    def heal(self, node):
        (node.directory / "on").unlink()
    def proof(self, node):
        return (node.directory / "on").exists()
"""


@pytest.fixture(autouse=True)
def own_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def system(roles, **more):
    class Client:
        def __init__(self, node, nodes):
            self.role = nodes[0] and node.role

        def open(self):  # a name that the harness' own clients have, too
            return self.role

    return type("App", (), {"roles": roles, "Client": Client, **more})()


class Opens:
    def draw(self, rng):
        return "open"

    def check(self, history):
        assert {op.result for op in history.ok("open")} == {"api"}


def command(*words):
    return subprocess.run(
        [sys.executable, "-m", "pytest", *words], capture_output=True, text=True, check=False
    )


@pytest.mark.slow
def test_own_parts_from_the_command_line_are_repeated_but_never_loaded_unasked(capsys):
    Path("app.py").write_text(APP)
    parts = ["--system=app.py", "--workload=app.py:Doubles", "--nemesis=app.py:Switch", "--time-limit=3"]
    said = command(*parts, "--seed=1").stdout
    assert "assert op.result == 2 * op.value" in said, said
    first = load(LATEST.resolve())
    assert set(shlex.split(first.meta["command"])) > {*parts, "--seed=1"}
    (anomaly,) = first.verdicts[-1].anomalies
    assert first.history.ops[anomaly.ops[0]].f == "double"

    Path("loaded").unlink()
    (LATEST / "report.html").unlink()
    assert main(["judge", str(LATEST)]) == 1
    assert "stored verdict" in capsys.readouterr().out
    assert main(["report", "--no-browser"]) == 0
    assert main(["replay", str(LATEST)]) == 64
    assert not Path("loaded").exists()
    assert main(["judge", "--run-checks", str(LATEST)]) == 1
    assert Path("loaded").exists()

    Path("app.py").write_text(APP.replace(" + self.switch.exists()", ""))
    assert command(*parts, f"--schedule={first.path}").returncode == 0
    assert load(LATEST).meta["schedule"] == first.meta["schedule"]


@pytest.mark.slow
def test_roles_start_in_order_and_faults_hit_what_they_aim_at(tmp_path):
    def role(**how):
        script = 'sleep 0.1; echo "$0" >> "$1"; echo serving; exec sleep 600'
        return Program(["sh", "-c", script, "{name}", tmp_path / "started"], ready="serving", **how)

    class EndWorker:
        aim = "worker"

        def inject(self, node):
            os.kill(node.pid, signal.SIGTERM)
            return f"ended {node.name}"

    down = []
    app = system(
        {
            "db": role(setup=["sh", "-c", 'id -u >> "$0"', tmp_path / "set-up"], root=False),
            "api": role(count=2),
            "worker": role(restart=True),
        },
        clients="api",
        recover=lambda self, nodes: down.append([node.name for node in nodes if not node.up]),
    )
    run = load(crosswind.run(app, Opens, ["kill:db", EndWorker()], seed=2, time_limit_s=3).directory)
    started = Path("started").read_text().split()
    assert [name[:3] for name in started[:4]] == ["db", "api", "api", "wor"]
    assert sorted(started[4:]) == ["db", "worker"]
    assert len(run.history.facts["restarts"]) == 1
    assert int(Path("set-up").read_text()) != 0
    assert {(f.word, f.nodes) for f in run.history.faults()} == {
        ("kill:db", ("db",)),
        ("EndWorker:worker", ("worker",)),
    }
    assert ["db"] in down
    assert down[-1] == []
    assert "leader" not in json.dumps(run.meta["schedule"])
    assert run.meta["command"].endswith(
        "::test_roles_start_in_order_and_faults_hit_what_they_aim_at --network=proxies --seed=2"
    )


@pytest.mark.slow
def test_own_faults_without_proof_or_without_end_are_not_green(monkeypatch):
    class Silent:
        def inject(self): ...

    class Endless(Silent):
        def heal(self): ...
        def proof(self):
            return True

    monkeypatch.setattr("crosswind.nemesis.own.EFFECT_S", 0.1)
    for fault, said in ((Silent, r"VACUOUS.*returned\sNone"), (Endless, r"UNKNOWN.*never\shealed")):
        with pytest.raises(AssertionError, match=f"(?s)^{said}"):
            crosswind.run(system({"api": Program("sleep 600")}), Opens, fault, seed=1, time_limit_s=3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "drawn", "error", "said"),
    [
        (Program("sleep {db}"), "open", ClusterError, r"\{db\} has no value"),
        (Program("sleep 600", ready="up"), "open", ClusterError, r"after 1 s \(start_s\) api .* lacks 'up'"),
        (
            Program("sleep 600"),
            ("opne", 1),
            ShapeError,
            "'opne', but Client has no such method; it has: open",
        ),
    ],
)
def test_mistakes_that_show_at_the_start(program, drawn, error, said):
    workload = type("Drawn", (Opens,), {"draw": lambda self, rng: drawn})
    with pytest.raises(error, match=said):
        crosswind.run(system({"api": program}, start_s=1), workload, "none")


class Unchecked:
    def draw(self, rng): ...


class Greedy:
    def inject(self, cluster): ...


@pytest.mark.slow
@pytest.mark.parametrize(
    ("attributes", "arguments", "said"),
    [
        ({}, {"nemesis": "kill:apii"}, "no such role or node; there are: api"),
        ({}, {"nemesis": "churn:api"}, "cannot be aimed"),
        ({}, {"nemesis": "partition"}, "needs 2 nodes or more, but the system has 1 node"),
        (
            {},
            {"nemesis": Greedy},
            "takes `cluster`, which is not a known argument; it may take any of node, nodes, rng",
        ),
        ({}, {"nemesis": Opens}, "expected a class with a method `inject`"),
        ({}, {"workload": Unchecked}, "nothing would judge this workload"),
        ({}, {"nodes": 5}, "the system has 1 node: api"),
        ({"clients": "web"}, {}, "the roles are api"),
        ({"timeout_s": "2"}, {}, "timeout_s is '2'; expected seconds"),
        ({"roles": {"../x": Program("true")}}, {}, "not a valid name; start with a letter"),
        ({"roles": {"api": Program("true", count=10**6)}}, {}, "from 1 to 9"),
    ],
)
def test_mistakes_that_a_plan_refuses(attributes, arguments, said):
    app = system(**{"roles": {"api": Program("true")}} | attributes)
    with pytest.raises(PlanError) as refusal:
        crosswind.run(app, **{"workload": Opens, "nemesis": "stop"} | arguments)
    assert said in str(refusal.value)
    assert "\n" not in str(refusal.value)


@pytest.mark.slow
def test_values_stay_single_arguments():
    directory = Path("/a b/'c'; {name} $(d)")
    db = Node("db", directory, {"sql": Address("1.1.1.1:5")}, {"sql": Address("2.2.2.2:5")}, role="db")
    program = Program("""x --at={directory} {listen.host} {db.sql.port} '{"to": "{db}"}' ${HOME} {{name}}""")
    expected = ["x", f"--at={directory}", "1.1.1.1", "5", '{"to": "2.2.2.2:5"}', "${HOME}", "{name}"]
    assert program.start(db, [db]).command == expected
