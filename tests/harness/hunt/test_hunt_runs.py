"""Hunts on real processes: a broken store and its twin, signals, and Dask."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from crosswind.harness.run import RUNS, again
from crosswind.harness.search import saved
from crosswind.reports.hunt.journal import HUNTS, read
from crosswind.reports.stored.record import load
from tests.simulation.test_sweep_dask import cluster  # noqa: F401
from tests.systems.stores import described

pytestmark = pytest.mark.slow

LATEST = HUNTS / "latest"
STORES = """
from described import Hopeless, Setsid
class Correct(Setsid): pass
class Forgets(Hopeless, Setsid): bug = "no-log"
class Ends(Setsid):
    def start(self, node, nodes): return ["sh", "-c", "echo no such setting; exit 3"]
"""
NARROW = ("--nemesis=kill", "--workload=set", "--nodes=1", "--seed=1", "--jobs=1")
# The command, with short runs although it has all the time that a busy machine needs.
COMMAND = """
import sys
from crosswind.harness import cli
from crosswind.harness.hunt.planner import costs, deep, shapes
costs.USUAL_S = deep.USUAL_S = shapes.USUAL_S = 3.0
shapes.QUIET_S = 0.1
sys.exit(cli.main(["hunt", *sys.argv[1:]]))
"""


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    folder = tmp_path / "project"
    folder.mkdir()
    monkeypatch.chdir(folder)
    for file in (described.__file__, described.SERVER):
        shutil.copy(file, folder)
    Path("mydb.py").write_text(STORES)


@contextlib.contextmanager
def hunting(*flags):
    env = os.environ | {"HUNT_OF": str(Path.cwd())}
    with subprocess.Popen(
        [sys.executable, "-c", COMMAND, *flags], env=env, stdout=subprocess.PIPE, text=True
    ) as hunt:
        try:
            yield hunt
        finally:
            hunt.kill()


def read_until(hunt, *words):
    assert any(all(word in line for word in words) for line in hunt.stdout)


def processes():
    """Return the command lines of the processes that have this test's directory in it or in their environment."""
    found = []
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            command = (process / "cmdline").read_bytes()
            if bytes(Path.cwd()) in command + (process / "environ").read_bytes():
                found.append(command)
    return found


def until(condition):
    deadline_s = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline_s, processes()
        time.sleep(0.2)


@pytest.mark.gate
def test_a_finding_survives_a_kill_and_can_be_replayed():
    with hunting("--system=mydb.py:Forgets", *NARROW) as hunt:
        read_until(hunt, "failed", "lost-write/kill")
        until(lambda: any(b"server.py" in it for it in processes()))
    until(lambda: not processes())
    with hunting("--resume", "--time=10s") as hunt:
        read_until(hunt, "1 finding")
        assert hunt.wait() == 1
    kept = min(LATEST.glob("run-*"))
    assert f"--schedule={os.path.relpath(kept.resolve())}" in load(kept).meta["command"]
    was = saved.of_run(kept, simulated=False)
    assert again(was.plan, RUNS, was.schedule, None).validity == "no"
    with hunting("--resume", "--exclude=lost-write/kill") as hunt:
        read_until(hunt, "excluded:", "lost-write/kill")
        assert hunt.wait() == 3


def test_the_correct_twin_passes_and_survives_ctrl_c():
    with hunting("--system=mydb.py:Correct", *NARROW, "--jobs=2") as hunt:
        read_until(hunt, "passed", "kill")
        hunt.send_signal(signal.SIGINT)
        read_until(hunt, "resume:")
        assert hunt.wait() == 130
    until(lambda: not processes())
    with hunting("--resume", "--time=10s") as hunt:
        assert hunt.wait() == 0
    undecided = {run.directory for run in read(LATEST)[1] if not run.is_judged}
    assert {path.name for path in LATEST.iterdir()} - undecided == {"debug.log", "hunt.jsonl", "report.html"}


def test_a_run_without_a_verdict_keeps_its_directory():
    Path("mydb.py").write_text(f"{STORES}\ndef undecided(history): return 'perhaps'\n")
    with hunting("--system=mydb.py:Correct", "--check=mydb.py:undecided", *NARROW) as hunt:
        read_until(hunt, "run 1", "unknown")
    assert load(LATEST / "run-1").validity == "unknown"


def test_a_node_that_does_not_start_is_one_line(capfd):
    with hunting("--system=mydb.py:Ends") as hunt:
        assert hunt.wait() == 64
    (line,) = capfd.readouterr().err.splitlines()
    assert "no such setting" in line


def test_dask_workers_get_the_files_and_send_failing_runs_back(cluster):  # noqa: F811
    with hunting("--system=mydb.py:Forgets", f"--dask={cluster[0]}", *NARROW) as hunt:
        read_until(hunt, "hunting")
        for file in Path().glob("*.py"):  # as on another machine
            file.write_text("raise SystemExit")
        read_until(hunt, "failed", "lost-write/kill")
    until(lambda: not processes())
    failed = next(it for it in read(LATEST)[1] if it.failure)
    assert load(LATEST / failed.directory).validity == "no"
