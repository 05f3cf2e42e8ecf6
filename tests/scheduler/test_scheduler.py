"""The scheduler and the leader's decisions, without a cluster."""

from __future__ import annotations

import json

import pytest
from google.protobuf.json_format import MessageToDict

from crosswind.system.orchestrator.control_plane.state_machine import TICK, StateMachine
from crosswind.system.orchestrator.jobs import limits, placement, records
from crosswind.system.orchestrator.jobs.dispatcher import Dispatcher, JobSettings
from crosswind.system.orchestrator.jobs.overview import overview
from crosswind.system.orchestrator.jobs.placement import Worker
from crosswind.system.orchestrator.jobs.scheduler import Rejection
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.raft.log import EntryKind, LogEntry

NEAR = Worker("worker-aws-1", "aws")
FAR = Worker("worker-gcp-1", "gcp")


def spec(job_id="j", splits=2, reducers=2, **more):
    inputs = [pb.Split(key=f"in/{index}", end=10) for index in range(splits)]
    fields = {"program": pb.Program(builtin="wordcount"), "bucket": "b", "splits": inputs} | more
    return pb.JobSpec(id=job_id, reducers=reducers, **fields)


def result_of(assignment):
    """Return what a worker would report: a part for each partition of a map, and one part for a reduce."""
    partitions = {pb.MAP: range(assignment.reducers), pb.REDUCE: [assignment.attempt.task], pb.PUBLISH: []}
    parts = [
        pb.Part(key=f"{assignment.attempt_prefix}{partition}", partition=partition)
        for partition in partitions[assignment.attempt.phase]
    ]
    return pb.Result(parts=parts, bytes_read=100, bytes_written=10)


class Leader:
    """A state machine whose commands commit at once, with a dispatcher and a clock that the test moves."""

    def __init__(self, **settings):
        self.machine = StateMachine()
        self.dispatcher = Dispatcher(JobSettings(**settings))
        self.now_ms = 1000
        self.index = 0

    @property
    def job(self):
        return self.machine.scheduler.jobs["j"]

    def commit(self, command):
        self.index += 1
        return self.machine.apply(LogEntry(self.index, 1, EntryKind.COMMAND, command))

    def apply(self, **kind):
        command = MessageToDict(pb.Command(at_ms=self.now_ms, **kind))
        return self.commit(json.dumps({"op": "job", "command": command}).encode()).result["answer"]

    def submit(self, job_spec):
        return self.apply(submit=pb.Command.Submit(spec=job_spec, store_cloud="aws", retention_ticks=2))

    def candidates(self, worker):
        self.dispatcher.hear(worker, self.now_ms / 1000)
        return self.dispatcher.candidates(self.machine.scheduler, worker, self.now_ms / 1000, self.now_ms)

    def take(self, worker=NEAR, candidates=None):
        candidates = candidates or self.candidates(worker)
        return self.apply(
            assign=pb.Command.Assign(candidates=candidates, worker_id=worker.id, cloud=worker.cloud)
        )

    def finish(self, assignment):
        return self.apply(
            finish=pb.Command.Finish(attempt=assignment.attempt, result=result_of(assignment))
        ).state

    def fail(self, assignment, **failure):
        return self.apply(
            fail=pb.Command.Fail(attempt=assignment.attempt, failure=pb.Failure(**failure))
        ).state

    def expire(self, assignment):
        self.apply(expire=pb.Command.Expire(attempts=[assignment.attempt]))

    def cancel(self):
        return self.apply(cancel=pb.Command.Cancel(job_id="j")).job.state

    def run(self, worker=NEAR):
        while assignment := self.take(worker):
            self.now_ms += 100
            self.finish(assignment)

    def wait(self, seconds):
        """Let time pass as a leader does, and return the attempts whose leases ran out."""
        expired = []
        for _ in range(round(seconds * 10)):
            self.now_ms += 100
            expired += self.dispatcher.expired(self.machine.scheduler, self.now_ms / 1000)
        return expired


@pytest.fixture
def leader():
    leader = Leader()
    leader.submit(spec())
    return leader


def test_a_job_shows_its_output_only_once_it_is_published(leader):
    for _ in range(4):
        leader.finish(leader.take())
    publish = leader.take()
    assert "attempt-" not in str(records.public_view(leader.job, with_tasks=True))
    leader.finish(publish)
    assert leader.job.state == pb.JOB_SUCCEEDED
    assert list(leader.job.output) == list(publish.inputs)
    assert [part.key for part in publish.inputs] == [
        "jobs/j/1/reduce-0/attempt-1/0",
        "jobs/j/1/reduce-1/attempt-1/1",
    ]


def test_a_job_reports_its_phases_and_the_bytes_between_clouds(leader):
    leader.finish(leader.take(FAR))
    leader.run(NEAR)
    assert [records.phase_seconds(summary) for summary in leader.job.phases] == [0.1, 0.2, 0.1]
    assert leader.job.cross_cloud_bytes == 110


def test_a_job_without_input_succeeds():
    leader = Leader()
    leader.submit(spec(splits=0))
    leader.run()
    assert leader.job.state == pb.JOB_SUCCEEDED


def test_a_second_submission_makes_no_second_job(leader):
    assert leader.submit(spec()).job.index == 1
    leader.run()
    assert leader.submit(spec()).job.state == pb.JOB_SUCCEEDED
    assert leader.submit(spec(splits=3)) is Rejection.ID_TAKEN


def test_workers_that_ask_at_once_get_different_tasks(leader):
    candidates = leader.candidates(NEAR)
    assert [leader.take(NEAR, candidates).attempt.task for _ in range(2)] == [0, 1]
    assert leader.take(FAR, candidates) is None


def test_a_lost_attempt_changes_nothing(leader):
    lost = leader.take(NEAR)
    leader.expire(lost)
    second = leader.take(FAR)
    before = leader.machine.freeze()()
    assert leader.finish(lost) == pb.ATTEMPT_EXPIRED
    assert leader.fail(lost, is_user_error=True) == pb.ATTEMPT_EXPIRED
    assert leader.machine.freeze()() == before

    leader.finish(second)
    assert leader.finish(second) == pb.ATTEMPT_FINISHED
    leader.finish(leader.take())
    keys = [part.key for part in leader.take().inputs]
    assert keys == ["jobs/j/1/map-0/attempt-2/0", "jobs/j/1/map-1/attempt-1/0"]


def test_only_an_attempt_without_reports_expires(leader):
    silent = leader.take()
    reported = leader.take()
    assert leader.wait(4) == []
    leader.dispatcher.renew(reported.attempt, leader.now_ms / 1000)
    assert leader.wait(2) == [silent.attempt]


def test_a_stalled_leader_starts_the_leases_anew(leader):
    silent = leader.take()
    leader.wait(1)
    leader.now_ms += 60_000
    assert leader.wait(4) == []
    assert leader.wait(2) == [silent.attempt]


def test_a_straggler_gets_a_second_attempt_elsewhere_and_the_first_result_wins(leader):
    slow = leader.take(NEAR)
    leader.finish(leader.take(FAR))
    assert leader.take(FAR) is None
    leader.now_ms += 6000
    assert leader.take(NEAR) is None
    second = leader.take(FAR)
    assert leader.finish(second) == pb.ATTEMPT_FINISHED
    assert leader.finish(slow) == pb.ATTEMPT_CANCELLED


@pytest.mark.parametrize(("is_user_error", "attempts"), [(True, 3), (False, 20)])
def test_errors_are_retried_and_then_fail_the_job(is_user_error, attempts):
    leader = Leader()
    leader.submit(spec(splits=1))
    for _ in range(attempts):
        assert leader.job.state != pb.JOB_FAILED
        leader.fail(leader.take(), message="boom", record="a line", is_user_error=is_user_error)
        assert leader.take() is None
        leader.now_ms += 11_000
    assert leader.job.state == pb.JOB_FAILED
    assert leader.job.failure.record == "a line"
    assert not leader.job.output


def test_a_task_that_kills_every_worker_fails_the_job():
    leader = Leader()
    leader.submit(spec(splits=1))
    while assignment := leader.take():
        leader.expire(assignment)
        leader.now_ms += 5000
    assert leader.job.state == pb.JOB_FAILED
    assert "20 attempts" in leader.job.failure.message


def test_cancelling_ends_the_attempts(leader):
    running = leader.take()
    assert leader.cancel() == pb.JOB_CANCELLED
    assert leader.finish(running) == pb.ATTEMPT_CANCELLED
    assert leader.take() is None


def test_a_job_that_is_publishing_cannot_be_cancelled(leader):
    for _ in range(4):
        leader.finish(leader.take())
    assert leader.cancel() == pb.JOB_RUNNING


def test_only_ended_jobs_are_forgotten_and_a_reused_id_writes_elsewhere(leader):
    leader.run()
    old_prefix = records.job_prefix(leader.job)
    leader.submit(spec("waiting"))
    for _ in range(3):
        assert "j" in leader.machine.scheduler.jobs
        leader.commit(TICK)
    assert list(leader.machine.scheduler.jobs) == ["waiting"]
    assert records.job_prefix(leader.submit(spec()).job) != old_prefix


def test_a_node_that_restores_a_snapshot_after_each_entry_ends_in_the_same_state():
    class Restoring(Leader):
        def commit(self, command):
            self.machine = self.machine.restored(self.machine.freeze()())
            return super().commit(command)

    states = []
    for leader in (Leader(), Restoring()):
        for job_id in ("j", "k"):
            leader.submit(spec(job_id))
            leader.expire(leader.take(FAR))
            leader.run()
            leader.commit(TICK)
            leader.commit(TICK)
        assert list(leader.machine.scheduler.jobs) == ["k"]
        states.append(leader.machine.freeze()())
    assert states[0] == states[1]


@pytest.mark.parametrize("command", [None, [], {"submit": 1}, {"nothing": {}}, {"at_ms": -1}])
def test_a_malformed_command_changes_nothing(command):
    assert Leader().commit(json.dumps({"op": "job", "command": command}).encode()).outcome == "malformed"


def test_the_page_gets_attempts_but_none_of_the_users_data(leader):
    leader.fail(leader.take(FAR), message="secret", record="secret", is_user_error=True)
    shown = overview(leader.machine.scheduler)
    [attempt] = shown["jobs"][0]["attempts"]
    assert (attempt["task"], attempt["worker"], attempt["state"]) == ("map 0", FAR.id, "failed")
    assert "secret" not in json.dumps(shown)


def test_a_full_scheduler_refuses_until_a_job_ends(leader):
    for number in range(limits.MAX_ACTIVE_JOBS - 1):
        leader.submit(spec(f"other-{number}"))
    assert leader.submit(spec("late")) is Rejection.FULL
    leader.cancel()
    assert leader.submit(spec("late")).job.state == pb.JOB_PENDING


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        (spec("a/b"), "id"),
        (spec(reducers=0), "reducers"),
        (spec(splits=2001), "2001 splits"),
        (spec(splits=1000, reducers=21), "product"),
        (spec(program=pb.Program()), "either"),
        (spec(program=pb.Program(key="a.py")), "sha256"),
        (spec(name="x" * 5000), "4096"),
    ],
)
def test_a_spec_past_the_limits_is_refused(wrong, words):
    assert words in limits.spec_problem(wrong)


def test_a_spec_at_the_limits_is_accepted():
    assert limits.spec_problem(spec(splits=2000, reducers=10)) is None


def test_the_nearest_placement_uses_other_clouds_only_if_it_must():
    leader = Leader(placement=placement.parse("nearest"))
    leader.submit(spec())
    assert leader.take(NEAR) is not None
    assert leader.take(FAR) is None
    leader.now_ms += 6000
    assert leader.take(FAR) is not None


def test_a_users_placement_decides_and_its_errors_stop_no_job(tmp_path):
    (tmp_path / "mine.py").write_text(
        "def place(job, task, worker, live):\n    return {'aws': False}[worker.cloud]\n"
    )
    leader = Leader(placement=placement.parse(f"{tmp_path}/mine.py:place"))
    leader.submit(spec())
    assert leader.take(NEAR) is None
    assert leader.take(FAR) is not None
    with pytest.raises(ValueError, match="no function other"):
        placement.parse(f"{tmp_path}/mine.py:other")


def test_the_log_is_behind_only_while_an_entry_has_waited_too_long():
    dispatcher = Dispatcher(JobSettings())
    dispatcher.note_log(applied_index=3, last_index=500, now_s=10.0)
    assert not dispatcher.is_log_behind(10.1)

    dispatcher.note_log(applied_index=499, last_index=900, now_s=11.0)
    assert dispatcher.is_log_behind(11.0)

    dispatcher.note_log(applied_index=500, last_index=900, now_s=11.1)
    assert not dispatcher.is_log_behind(11.1)
