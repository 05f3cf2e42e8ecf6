"""The drill of the limits: a request at a limit of the manual is accepted, and one just past it is refused."""

from __future__ import annotations

import json
from collections.abc import Iterator
from random import Random
from typing import Any

from grpc import StatusCode

from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError, expect_equal
from crosswind.clusters.orchestrator.simulation.drills.leader import Options, ScriptedLeader
from crosswind.clusters.orchestrator.simulation.drills.model import Capacity
from crosswind.clusters.orchestrator.simulation.drills.timing import OWN_PLACEMENT
from crosswind.system.orchestrator.control_plane import job_requests
from crosswind.system.orchestrator.jobs import limits
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.settings import SettingError

CAPACITY = Capacity(active_jobs=100, jobs=10_000, tasks=100_000, listed_jobs=1000)
# (what the request has, the request, whether it is valid)
Case = tuple[str, Any, bool]


def drill(rng: Random) -> None:
    capacity = Capacity(
        limits.MAX_ACTIVE_JOBS, limits.MAX_JOBS, limits.MAX_TASKS, job_requests.MAX_LISTED_JOBS
    )
    expect_equal("the scheduler's capacity", capacity, CAPACITY)
    _check_wrong_placements()

    _check_requests([*_sizes(rng), *_submissions(has_tls=False), *_reports()], has_tls=False)
    _check_requests(list(_submissions(has_tls=True)), has_tls=True)


def _check_requests(cases: list[Case], *, has_tls: bool) -> None:
    leader = ScriptedLeader(Options(has_tls=has_tls))
    leader.elect()
    _check_long_failure(leader)
    for description, request, is_valid in cases:
        # Nothing commits here, so only a refusal is answered.
        refusals: list[Any] = []
        leader.ask(request, refusals.append)
        outcome = refusals[0] if refusals else "accepted"
        expected = "accepted" if is_valid else StatusCode.INVALID_ARGUMENT
        expect_equal(f"a {type(request).__name__} with {description}", outcome, expected)


def _submission(**changes: Any) -> pb.SubmitJobRequest:
    fields: dict[str, Any] = {
        "id": "job",
        "program": {"builtin": "records"},
        "bucket": "bucket",
        "reducers": 1,
    }
    return pb.SubmitJobRequest(spec=pb.JobSpec(**(fields | changes)))


def _sizes(rng: Random) -> Iterator[Case]:
    # A large job takes long to encode, so a drill has only one that is valid.
    valid = [(0, 1), (1, 64), rng.choice(((2000, 10), (400, 50)))]
    for splits, reducers in (*valid, (1, 0), (1, 65), (1, 99), (2001, 1), (2100, 1), (339, 59), (400, 64)):
        request = _submission(splits=[pb.Split(key="k")] * splits, reducers=reducers)
        yield f"{splits} splits and {reducers} reducers", request, (splits, reducers) in valid

    for excess in (0, 1, 50):
        request = _submission(splits=[pb.Split(key="k" * 500_000)])
        request.spec.splits[0].key += "k" * (512 * 1024 + excess - request.spec.ByteSize())
        yield f"{request.spec.ByteSize()} bytes", request, excess == 0
    for size in (4000, 4200):
        yield f"a name of {size} bytes", _submission(name="n" * size), size == 4000
        yield (
            f"arguments of {size} bytes",
            _submission(program={"builtin": "b", "arguments": "a" * size}),
            size == 4000,
        )


def _submissions(*, has_tls: bool) -> Iterator[Case]:
    for job_id in ("", "a/b", "j" * 65):
        yield f"the id {job_id!r}", _submission(id=job_id), False
    yield "an id of 64 letters", _submission(id="j" * 64), True
    yield "no bucket", _submission(bucket=""), False
    yield "another cluster's id", pb.SubmitJobRequest(cluster_id="other", spec=_submission().spec), False

    file = {"key": "job.py", "sha256": "a0" * 32}
    yield f"a file, {'with' if has_tls else 'without'} TLS", _submission(program=file), has_tls
    yield "no program", _submission(program={}), False
    yield "two programs", _submission(program=file | {"builtin": "records"}), False
    for digest in ("", "a" * 63, "a" * 65, "A" * 64):
        yield f"the sha256 {digest!r}", _submission(program=file | {"sha256": digest}), False

    split = pb.Split(key="k", start=1000, end=1000)
    yield "an empty split", _submission(splits=[split]), True
    yield "a split without a key", _submission(splits=[split, pb.Split(end=1)]), False
    yield (
        "a split that ends before its start",
        _submission(splits=[split, pb.Split(key="k", start=2, end=1)]),
        False,
    )


def _reports() -> Iterator[Case]:
    for size in (128, 129, 200):
        attempt = pb.AttemptId(job_id="j" * size)
        for request in (
            pb.CancelJobRequest(job_id=attempt.job_id),
            pb.FinishAttemptRequest(attempt=attempt),
            pb.FailAttemptRequest(attempt=attempt),
        ):
            yield f"an id of {size} bytes", request, size == 128

    valid = {
        "64 partitions": pb.Result(parts=[pb.Part(partition=partition) for partition in range(64)]),
        "a key of 500 bytes": pb.Result(parts=[pb.Part(key="k" * 500)]),
        "a terabyte in a day": pb.Result(bytes_read=10**12, bytes_written=10**12, seconds=86_400),
    }
    invalid = {
        "partition 64": pb.Result(parts=[pb.Part(), pb.Part(partition=64)]),
        "partition 99": pb.Result(parts=[pb.Part(partition=99)]),
        "one partition twice": pb.Result(parts=[pb.Part(key="a"), pb.Part(key="b")]),
        "a key of 600 bytes": pb.Result(parts=[pb.Part(partition=1), pb.Part(key="k" * 600)]),
        "2**63 bytes read": pb.Result(bytes_read=2**63),
        "2**63 bytes written": pb.Result(bytes_written=2**63),
        "negative seconds": pb.Result(seconds=-0.5),
        "endless seconds": pb.Result(seconds=float("inf")),
    }
    for description, result in (valid | invalid).items():
        yield description, pb.FinishAttemptRequest(result=result), description in valid


def _check_long_failure(leader: ScriptedLeader) -> None:
    """Check that the log gets only the telling end of each long text."""
    text = f"start{'.' * 50_000}end"
    failure = pb.Failure(message=text, record=text, traceback=text, location=text)
    leader.ask(pb.FailAttemptRequest(failure=failure), lambda answer: None)
    logged = json.loads(leader.command_at(leader.last_index))["command"]["fail"]["failure"]
    for name, kept in (("message", "start"), ("record", "start"), ("traceback", "end"), ("location", "end")):
        shortened = logged.get(name, "")
        if kept not in shortened or len(shortened) > 10_000:
            raise DrillError(
                f"the log has {len(shortened)} characters of a failure's long {name}; expected only its {kept}"
            )


def _check_wrong_placements() -> None:
    file, _, _ = OWN_PLACEMENT.rpartition(":")
    for placement in ("farthest", f"{file}:missing", f"{file}:__doc__", f"{file}/missing.py:place"):
        try:
            Options(placement=placement).settings()
        except SettingError:
            continue
        raise DrillError(f"a node accepts JOB_PLACEMENT={placement}, which names no function")
