"""Programs that use the names of earlier releases. .ci/run also runs these tests against the installed wheel."""

import lzma
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from pkgutil import resolve_name

import pytest

from crosswind._moved import MOVED
from crosswind.harness.cli import main
from tests.releases.offered import lacking
from tests.releases.promised import words

pytestmark = pytest.mark.slow

HISTORY = Path(__file__).parent.parent / "histories" / "register-valid.edn"
# {a module: the extra that it imports}. The wheel is tested without the extras.
NEEDS = {"checkers.compiler": "numba"}


@pytest.fixture
def python(tmp_path):
    def run(*words):
        done = subprocess.run(
            [sys.executable, *words], cwd=tmp_path, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    return run


def test_each_old_name_is_the_new_thing():
    for old, new in MOVED.items():
        find = resolve_name if ":" in old else import_module
        if "*" not in old and find_spec(NEEDS.get(old, "crosswind")):
            assert find(f"crosswind.{old}") is find(f"crosswind.{new}"), old
    assert resolve_name("crosswind.nemesis.disk:Disk") is resolve_name("crosswind:nemesis.disk.errors.Disk")
    assert resolve_name("crosswind.checkers:coverage") is resolve_name(
        "crosswind.checkers.runs.coverage:coverage"
    )
    assert import_module("crosswind.harness.options").draw_seed() > 0
    assert not hasattr(import_module("crosswind.harness.options"), "no_such_name")


@pytest.mark.parametrize("release", ["0d0e308", "48d5406"])
def test_every_public_name_of_a_release_is_there_with_its_arguments(release):
    lines = (
        lzma.decompress(Path(__file__).with_name(f"{release}.names.xz").read_bytes()).decode().splitlines()
    )
    assert len(lines) > 5000
    assert list(filter(None, map(lacking, lines))) == []


@pytest.mark.parametrize("release", ["a6a770b", "94cec149", "714a9a1c", "48ef390e"])
def test_what_the_reference_of_a_release_promised_is_there(release):
    text = lzma.decompress(Path(__file__).with_name(f"{release}.promised.xz").read_bytes()).decode()
    old_words, old_names = (part.splitlines() for part in text.split("\n\n"))
    assert len(old_words) > 200
    assert set(old_words) - set(words()) == set()
    assert len(old_names) > 500
    assert list(filter(None, map(lacking, old_names))) == []


def test_checkers_without_the_prefix_are_the_same_objects(python):
    program = """
import sys
assert "crosswind" not in sys.modules
from checkers.formats.reading import read_history
from checkers.judging import judge
from checkers.linear.operations import Model
import checkers.coverage, checkers.election, checkers.linear.witness
import crosswind.checkers as new
assert Model is new.linear.operations.Model and checkers.election is new.raft.election
assert checkers.CHECKERS is new.CHECKERS and checkers.coverage is new.coverage is new.CHECKERS["coverage"]
print(judge(read_history(sys.argv[1]), "register", budget_s=10).valid.value)
"""
    assert python("-c", program, HISTORY) == "yes\n"


def test_the_packages_of_explorations_keep_their_old_names(python):
    program = """
import pickle
import crosswind.harness.explore.state.differences, crosswind.harness.explore.judgement.rules.atomic
from crosswind.harness.explore import *
from crosswind.harness.explore import judgement, points, state
from crosswind.harness.explore.judgement import words
from crosswind.reports.exploration import order, text
import harness.explore.judgement.actions
from crosswind import applications

assert explore is crosswind.explore and new_key is crosswind.new_key
assert judgement.actions.Rules is harness.explore.judgement.actions.Rules is crosswind.Rules
assert words is applications.judgement.comparing.words and state is applications.stores
assert callable(state.differences) and callable(judgement.rules.atomic)
assert pickle.loads(b"ccrosswind.reports.exploration.result\\nExploration\\n.") is crosswind.Exploration
print(order.parse_order("A:2"))
"""
    assert python("-c", program) == "['A', 'A']\n"


def test_your_own_checkers_win(python, tmp_path):
    (tmp_path / "checkers").mkdir()
    (tmp_path / "checkers" / "__init__.py").touch()
    (tmp_path / "checkers" / "mine.py").touch()
    program = """
import crosswind.checkers.judging, checkers.mine, importlib.util
print(importlib.util.find_spec("checkers.judging"))
"""
    assert python("-c", program) == "None\n"


@pytest.mark.parametrize("module", ["checkers", "crosswind.checkers", "crosswind.harness.cli", "crosswind"])
def test_python_m_judges(python, module):
    command = [] if module.endswith("checkers") else ["judge"]
    assert "yes" in python("-m", module, *command, HISTORY, "--model=register")


def test_python_m_runs_a_moved_module(tmp_path, monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/absent")
    command = [sys.executable, "-m", "crosswind.clusters.leftovers"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "no Docker engine answers" in done.stderr


def test_sweep_accepts_compiled(capsys):
    assert main(["sweep", "--compiled", "--seeds=2"]) == 0
    assert "--compiled has no effect" in capsys.readouterr().err
