"""The judge of logs with offsets: a good and a bad history for each anomaly."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from crosswind.checkers.classics.log import log
from crosswind.checkers.history import History, HistoryError
from tests.checkers.build import Did, ops
from tests.checkers.client_ops import NO, UNKNOWN, VACUOUS, YES, kinds


def happened(*calls: tuple[Any, ...]) -> History:
    """(process, f, invoked, completed or "fail" or "info") one after another."""
    did = []
    for at, (process, f, invoked, end) in enumerate(calls):
        kind: Any = end if end in ("fail", "info") else "ok"
        did.append(Did(process, f, invoked, 2 * at, 2 * at + 1, kind, end if kind == "ok" else None))
    return History(ops=ops(*did))


def send(value: str, offset: int | None, key: int = 0) -> tuple[Any, ...]:
    return 0, "send", [["send", key, value]], [["send", key, [offset, value]]]


def poll(process: int, *records: tuple[int, str], key: int = 0) -> tuple[Any, ...]:
    return process, "poll", [["poll"]], [["poll", {key: [list(record) for record in records]}]]


def transaction(*sends: tuple[int, int, str]) -> tuple[Any, ...]:
    """sends: key, offset and value"""
    answer = [["send", key, [offset, value]] for key, offset, value in sends]
    return 9, "txn", [["send", key, value] for key, _, value in sends], answer


A = send("a", 0)
B = send("b", 1)
C = send("c", 4)


def test_a_log_that_is_polled_in_order_is_valid() -> None:
    found = log(happened(A, B, C, poll(1, (0, "a"), (1, "b")), poll(2, (0, "a")), poll(1, (4, "c"))))
    assert (found.valid, found.evidence["polled"]) == (YES, 3)
    behind = log(happened(A, B, C, poll(1, (0, "a"))))
    assert (behind.valid, behind.evidence["unpolled"]) == (YES, 2)
    unknown_offset = log(happened(send("a", None), poll(1, (0, "a"))))
    assert unknown_offset.valid is YES
    assert log(happened(A, B)).valid is VACUOUS


@pytest.mark.parametrize(
    ("calls", "kind"),
    [
        ([A, B, C, poll(1, (0, "a"), (4, "c"))], "lost"),
        ([A, B, poll(1, (0, "a"), (1, "x"))], "unexpected"),
        ([A, poll(1, (0, "a"), (1, "b")), B], "unexpected"),
        ([A, (3, "send", [["send", 0, "b"]], "fail"), poll(1, (0, "a"), (1, "b"))], "unexpected"),
        ([A, B, poll(1, (0, "a"), (1, "b")), poll(2, (0, "b"))], "conflict"),
        ([A, B, poll(1, (1, "b"), (0, "a"))], "reordered"),
        ([A, B, poll(1, (0, "a"), (1, "b")), poll(1, (0, "a"))], "reordered"),
        ([A, B, C, poll(1, (0, "a")), poll(2, (0, "a"), (1, "b"), (4, "c")), poll(1, (4, "c"))], "skipped"),
        ([transaction((0, 1, "a"), (0, 0, "b")), poll(1, (0, "b"), (1, "a"))], "reordered"),
    ],
)
def test_anomalies(calls: list[Any], kind: str) -> None:
    verdict = log(happened(*calls))
    assert verdict.valid is NO
    assert kind in kinds(verdict)


def test_a_poll_that_crashed_may_have_returned_what_is_missing() -> None:
    """Unless a process polled what is before and after it."""
    first = poll(1, (0, "a"))
    last = poll(2, (4, "c"))
    lost_sight = (3, "poll", [["poll"]], "info")
    assert kinds(log(happened(A, B, C, first, last))) == ["lost"]
    verdict = log(happened(A, B, C, first, last, lost_sight))
    assert verdict.valid is UNKNOWN
    assert (
        "a poll that crashed, such as poll #10, may have returned them, or they are lost" in verdict.summary
    )
    assert kinds(log(happened(A, B, C, lost_sight, poll(1, (0, "a"), (4, "c"))))) == ["lost"]


def test_records_are_stored_in_the_order_in_which_they_were_sent() -> None:
    verdict = log(happened(send("b", 1), send("a", 0), poll(1, (0, "a"), (1, "b"))))
    assert kinds(verdict) == ["reordered"]
    assert "send #2 got offset 0, although send #0 had been acknowledged at offset 1" in verdict.summary


def test_a_record_stored_twice_is_wrong_unless_delivery_is_at_least_once() -> None:
    twice = happened(A, poll(1, (0, "a"), (1, "a")))
    assert kinds(log(twice)) == ["conflict"]
    assert log(twice, at_least_once=True).valid is YES
    again = happened(A, B, poll(1, (0, "a"), (1, "b")), poll(1, (0, "a"), (1, "b")))
    assert log(again, at_least_once=True).valid is YES


def test_a_process_begins_anew_when_it_is_assigned_a_log() -> None:
    polled = poll(1, (0, "a"), (1, "b"))
    assert log(happened(A, B, polled, (1, "assign", [0], [0]), polled)).valid is YES
    assert log(happened(A, B, (1, "subscribe", [0], [0]), polled, polled)).valid is YES


def test_a_rebalance_may_send_a_subscriber_back_between_two_polls_of_a_transaction() -> None:
    twice = (1, "txn", [["poll"], ["poll"]], [["poll", {0: [[0, "a"], [1, "b"]]}], ["poll", {0: [[1, "b"]]}]])
    assert log(happened(A, B, (1, "subscribe", [0], [0]), twice)).valid is YES
    assert kinds(log(happened(A, B, (1, "assign", [0], [0]), twice))) == ["reordered"]


def test_a_crashed_transaction_happened_as_a_whole_if_one_of_its_records_was_polled() -> None:
    def with_a_crash(*later: tuple[Any, ...]) -> History:
        run = happened(transaction((0, 0, "a"), (1, 0, "b")), send("c", 1, key=1), *later)
        return History([replace(op, type="info") if op.index == 1 else op for op in run.ops])

    passes_b = poll(2, (1, "c"), key=1)
    assert log(with_a_crash(passes_b)).valid is YES
    assert kinds(log(with_a_crash(passes_b, poll(1, (0, "a"))))) == ["lost"]


def test_equal_records_cannot_be_told_apart() -> None:
    assert log(happened(A, send("a", 1), poll(1, (0, "a"), (1, "a")))).valid is UNKNOWN


@pytest.mark.parametrize(
    ("call", "complaint"),
    [
        ((0, "append", 1, 1), "log has no operation append; it supports send, poll, txn"),
        ((0, "send", [["send", 0, 1]], [["send", 0, 1]]), r"a send returned 1; expected \[offset, value\]"),
        (
            (0, "send", [["send", 0, 1]], [["send", 0, [0, 2]]]),
            r"op 1: reports a send of 2, but its invocation \(op 0\) has no such send",
        ),
        ((0, "poll", [["poll"]], [["poll", {0: [1]}]]), r"poll returned 1; expected \[offset, value\]"),
        ((0, "poll", [["pull"]], [["pull"]]), "expected a list of"),
    ],
)
def test_what_is_no_such_operation_is_refused(call: Any, complaint: str) -> None:
    with pytest.raises(HistoryError, match=complaint):
        log(happened(call))
