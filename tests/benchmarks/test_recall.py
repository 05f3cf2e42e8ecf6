"""The recall benchmark counts an alarm only for the bug that it fits."""

import pytest

from benchmarks.recall import alarms_of
from benchmarks.recall_bugs import BUGS, Alarm
from benchmarks.recall_table import BEFORE, NOW, HuntResult, table
from crosswind.reports.hunt.journal import Attempt, Failure, Mix, Outcome
from crosswind.reports.hunt.names import Name


def failure(name):
    return Failure(Name.parse(name), name.partition("/")[0], "", "")


def alarm(name, nodes=3, dropped=False, at_s=42):
    return Alarm(failure(name), "append", nodes, at_s, dropped)


@pytest.mark.parametrize(
    ("given", "bugs"),
    [
        (alarm("lost-write/power-off"), ["84:"]),
        (alarm("lost-write/rotate"), ["201:"]),
        (alarm("lost-write/rotate", dropped=True), ["no"]),
        (alarm("lost-write/churn"), []),
        (alarm("committed-old-term/partition"), ["169:"]),
        (alarm("committed-old-term/kill"), []),
        (alarm("lost-write/kill", nodes=1), []),
        (alarm("lost-write/kill+power-off"), []),
        (alarm("no-recovery/kill"), []),
    ],
)
def test_the_bugs_of_one_system_are_told_apart(given, bugs):
    assert [bug.name.split()[1] for bug in BUGS if "pysyncobj" in bug.version and bug.fits(given)] == bugs


@pytest.mark.parametrize(
    ("version", "fitting", "other"),
    [
        (
            "buntdb-1.1.2",
            alarm("unexpected-exit:cannot-open-unexpected-eof/power-off"),
            alarm("unexpected-exit:cannot-open-input-error/disk"),
        ),
        ("dqlite-1.11.1", alarm("stale-read/partition"), alarm("stale-read/kill")),
        ("jgroups-raft-1.0.12", alarm("lost-write/kill", nodes=5), alarm("lost-write/kill")),
    ],
)
def test_a_similar_failure_is_no_find(version, fitting, other):
    [bug] = [bug for bug in BUGS if bug.version == version]
    assert bug.fits(fitting)
    assert not bug.fits(other)


def test_only_a_shrunk_run_with_the_same_symptom_has_the_time_of_the_first(tmp_path):
    runs = [(None, "lost-write/kill+pause"), (1, "lost-write/kill"), (1, "no-recovery/kill")]
    outcomes = [
        Outcome(Attempt(at, Mix("set", (), 3), of=of), "no", failure=failure(name), at_s=10 * at)
        for at, (of, name) in enumerate(runs, 1)
    ]
    assert [it.at_s for it in alarms_of(outcomes, tmp_path)] == [10, 10, 30]


def test_each_failure_of_a_run_is_an_alarm_with_its_own_workload(tmp_path):
    mix = Mix("set+append", (), 1)
    stuck = failure("no-recovery/kill")
    lost = Failure(Name.parse("lost-write/kill+pause"), "", "", "", workload="set")
    shrunk = Failure(Name.parse("lost-write/kill"), "", "", "", workload="set")
    outcomes = [
        Outcome(Attempt(1, mix), "no", failure=stuck, further=(lost,), at_s=10),
        Outcome(Attempt(2, mix, of=1), "no", failure=shrunk, at_s=20),
    ]
    alarms = alarms_of(outcomes, tmp_path)
    assert [(alarm.failure, alarm.workload, alarm.at_s) for alarm in alarms] == [
        (stuck, "set+append", 10),
        (lost, "set", 10),
        (shrunk, "set", 10),
    ]


def test_a_known_bug_does_not_hide_another_failure_of_its_run():
    alarms = [alarm("lost-write/kill", nodes=1), alarm("no-recovery/kill", nodes=1)]
    text = table([HuntResult("etcd-3.4.16", NOW, 1, 300, 9, 1, alarms)], [1], "then", (0, 0))
    assert "Other alarms: `no-recovery` in etcd-3.4.16 (1)." in text


def test_the_table_tells_lost_bugs_alarms_in_fixed_versions_and_what_is_missing():
    def search(version, side, *alarms):
        return HuntResult(version, side, 1, 300, 9, 1, list(alarms))

    lost = alarm("lost-write/kill", nodes=1)
    raced = alarm("lost-write/none", at_s=8)
    searches = [
        *(search("etcd-3.4.16", BEFORE, lost), search("etcd-3.4.16", NOW), search("etcd-3.4.23", NOW, lost)),
        *(search("nats-2.9.10", BEFORE, raced), search("nats-2.9.10", NOW, raced)),
    ]
    said = table(searches, [1, 2], "then", (0, 0))
    for told in (
        "(etcd-3.4.16) | 42 / – | > 300 / – |",
        "| median of 2 hunts for a bug | 25 | not found |",
        "Found only by the earlier hunt: etcd 14370",
        "its log in etcd-3.4.23 (now, 1)",
        "breadth now (1, 2)",
        "etcd-3.4.16 before (2)",
    ):
        assert told in said
