"""Crosswind as a user has it. `.ci/run wheel` runs these tests with the wheel alone, without any extra."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from crosswind.clusters.orchestrator import object_store
from crosswind.harness.cli import COMMANDS

pytestmark = pytest.mark.wheel

HISTORY = Path(__file__).with_name("histories") / "register-valid.edn"
# {a module: the library of an extra that it may import at once}
NEEDS = {
    "checkers.kernels.compiler": "numba",
    **{f"clusters.proxies.tls.{it}": "trustme" for it in ("authority", "decryptor", "tap")},
}
_IMPORT_ALL = """
import importlib, pathlib, crosswind
root = pathlib.Path(crosswind.__file__).parent
packages = [folder for folder in root.iterdir() if folder.name != "_raft_tutorial"]
for path in sorted(path for folder in packages for path in folder.rglob("*.py") if path.stem != "__main__"):
    name = ".".join(path.relative_to(root).with_suffix("").parts).removesuffix(".__init__")
    try:
        importlib.import_module(f"crosswind.{name}")
        print(name, "ok")
    except ModuleNotFoundError as error:
        print(name, error.name)
[getattr(crosswind, name) for name in crosswind.__all__]
"""
FAILING_SWEEP = "sweep --mutant local-reads --seed 1 --seeds 200"
# {command: [(its arguments, its exit code, a part of what it prints)]}. {failed} is a simulated run that failed.
WORK = {
    "run": [("--system=mydb.py --workload=register --nemesis=kill --time-limit=3 --seed=1", 0, "1 passed")],
    "hunt": [("--system=mydb.py --workload=register --nemesis=pause --time-limit=45s --seed=1", 0, "pause")],
    "explore": [("app.toml pay --faults=lose-reply", 1, "twice")],
    "new": [
        ("other.py", 0, "other.py"),
        ("mykv.py --raft", 0, "EDIT"),
        ("minikv --raft-tutorial", 0, "go build"),
    ],
    "systems": [("redis", 0, "register")],
    "doctor": [("", 0, "FUSE")],
    "report": [("--no-browser {failed}", 0, "report.html")],
    "judge": [(f"{HISTORY.name} --model register", 0, "yes"), ("{failed}", 1, "no")],
    "shrink": [("{failed} --test test_shrunk.py", 0, "test_shrunk.py")],
    "plot": [("{failed}", 0, ".png")],
    "fault": [("pause --process {pid} --for 0.2s", 0, "resumed")],
    "disk": [("mount data", 0, "can lose power"), ("off data", 0, ""), ("unmount data", 0, "")],
    "shell": [("--system=mydb.py -- cat /etc/hosts", 0, "node-1")],
    # A cluster needs an object store. Without one, the command can only say that. tests/harness/by_hand runs one.
    "cluster": [
        ("status --cluster data", 64, "crosswind cluster up"),
        *([] if object_store.is_usable() else [("up --cluster new", 64, "pip install")]),
    ],
    "sweep": [("--seeds 3 --seed 1", 0, "3 ")],
    "replay": [("{failed}", 1, "same")],
    "mutants": [("--mutant local-reads --repeats 1 --client-repeats 1 --seed 1", 0, "local-reads")],
}


def crosswind(words, folder):
    command = [Path(sys.executable).with_name("crosswind"), *words.split()]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False, timeout=300)
    return done.returncode, done.stdout + done.stderr


@pytest.fixture(scope="module")
def failed(tmp_path_factory):
    folder = tmp_path_factory.mktemp("sweep")
    code, said = crosswind(FAILING_SWEEP, folder)
    assert code == 1, said
    return (folder / "reports/runs/latest").resolve()


@pytest.fixture
def sleeper():
    with subprocess.Popen(["sleep", "600"]) as process:
        yield process
        process.kill()


@pytest.mark.parametrize("command", [command.name for command in COMMANDS])
def test_every_command_does_real_work(command, failed, sleeper, tmp_path):
    shutil.copy(HISTORY, tmp_path)
    (tmp_path / "data").mkdir()
    assert crosswind("new mydb.py", tmp_path)[0] == crosswind("new app.toml", tmp_path)[0] == 0
    for arguments, expected, text in WORK[command]:
        code, said = crosswind(f"{command} {arguments.format(failed=failed, pid=sleeper.pid)}", tmp_path)
        assert code == expected, said
        assert text in said, said
        assert "Traceback" not in said, said


def test_every_module_that_needs_no_extra_can_be_imported(tmp_path):
    said = subprocess.check_output([sys.executable, "-c", _IMPORT_ALL], cwd=tmp_path, text=True)
    outcomes = dict(re.findall(r"^(\S+) (\S+)$", said, re.MULTILINE))
    assert len(outcomes) > 700
    assert {name: it for name, it in outcomes.items() if it not in ("ok", NEEDS.get(name))} == {}
