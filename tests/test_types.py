"""What users' type checkers and editors see. `.ci/run wheel` also runs mypy against the installed wheel."""

import os
import re
import subprocess
import sys

import pytest

import crosswind

pytestmark = pytest.mark.slow

RIGHT = """
from collections.abc import Sequence
from pathlib import Path
from random import Random
from typing import assert_type

import crosswind


class Store(crosswind.System):
    timeout_s = 2.0

    def start(self, node: crosswind.Node, nodes: Sequence[crosswind.Node]) -> list[object]:
        return ["store", node.port]

    class Client:
        def __init__(self, node: crosswind.Node) -> None:
            self.port = node.port


class Plain:
    roles = {"db": crosswind.Redis()}


class Orders:
    def draw(self, rng: Random) -> tuple[str, int]:
        return "order", 1


class Rotate:
    async def inject(self, node: crosswind.Node) -> None: ...


def is_fast(history: crosswind.History) -> None: ...
def order(app: crosswind.App, key: str) -> None: ...
def save(app: crosswind.Command, key: str) -> None: ...
def is_whole(app: crosswind.Command, key: str, finished: bool) -> None: ...


def test(system: crosswind.System) -> None:
    result = crosswind.run(Store, "register", "kill", nodes=5, time_limit_s=5, schedule=Path("faults.json"))
    assert_type(result.verdicts[0].valid, crosswind.Validity)
    assert_type(crosswind.run(system).directory, Path)
    crosswind.run(Plain(), Orders(), ["kill:db", Rotate()], checks=[is_fast], consistency=["causal"])
    with crosswind.start(Store(), nodes=1) as app, crosswind.start(db=crosswind.Redis()):
        assert_type(app.node("node-1").port, int)
    try:
        assert_type(crosswind.explore(Plain, order, "lose-reply").complete, bool)
        crosswind.explore(crosswind.Program("save"), save, check=is_whole)
    except crosswind.ExplorationFailed as failure:
        assert_type(failure.result, crosswind.Exploration)
    except crosswind.PlanError:
        pass
    verdict = crosswind.judge(crosswind.read_history("history.edn"), "queue", at_least_once=True)
    assert_type(verdict, crosswind.Verdict)
"""
# Each marked line has this error of mypy.
WRONG = """
import crosswind
from right import Store, order


class Slow(crosswind.System):
    timeout_s = "long"  # assignment


crosswind.run(Store, time_limit=5)  # call-arg
crosswind.run(Store, nodes="five")  # arg-type
crosswind.run(Store, nemesis=5)  # arg-type
crosswind.run(5)  # arg-type
crosswind.run(Store).verdict  # attr-defined
crosswind.start(Store, node=1)  # arg-type
crosswind.explore(Store, order, watch=1)  # call-arg
crosswind.explore(Store, len)  # arg-type
crosswind.judge(crosswind.History(), "queue", atleast_once=True)  # call-arg
crosswind.runs  # attr-defined
"""


def test_mypy_accepts_a_right_file_and_finds_each_mistake_in_a_wrong_one(tmp_path):
    (tmp_path / "right.py").write_text(RIGHT)
    (tmp_path / "wrong.py").write_text(WRONG)
    python = os.environ.get("INSTALLED_PYTHON", sys.executable)  # mypy finds crosswind where this one does
    options = ["--strict", "--config-file=", f"--python-executable={python}"]
    said = subprocess.run(
        [sys.executable, "-m", "mypy", *options, "right.py", "wrong.py"],
        cwd=tmp_path,
        env={name: value for name, value in os.environ.items() if name not in ("MYPYPATH", "PYTHONPATH")},
        capture_output=True,
        text=True,
        check=False,
    )
    found = re.findall(r"^(\S+): error: .*\[(\S+)\]$", said.stdout, re.MULTILINE)
    marks = (line.partition("  # ")[2] for line in WRONG.splitlines())
    expected = [(f"wrong.py:{number}", code) for number, code in enumerate(marks, 1) if code]
    assert found == expected, said.stdout + said.stderr


def test_dir_lists_the_public_names_and_each_of_them_is_documented():
    names = [name for name in dir(crosswind) if not name.startswith("_")]
    assert names == sorted(crosswind.__all__)
    assert [name for name in names if not getattr(crosswind, name).__doc__] == []
    assert not hasattr(crosswind, "runs")


def test_listing_the_names_imports_nothing():
    code = "import sys, crosswind; dir(crosswind); print(*(it for it in sys.modules if 'crosswind.' in it))"
    assert subprocess.check_output([sys.executable, "-c", code], text=True).split() == ["crosswind._moved"]
