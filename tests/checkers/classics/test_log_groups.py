"""What consumer groups must get of a log, and where assigned consumers must begin."""

import pytest

from crosswind.checkers.history import History, Op
from crosswind.checkers.judging import judge

JOIN = {"group": "g"}


def poll(*offsets, kind="ok", sends=()):
    """Return a transaction that polled these offsets, and sent to these. A record's value is its offset."""
    asked = [["poll"], *(["send", 0, it] for it in sends)]
    return (
        "txn",
        asked,
        kind,
        [["poll", {"0": [[it, it] for it in offsets]}], *(["send", 0, [it, it]] for it in sends)],
    )


CRASHED = "txn", [["poll"]], "info", [["poll"]]


def kinds(*members, **options):
    return " ".join(judged(*members, **options).evidence.get("anomalies", ()))


def judged(*members, delivery=None, log=range(6), joins=("subscribe", JOIN), arrange=list, **options):
    """Judge a log that new members polled one after another, and that was then read from offset 0."""
    sent = {step[2] for _, asked, *_ in members for step in asked[1:]}
    calls = [(0, "send", [["send", 0, it]], "ok", [["send", 0, [it, it]]]) for it in log if it not in sent]
    for process, member in enumerate(members, 1):
        calls += [(process, *joins, "ok", joins[1]), (process, *member)]
    calls += [(0, "assign", {"0": 0}, "ok", {"0": 0}), (0, *poll(*log))]
    ops = [(p, *op) for p, f, asked, kind, done in calls for op in (("invoke", f, asked), (kind, f, done))]
    verdict = judge(
        History([Op(at, at, *op) for at, op in enumerate(arrange(ops))]), "log", delivery=delivery, **options
    )
    assert verdict.valid in ("yes", "no"), verdict
    return verdict


@pytest.mark.parametrize(
    ("members", "unsaid", "at_least", "at_most", "exactly"),
    [
        ([poll(0, 1), poll(2, 3)], "", "", "", ""),
        ([poll(0, 1), poll(1, 2)], "", "", "redelivered", "redelivered"),
        ([poll(0), poll(2)], *["group-skipped"] * 4),
        ([poll(1, 2)], *["group-skipped"] * 4),
        ([poll(0), poll(1, kind="fail"), poll(2)], *["group-skipped"] * 4),
        ([poll(0), poll(1, kind="info"), poll(2)], "", "", "", ""),
        ([poll(0), poll(1, kind="info"), poll(1, 2)], "", "", "", ""),
        ([poll(0), CRASHED, poll(3)], "", "group-skipped", "", "group-skipped"),
        ([poll(0), poll(3), CRASHED], *["group-skipped"] * 4),
        ([poll(0), CRASHED, poll(2), poll(4)], *["group-skipped"] * 4),
        ([poll(0), poll(2), poll(1)], "reordered", "", "reordered", "reordered"),
    ],
)
def test_delivery_decides_what_a_group_may_do(members, unsaid, at_least, at_most, exactly):
    found = [kinds(*members, delivery=it) for it in (None, "at-least-once", "at-most-once", "exactly-once")]
    assert found == [unsaid, at_least, at_most, exactly]


@pytest.mark.parametrize(
    ("members", "unsaid", "at_least", "at_most", "exactly"),
    [
        ([poll(0, 2), poll(1, 3)], "", "", "", ""),
        ([poll(1, 2, 0)], "", "", "reordered", ""),
        ([poll(0, 2), poll(1, 2)], "", "", "redelivered", "redelivered"),
        ([poll(0, 2), poll(3)], *["group-skipped"] * 4),
        ([poll(0, 2), poll(1, kind="fail")], *["group-skipped"] * 4),
        ([CRASHED, poll(1, 3)], "", "group-skipped", "", "group-skipped"),
        ([CRASHED, poll(1), poll(3)], *["group-skipped"] * 4),
    ],
)
def test_competing_members_need_no_order_but_every_record(members, unsaid, at_least, at_most, exactly):
    deliveries = None, "at-least-once", "at-most-once", "exactly-once"
    found = [kinds(*members, delivery=it, competing_consumers=True) for it in deliveries]
    assert found == [unsaid, at_least, at_most, exactly]


def test_competing_members_that_name_no_group_are_one():
    options = {"joins": ("subscribe", [0]), "competing_consumers": True}
    assert kinds(poll(0, 2), poll(3), **options) == "group-skipped"
    assert kinds(poll(0, 2), poll(1, 3), **options) == ""


def test_a_group_that_stops_before_the_end_gets_a_warning():
    assert "never got as far as 3 records" in judged(poll(0, 1, 2)).warnings[0]
    assert (
        "never got as far as 6 records"
        in judged(poll(), joins=("subscribe", JOIN | {"keys": [0]})).warnings[0]
    )
    assert not judged(poll(), joins=("subscribe", JOIN | {"keys": [1]})).warnings
    assert not judged(poll(*range(6))).warnings


@pytest.mark.parametrize(("later", "found"), [((3, 4, 5), ""), ((3, 5), "group-skipped")])
def test_a_concurrent_poll_may_part_what_a_crashed_one_took(later, found):
    def crash_after_the_next_poll(ops):
        at = next(at for at, op in enumerate(ops) if op[1] == "info")
        ops.insert(at + 4, ops.pop(at))
        return ops

    members = CRASHED, poll(1), poll(*later)
    assert kinds(*members, arrange=crash_after_the_next_poll, competing_consumers=True) == found


def test_only_members_that_compete_may_leave_gaps():
    assert "skipped" in kinds(poll(0, 2), poll(1, 3)).split()
    assert kinds(poll(0, 2), joins=("assign", {"0": 0}), competing_consumers=True) == "skipped"
    assert kinds(poll(1, 0), joins=("assign", None), competing_consumers=True) == "reordered"


def test_the_sends_of_a_crashed_transaction_tell_whether_its_poll_counts():
    crashed = poll(0, kind="info", sends=[2])
    with_it = [0, 1, 2]
    without = [0, 1, 3]
    assert kinds(crashed, poll(1), log=with_it, delivery="exactly-once") == ""
    assert kinds(crashed, poll(0, 1), log=with_it, delivery="exactly-once") == "redelivered"
    assert kinds(crashed, poll(0, 1), log=without, delivery="exactly-once") == ""
    assert kinds(crashed, poll(1), log=without, delivery="exactly-once") == "group-skipped"


def test_a_subscribe_that_names_no_group_promises_nothing():
    assert kinds(poll(0), poll(2), joins=("subscribe", [0])) == ""


@pytest.mark.parametrize(("first", "anomaly"), [(1, "reordered"), (2, ""), (3, "skipped")])
def test_polls_begin_where_they_were_assigned(first, anomaly):
    assert kinds(poll(first), joins=("assign", {"0": 2})) == anomaly


def test_a_record_whose_offset_was_used_again_is_lost_although_a_poll_crashed():
    overwritten = "txn", [["poll"], ["send", 0, 9]], "ok", [["poll", {}], ["send", 0, [1, 9]]]
    assert "lost" in kinds(overwritten, CRASHED).split()
