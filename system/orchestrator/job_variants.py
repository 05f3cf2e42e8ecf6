"""The names by which the workload `jobs` asks job_operations.py for unusual jobs. This module needs no gRPC."""

# The ways in which a task fails. Each is an argument of the built-in job `records`.
FAILURES = ("fail_at", "fail_reduce_at", "exit_at")

# The reasons for which a submission must be refused.
TAKEN_ID = "the id of another job"
# {flaw: the fields of a JobSpec that have it}
FLAWED_FIELDS: dict[str, dict[str, object]] = {
    TAKEN_ID: {},
    "no reducer": {"reducers": 0},
    "too many reducers": {"reducers": 65},
    "too many splits": {"splits": [{"key": "k"}] * 2001},
    "no program": {"program": {}},
}
FLAWS = tuple(FLAWED_FIELDS)
