"""Whole runs on the Docker cluster, as a user starts them: what the recorded history proves, and a bug that
it catches."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).parents[3]
pytestmark = pytest.mark.docker


class Project:
    """A project that uses the plugin, in a folder of its own."""

    def __init__(self, path: Path) -> None:
        self.path = path
        (path / "pytest.ini").write_text("[pytest]\n")

    def run(self, *args: str) -> tuple[int, str]:
        """pytest's exit code and output, of a run on the Docker cluster."""
        environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("PYTEST_", "CROSSWIND_"))
        }
        done = subprocess.run(
            [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--cluster=docker", *args],
            cwd=self.path,
            env=environment | {"PYTHONPATH": str(ROOT)},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )
        return done.returncode, done.stdout

    @property
    def latest(self) -> Path:
        return self.path / "reports/runs/latest"

    def verdicts(self) -> dict[str, dict[str, Any]]:
        """{checker: its verdict} of the last run."""
        results = json.loads((self.latest / "results.json").read_text())
        return {verdict["checker"]: verdict for verdict in results["verdicts"]}


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project(tmp_path)


def assert_proven(project: Project, nemesis: str, *checkers: str) -> dict[str, dict[str, Any]]:
    """The faults took effect, the verdict is yes, and so is each of these checkers'."""
    verdicts = project.verdicts()
    said = {name: (verdict["valid"], verdict["summary"]) for name, verdict in verdicts.items()}
    assert {valid for valid, _ in said.values()} == {"yes"}, said
    assert verdicts["coverage"]["evidence"]["faults"][nemesis] >= 1
    assert set(checkers) <= set(verdicts)
    return verdicts


@pytest.mark.long
def test_a_stopped_leader_is_replaced_and_stopped_workers_are_seen_to_go_and_come_back(
    project: Project,
) -> None:
    code, text = project.run("--workload=append", "--nemesis=stop,workers", "--time-limit=32", "--seed=4")
    assert code == 0, text
    verdicts = assert_proven(project, "stop", "recovery", "availability", "workers")
    assert verdicts["coverage"]["evidence"]["faults"]["workers"] >= 1
    assert verdicts["recovery"]["evidence"]["slowest_leader_ms"] <= 15_000
    assert verdicts["availability"]["evidence"]["outages_judged"] >= 1
    assert verdicts["workers"]["evidence"]["stops"] >= 1
    assert verdicts["workers"]["evidence"]["slowest_offline_s"] <= 20


@pytest.mark.long
def test_jobs_outlive_killed_leaders_and_workers(project: Project) -> None:
    code, text = project.run("--workload=jobs", "--nemesis=kill,kill:worker", "--seed=1")
    assert code == 0, text
    verdicts = assert_proven(project, "kill:worker", "jobs")
    assert verdicts["jobs"]["evidence"]["running_known_from"] == "attempts"


def test_a_planted_bug_is_caught(project: Project) -> None:
    """Acknowledged before it was synced, and then lost with the power."""
    for seed in (1, 2, 3):
        code, text = project.run(
            *("--mutant=ack-before-fsync", "--workload=append", "--nemesis=power-off", f"--seed={seed}")
        )
        if code == 1 and json.loads((project.latest / "results.json").read_text())["valid"] == "no":
            break
    else:
        pytest.fail(f"not caught by three seeds; the last one said:\n{text}")
    caught = [name for name, verdict in project.verdicts().items() if verdict["valid"] == "no"]
    assert caught
    assert "ack-before-fsync" in (project.latest / "run.json").read_text()
