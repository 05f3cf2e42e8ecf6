from google.protobuf.internal import containers as _containers
from google.protobuf.internal import enum_type_wrapper as _enum_type_wrapper
from google.protobuf import descriptor as _descriptor
from google.protobuf import message as _message
from typing import ClassVar as _ClassVar, Iterable as _Iterable, Mapping as _Mapping, Optional as _Optional, Union as _Union

DESCRIPTOR: _descriptor.FileDescriptor

class Phase(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    PHASE_UNSPECIFIED: _ClassVar[Phase]
    MAP: _ClassVar[Phase]
    REDUCE: _ClassVar[Phase]
    PUBLISH: _ClassVar[Phase]

class JobState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    JOB_STATE_UNSPECIFIED: _ClassVar[JobState]
    JOB_PENDING: _ClassVar[JobState]
    JOB_RUNNING: _ClassVar[JobState]
    JOB_SUCCEEDED: _ClassVar[JobState]
    JOB_FAILED: _ClassVar[JobState]
    JOB_CANCELLED: _ClassVar[JobState]

class AttemptState(int, metaclass=_enum_type_wrapper.EnumTypeWrapper):
    __slots__ = ()
    ATTEMPT_UNKNOWN: _ClassVar[AttemptState]
    ATTEMPT_RUNNING: _ClassVar[AttemptState]
    ATTEMPT_FINISHED: _ClassVar[AttemptState]
    ATTEMPT_FAILED: _ClassVar[AttemptState]
    ATTEMPT_EXPIRED: _ClassVar[AttemptState]
    ATTEMPT_CANCELLED: _ClassVar[AttemptState]
PHASE_UNSPECIFIED: Phase
MAP: Phase
REDUCE: Phase
PUBLISH: Phase
JOB_STATE_UNSPECIFIED: JobState
JOB_PENDING: JobState
JOB_RUNNING: JobState
JOB_SUCCEEDED: JobState
JOB_FAILED: JobState
JOB_CANCELLED: JobState
ATTEMPT_UNKNOWN: AttemptState
ATTEMPT_RUNNING: AttemptState
ATTEMPT_FINISHED: AttemptState
ATTEMPT_FAILED: AttemptState
ATTEMPT_EXPIRED: AttemptState
ATTEMPT_CANCELLED: AttemptState

class JobSpec(_message.Message):
    __slots__ = ("id", "program", "bucket", "splits", "reducers", "name", "input")
    ID_FIELD_NUMBER: _ClassVar[int]
    PROGRAM_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    SPLITS_FIELD_NUMBER: _ClassVar[int]
    REDUCERS_FIELD_NUMBER: _ClassVar[int]
    NAME_FIELD_NUMBER: _ClassVar[int]
    INPUT_FIELD_NUMBER: _ClassVar[int]
    id: str
    program: Program
    bucket: str
    splits: _containers.RepeatedCompositeFieldContainer[Split]
    reducers: int
    name: str
    input: InputSummary
    def __init__(self, id: _Optional[str] = ..., program: _Optional[_Union[Program, _Mapping]] = ..., bucket: _Optional[str] = ..., splits: _Optional[_Iterable[_Union[Split, _Mapping]]] = ..., reducers: _Optional[int] = ..., name: _Optional[str] = ..., input: _Optional[_Union[InputSummary, _Mapping]] = ...) -> None: ...

class InputSummary(_message.Message):
    __slots__ = ("files", "skipped")
    FILES_FIELD_NUMBER: _ClassVar[int]
    SKIPPED_FIELD_NUMBER: _ClassVar[int]
    files: int
    skipped: _containers.RepeatedScalarFieldContainer[str]
    def __init__(self, files: _Optional[int] = ..., skipped: _Optional[_Iterable[str]] = ...) -> None: ...

class Program(_message.Message):
    __slots__ = ("builtin", "key", "sha256", "arguments")
    BUILTIN_FIELD_NUMBER: _ClassVar[int]
    KEY_FIELD_NUMBER: _ClassVar[int]
    SHA256_FIELD_NUMBER: _ClassVar[int]
    ARGUMENTS_FIELD_NUMBER: _ClassVar[int]
    builtin: str
    key: str
    sha256: str
    arguments: str
    def __init__(self, builtin: _Optional[str] = ..., key: _Optional[str] = ..., sha256: _Optional[str] = ..., arguments: _Optional[str] = ...) -> None: ...

class Split(_message.Message):
    __slots__ = ("key", "start", "end", "etag", "file", "skip_header", "is_bundle")
    KEY_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    ETAG_FIELD_NUMBER: _ClassVar[int]
    FILE_FIELD_NUMBER: _ClassVar[int]
    SKIP_HEADER_FIELD_NUMBER: _ClassVar[int]
    IS_BUNDLE_FIELD_NUMBER: _ClassVar[int]
    key: str
    start: int
    end: int
    etag: str
    file: PackedFile
    skip_header: bool
    is_bundle: bool
    def __init__(self, key: _Optional[str] = ..., start: _Optional[int] = ..., end: _Optional[int] = ..., etag: _Optional[str] = ..., file: _Optional[_Union[PackedFile, _Mapping]] = ..., skip_header: bool = ..., is_bundle: bool = ...) -> None: ...

class PackedFile(_message.Message):
    __slots__ = ("name", "offset", "size")
    NAME_FIELD_NUMBER: _ClassVar[int]
    OFFSET_FIELD_NUMBER: _ClassVar[int]
    SIZE_FIELD_NUMBER: _ClassVar[int]
    name: str
    offset: int
    size: int
    def __init__(self, name: _Optional[str] = ..., offset: _Optional[int] = ..., size: _Optional[int] = ...) -> None: ...

class Bundle(_message.Message):
    __slots__ = ("splits",)
    SPLITS_FIELD_NUMBER: _ClassVar[int]
    splits: _containers.RepeatedCompositeFieldContainer[Split]
    def __init__(self, splits: _Optional[_Iterable[_Union[Split, _Mapping]]] = ...) -> None: ...

class Part(_message.Message):
    __slots__ = ("key", "start", "end", "partition", "records", "checksum")
    KEY_FIELD_NUMBER: _ClassVar[int]
    START_FIELD_NUMBER: _ClassVar[int]
    END_FIELD_NUMBER: _ClassVar[int]
    PARTITION_FIELD_NUMBER: _ClassVar[int]
    RECORDS_FIELD_NUMBER: _ClassVar[int]
    CHECKSUM_FIELD_NUMBER: _ClassVar[int]
    key: str
    start: int
    end: int
    partition: int
    records: int
    checksum: str
    def __init__(self, key: _Optional[str] = ..., start: _Optional[int] = ..., end: _Optional[int] = ..., partition: _Optional[int] = ..., records: _Optional[int] = ..., checksum: _Optional[str] = ...) -> None: ...

class AttemptId(_message.Message):
    __slots__ = ("job_id", "phase", "task", "number")
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    PHASE_FIELD_NUMBER: _ClassVar[int]
    TASK_FIELD_NUMBER: _ClassVar[int]
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    job_id: str
    phase: Phase
    task: int
    number: int
    def __init__(self, job_id: _Optional[str] = ..., phase: _Optional[_Union[Phase, str]] = ..., task: _Optional[int] = ..., number: _Optional[int] = ...) -> None: ...

class Assignment(_message.Message):
    __slots__ = ("attempt", "program", "bucket", "reducers", "job_prefix", "attempt_prefix", "split", "inputs", "manifest_key", "report_interval_s")
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    PROGRAM_FIELD_NUMBER: _ClassVar[int]
    BUCKET_FIELD_NUMBER: _ClassVar[int]
    REDUCERS_FIELD_NUMBER: _ClassVar[int]
    JOB_PREFIX_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_PREFIX_FIELD_NUMBER: _ClassVar[int]
    SPLIT_FIELD_NUMBER: _ClassVar[int]
    INPUTS_FIELD_NUMBER: _ClassVar[int]
    MANIFEST_KEY_FIELD_NUMBER: _ClassVar[int]
    REPORT_INTERVAL_S_FIELD_NUMBER: _ClassVar[int]
    attempt: AttemptId
    program: Program
    bucket: str
    reducers: int
    job_prefix: str
    attempt_prefix: str
    split: Split
    inputs: _containers.RepeatedCompositeFieldContainer[Part]
    manifest_key: str
    report_interval_s: float
    def __init__(self, attempt: _Optional[_Union[AttemptId, _Mapping]] = ..., program: _Optional[_Union[Program, _Mapping]] = ..., bucket: _Optional[str] = ..., reducers: _Optional[int] = ..., job_prefix: _Optional[str] = ..., attempt_prefix: _Optional[str] = ..., split: _Optional[_Union[Split, _Mapping]] = ..., inputs: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., manifest_key: _Optional[str] = ..., report_interval_s: _Optional[float] = ...) -> None: ...

class Result(_message.Message):
    __slots__ = ("parts", "bytes_read", "bytes_written", "seconds", "lines_read", "warning")
    PARTS_FIELD_NUMBER: _ClassVar[int]
    BYTES_READ_FIELD_NUMBER: _ClassVar[int]
    BYTES_WRITTEN_FIELD_NUMBER: _ClassVar[int]
    SECONDS_FIELD_NUMBER: _ClassVar[int]
    LINES_READ_FIELD_NUMBER: _ClassVar[int]
    WARNING_FIELD_NUMBER: _ClassVar[int]
    parts: _containers.RepeatedCompositeFieldContainer[Part]
    bytes_read: int
    bytes_written: int
    seconds: float
    lines_read: int
    warning: str
    def __init__(self, parts: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., bytes_read: _Optional[int] = ..., bytes_written: _Optional[int] = ..., seconds: _Optional[float] = ..., lines_read: _Optional[int] = ..., warning: _Optional[str] = ...) -> None: ...

class Failure(_message.Message):
    __slots__ = ("message", "traceback", "record", "location", "is_user_error")
    MESSAGE_FIELD_NUMBER: _ClassVar[int]
    TRACEBACK_FIELD_NUMBER: _ClassVar[int]
    RECORD_FIELD_NUMBER: _ClassVar[int]
    LOCATION_FIELD_NUMBER: _ClassVar[int]
    IS_USER_ERROR_FIELD_NUMBER: _ClassVar[int]
    message: str
    traceback: str
    record: str
    location: str
    is_user_error: bool
    def __init__(self, message: _Optional[str] = ..., traceback: _Optional[str] = ..., record: _Optional[str] = ..., location: _Optional[str] = ..., is_user_error: bool = ...) -> None: ...

class Attempt(_message.Message):
    __slots__ = ("number", "worker_id", "cloud", "state", "started_ms", "ended_ms", "result", "error", "is_user_error")
    NUMBER_FIELD_NUMBER: _ClassVar[int]
    WORKER_ID_FIELD_NUMBER: _ClassVar[int]
    CLOUD_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    ERROR_FIELD_NUMBER: _ClassVar[int]
    IS_USER_ERROR_FIELD_NUMBER: _ClassVar[int]
    number: int
    worker_id: str
    cloud: str
    state: AttemptState
    started_ms: int
    ended_ms: int
    result: Result
    error: str
    is_user_error: bool
    def __init__(self, number: _Optional[int] = ..., worker_id: _Optional[str] = ..., cloud: _Optional[str] = ..., state: _Optional[_Union[AttemptState, str]] = ..., started_ms: _Optional[int] = ..., ended_ms: _Optional[int] = ..., result: _Optional[_Union[Result, _Mapping]] = ..., error: _Optional[str] = ..., is_user_error: bool = ...) -> None: ...

class Task(_message.Message):
    __slots__ = ("phase", "index", "attempts")
    PHASE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
    phase: Phase
    index: int
    attempts: _containers.RepeatedCompositeFieldContainer[Attempt]
    def __init__(self, phase: _Optional[_Union[Phase, str]] = ..., index: _Optional[int] = ..., attempts: _Optional[_Iterable[_Union[Attempt, _Mapping]]] = ...) -> None: ...

class PhaseSummary(_message.Message):
    __slots__ = ("phase", "tasks", "finished_tasks", "started_ms", "ended_ms")
    PHASE_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    FINISHED_TASKS_FIELD_NUMBER: _ClassVar[int]
    STARTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    phase: Phase
    tasks: int
    finished_tasks: int
    started_ms: int
    ended_ms: int
    def __init__(self, phase: _Optional[_Union[Phase, str]] = ..., tasks: _Optional[int] = ..., finished_tasks: _Optional[int] = ..., started_ms: _Optional[int] = ..., ended_ms: _Optional[int] = ...) -> None: ...

class Job(_message.Message):
    __slots__ = ("spec", "state", "index", "submitted_ms", "ended_ms", "phases", "tasks", "store_cloud", "cross_cloud_bytes", "failure", "output", "manifest_key", "retention_ticks")
    SPEC_FIELD_NUMBER: _ClassVar[int]
    STATE_FIELD_NUMBER: _ClassVar[int]
    INDEX_FIELD_NUMBER: _ClassVar[int]
    SUBMITTED_MS_FIELD_NUMBER: _ClassVar[int]
    ENDED_MS_FIELD_NUMBER: _ClassVar[int]
    PHASES_FIELD_NUMBER: _ClassVar[int]
    TASKS_FIELD_NUMBER: _ClassVar[int]
    STORE_CLOUD_FIELD_NUMBER: _ClassVar[int]
    CROSS_CLOUD_BYTES_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    OUTPUT_FIELD_NUMBER: _ClassVar[int]
    MANIFEST_KEY_FIELD_NUMBER: _ClassVar[int]
    RETENTION_TICKS_FIELD_NUMBER: _ClassVar[int]
    spec: JobSpec
    state: JobState
    index: int
    submitted_ms: int
    ended_ms: int
    phases: _containers.RepeatedCompositeFieldContainer[PhaseSummary]
    tasks: _containers.RepeatedCompositeFieldContainer[Task]
    store_cloud: str
    cross_cloud_bytes: int
    failure: Failure
    output: _containers.RepeatedCompositeFieldContainer[Part]
    manifest_key: str
    retention_ticks: int
    def __init__(self, spec: _Optional[_Union[JobSpec, _Mapping]] = ..., state: _Optional[_Union[JobState, str]] = ..., index: _Optional[int] = ..., submitted_ms: _Optional[int] = ..., ended_ms: _Optional[int] = ..., phases: _Optional[_Iterable[_Union[PhaseSummary, _Mapping]]] = ..., tasks: _Optional[_Iterable[_Union[Task, _Mapping]]] = ..., store_cloud: _Optional[str] = ..., cross_cloud_bytes: _Optional[int] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ..., output: _Optional[_Iterable[_Union[Part, _Mapping]]] = ..., manifest_key: _Optional[str] = ..., retention_ticks: _Optional[int] = ...) -> None: ...

class SubmitJobRequest(_message.Message):
    __slots__ = ("cluster_id", "spec")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    SPEC_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    spec: JobSpec
    def __init__(self, cluster_id: _Optional[str] = ..., spec: _Optional[_Union[JobSpec, _Mapping]] = ...) -> None: ...

class GetJobRequest(_message.Message):
    __slots__ = ("cluster_id", "job_id", "with_tasks")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    WITH_TASKS_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    job_id: str
    with_tasks: bool
    def __init__(self, cluster_id: _Optional[str] = ..., job_id: _Optional[str] = ..., with_tasks: bool = ...) -> None: ...

class CancelJobRequest(_message.Message):
    __slots__ = ("cluster_id", "job_id")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    JOB_ID_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    job_id: str
    def __init__(self, cluster_id: _Optional[str] = ..., job_id: _Optional[str] = ...) -> None: ...

class JobResponse(_message.Message):
    __slots__ = ("job",)
    JOB_FIELD_NUMBER: _ClassVar[int]
    job: Job
    def __init__(self, job: _Optional[_Union[Job, _Mapping]] = ...) -> None: ...

class ListJobsRequest(_message.Message):
    __slots__ = ("cluster_id",)
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    def __init__(self, cluster_id: _Optional[str] = ...) -> None: ...

class ListJobsResponse(_message.Message):
    __slots__ = ("jobs", "omitted")
    JOBS_FIELD_NUMBER: _ClassVar[int]
    OMITTED_FIELD_NUMBER: _ClassVar[int]
    jobs: _containers.RepeatedCompositeFieldContainer[Job]
    omitted: int
    def __init__(self, jobs: _Optional[_Iterable[_Union[Job, _Mapping]]] = ..., omitted: _Optional[int] = ...) -> None: ...

class TakeTaskRequest(_message.Message):
    __slots__ = ("cluster_id", "worker_id")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    WORKER_ID_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    worker_id: str
    def __init__(self, cluster_id: _Optional[str] = ..., worker_id: _Optional[str] = ...) -> None: ...

class TakeTaskResponse(_message.Message):
    __slots__ = ("assignment", "retry_after_s")
    ASSIGNMENT_FIELD_NUMBER: _ClassVar[int]
    RETRY_AFTER_S_FIELD_NUMBER: _ClassVar[int]
    assignment: Assignment
    retry_after_s: float
    def __init__(self, assignment: _Optional[_Union[Assignment, _Mapping]] = ..., retry_after_s: _Optional[float] = ...) -> None: ...

class ReportProgressRequest(_message.Message):
    __slots__ = ("cluster_id", "attempt")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    attempt: AttemptId
    def __init__(self, cluster_id: _Optional[str] = ..., attempt: _Optional[_Union[AttemptId, _Mapping]] = ...) -> None: ...

class FinishAttemptRequest(_message.Message):
    __slots__ = ("cluster_id", "attempt", "result")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    RESULT_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    attempt: AttemptId
    result: Result
    def __init__(self, cluster_id: _Optional[str] = ..., attempt: _Optional[_Union[AttemptId, _Mapping]] = ..., result: _Optional[_Union[Result, _Mapping]] = ...) -> None: ...

class FailAttemptRequest(_message.Message):
    __slots__ = ("cluster_id", "attempt", "failure")
    CLUSTER_ID_FIELD_NUMBER: _ClassVar[int]
    ATTEMPT_FIELD_NUMBER: _ClassVar[int]
    FAILURE_FIELD_NUMBER: _ClassVar[int]
    cluster_id: str
    attempt: AttemptId
    failure: Failure
    def __init__(self, cluster_id: _Optional[str] = ..., attempt: _Optional[_Union[AttemptId, _Mapping]] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ...) -> None: ...

class AttemptResponse(_message.Message):
    __slots__ = ("state",)
    STATE_FIELD_NUMBER: _ClassVar[int]
    state: AttemptState
    def __init__(self, state: _Optional[_Union[AttemptState, str]] = ...) -> None: ...

class Command(_message.Message):
    __slots__ = ("at_ms", "submit", "assign", "finish", "fail", "expire", "cancel")
    class Submit(_message.Message):
        __slots__ = ("spec", "store_cloud", "retention_ticks")
        SPEC_FIELD_NUMBER: _ClassVar[int]
        STORE_CLOUD_FIELD_NUMBER: _ClassVar[int]
        RETENTION_TICKS_FIELD_NUMBER: _ClassVar[int]
        spec: JobSpec
        store_cloud: str
        retention_ticks: int
        def __init__(self, spec: _Optional[_Union[JobSpec, _Mapping]] = ..., store_cloud: _Optional[str] = ..., retention_ticks: _Optional[int] = ...) -> None: ...
    class Assign(_message.Message):
        __slots__ = ("candidates", "worker_id", "cloud")
        CANDIDATES_FIELD_NUMBER: _ClassVar[int]
        WORKER_ID_FIELD_NUMBER: _ClassVar[int]
        CLOUD_FIELD_NUMBER: _ClassVar[int]
        candidates: _containers.RepeatedCompositeFieldContainer[AttemptId]
        worker_id: str
        cloud: str
        def __init__(self, candidates: _Optional[_Iterable[_Union[AttemptId, _Mapping]]] = ..., worker_id: _Optional[str] = ..., cloud: _Optional[str] = ...) -> None: ...
    class Finish(_message.Message):
        __slots__ = ("attempt", "result")
        ATTEMPT_FIELD_NUMBER: _ClassVar[int]
        RESULT_FIELD_NUMBER: _ClassVar[int]
        attempt: AttemptId
        result: Result
        def __init__(self, attempt: _Optional[_Union[AttemptId, _Mapping]] = ..., result: _Optional[_Union[Result, _Mapping]] = ...) -> None: ...
    class Fail(_message.Message):
        __slots__ = ("attempt", "failure")
        ATTEMPT_FIELD_NUMBER: _ClassVar[int]
        FAILURE_FIELD_NUMBER: _ClassVar[int]
        attempt: AttemptId
        failure: Failure
        def __init__(self, attempt: _Optional[_Union[AttemptId, _Mapping]] = ..., failure: _Optional[_Union[Failure, _Mapping]] = ...) -> None: ...
    class Expire(_message.Message):
        __slots__ = ("attempts",)
        ATTEMPTS_FIELD_NUMBER: _ClassVar[int]
        attempts: _containers.RepeatedCompositeFieldContainer[AttemptId]
        def __init__(self, attempts: _Optional[_Iterable[_Union[AttemptId, _Mapping]]] = ...) -> None: ...
    class Cancel(_message.Message):
        __slots__ = ("job_id",)
        JOB_ID_FIELD_NUMBER: _ClassVar[int]
        job_id: str
        def __init__(self, job_id: _Optional[str] = ...) -> None: ...
    AT_MS_FIELD_NUMBER: _ClassVar[int]
    SUBMIT_FIELD_NUMBER: _ClassVar[int]
    ASSIGN_FIELD_NUMBER: _ClassVar[int]
    FINISH_FIELD_NUMBER: _ClassVar[int]
    FAIL_FIELD_NUMBER: _ClassVar[int]
    EXPIRE_FIELD_NUMBER: _ClassVar[int]
    CANCEL_FIELD_NUMBER: _ClassVar[int]
    at_ms: int
    submit: Command.Submit
    assign: Command.Assign
    finish: Command.Finish
    fail: Command.Fail
    expire: Command.Expire
    cancel: Command.Cancel
    def __init__(self, at_ms: _Optional[int] = ..., submit: _Optional[_Union[Command.Submit, _Mapping]] = ..., assign: _Optional[_Union[Command.Assign, _Mapping]] = ..., finish: _Optional[_Union[Command.Finish, _Mapping]] = ..., fail: _Optional[_Union[Command.Fail, _Mapping]] = ..., expire: _Optional[_Union[Command.Expire, _Mapping]] = ..., cancel: _Optional[_Union[Command.Cancel, _Mapping]] = ...) -> None: ...
