"""The commands of docs/orchestrator/cluster.md do what the page says, on the cluster of `make sim-up`."""

import asyncio
import re
from collections import Counter
from pathlib import Path

import pytest

import crosswind
from compose.engine import IN_PROJECT, docker
from crosswind._polling import until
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
SLOW_WORD_COUNT = """
import time
def map(file, line):
    if "slow" in line:
        time.sleep(20)
    return [(word, 1) for word in line.split()]
def reduce(word, counts):
    return sum(counts)
"""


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


@pytest.mark.usefixtures("no_cluster")
def test_a_word_count_in_containers_outlives_its_leader_and_a_worker(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    books = tmp_path / "books"
    books.mkdir()
    texts = ["one two\r\nslow two\r\n", "one\nlast", ""]
    for number, text in enumerate(texts):
        (books / f"{number}.txt").write_bytes(text.encode())
    (tmp_path / "count.py").write_text(SLOW_WORD_COUNT)
    assert run("make sim-up", ROOT)[0] == 0

    with crosswind.ClusterClient(timeout_s=60) as client:
        job = client.jobs.submit(tmp_path / "count.py", books)

        def workers_of_the_slow_map():
            progress = client.jobs.get(job.id)
            if not progress.phases[0].finished_tasks:
                return []
            return [attempt.worker for attempt in progress.attempts if attempt.state == "running"]

        worker, *_ = asyncio.run(until(workers_of_the_slow_map, 120, 0.1, what="half of the maps"))
        docker("kill", worker, client.wait_for_leader())
        job = client.jobs.wait(job.id, timeout_s=240)

        assert dict(client.jobs.output(job.id)) == Counter(" ".join(texts).split())
        assert worker in [attempt.worker for attempt in job.attempts if attempt.state != "finished"]
