"""The scheduler's limits. They keep log entries, responses and the replicated state small."""

from __future__ import annotations

import re

from crosswind.system.orchestrator import settings
from crosswind.system.orchestrator.pb import jobs_pb2 as pb

MAX_SPLITS = 2000
MAX_REDUCERS = 64
# Splits times reducers. The state has one part for each pair until the job ends.
MAX_SHUFFLE_PARTS = 20_000
MAX_SPEC_BYTES = 512 * 1024
# The size of a job's spec without its splits, and of one part, as protobuf.
MAX_HEADER_BYTES = 4096
MAX_PART_BYTES = 512
MAX_INPUT_SUMMARY_BYTES = 2048
# Longer texts of a failure are shortened.
MAX_MESSAGE_CHARACTERS = 300
MAX_TRACEBACK_CHARACTERS = 8000

MAX_ACTIVE_JOBS = 100
# These two include the jobs that have ended and are not forgotten yet.
MAX_JOBS = 10_000
MAX_TASKS = 100_000

# A job fails when one task has had this many errors of its program, or this many attempts without a result.
MAX_USER_ERRORS = 3
MAX_ATTEMPTS = 20


def spec_problem(spec: pb.JobSpec) -> str | None:
    """Return why a job cannot be accepted, or None."""
    try:
        settings.name(spec.id)
    except ValueError as error:
        return f"the job's id is {spec.id[:80]!r}; {error}"
    if not spec.bucket:
        return "the job names no bucket"
    if spec.input.ByteSize() > MAX_INPUT_SUMMARY_BYTES:
        return f"the summary of the job's input may take at most {MAX_INPUT_SUMMARY_BYTES} bytes"
    return _program_problem(spec.program) or _size_problem(spec) or _split_problem(spec)


def _program_problem(program: pb.Program) -> str | None:
    if bool(program.builtin) == bool(program.key):
        return "a job's program is either the name of a built-in job or the key of a file; give one of them"
    if program.key and not re.fullmatch("[0-9a-f]{64}", program.sha256):
        return "the program's sha256 is missing or wrong; expected 64 hex digits in lower case"
    return None


def _size_problem(spec: pb.JobSpec) -> str | None:
    splits = len(spec.splits)
    if not 1 <= spec.reducers <= MAX_REDUCERS:
        return f"the job has {spec.reducers} reducers; expected 1 to {MAX_REDUCERS}"
    if splits > MAX_SPLITS:
        return f"the job has {splits} splits; expected at most {MAX_SPLITS}, so use larger splits"
    if splits * spec.reducers > MAX_SHUFFLE_PARTS:
        return (
            f"the job has {splits} splits and {spec.reducers} reducers; their product may be at most"
            f" {MAX_SHUFFLE_PARTS}, so use larger splits or fewer reducers"
        )
    header = pb.JobSpec(id=spec.id, program=spec.program, bucket=spec.bucket, name=spec.name)
    if header.ByteSize() > MAX_HEADER_BYTES:
        return f"the job's name, bucket and program take {header.ByteSize()} bytes; expected at most {MAX_HEADER_BYTES}"
    if spec.ByteSize() > MAX_SPEC_BYTES:
        return f"the job's spec takes {spec.ByteSize()} bytes; expected at most {MAX_SPEC_BYTES}, so use shorter keys"
    return None


def _split_problem(spec: pb.JobSpec) -> str | None:
    for index, split in enumerate(spec.splits):
        if not split.key or split.start > split.end:
            return (
                f"split {index} is bytes {split.start} to {split.end} of {split.key[:80]!r};"
                " expected a key, and a start that is not after the end"
            )
    return None


def result_problem(result: pb.Result) -> str | None:
    """Return why an attempt's result cannot be accepted, or None."""
    partitions = [part.partition for part in result.parts]
    if len(set(partitions)) < len(partitions) or any(partition >= MAX_REDUCERS for partition in partitions):
        return f"expected at most one part for each partition, and partitions below {MAX_REDUCERS}"
    if any(part.ByteSize() > MAX_PART_BYTES for part in result.parts):
        return f"a part's key and checksum may take at most {MAX_PART_BYTES} bytes"
    if max(result.bytes_read, result.bytes_written) >= 2**48 or not 0 <= result.seconds < 1e9:
        return "the result's bytes or seconds are out of range"
    if len(result.warning) > MAX_MESSAGE_CHARACTERS:
        return f"a warning may have at most {MAX_MESSAGE_CHARACTERS} characters"
    return None


def shortened(failure: pb.Failure) -> pb.Failure:
    """Return a failure whose texts are within the limits. A traceback keeps its end, which names the error."""
    return pb.Failure(
        message=failure.message[:MAX_MESSAGE_CHARACTERS],
        traceback=failure.traceback[-MAX_TRACEBACK_CHARACTERS:],
        record=failure.record[:MAX_MESSAGE_CHARACTERS],
        location=failure.location[-MAX_MESSAGE_CHARACTERS:],
        is_user_error=failure.is_user_error,
    )
