"""The commands of docs/orchestrator/cluster.md do what the page says, on the cluster of `make sim-up`."""

import re
from pathlib import Path

import pytest

from compose.engine import IN_PROJECT, docker
from tests.test_manual import run

pytestmark = [pytest.mark.long, pytest.mark.docker(images=False)]

ROOT = Path(__file__).parents[3]
# This test already runs in the environment that these commands make.
SETUP = ("make setup", "source .venv/bin/activate")
# What the output must have too, if the page shows it. Names, indexes and times vary.
SHOWN = re.compile(
    r"nine containers healthy|worker-aws-1 -> worker-\w+|leads the cluster in containers|committed at index|^ada$"
    r"|started again|no fault is left|^partition of [^:]*|the links work again|the delay has ended|resumed"
    r"|^raft_\w+|PASS|1 passed|removed all",
    re.MULTILINE,
)


@pytest.fixture
def no_cluster():
    """Skip the test if it would destroy a user's cluster. Remove the test's own cluster at the end."""
    if docker("ps", "--all", "--quiet", IN_PROJECT) or docker("volume", "ls", "--quiet", IN_PROJECT):
        pytest.skip("the cluster of `make sim-up` or its data exists; `make sim-reset` removes both")
    yield
    assert run("make sim-reset", ROOT)[0] == 0


@pytest.mark.usefixtures("no_cluster")
def test_every_command_of_the_tutorial(tmp_path, monkeypatch):
    # A user's local cluster would come before the containers.
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    page = (ROOT / "docs/orchestrator/cluster.md").read_text(encoding="utf-8")
    outputs = {}
    for command, shown in re.findall(r"^\$ (.*)\n((?:(?!\$ |```).*\n)*)", page, re.MULTILINE):
        if command in SETUP:
            continue
        exit_code, output = run(command, ROOT)
        print(f"$ {command}\n{output}")
        assert exit_code == 0, command
        assert [text for text in SHOWN.findall(shown) if text not in output] == []
        outputs[command] = output.strip()

    stopped_leader = outputs["docker stop $(crosswind cluster leader)"]
    assert outputs["crosswind cluster leader"] != stopped_leader
    assert "report.html" in outputs["crosswind report"]
