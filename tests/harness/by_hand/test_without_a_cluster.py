"""What `crosswind cluster` says to bad input, and where no cluster runs."""

import os
from pathlib import Path

import pytest

from crosswind.harness.cli import main
from crosswind.harness.cli.cluster.prometheus import scrape_configuration

ROOT = Path(__file__).parents[3]


@pytest.fixture(autouse=True)
def nothing_runs(tmp_path, monkeypatch):
    monkeypatch.delenv("CROSSWIND_CLUSTER", raising=False)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path))  # There is no `docker`.


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (
            "status",
            "no cluster runs; start one with `crosswind cluster up`, or in containers with `make sim-up`",
        ),
        ("heal --cluster docker", "start one with `make sim-up`"),
        ("get a --cluster nowhere", "start one with `crosswind cluster up --cluster nowhere`"),
        ("up --cluster docker", "start the containers with `make sim-up`"),
        ("partition ibm", "invalid choice: 'ibm'"),
        ("latency aws aws 1s", "name two different ones"),
        ("latency aws gcp 200", "200s: expected a time from 2ms to 10s, such as 200ms"),
        ("put a b --timeout 0", "expected a time above 0"),
        (os.fsdecode(b"put a \xff"), "expected text in UTF-8"),
    ],
    ids=ascii,
)
def test_one_line_gives_the_remedy(arguments, expected, capsys):
    assert main(["cluster", *arguments.split()]) == 64
    (line,) = capsys.readouterr().err.splitlines()
    assert expected in line


def test_up_leaves_a_directory_with_other_files_alone(tmp_path, capsys):
    own_file = tmp_path / "nodes" / "notes.txt"
    own_file.parent.mkdir()
    own_file.write_text("mine")
    assert main(["cluster", "up", "--reset", "--cluster", str(tmp_path)]) == 64
    assert "name a new or empty directory" in capsys.readouterr().err
    assert own_file.read_text() == "mine"


def test_the_shipped_scrape_configuration_is_that_of_the_default_ports():
    urls = {
        "cp-aws-1": "http://127.0.0.1:8081",
        "cp-gcp-1": "http://127.0.0.1:8082",
        "cp-azure-1": "http://127.0.0.1:8083",
    }
    assert (ROOT / "compose" / "prometheus.yml").read_text().endswith(scrape_configuration(urls))
