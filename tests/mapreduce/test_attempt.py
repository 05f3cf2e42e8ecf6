"""Attempts as the real scheduler assigns them, on a bucket in memory."""

import hashlib
import json

import pytest

from crosswind.system.orchestrator.jobs import records
from crosswind.system.orchestrator.jobs.scheduler import Scheduler
from crosswind.system.orchestrator.mapreduce import output, program, uploads
from crosswind.system.orchestrator.mapreduce.attempt import Attempt
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage import StoreError
from tests.mapreduce.support import MemoryBucket

INPUT = "uploads/job/input/books/a.txt"
SOURCE = program.builtin_source("wordcount")
COUNTS = {"to": 2, "be": 2, "or": 1, "not": 1}


class Job:
    """A word count with two maps and two reduces."""

    def __init__(self):
        self.bucket = MemoryBucket({INPUT: b"to be or\nnot\nto be", "mine.py": SOURCE})
        spec = pb.JobSpec(
            id="job",
            program=pb.Program(key="mine.py", sha256=hashlib.sha256(SOURCE).hexdigest()),
            bucket="bucket",
            splits=uploads.cut([self.bucket.find(INPUT)], 10),
            reducers=2,
        )
        self._scheduler = Scheduler()
        self._apply(submit=pb.Command.Submit(spec=spec))

    @property
    def record(self):
        return self._scheduler.jobs["job"]

    def assign(self):
        tasks = records.tasks_of(self.record, records.current_phase(self.record))
        candidates = [records.identify(self.record, task, len(task.attempts) + 1) for task in tasks]
        return self._apply(assign=pb.Command.Assign(candidates=candidates, worker_id="worker"))

    def run(self, assignment):
        outcomes = []
        Attempt(assignment, self.bucket, outcomes.append).run()
        [outcome] = outcomes
        return outcome

    def finish(self, assignment):
        self._apply(finish=pb.Command.Finish(attempt=assignment.attempt, result=self.run(assignment)))

    def lose(self, assignment):
        self.run(assignment)
        self._apply(expire=pb.Command.Expire(attempts=[assignment.attempt]))

    def complete(self):
        while self.record.state != pb.JOB_SUCCEEDED:
            self.finish(self.assign())

    def _apply(self, **kind):
        return self._scheduler.apply(1, pb.Command(at_ms=1, **kind))


def test_lost_attempts_change_nothing_and_only_the_output_stays():
    job = Job()
    while job.record.state != pb.JOB_SUCCEEDED:
        job.lose(job.assign())
        job.finish(job.assign())

    assert sorted(output.read_records(job.bucket, job.record.output)) == sorted(COUNTS.items())
    output_keys = [part.key for part in job.record.output]
    assert set(job.bucket.contents) == {"mine.py", job.record.manifest_key, *output_keys}
    manifest = json.loads(job.bucket.contents[job.record.manifest_key])
    assert [entry["key"] for entry in manifest["objects"]] == output_keys
    assert sum(entry["records"] for entry in manifest["objects"]) == len(COUNTS)


@pytest.mark.parametrize("key", [INPUT, "mine.py"])
def test_an_input_or_a_program_that_was_changed_is_not_used(key):
    job = Job()
    job.bucket.contents[key] += b"\n"
    failure = job.run(job.assign())
    assert "changed" in failure.message
    assert failure.is_user_error


def test_a_missing_shuffle_is_not_the_programs_fault():
    job = Job()
    job.finish(job.assign())
    job.finish(job.assign())
    assignment = job.assign()
    del job.bucket.contents[assignment.inputs[0].key]
    assert not job.run(assignment).is_user_error


@pytest.mark.parametrize("content", [b"", b'["to",3]\n', b"garbage\n"])
def test_an_output_that_was_changed_is_refused(content):
    job = Job()
    job.complete()
    largest = max(job.record.output, key=lambda part: part.records)
    job.bucket.contents[largest.key] = content
    with pytest.raises(StoreError, match="changed"):
        list(output.read_records(job.bucket, job.record.output))


def test_the_manifest_alone_leads_to_the_output():
    job = Job()
    assert output.published_parts(job.bucket, "job") is None
    job.complete()
    assert dict(output.read_records(job.bucket, output.published_parts(job.bucket, "job"))) == COUNTS


def test_a_job_succeeds_although_the_store_refuses_to_delete():
    def refuse(keys):
        raise StoreError("access denied")

    job = Job()
    job.bucket.remove = refuse
    job.complete()
    assert dict(output.read_records(job.bucket, job.record.output)) == COUNTS
