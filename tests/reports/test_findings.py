"""Findings: the cause comes first, with the evidence that shows it."""

from __future__ import annotations

from crosswind.checkers import CHECKERS
from crosswind.checkers.history import History
from crosswind.checkers.judging import judge
from crosswind.checkers.verdict import Anomaly, Validity, Verdict
from crosswind.reports.findings import find
from crosswind.reports.measure import measure
from crosswind.reports.page.linear import partial_order
from crosswind.reports.page.moment import MOST_AFTER, logs_at, window
from crosswind.reports.rules import rule_of
from tests.checkers.build import (
    MS,
    Did,
    append,
    appended,
    applied,
    at,
    boot,
    committed,
    fault,
    history,
    logs,
    ops,
    read,
    role,
    truncated,
    write,
)

COMMAND = '{"op":"append","key":"k","value":"7","client":"p","seq":1}'


def deleted() -> History:
    """n2 deletes an entry that it has applied."""
    entry = (1, 1, COMMAND)
    events = logs(
        n1=[[boot(), role("leader", 1), at(10, appended(entry)), at(20, committed(1, 1, "leader"))]],
        n2=[
            [
                boot(),
                at(15, appended(entry)),
                at(25, committed(1, 1)),
                at(26, applied(1, 1, COMMAND)),
                at(100, truncated(1)),
            ]
        ],
    )
    return history(ops(append(1, "k", 7, 5, 22, witness=1), read(2, "k", [], 120, 130, witness=1)), events)


def test_the_cause_comes_first_and_explains_what_follows() -> None:
    run = deleted()
    names = ("linearizability", "committed-log", "log-matching")
    late = Verdict("recovery", Validity.NO, "", (Anomaly("no-leader", "no leader", time_ns=50 * MS),))
    findings = find(measure(run), [late, *(CHECKERS[name](run) for name in names)])
    first = findings[0]
    assert (first.anomaly.kind, first.nodes) == ("truncated-committed", ["n2"])
    assert first.rule == "Committed entries are never lost"
    assert [row.what for row in first.rows] == [
        "append 7 to k",
        "DELETED its log from entry 1 on",
        "became leader in term 1",
    ]
    assert {"linearizability", "committed-log"} <= {other.checker for other in first.consequences}
    assert [finding.anomaly.kind for finding in findings[1:]] == ["no-leader"]  # it came earlier


def test_a_fault_that_has_just_ended_is_named() -> None:
    """What a power failure or a kill has lost is only seen once clients are served again."""
    failure = fault(0, "power-off", ["n1"], 20, 39, target="all")
    run = history(ops(write(1, "r", 1, 0, 10), read(2, "r", None, 90, 95), faults=failure))
    first = find(measure(run), [CHECKERS["linearizability"](run)])[0]
    assert first.context == "active faults: none, 50.0 ms after power-off all"


def test_the_merged_log_marks_the_decisive_event() -> None:
    run = deleted()
    measured = measure(run)
    first = find(measured, [CHECKERS["log-matching"](run)])[0]
    shown = window(measured, first)
    assert shown is not None
    (line,) = [line for line in shown.lines if line.decisive]
    assert (line.node, line.text) == ("n2", "DELETED its log from entry 1 on")
    compared = logs_at(measured, first.anomaly)
    assert compared is not None
    assert [(index, [cell.text for cell in cells]) for index, cells in compared.rows] == [
        (1, ["term 1", "deleted (term 1)"])
    ]


def test_the_merged_log_counts_the_later_lines_that_it_omits() -> None:
    measured = measure(deleted())
    anomaly = Anomaly("needless-election", "n2 started an election", time_ns=500 * MS)
    (first,) = find(measured, [Verdict("invariants", Validity.NO, "", (anomaly,))])
    later_events = [
        {"event": "commit", "node": "n1", "boot": 1, "seq": 100 + n, "index": 9, "time_ns": (501 + n) * MS}
        for n in range(MOST_AFTER + 3)
    ]
    assert window(measured, first).after == 0
    longer_run = deleted()
    longer_run.events["n1"][-1].extend(later_events)
    assert window(measure(longer_run), first).after == 3


def test_what_no_node_logged_is_marked_among_what_the_nodes_did() -> None:
    measured = measure(deleted())
    said = "n2 started an election 5 ms after it heard from its leader"
    anomaly = Anomaly("needless-election", said, time_ns=60 * MS)
    (first,) = find(measured, [Verdict("invariants", Validity.NO, "", (anomaly,))])
    assert ("n1", "became leader in term 1") in [(row.who, row.what) for row in first.rows]
    shown = window(measured, first)
    assert shown is not None
    assert [(line.node, line.text) for line in shown.lines if line.decisive] == [("n2", said)]


def test_the_cause_goes_before_what_it_brings_about_at_the_same_time() -> None:
    two = Anomaly(
        "two-leaders", "term 1 has 2 leaders, n1 (boot 1, event 1) and n2 (boot 1, event 4)", time_ns=26 * MS
    )
    unelected = Anomaly("no-majority", "n2 led term 1 with votes of only 1 of 3 nodes", time_ns=30 * MS)
    (first,) = find(measure(deleted()), [Verdict("single-leader", Validity.NO, "", (two, unelected))])
    assert first.rule == "A leader is elected by a majority"
    assert [other.anomaly.kind for other in first.consequences] == ["two-leaders"]


def test_what_deleted_an_entry_is_shown_with_what_misses_it() -> None:
    anomaly = Anomaly(
        "commit-not-durable", "n1 committed entry 1, but only 1 of 2 nodes had it", time_ns=110 * MS
    )
    (first,) = find(measure(deleted()), [Verdict("invariants", Validity.NO, "", (anomaly,))])
    assert ("n2", "DELETED its log from entry 1 on") in [(row.who, row.what) for row in first.first_rows(4)]


def test_operations_are_put_in_the_longest_order_that_fits() -> None:
    run = History(
        ops(
            append(1, "k", 1, 0, 10),
            append(1, "k", 2, 20, 30),
            read(2, "k", [1], 40, 50),
            read(3, "k", [], 1, 2),
        )
    )
    anomaly = Anomaly("stale-read", "", tuple(op.index for op in run.ops))
    steps = partial_order(measure(run), anomaly)
    assert [(step.row.what, step.state) for step in steps[:-1]] == [
        ("read k → []", "[]"),
        ("append 1 to k", "[1]"),
        ("append 2 to k", "[1, 2]"),
    ]
    assert (steps[-1].row.what, steps[-1].problem) == ("read k → [1]", "its result lacks 2")


def test_a_client_that_asked_a_follower_was_redirected() -> None:
    refused = append(
        1, "k", 1, 0, 10, type="fail", error="n2: FAILED_PRECONDITION: not the leader, nothing was done"
    )
    failed = append(1, "k", 2, 20, 30, type="fail", error="n2 takes no connection, nothing was sent")
    assert measure(History(ops(refused, failed))).counts == {"ok": 0, "redirected": 1, "fail": 1, "info": 0}


def test_two_clients_have_a_lock_from_the_second_acquire_on() -> None:
    held = ((1, "acquire", 10), (2, "acquire", 20), (2, "release", 40), (1, "release", 90))
    run = history(ops(*(Did(process, f, None, start_ms, start_ms + 1) for process, f, start_ms in held)))
    (finding,) = find(measure(run), [judge(run, model="mutex")])
    assert (finding.anomaly.kind, finding.time_ns) == ("two-holders", 20 * MS)


def test_an_unexpected_element_is_not_called_a_loss():
    verdict = judge(
        history(ops(Did(0, "add", 1, 1, 2), Did(0, "read", None, 3, 4, result=[1, 9]))), "set-full"
    )
    assert [rule_of(verdict, it) for it in verdict.anomalies] == ["Only elements that were added are read"]
