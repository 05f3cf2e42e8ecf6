"""`crosswind new` for a Raft. tests/test_raft_tutorial.py runs what it writes."""

import subprocess
from pathlib import Path

import pytest

from crosswind.harness.cli import main

ROOT = Path(__file__).parents[3]


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")


def contents(folder):
    return {str(file.relative_to(folder)): file.read_text() for file in folder.rglob("*") if file.is_file()}


def test_a_new_pytest_ini_names_the_class(capsys):
    assert main(["new", "mykv.py", "--raft"]) == 0
    assert Path("pytest.ini").read_text() == "[pytest]\ncrosswind_system = mykv.py\n"
    assert "set PROGRAM in mykv.py" in Path("mykv.py").read_text()
    assert "pytest -m nemesis -n auto" in capsys.readouterr().out


@pytest.mark.parametrize("config", ["project/pytest.ini", "project/pyproject.toml", "setup.cfg"])
def test_the_users_settings_are_neither_changed_nor_hidden(config, tmp_path, capsys):
    (tmp_path / config).write_text("# mine")
    assert main(["new", "mykv.py", "--raft"]) == 0
    assert contents(tmp_path).keys() == {config, "project/mykv.py"}
    assert (tmp_path / config).read_text() == "# mine"
    assert "pytest -m nemesis --system=mykv.py -n auto" in capsys.readouterr().out


def test_a_class_in_another_folder_is_named_by_the_flag(tmp_path, capsys):
    assert main(["new", "../my kv.py", "--raft"]) == 0
    assert contents(tmp_path).keys() == {"my kv.py"}
    assert "'--system=../my kv.py'" in capsys.readouterr().out


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("mine.py --raft", "mine.py exists already"),
        ("mykv --raft", "needs the name of a Python file"),
        (". --raft-tutorial", "exists already"),
        ("mykv.py --raft-tutorial", "needs the name of a new folder"),
        ("missing/minikv --raft-tutorial", "No such file or directory"),
    ],
)
def test_a_refused_name_gets_one_line_and_changes_nothing(arguments, message, capsys):
    Path("mine.py").write_text("# mine")
    assert main(["new", *arguments.split()]) == 64
    (line,) = capsys.readouterr().err.splitlines()
    assert message in line
    assert contents(Path()) == {"mine.py": "# mine"}


@pytest.mark.slow
@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs a clone")
def test_the_tutorial_has_every_file_of_the_example():
    example = ROOT / "examples/raft"
    names = subprocess.check_output(["git", "ls-files"], cwd=example, text=True).split()
    assert main(["new", "minikv", "--raft-tutorial"]) == 0
    assert contents(Path("minikv")) == {name: (example / name).read_text() for name in names}
