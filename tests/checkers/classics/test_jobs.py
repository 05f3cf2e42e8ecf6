"""The checker `jobs`, on histories by hand, and on generated ones that are right or have one damage."""

from __future__ import annotations

from dataclasses import replace
from itertools import count
from random import Random

import pytest

from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.jobs.verdict import jobs
from tests.checkers.build import MS, Did, fault, ops

PROCESSES = count()
SEEDS = range(40)


def did(f, value, start_ms, answer=None, *, took_ms=1, type="ok"):
    result = None if answer is None else value | answer
    return Did(next(PROCESSES), f, value, start_ms, start_ms + took_ms, type, result)


def submit(start_ms, job="j1", records=(1, 2), type="ok", took_ms=1, **more):
    return did("submit", {"job": job, "records": list(records), **more}, start_ms, type=type, took_ms=took_ms)


def state(start_ms, seen, job="j1", took_ms=1, **more):
    return did("state", {"job": job, **more}, start_ms, {"state": seen}, took_ms=took_ms)


def output(start_ms, records, job="j1", took_ms=1):
    return did("output", {"job": job}, start_ms, {"records": records}, took_ms=took_ms)


def attempts(started_ms, ended_ms, worker="w1"):
    times = {"started_ns": started_ms * MS, "ended_ns": ended_ms and ended_ms * MS}
    return did(
        "attempts",
        {"job": "j1"},
        900,
        {"attempts": [{"task": "t", "worker": worker, "outcome": "", **times}]},
    )


def cancel(start_ms, seen, type="ok", **more):
    return did("cancel", {"job": "j1"}, start_ms, {"state": seen, **more}, type=type)


def invalid(refusal):
    return did("submit-invalid", {"job": "j0", "flaw": "no reducer"}, 0, {"refusal": refusal})


def expired_attempts(starts_ms):
    attempt = {"task": "t", "worker": "w1", "outcome": "expired", "ended_ns": None}
    answer = [attempt | {"started_ns": start_ms * MS} for start_ms in starts_ms]
    return did("attempts", {"job": "j1"}, 900, {"attempts": answer})


def judged(*calls, faults=()):
    return jobs(History(ops(*calls, faults=faults)))


SUCCESS = [state(100, "succeeded"), output(110, [2, 1])]
OTHER_SUCCESS = [submit(0, "j9", [9]), state(100, "succeeded", "j9"), output(110, [9], "j9")]

# (kind, the smallest history that shows it, a replacement of its last operation that removes the violation)
TWINS = [
    ("lost-record", [submit(0), output(10, [1])], output(10, [1, 2])),
    ("doubled-record", [submit(0), output(10, [1, 2, 2])], output(10, [2, 1])),
    ("foreign-record", [submit(0), output(10, [1, 2, {"a": 3}])], output(10, None)),
    ("changed-output", [submit(0), output(10, [1, 2]), output(20, [1])], output(20, [2, 1])),
    ("changed-output", [submit(0), output(10, [1, 2]), output(20, None)], output(9, None, took_ms=20)),
    ("missing-output", [submit(0), state(10, "succeeded"), output(20, None)], output(11, None)),
    ("output-of-failed-job", [submit(0), output(10, [1, 2]), state(20, "failed")], state(20, "running")),
    ("ignored-failure", [submit(0, fails=True), state(10, "succeeded")], state(10, "failed")),
    ("lost-job", [submit(0), state(10, None)], state(1, None)),
    ("lost-job", [submit(0, type="info"), state(10, "pending"), state(20, None)], state(5, None)),
    ("job-went-back", [submit(0), state(10, "running"), state(20, "pending")], state(10, "pending")),
    ("job-went-back", [submit(0), state(10, "failed"), state(20, "running")], state(9, "running", took_ms=20)),
    ("two-endings", [submit(0), state(10, "failed"), state(10, "succeeded")], state(10, "failed")),
    ("refused-job-exists", [output(10, [1, 2]), submit(0, type="fail")], submit(0, type="info")),
    ("refused-job-exists", [submit(0, type="fail"), state(10, "running"), submit(20)], submit(10)),
    ("phantom-job", [state(10, "pending"), submit(20)], submit(11)),
    ("stuck-job", [submit(0), state(9000, "running", waited_s=5)], state(9000, "running")),
    ("lost-job", [submit(0), did("list", {"job": "j1"}, 10, {"state": None})], state(10, "pending")),
    ("job-went-back", [submit(0), cancel(10, "cancelled"), state(20, "running")], state(20, "cancelled")),
    ("ignored-cancel", [submit(0), cancel(10, "running")], cancel(10, "running", is_too_late=True)),
    ("invalid-job-accepted", [invalid(None)], invalid("it has no reducer")),
    ("given-up-job", [state(20, "cancelled"), submit(0, max_attempts=4)], submit(0)),
    ("given-up-job", [submit(0, max_attempts=4), state(20, "cancelled"), cancel(9, None, "fail")],
     cancel(9, None, "info")),
]  # fmt: skip


@pytest.mark.parametrize(("kind", "calls", "harmless"), TWINS)
def test_each_violation_is_found_and_its_nearest_twin_is_not(kind, calls, harmless):
    (anomaly,) = judged(*calls).anomalies
    assert anomaly.kind == kind
    assert len(anomaly.ops) <= 2
    for index in anomaly.ops:
        assert f"#{index}" in anomaly.message
    assert not judged(*calls[:-1], harmless).anomalies


@pytest.mark.parametrize(
    ("calls", "expected"),
    [
        ([submit(0), *SUCCESS], "yes"),
        ([submit(0, type="info"), state(50, None), *SUCCESS], "yes"),
        ([submit(0), submit(10, type="fail"), *SUCCESS], "yes"),
        ([submit(0, type="info"), output(50, None), *OTHER_SUCCESS], "yes"),
        ([submit(0, type="info"), *OTHER_SUCCESS], "unknown"),
        ([submit(0, type="fail"), *OTHER_SUCCESS], "unknown"),
        ([submit(0, type="info"), state(50, "running"), output(60, None), *OTHER_SUCCESS], "unknown"),
        ([submit(0), output(5, None), state(50, "succeeded"), *OTHER_SUCCESS], "unknown"),
        ([submit(0), output(5, None), state(50, "failed"), *OTHER_SUCCESS], "unknown"),
        ([submit(0), state(50, "failed"), output(60, None)], "vacuous"),
        ([submit(0, type="fail"), output(60, None)], "vacuous"),
    ],
)
def test_a_pass_needs_a_success_and_a_look_at_every_job(calls, expected):
    assert judged(*calls).valid == expected


@pytest.mark.parametrize(("heal_ms", "expected"), [(3000, "no"), (5000, "unknown"), (None, "unknown")])
def test_a_job_is_stuck_only_if_its_time_was_free_of_faults(heal_ms, expected):
    calls = [submit(0), state(9000, "pending", waited_s=5)]
    assert judged(*calls, faults=fault(1, "kill", ["w1"], 10, heal_ms)).valid == expected


@pytest.mark.parametrize(
    ("signs", "expected", "source"),
    [
        ([], "vacuous", "states"),
        ([state(10, "running")], "vacuous", "states"),
        ([state(45, "pending")], "vacuous", "states"),
        ([state(45, "running")], "yes", "states"),
        ([state(10, "running"), state(80, "running")], "yes", "states"),
        ([attempts(10, 45)], "yes", "attempts"),
        ([attempts(10, 40)], "vacuous", "attempts"),
        ([attempts(-500, 45)], "vacuous", "states"),
        ([attempts(10, None)], "yes", "attempts"),
        ([attempts(10, None, "w2")], "vacuous", "attempts"),
        ([attempts(10, None), state(20, "succeeded")], "vacuous", "attempts"),
        ([attempts(70, 90), state(45, "running")], "vacuous", "attempts"),
    ],
)
def test_a_fault_must_meet_a_running_task(signs, expected, source):
    verdict = judged(submit(0), *signs, *SUCCESS, faults=fault(1, "kill", ["w1"], 40, 60))
    assert verdict.valid == expected
    assert verdict.evidence["running_known_from"] == source


def test_a_fault_without_effect_meets_nothing():
    faults = fault(1, "kill", ["w1"], 40, 60, took_effect=False)
    assert judged(submit(0), attempts(10, 50), *SUCCESS, faults=faults).valid == "vacuous"


@pytest.mark.parametrize("end", ["failed", "cancelled"])
@pytest.mark.parametrize(("fault_ms", "expected"), [(20, "yes"), (70, "unknown"), (None, "unknown")])
def test_a_job_that_was_given_up_is_only_a_warning_if_a_fault_came_first(end, fault_ms, expected):
    calls = [
        submit(0),
        state(50, end),
        output(60, None),
        state(5, "running", "j9"),
        state(90, "running", "j9"),
    ]
    faults = fault(1, "kill", ["w1"], fault_ms, fault_ms + 10) if fault_ms else ()
    verdict = judged(*calls, *OTHER_SUCCESS, faults=faults)
    assert verdict.valid == expected
    assert "j1" in (verdict.warnings[0] if expected == "yes" else verdict.summary)


@pytest.mark.parametrize(
    "calls", [[submit(0), submit(5, records=[3])], [submit(0, records=[])], [state(0, "done")]]
)
def test_a_history_of_another_form_is_refused(calls):
    with pytest.raises(HistoryError, match=r"op \d"):
        judged(*calls)


def life_of_job(rng, number):
    """Return what clients see of a correct job. Each operation takes effect at a random moment within its time."""
    job = f"j{number}"
    records = [number * 100 + offset for offset in range(rng.randint(2, 4))]
    outcome = "ok" if number == 1 else rng.choice(["ok", "ok", "info", "fail"])
    fails = number > 1 and rng.random() < 0.3
    arrives = outcome == "ok" or (outcome == "info" and rng.random() < 0.5)
    # A submission with an unknown outcome may arrive long after its client gave up.
    arrived_ms = rng.uniform(100, 200 if outcome == "info" else 110)
    started_ms = arrived_ms + rng.uniform(0, 100)
    ended_ms = started_ms + rng.uniform(0, 100)

    def state_at(time_ms):
        if not arrives or time_ms < arrived_ms:
            return None
        if time_ms < ended_ms:
            return "pending" if time_ms < started_ms else "running"
        return "failed" if fails else "succeeded"

    calls = [submit(100, job, records, outcome, took_ms=10, fails=fails)]
    if outcome == "ok":
        calls.append(
            submit(rng.uniform(100, 500), job, records, rng.choice(["ok", "info", "fail"]), fails=fails)
        )
    reads = [(rng.choice([state, output]), rng.uniform(0, 500), rng.uniform(0, 80)) for _ in range(15)]
    for read, start_ms, took_ms in [
        *reads,
        (state, 600, 1),
        (output, 610, 1),
        (state, 620, 1),
        (output, 630, 1),
    ]:
        seen = state_at(start_ms + rng.random() * took_ms)
        if read is output:
            seen = rng.sample(records, len(records)) if seen == "succeeded" else None
        calls.append(read(start_ms, seen, job, took_ms))
    return calls


def good_history(rng):
    return [call for number in range(1, 6) for call in life_of_job(rng, number)]


def wrong_answers(call):
    """Return answers that must be wrong for one of the last two reads of a job."""
    if call.f == "state":
        states = [None, "pending", "running", "succeeded", "failed", "cancelled"]
        # A job whose submission had an unknown outcome may still turn up.
        has_ended = call.result["state"] is not None
        return [{"state": other} for other in states if has_ended and other != call.result["state"]]
    records = call.result["records"]
    if records is None:
        return [{"records": [7]}]
    return [{"records": other} for other in (None, records[1:], [*records, records[0]], [*records[1:], 7])]


def test_generated_good_histories_pass():
    for seed in SEEDS:
        verdict = judged(*good_history(Random(seed)))
        assert verdict.valid == "yes", (seed, verdict.summary)


def test_one_wrong_answer_fails_and_the_named_operations_prove_it():
    for seed in SEEDS:
        rng = Random(seed)
        calls = good_history(rng)
        damages = [(call, answer) for call in calls if call.start_ms >= 620 for answer in wrong_answers(call)]
        for victim, answer in rng.sample(damages, 2):
            damaged = [
                replace(call, result=call.result | answer) if call is victim else call for call in calls
            ]
            history = ops(*damaged)
            anomalies = jobs(History(history)).anomalies
            assert anomalies, (seed, victim, answer)

            # The named operations show the same violation without any other read.
            for anomaly in anomalies:
                processes = {history[index].process for index in anomaly.ops}
                assert victim.process in processes
                proof = [call for call in damaged if call.f == "submit" or call.process in processes]
                assert anomaly.kind in {other.kind for other in judged(*proof).anomalies}, (seed, anomaly)


@pytest.mark.parametrize(
    ("calls", "expected"),
    [
        ([submit(0, final=True), *SUCCESS], "yes"),
        ([submit(0, final=True), state(50, "failed"), output(60, None)], "unknown"),
        ([submit(0, final=True, type="fail"), output(60, None)], "unknown"),
    ],
)
def test_the_final_job_must_succeed(calls, expected):
    assert judged(*calls, *OTHER_SUCCESS).valid == expected


@pytest.mark.parametrize(("heal_ms", "warns"), [(60, True), (150, False)])
def test_an_error_in_place_of_an_output_is_named_unless_a_fault_explains_it(heal_ms, warns):
    calls = [submit(0), state(45, "running"), *SUCCESS, did("output", {"job": "j1"}, 200, type="info")]
    verdict = judged(*calls, faults=fault(1, "kill", ["w1"], 40, heal_ms))
    assert any("could not be judged" in warning for warning in verdict.warnings) == warns


@pytest.mark.parametrize(
    ("job_count", "error_count", "error_ms", "has_fault", "expected"),
    [
        (10, 3, 105, False, "unknown"),
        (10, 2, 105, False, "yes"),
        (40, 3, 105, False, "yes"),
        (10, 3, 105, True, "yes"),
        (10, 3, 95, False, "yes"),  # The jobs were still running.
        (10, 3, 120, False, "yes"),  # The outputs had been read.
    ],
)
def test_errors_must_not_hide_the_outputs_of_many_jobs_that_have_just_succeeded(
    job_count, error_count, error_ms, has_fault, expected
):
    names = [f"j{number}" for number in range(job_count)]
    calls = [did("output", {"job": job}, error_ms, type="info") for job in names[:error_count]]
    for job in names:
        calls += [
            submit(0, job),
            state(45, "running", job),
            state(100, "succeeded", job),
            output(110, [1, 2], job),
        ]
    faults = fault(1, "kill", ["w1"], 40, 60) if has_fault else ()
    assert judged(*calls, faults=faults).valid == expected


@pytest.mark.parametrize(
    ("starts_ms", "kinds"),
    [([20, 30, 40, 200], []), ([20, 30, 40], ["given-up-job"]), ([20, 200, 210, 220], ["given-up-job"])],
)
def test_a_job_may_be_given_up_only_if_faults_used_up_its_attempts(starts_ms, kinds):
    calls = [submit(0, max_attempts=4), state(300, "failed"), expired_attempts(starts_ms)]
    verdict = judged(*calls, faults=fault(1, "kill", ["w1"], 10, 100))
    assert [anomaly.kind for anomaly in verdict.anomalies] == kinds


def test_the_verdict_counts_the_situations_that_did_and_did_not_occur():
    calls = [submit(0, max_attempts=4), cancel(50, "cancelled"), output(60, None), expired_attempts([10, 20])]
    verdict = judged(*calls, invalid("it has no reducer"), *OTHER_SUCCESS)
    assert verdict.valid == "yes"
    assert verdict.warnings == ()
    assert verdict.evidence["situations"] == {
        "a repeated task": 1,
        "a task that ran twice at once": 0,
        "a repeated submission": 0,
        "a failed job": 0,
        "an expired lease": 2,
        "a task longer than its lease": 0,
        "a cancelled job": 1,
        "a refused submission": 1,
    }
