"""The workload `jobs`: what it draws, how it reads a client's answers, and how it ends."""

import asyncio
import time
from collections import Counter
from random import Random

import pytest

from crosswind.system.interface import Fail
from crosswind.workloads.answers import ShapeError
from crosswind.workloads.jobs import OPEN_JOBS, RETRIES_PER_OUTAGE, Jobs


class Client:
    """A scheduler whose jobs are all in one state, which the test chooses."""

    def __init__(self, state="running", attempts=(), refuses=False):
        self.submitted = []
        self.failing = []
        self.state_of_jobs = state
        self._attempts = attempts
        self._refuses = refuses

    async def submit(self, job, records):
        self.submitted.append((job, tuple(records)))
        if self._refuses:
            raise Fail("full")

    async def submit_failing(self, job, records):
        self.failing.append(job)

    async def state(self, job):
        return self.state_of_jobs

    async def output(self, job):
        return []

    async def attempts(self, job):
        return self._attempts


async def drive(workload, client, count):
    rng = Random(1)
    for _ in range(count):
        f, value = workload.draw(rng)
        try:
            await workload.call(client, f, value)
        except Fail:
            continue


async def last_look(workload, client):
    """Return the operations of the final reads."""
    (drain,) = workload.drains(first=True)
    reads = drain(client)
    operations = []
    answer = None
    while True:
        try:
            operations.append(reads.send(answer))
        except StopIteration:
            return operations
        answer = await workload.call(client, *operations[-1])


def test_records_are_unique_and_some_jobs_are_repeated_or_meant_to_fail():
    client = Client("succeeded")
    asyncio.run(drive(Jobs(), client, 1000))
    submissions = Counter(client.submitted)
    records = [record for _, job_records in submissions for record in job_records]
    assert len(records) == len(set(records))
    assert max(submissions.values()) > 1
    assert client.failing


def test_only_a_few_jobs_are_unfinished_at_a_time():
    client = Client("running")
    asyncio.run(drive(Jobs(without={"submit_failing"}), client, 1000))
    assert len(set(client.submitted)) == OPEN_JOBS
    assert not client.failing


def test_the_final_reads_look_for_refused_jobs_too():
    async def run():
        workload = Jobs(without={"submit_failing", "attempts"})
        await drive(workload, client, 200)
        client._refuses = False
        return await last_look(workload, client)

    client = Client(None, refuses=True)
    operations = asyncio.run(run())
    assert {value["job"] for f, value in operations if f == "output"} == {job for job, _ in client.submitted}
    assert {f for f, _ in operations} == {"submit", "state", "output"}


@pytest.mark.parametrize(("state", "catch_up_s", "waits"), [("running", 0.01, OPEN_JOBS), ("failed", 600, 0)])
def test_the_final_reads_say_when_they_have_given_up(state, catch_up_s, waits):
    async def run():
        workload = Jobs()
        workload.catch_up_s = catch_up_s
        await drive(workload, Client("running"), 200)
        return await last_look(workload, Client(state))

    assert sum("waited_s" in value for _, value in asyncio.run(run())) == waits


def test_attempts_are_recorded_on_the_clock_of_the_run():
    before_ns = time.monotonic_ns()
    client = Client(attempts=[{"task": 3, "worker": "w", "started": time.time() - 1000}])
    (attempt,) = asyncio.run(Jobs().call(client, "attempts", {"job": "j1"}))["attempts"]
    assert attempt["started_ns"] == pytest.approx(before_ns - 1000e9, abs=60e9)
    assert attempt["ended_ns"] is None


@pytest.mark.parametrize(
    ("f", "client", "remedy"),
    [("state", Client("DONE"), "'succeeded'"), ("attempts", Client(attempts=[{"task": 1}]), "'worker'")],
)
def test_an_answer_of_another_form_is_refused(f, client, remedy):
    with pytest.raises(ShapeError, match=remedy):
        asyncio.run(Jobs().call(client, f, {"job": "j1"}))


def test_some_unfinished_jobs_are_never_submitted_again():
    client = Client("running")
    asyncio.run(drive(Jobs(without={"submit_failing"}), client, 3000))
    assert list(Counter(client.submitted).values()).count(1) == OPEN_JOBS // 2


def test_the_final_reads_follow_jobs_that_end_in_any_order_and_read_outputs_last(monkeypatch):
    class NewestFirst(Client):
        """Each read takes 0.1 s of a pretended clock, and a job ends every 3 s."""

        now_s = 0.0

        async def state(self, job):
            self.now_s += 0.1
            return "succeeded" if self.now_s > 3 * (OPEN_JOBS + 1 - int(job[1:])) else "running"

    async def run():
        workload = Jobs(without={"submit_failing"})
        workload.catch_up_s = 5
        await drive(workload, Client("running"), 200)
        client = NewestFirst()
        monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: client.now_s)
        return await last_look(workload, client)

    operations = asyncio.run(run())
    assert not any("waited_s" in value for _, value in operations)
    assert [f for f, _ in operations if f in ("submit", "output")] == ["submit"] + ["output"] * (
        OPEN_JOBS + 1
    )


@pytest.mark.parametrize(
    ("error", "state", "retry_count"),
    [(TimeoutError, None, RETRIES_PER_OUTAGE), (TimeoutError, "succeeded", 0), (Fail, None, 0)],
)
def test_the_final_reads_retry_the_first_unanswered_submissions_of_unknown_jobs(error, state, retry_count):
    class Down(Client):
        async def submit(self, job, records):
            raise error("down")

    submissions = [{"job": f"old{number}", "records": [number]} for number in range(30)]

    async def run():
        workload = Jobs(without={"submit_failing"})
        for submission in submissions:
            with pytest.raises(error):
                await workload.call(Down(), "submit", submission)
        return await last_look(workload, Client(state))

    operations = asyncio.run(run())
    retries = [value for f, value in operations if f == "submit" and not value.get("final")]
    assert retries == submissions[:retry_count]
    for retry in retries:
        assert operations[operations.index(("submit", retry)) + 1] == ("state", {"job": retry["job"]})


def test_a_failing_job_runs_beside_the_final_job():
    operations = asyncio.run(last_look(Jobs(), Client("succeeded")))
    (_, failing_job), (_, final_job) = operations[:2]
    assert failing_job["fails"]
    assert "final" not in failing_job
    assert final_job["final"]
    assert len(final_job["records"]) > len(failing_job["records"])
