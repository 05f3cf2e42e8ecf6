"""A new fault, workload or checker is one file and one registry line: tried on a copy of the source."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.test_packages import PACKAGES

pytestmark = pytest.mark.slow
ROOT = Path(__file__).parent.parent

FAULT = """
from crosswind.nemesis.base import BaseNemesis
from crosswind.nemesis.process.outages import hold_still, let_go
from crosswind.nemesis.targets import choose_nodes

class Hiccup(BaseNemesis):
    name = "hiccup"
    needs = frozenset({"pause"})
    aimable = True
    checkers = ("paused",)

    async def inject(self, cluster, step):
        chosen = await choose_nodes(cluster, step.target, step.options["pick"], aim=step.aim)
        return await hold_still(cluster, step, chosen)

    async def heal(self, cluster, step):
        return await let_go(cluster, step)
"""
WORKLOAD = """
from crosswind.workloads.workload import Workload

class Echo(Workload):
    name = "echo"
    use = finds = proves = "echoes"
    methods = frozenset({"echo"})
    write = "echo"
    operations = ("echo",)

    def __init__(self, keys=None, without=()): ...

    def draw(self, rng, *, reads_only=False):
        return "echo", rng.randrange(1000)

    async def call(self, client, f, value):
        return await client.echo(value)

    def final_reads(self):
        return []
"""
CHECKERS = """
from crosswind.checkers.verdict import Anomaly, conclude

def echoed(history):
    answered = [call for call in history.calls() if call.type == "ok"]
    wrong = [call.completion for call in answered if call.completion.value != call.invoke.value]
    anomalies = [Anomaly("wrong-echo", f"#{op.index} is no echo", ops=(op.index,)) for op in wrong]
    return conclude("echoed", "all are echoes", anomalies=anomalies, vacuous=[] if answered else ["no answer"])

def paused(history):
    return conclude("paused", " ".join({node for fault in history.faults() for node in fault.nodes}))
"""
# {package: (its new file, what the registry imports from it, the new entries)}
ADDED = {
    "nemesis": (FAULT, "Hiccup", "Hiccup()"),
    "workloads": (WORKLOAD, "Echo", "Echo"),
    "checkers": (
        CHECKERS,
        "echoed, paused",
        '_Registration("echoed", echoed), _Registration("paused", paused, on_request=True)',
    ),
}
SYSTEMS = """
from crosswind.system.example import Store

class Right(Store):
    network = "proxies"

    class Client(Store.Client):
        def echo(self, value):
            self.read("key")
            return value

class Wrong(Right):
    class Client(Right.Client):
        def echo(self, value):
            return super().echo(value) + 1
"""


@pytest.fixture(scope="module")
def python(tmp_path_factory):
    """Return a function that runs Python beside the extended source, and returns its exit code and its output."""
    tree = tmp_path_factory.mktemp("source")
    for package in ("crosswind", *PACKAGES):
        results = ("runs", "hunts", "explorations") if package == "reports" else ()
        shutil.copytree(ROOT / package, tree / package, symlinks=True, ignore=lambda *_, them=results: them)
    for package, (source, names, entries) in ADDED.items():
        (tree / package / "added.py").write_text(source)
        registry = tree / package / "__init__.py"
        before, after = registry.read_text().split("\n_ALL", 1)
        after = after.replace("\n)\n", f"\n    {entries},\n)\n", 1)
        registry.write_text(f"{before}\nfrom crosswind.{package}.added import {names}\n_ALL{after}")
    (tree / "echoes.py").write_text(SYSTEMS)

    def run(*words):
        done = subprocess.run([sys.executable, *words], cwd=tree, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout + done.stderr

    return run


def program(system):
    return f"""
import crosswind
result = crosswind.run("echoes.py:{system}", "echo", "hiccup:node-2", seed=1, time_limit_s=8)
print(*(f"{{it.checker}}: {{it.summary}}" for it in result.verdicts), sep="\\n")
"""


def test_they_pass_a_right_system_and_the_fault_is_aimed(python):
    code, said = python("-c", program("Right"))
    assert code == 0, said
    assert {"echoed: all are echoes", "paused: node-2"} <= set(said.splitlines()), said


def test_they_fail_a_wrong_system(python):
    code, said = python("-c", program("Wrong"))
    assert code == 1, said
    assert "AssertionError" in said, said
    assert "is no echo" in said, said


def test_a_hunt_draws_them_and_its_help_names_them(python):
    space = """
from crosswind.harness.hunt.space import Options, Space
space = Space(Options("echoes.py:Right", seed=1))
print(*space.workloads, *space.faults)
"""
    for words in (("-c", space), ("-m", "crosswind", "hunt", "--help")):
        code, said = python(*words)
        assert code == 0, said
        assert {"echo", "hiccup"} <= set(said.replace(",", " ").split()), said
