"""State that is larger than one message."""

import asyncio

import pytest

from crosswind.system.orchestrator import pages
from crosswind.system.orchestrator.control_plane.job_requests import read_job
from crosswind.system.orchestrator.control_plane.requests import _reading
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.jobs import limits
from crosswind.system.orchestrator.pb import jobs_pb2
from crosswind.system.orchestrator.pb.orchestrator_pb2 import ReadRequest
from crosswind.system.orchestrator.rpc import MAX_MESSAGE_BYTES


def test_pages_show_a_key_as_it_was_at_the_first_page(monkeypatch):
    monkeypatch.setattr(pages, "PAGE_CHARACTERS", 4)
    monkeypatch.setattr(pages, "PAGE_ITEMS", 3)
    items = ["ab", "cd", "longer than a page", "", "", "", "e"]
    machine = StateMachine()
    machine.lists["key"] = list(items)
    machine.registers["key"] = "first"
    page_starts = []

    async def read_and_then_write(first_item):
        page_starts.append(first_item)
        page = _reading(ReadRequest(key="key", first_item=first_item))(machine, len(page_starts))
        machine.lists["key"].append("x")
        machine.registers["key"] = "later"
        return page

    whole = asyncio.run(pages.read_whole(read_and_then_write))
    assert (whole.items, whole.value, whole.applied_index) == (items, "first", 1)
    assert page_starts == [0, 2, 3, 6]


def test_a_client_that_knows_no_pages_gets_all_items_or_the_limit():
    machine = StateMachine()
    machine.lists = {"eight": ["x" * 1_000_000] * 8, "nine": ["x" * 1_000_000] * 9}
    assert len(_reading(ReadRequest(key="eight"))(machine, 1).items) == 8
    assert f"at most {MAX_MESSAGE_BYTES}" in _reading(ReadRequest(key="nine"))(machine, 1).details


@pytest.mark.slow
def test_a_job_whose_attempts_have_all_failed_fits_into_a_message():
    attempt = jobs_pb2.Attempt(state=jobs_pb2.ATTEMPT_FAILED, error="x" * limits.MAX_MESSAGE_CHARACTERS)
    task = jobs_pb2.Task(attempts=[attempt] * limits.MAX_ATTEMPTS)
    machine = StateMachine()
    machine.scheduler.jobs["job"] = jobs_pb2.Job(tasks=[task] * limits.MAX_SPLITS)
    response = read_job(jobs_pb2.GetJobRequest(job_id="job", with_tasks=True), machine, 1)
    assert response.ByteSize() <= MAX_MESSAGE_BYTES
    assert response.job.tasks[0].attempts[-1] == attempt
