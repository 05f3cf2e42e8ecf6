"""Jobs on the cluster of `crosswind cluster up`, from the command line and from Python."""

import asyncio
import json
import runpy
import shutil
from collections import Counter, defaultdict
from pathlib import Path
from random import Random

import psutil
import pytest

from crosswind import ClusterClient, ClusterError
from crosswind._polling import until
from crosswind.harness.by_hand import in_processes
from crosswind.harness.cli import main
from tests.object_stores import only_store

pytestmark = pytest.mark.long

EXAMPLES = Path(__file__).parents[3] / "examples" / "mapreduce"
TIMEOUT_S = 120
# A word count whose maps stop at the line "halfway" for as long as a folder exists. They leave their pids there.
GATED = """
import os, pathlib, time
ARGUMENTS = {"gate": ""}
def map(file, line):
    gate = pathlib.Path(ARGUMENTS["gate"])
    if line == "halfway" and gate.exists():
        (gate / str(os.getpid())).touch()
        while gate.exists():
            time.sleep(0.02)
    return [(word, 1) for word in line.split()]
def reduce(word, counts):
    return sum(counts)
"""


@pytest.fixture
def books(tmp_path):
    folder = tmp_path / "books"
    folder.mkdir()
    random = Random(1)
    lines = [" ".join(f"wörd{random.randrange(500)}" for _ in range(8)) for _ in range(4000)]
    lines[2000] = "halfway"
    (folder / "long.txt").write_text("\n".join(lines) + "\n", encoding="utf-8")
    (folder / "empty.txt").touch()
    (folder / "from windows.txt").write_bytes(b"\xef\xbb\xbfone two\r\ntwo\r\n")
    (folder / "no-end.txt").write_bytes(b"one\nlast")
    (folder / "one-line.txt").write_bytes(b"two " * 40_000)
    return folder


def running(tmp_path):
    # With the default timeouts, a busy machine may never keep a leader.
    env = {"RAFT_ELECTION_TIMEOUT_MS": "1500-3000"}
    return in_processes.running(tmp_path / "cluster", cross_cloud_ms=0, env=env)


def plain_loop(folder):
    counts = Counter()
    for path in folder.iterdir():
        counts.update(path.read_text(encoding="utf-8-sig").split())
    return sorted(counts.items())


def keys_in_store(client):
    listing = client.store().list_objects_v2(Bucket=client.location.store.bucket)
    return [item["Key"] for item in listing.get("Contents", [])]


async def submit_until_halfway(client, books):
    """Return a job's id and its gate, once one map waits there and another has finished."""
    gate = books.with_name("gate")
    gate.mkdir()
    program = books.with_name("gated.py")
    program.write_text(GATED)
    job = client.jobs.submit(program, books, split_bytes=50_000, reducers=3, arguments={"gate": str(gate)})

    def is_halfway():
        return any(gate.iterdir()) and client.jobs.get(job.id).phases[0].finished_tasks > 0

    assert await until(is_halfway, TIMEOUT_S, 0.05, what="the gate")
    return job.id, gate


def test_the_commands_and_the_examples(tmp_path, books, capsys):
    def command(*arguments):
        code = main(["cluster", *map(str, arguments), f"--cluster={tmp_path / 'cluster'}", "--timeout=60s"])
        return code, capsys.readouterr().out

    def count_words(client):
        code, printed = command(
            "submit", EXAMPLES / "wordcount.py", books, "--split-mib=0.05", "--reducers=3"
        )
        assert code == 0
        job_id = printed.split()[0]
        assert client.jobs.get(job_id).manifest in printed
        _, printed = command("output", job_id)
        assert sorted(printed.splitlines()) == sorted(f"{word}\t{count}" for word, count in plain_loop(books))
        assert command("cancel", job_id)[0] == 1
        assert len(keys_in_store(client)) == 4  # Three parts and the manifest are all that stays.

    def fail(client):
        # The shuffle files of the cancelled job are being deleted in the background. All else must stay.
        keys = [key for key in keys_in_store(client) if "/map-" not in key]
        (books / "latin-1.txt").write_bytes(b"one\ncaf\xe9\n")
        code, printed = command("submit", "wordcount", books)
        assert code == 1
        assert "books/latin-1.txt, line 2" in printed
        with pytest.raises(ClusterError, match="no output"):
            client.jobs.output(printed.split()[0])
        assert [key for key in keys_in_store(client) if key.startswith("uploads/")] == []
        assert set(keys) <= set(keys_in_store(client))

    def join_logs():
        runpy.run_path(str(EXAMPLES / "make_logs.py"))["make_logs"](tmp_path / "logs")
        events = defaultdict(lambda: {"ordered": [], "paid": []})
        for name, field in (("orders", "ordered"), ("payments", "paid")):
            for event in map(json.loads, (tmp_path / "logs" / f"{name}.log").read_text().splitlines()):
                events[event["order"]][field].append(event["cents"])
        expected = [[order, cents] for order, cents in events.items() if len(cents["paid"]) != 1]
        assert expected

        _, printed = command("submit", EXAMPLES / "join.py", tmp_path / "logs", "--detach")
        job_id = printed.strip()
        assert command("job", job_id, "--wait")[0] == 0
        _, printed = command("output", job_id, "--format=json")
        assert [json.loads(line) for line in printed.splitlines()] == expected

    def count_nothing(client):
        job = client.jobs.wait(client.jobs.submit("wordcount", books / "empty.txt").id, timeout_s=TIMEOUT_S)
        assert job.state == "succeeded"
        assert list(client.jobs.output(job.id)) == []

    async def scenario():
        async with running(tmp_path):
            with ClusterClient(tmp_path / "cluster", timeout_s=60) as client:
                await asyncio.to_thread(count_words, client)
                await asyncio.to_thread(count_nothing, client)
                await asyncio.to_thread(join_logs)

                job_id, gate = await submit_until_halfway(client, books)
                assert command("cancel", job_id)[0] == 0
                pids = [int(path.name) for path in gate.iterdir()]
                assert await until(
                    lambda: not any(map(psutil.pid_exists, pids)), TIMEOUT_S, 0.05, what="the end"
                )

                await asyncio.to_thread(fail, client)
                states = [job["state"] for job in json.loads(command("jobs", "--format=json")[1])]
                assert states == ["succeeded", "succeeded", "succeeded", "cancelled", "failed"]

    asyncio.run(scenario())


def test_a_job_outlives_its_leader_and_a_worker(tmp_path, books):
    async def scenario():
        async with running(tmp_path) as cluster:
            with ClusterClient(tmp_path / "cluster", timeout_s=60) as client:
                job_id, gate = await submit_until_halfway(client, books)
                waiting_pid = int(next(gate.iterdir()).name)
                worker = psutil.Process(waiting_pid).environ()["WORKER_ID"]
                leader = await until(cluster.leader, TIMEOUT_S, 0.05, what="a leader")
                await cluster.kill([leader, worker], lose_unsynced=False)
                shutil.rmtree(gate)

                job = await asyncio.to_thread(client.jobs.wait, job_id, timeout_s=TIMEOUT_S)
                assert sorted(client.jobs.output(job_id)) == plain_loop(books)
                lost = [attempt for attempt in job.attempts if attempt.state != "finished"]
                assert worker in [attempt.worker for attempt in lost]

    asyncio.run(scenario())


def test_a_job_outlives_a_restart_of_everything(tmp_path, books):
    async def scenario():
        async with running(tmp_path) as cluster:
            with ClusterClient(tmp_path / "cluster", timeout_s=60) as client:
                job_id, gate = await submit_until_halfway(client, books)
                await cluster.kill([*cluster.nodes, *cluster.workers], lose_unsynced=False)
        shutil.rmtree(gate)

        async with running(tmp_path):
            with ClusterClient(tmp_path / "cluster", timeout_s=60) as client:
                job = await asyncio.to_thread(client.jobs.wait, job_id, timeout_s=TIMEOUT_S)
                assert sorted(client.jobs.output(job_id)) == plain_loop(books)
                assert any(attempt.state != "finished" for attempt in job.attempts)

    asyncio.run(scenario())


SLEEPS = """
import pathlib, subprocess
def map(file, line):
    sleep = subprocess.Popen(["sleep", "200"], start_new_session=True)
    pathlib.Path(line, str(sleep.pid)).touch()
    sleep.wait()
def reduce(key, values):
    pass
"""


@pytest.mark.parametrize("store", ["minio", "weed"])
def test_what_the_commands_say_as_one_part_after_another_dies(tmp_path, capsys, store):
    (tmp_path / "sleeps.py").write_text(SLEEPS)
    (tmp_path / "rows.csv").write_text("id\n日本\u3000語\n", encoding="utf-8")

    def command(*arguments):
        code = main(["cluster", *map(str, arguments), f"--cluster={tmp_path / 'cluster'}"])
        return code, "".join(capsys.readouterr())

    async def kill_ancestor_of_a_command(client, generation):
        folder = tmp_path / f"pids-{generation}"
        folder.mkdir()
        (tmp_path / "line").write_text(str(folder))
        job = client.jobs.submit(tmp_path / "sleeps.py", tmp_path / "line")
        pid_file, *_ = await until(lambda: list(folder.iterdir()), TIMEOUT_S, 0.05, what="the command")
        sleep = psutil.Process(int(pid_file.name))
        sleep.parents()[generation].kill()
        assert await until(lambda: not sleep.is_running(), 30, 0.05, what="its end")
        client.jobs.cancel(job.id)

    async def scenario():
        async with running(tmp_path) as cluster:
            with ClusterClient(tmp_path / "cluster", timeout_s=60) as client:
                client.wait_for_leader()
                _, printed = command("submit", "records", tmp_path / "rows.csv", "--skip-header")
                assert "input: 1 file, 1 line read\nskipped the first line of each file" in printed
                job_id = printed.split()[0]
                assert command("output", job_id) == (0, "日本\u3000語\t1\n")
                assert "minio is online" in command("status")[1]
                for generation in range(3):  # These are the task, its launcher and its worker.
                    await kill_ancestor_of_a_command(client, generation)

            await cluster.kill(["minio"], lose_unsynced=False)
            for arguments in (["status"], ["submit", "records", tmp_path / "rows.csv"], ["output", job_id]):
                code, printed = command(*arguments)
                assert code == 1
                assert "the object store is down" in printed

            await cluster.kill(cluster.nodes, lose_unsynced=False)
            code, printed = command("job", job_id, "--wait", "--timeout=1s")
            assert code == 2
            assert "is unknown" in printed

    with only_store(store):
        asyncio.run(scenario())
