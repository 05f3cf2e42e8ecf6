"""A bucket in memory, and jobs that run in the test's own process."""

import hashlib

from crosswind.harness.by_hand.jobs.job import from_record
from crosswind.harness.by_hand.jobs.submission import Submission
from crosswind.system.orchestrator.jobs import records
from crosswind.system.orchestrator.jobs.scheduler import Scheduler
from crosswind.system.orchestrator.mapreduce import output
from crosswind.system.orchestrator.mapreduce.attempt import Attempt
from crosswind.system.orchestrator.mapreduce.bucket import ObjectInfo
from crosswind.system.orchestrator.mapreduce.lines import LineReader
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.storage import NoSuchObject, PreconditionFailed


class MemoryBucket:
    name = "data"

    def __init__(self, contents=None, chunk_bytes=64 * 1024):
        self.contents = dict(contents or {})
        self._chunk_bytes = chunk_bytes

    def read(self, key, start=0, end=None, *, etag=""):
        if key not in self.contents:
            raise NoSuchObject(f"cannot read {key}")
        if etag and etag != self._info(key).etag:
            raise PreconditionFailed(f"cannot read {key}")
        if start not in (0, end):
            assert start < len(self.contents[key]), "a store refuses a range beyond the object's end"
        data = self.contents[key][start:end]
        for position in range(0, len(data), self._chunk_bytes):
            yield data[position : position + self._chunk_bytes]

    def write(self, key, content):
        self.contents[key] = content.read()

    def objects(self, prefix):
        return [self._info(key) for key in sorted(self.contents) if key.startswith(prefix)]

    def find(self, key):
        return self._info(key) if key in self.contents else None

    def remove(self, keys):
        for key in list(keys):
            del self.contents[key]

    def _info(self, key):
        return ObjectInfo(key, len(self.contents[key]), hashlib.sha256(self.contents[key]).hexdigest())


def reader_of(data, start, end, chunk_bytes=1024):
    bucket = MemoryBucket({"key": data}, chunk_bytes)
    split = pb.Split(key="key", start=start, end=end)
    return LineReader(bucket, split, "a.txt")


def run_job(bucket, program, *inputs, on_upload=lambda *_: None, **options):
    """Run a job with the real submitter, scheduler and attempts. Return the ended job and its records."""
    options = {"reducers": None, "split_bytes": None, "arguments": {}} | options
    spec = Submission(bucket, str(program), list(map(str, inputs)), **options).upload(on_upload)
    scheduler = Scheduler()

    def apply(**kind):
        return scheduler.apply(1, pb.Command(at_ms=1, **kind))

    apply(submit=pb.Command.Submit(spec=spec))
    while (job := scheduler.jobs[spec.id]).state not in records.FINAL_STATES:
        phase = records.current_phase(job)
        task = records.tasks_of(job, phase)[records.summary_of(job, phase).finished_tasks]
        attempt = records.identify(job, task, len(task.attempts) + 1)
        outcomes = []
        Attempt(apply(assign=pb.Command.Assign(candidates=[attempt])), bucket, outcomes.append).run()
        [outcome] = outcomes
        if isinstance(outcome, pb.Result):
            apply(finish=pb.Command.Finish(attempt=attempt, result=outcome))
        else:
            apply(fail=pb.Command.Fail(attempt=attempt, failure=outcome))
    return from_record(job), list(output.read_records(bucket, job.output))
