"""The choice of the moments at which a follower is interrupted, and the verdict about a stalled majority."""

from collections import Counter

import pytest

from crosswind.checkers.history import History
from crosswind.checkers.runs.catch_up import catch_up
from crosswind.nemesis.disk.catching_up.survey import Moment, Survey
from tests.checkers.build import MS, fault, ops

LOG = "before sync wal"
SAVE = "after rename snapshot.tmp"
RECEIVE = "before write received"
LOCK = "after create lock"


def survey(catching_up):
    return Survey(
        at_start=Counter({LOCK: 1, LOG: 1}),
        serves_bare=True,
        serves_reads=True,
        missed_writes=100,
        under_load=Counter({LOG: 60, SAVE: 2}),
        catching_up=Counter(catching_up),
    )


def test_unique_calls_come_first_and_those_of_the_start_never():
    found = survey({LOCK: 1, LOG: 9, SAVE: 1, RECEIVE: 50})
    moments = sorted(found.moments(), key=found.priority)
    assert moments == [Moment(RECEIVE, 1), Moment(RECEIVE, 2), Moment(SAVE, 1), Moment(LOG, 2)]
    assert not found.lacks_snapshot


def test_routine_calls_suggest_no_snapshot():
    assert survey({LOCK: 1, LOG: 9}).lacks_snapshot


def test_a_follower_that_got_no_snapshot_is_not_expected_to_take_its_own_again():
    found = survey({LOG: 9, SAVE: 1})
    found.snapshot_sent = False
    assert found.moments() == [Moment(LOG, 2)]


def judged(*other_faults, **evidence):
    usual = {
        "missed_writes": 100,
        "surveyed_writes": 100,
        "moment": SAVE,
        "moments": [SAVE],
        "snapshot_sent": True,
        "lacks_snapshot": False,
    }
    steps = fault(0, "catch-up-kill", ["a"], 1000, 9000)
    for step in steps:
        step.value["evidence"] = usual | evidence
    return catch_up(History(ops(faults=[*steps, *other_faults])))


@pytest.mark.parametrize("lacks_snapshot", [False, True])
def test_the_verdict_tells_the_screen_if_no_snapshot_was_seen(lacks_snapshot):
    assert judged(lacks_snapshot=lacks_snapshot).evidence["lacks_snapshot"] is lacks_snapshot


@pytest.mark.parametrize(("healed_ms", "valid"), [(500, "no"), (5000, "yes")])
def test_only_a_fault_at_the_same_time_explains_a_stall(healed_ms, valid):
    partition = fault(1, "partition", ["a"], 100, healed_ms)
    assert judged(*partition, stalled_ns=[2000 * MS, 8000 * MS]).valid == valid


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        ({"snapshot_sent": False}, "no snapshot was sent"),
        ({"snapshot_sent": None}, "not known whether a snapshot"),
        ({"moments": [SAVE, LOG]}, f'left out 1 of 2 moments: "{LOG}"'),
        ({"was_needed": False}, "no majority needed"),
        ({"served_read": False}, "answered no read"),
    ],
)
def test_what_was_not_tested_is_said(evidence, expected):
    (warning,) = judged(**evidence).warnings
    assert expected in warning


def test_a_run_without_an_interruption_is_vacuous():
    assert catch_up(History([])).valid == "vacuous"
