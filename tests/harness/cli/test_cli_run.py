"""`crosswind run` starts runs and nothing else, wherever it is called."""

import os
import subprocess
import sys

import pytest

from crosswind.harness.cli import main
from crosswind.harness.plugin.options import OPTIONS
from crosswind.nemesis import NEMESES
from crosswind.workloads import WORKLOADS

QUICK = ("--cluster=sim", "--workload=append", "--nemesis=kill", "--time-limit=0.1m", "--seed=7")
# It has our marker and one of our flags, and its test fails.
PROJECT = {
    "pytest.ini": "[pytest]\naddopts = -m nemesis --strict-markers\nmarkers = nemesis\nfilterwarnings = error",
    "conftest.py": "def pytest_addoption(parser): parser.addoption('--seed')",
    "test_theirs.py": "import pytest\n@pytest.mark.nemesis\ndef test_theirs(): assert False",
}


def run(folder, files, *words):
    for name, text in files.items():
        (folder / name).write_text(text)
    env = {
        name: value for name, value in os.environ.items() if not name.startswith(("PYTEST_", "CROSSWIND_"))
    }
    command = [sys.executable, "-m", "crosswind", "run", *words]
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("files", [{}, PROJECT], ids=["empty", "project"])
def test_one_run_and_no_other_test(tmp_path, files):
    code, said = run(tmp_path, files, *QUICK)
    assert code == 0, said
    assert "1 passed in" in said, said
    assert "append-kill-simulator-s7" in said, said
    assert (tmp_path / "reports/runs/latest/report.html").exists()


@pytest.mark.slow
def test_without_flags_it_runs_the_default_matrix(tmp_path):
    code, said = run(tmp_path, PROJECT, "--", "--collect-only", "-q")
    assert code == 0, said
    assert "crosswind::register-stop-local" in said, said
    assert "test_theirs" not in said, said


@pytest.mark.slow
def test_a_failure_exits_with_1_also_among_several_jobs(tmp_path):
    (tmp_path / "never.py").write_text("def check(history): assert False, 'as planned'")
    code, said = run(tmp_path, {}, *QUICK, "--check=never.py:check", "--jobs=2")
    assert code == 1, said
    assert "as planned" in said, said
    assert "2 workers" in said, said


@pytest.mark.slow
def test_what_pytest_refuses_is_bad_input(tmp_path):
    code, said = run(tmp_path, {}, "--workload=apend")
    assert code == 64, said
    assert "did you mean append?" in said, said
    assert len(said.strip().splitlines()) == 1, said


@pytest.mark.parametrize(
    ("word", "said"), [("mydb.py", "--system=FILE.py"), ("--jobs=0", "at least 1"), ("--lf", "unrecognized")]
)
def test_bad_input_is_one_line(word, said, capsys, monkeypatch):
    monkeypatch.delattr(os, "execv")
    assert main(["run", word]) == 64
    (line,) = capsys.readouterr().err.splitlines()
    assert said in line


def test_the_help_has_our_flags_workloads_and_faults(capsys):
    assert main(["run", "--help"]) == 0
    said = "".join(capsys.readouterr().out.split())
    assert all(f"--{option.name}" in said for option in OPTIONS)
    assert "--maxfail" not in said
    assert ",".join(WORKLOADS) in said
    assert ",".join(NEMESES) in said
