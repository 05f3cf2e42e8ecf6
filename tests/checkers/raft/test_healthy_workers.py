"""A healthy worker that goes offline after the faults fails the run. One that had no chance to report does not."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from crosswind.checkers.history import History, Op
from crosswind.checkers.raft.workers import workers
from crosswind.checkers.verdict import Validity
from tests.checkers.build import MS, fault, history, ops

CHURN = [*fault(1, "churn", ["a", "b"], 2_000, 9_000), *fault(2, "churn", ["b"], 10_000, 18_700)]


def after_churn(offline_ms: tuple[int, int], faults: Sequence[Op] = CHURN, end_ms: int = 30_000) -> History:
    """Return a run in which b leads from 19 s on, and shows w1 as offline in this period."""
    from_ms, until_ms = offline_ms
    states = [
        {
            "time_ns": at_ms * MS,
            "node": "a" if at_ms < 19_000 else "b",
            "workers": {"w1": "offline" if from_ms <= at_ms < until_ms else "online", "w2": "online"},
        }
        for at_ms in range(0, end_ms + 1, 500)
    ]
    return history(ops(faults=faults), facts={"workers": ["w1", "w2"]}, worker_states=states)


LOST_HEARTBEATS = after_churn((21_500, 23_500))


def kinds(run: History) -> list[str]:
    return [anomaly.kind for anomaly in workers(run).anomalies]


@pytest.mark.parametrize("end_ms", [22_000, 30_000], ids=["at the end", "back later"])
def test_a_worker_that_goes_offline_after_several_leaders_fails_the_run(end_ms: int) -> None:
    verdict = workers(after_churn((21_500, 23_500), end_ms=end_ms))
    assert verdict.valid is Validity.NO
    (anomaly,) = verdict.anomalies
    assert anomaly.kind == "offline-while-healthy"
    assert anomaly.message.startswith(
        "b reported w1 offline, although it was running and there had been no fault or election for 3.0 s"
    )


def test_the_same_run_passes_if_the_worker_stays_online() -> None:
    assert workers(after_churn((0, 0))).valid is Validity.YES


@pytest.mark.parametrize(
    "run",
    [
        pytest.param(after_churn((20_000, 22_000)), id="its search ends in time"),
        pytest.param(after_churn((17_000, 26_000)), id="it went offline during a fault"),
        pytest.param(
            after_churn((21_500, 23_500), [*CHURN, *fault(3, "partition", ["b"], 19_500, 23_000)]),
            id="it is cut off",
        ),
        pytest.param(
            after_churn((21_500, 26_000), [*CHURN, *fault(3, "pause", ["w1"], 7_000, 25_000)]),
            id="it is paused",
        ),
        pytest.param(
            after_churn((21_500, 26_000), [*CHURN, *fault(3, "kill", ["w1"], 7_000, 19_000)]),
            id="it starts slowly",
        ),
        pytest.param(
            replace(LOST_HEARTBEATS, lag=[(at_ms * MS, 400 * MS) for at_ms in range(19_500, 23_000, 500)]),
            id="the host is busy",
        ),
        pytest.param(
            replace(after_churn((28_000, 29_000)), lag=[(27_500 * MS, 5_000 * MS)]), id="the host stalls"
        ),
        pytest.param(
            replace(
                LOST_HEARTBEATS,
                facts=LOST_HEARTBEATS.facts
                | {"timing": {"majority_round_trip_ms": {"b": 400}, "max_election_timeout_ms": 2_000}},
            ),
            id="the leader is far away",
        ),
    ],
)
def test_a_worker_that_could_not_reach_the_leader_may_be_offline(run: History) -> None:
    assert workers(run).valid is Validity.YES


@pytest.mark.parametrize(
    "run",
    [
        pytest.param(
            after_churn((21_500, 23_500), [*CHURN, *fault(3, "pause", ["w2"], 19_500, 24_000)]),
            id="another worker is paused",
        ),
        pytest.param(
            after_churn((21_500, 23_500), [*CHURN, *fault(3, "partition", ["b"], 25_000, 26_000)]),
            id="a fault comes later",
        ),
        pytest.param(
            replace(LOST_HEARTBEATS, lag=[(at_ms * MS, 500 * MS) for at_ms in range(1_000, 19_000, 1_000)]),
            id="the host was busy earlier",
        ),
        pytest.param(replace(LOST_HEARTBEATS, lag=[(21_000 * MS, 400 * MS)]), id="the host lags a little"),
    ],
)
def test_what_did_not_keep_the_worker_away_is_no_excuse(run: History) -> None:
    assert kinds(run) == ["offline-while-healthy"]


@pytest.mark.parametrize(
    ("elections", "offline_s", "expected"),
    [(9, 24, []), (9, 28, ["slow-to-notice"]), (1, 24, ["slow-to-notice"])],
)
def test_elections_between_two_answers_count_as_time_without_a_leader(
    elections: int, offline_s: int, expected: list[str]
) -> None:
    states = [
        {
            "time_ns": at_s * 1000 * MS,
            "node": "ab"[min(at_s // 2, elections) % 2],
            "workers": {"w1": "offline" if offline_s <= at_s < 35 else "online"},
        }
        for at_s in range(40)
    ]
    facts = {"workers": ["w1"], "timing": {"majority_round_trip_ms": {}, "max_election_timeout_ms": 600}}
    run = history(ops(faults=fault(1, "workers", ["w1"], 500, 34_000)), facts=facts, worker_states=states)
    assert kinds(run) == expected
