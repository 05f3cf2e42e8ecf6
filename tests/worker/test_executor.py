"""A worker's executor with real child processes and a real store. The test plays the leader."""

import asyncio
import hashlib
import io
import os
import signal

import psutil
import pytest

from crosswind._polling import until
from crosswind.system.orchestrator.mapreduce import uploads
from crosswind.system.orchestrator.mapreduce.bucket import S3Bucket
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker.children import Children
from crosswind.system.orchestrator.worker.executor import Executor
from tests.worker.conftest import BUCKET

pytestmark = pytest.mark.slow

# The input's one line is a statement that `map` runs.
SOURCE = b"""
import multiprocessing, os, pathlib, subprocess, sys, time
def map(file, line):
    print("this must not disturb the replies")
    exec(line)
    yield line, 1
def reduce(key, values):
    return sum(values)
"""


class Leader:
    def __init__(self):
        self.state = pb.ATTEMPT_RUNNING
        self.state_after_finish = pb.ATTEMPT_FINISHED
        self.renewals = 0
        self.outcomes = []

    async def report_progress(self, attempt):
        self.renewals += 1
        return self.state

    async def finish(self, attempt, result):
        self.outcomes.append(result)
        return self.state_after_finish

    async def fail(self, attempt, failure):
        self.outcomes.append(failure)
        return pb.ATTEMPT_FAILED


def assignment_of(bucket, name, statement):
    bucket.write("job.py", io.BytesIO(SOURCE))
    bucket.write(f"input/{name}", io.BytesIO(statement.encode()))
    split = uploads.whole(bucket.find(f"input/{name}"))
    return pb.Assignment(
        attempt=pb.AttemptId(job_id="job", phase=pb.MAP, number=1),
        program=pb.Program(key="job.py", sha256=hashlib.sha256(SOURCE).hexdigest()),
        bucket=BUCKET,
        reducers=1,
        attempt_prefix=f"attempts/{name}/",
        split=split,
        report_interval_s=0.02,
    )


async def start_endless_attempt(executor, bucket, pid_file):
    """Return the running task, and the pids of its child, of a fork of that, and of a daemon that it has started.

    The child computes without ever releasing the GIL.
    """
    statements = [
        "fork = multiprocessing.get_context('fork').Process(target=time.sleep, args=[200])",
        "fork.start()",
        "is_linux = sys.platform == 'linux'",
        "daemon = int(subprocess.check_output('sleep 200 >&- & echo $!', shell=True, start_new_session=is_linux))",
        f"pathlib.Path({str(pid_file)!r}).write_text('%d %d %d' % (os.getpid(), fork.pid, daemon))",
        "sum(range(10**15))",
    ]
    task = asyncio.create_task(executor.execute(assignment_of(bucket, "endless", "; ".join(statements))))
    assert await until(lambda: pid_file.exists() and pid_file.read_text(), 60, 0.02, what="the child")
    return task, list(map(int, pid_file.read_text().split()))


def test_each_way_in_which_an_attempt_ends(s3_server, aws_credentials, tmp_path):
    """One test has all cases, because each new launcher takes a second to start."""
    bucket = S3Bucket(s3_server, BUCKET)
    leader = Leader()
    children = Children(s3_server)
    executor = Executor("worker", leader, children, accepts_code=True)

    async def scenario():
        await executor.execute(assignment_of(bucket, "finished", "pass"))
        assert [info.key for info in bucket.objects("attempts/")] == [leader.outcomes.pop().parts[0].key]

        leader.state_after_finish = pb.ATTEMPT_EXPIRED
        await executor.execute(assignment_of(bucket, "late", "pass"))
        assert leader.outcomes.pop().parts
        assert bucket.objects("attempts/late/") == []

        await executor.execute(assignment_of(bucket, "raises", "1 / 0"))
        assert leader.outcomes.pop().location == "input/raises, line 1"

        await executor.execute(assignment_of(bucket, "exits", "os._exit(3)"))
        assert "exited with code 3" in leader.outcomes.pop().message

        await executor.execute(
            assignment_of(bucket, "reads", "assert subprocess.check_output(['cat']) == b''")
        )
        assert leader.outcomes.pop().parts

        statement = "os.fork() or sys.exit(3); assert os.waitstatus_to_exitcode(os.wait()[1]) == 3"
        await executor.execute(assignment_of(bucket, "forks", statement))
        assert leader.outcomes.pop().parts

        await executor.execute(assignment_of(bucket, "base", "raise BaseException('odd')"))
        assert "BaseException: odd" in leader.outcomes.pop().message

        always_killed = assignment_of(bucket, "killed", "os.kill(os.getpid(), 9)")
        always_killed.attempt.number = 4
        await executor.execute(always_killed)
        assert leader.outcomes.pop().is_user_error

        task, pids = await start_endless_attempt(executor, bucket, tmp_path / "killed")
        os.kill(pids[0], signal.SIGKILL)
        await asyncio.wait_for(task, 100)
        assert not any(map(psutil.pid_exists, pids))
        assert not leader.outcomes.pop().is_user_error

        task, pids = await start_endless_attempt(executor, bucket, tmp_path / "cancelled")
        renewals = leader.renewals
        assert await until(lambda: leader.renewals > renewals + 2, 60, 0.02, what="the child")
        leader.state = pb.ATTEMPT_CANCELLED
        await task
        assert not any(map(psutil.pid_exists, pids))
        assert leader.outcomes == []

    async def run():
        try:
            await scenario()
        finally:
            await children.close()

    asyncio.run(run())


def test_a_worker_without_tls_runs_no_file():
    leader = Leader()
    executor = Executor("worker", leader, Children("http://127.0.0.1:1"), accepts_code=False)
    assignment = pb.Assignment(
        attempt=pb.AttemptId(phase=pb.PUBLISH), program=pb.Program(key="job.py"), report_interval_s=1
    )
    asyncio.run(executor.execute(assignment))
    [failure] = leader.outcomes
    assert "only the built-in jobs" in failure.message
