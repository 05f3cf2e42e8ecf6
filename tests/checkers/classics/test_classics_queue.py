"""The judge of queues that are emptied in the end: good and bad in pairs, and against multisets."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crosswind.checkers.classics.total_queue import total_queue
from crosswind.checkers.history import HistoryError
from crosswind.checkers.judging import judge
from tests.checkers.build import Did
from tests.checkers.client_ops import (
    NO,
    UNKNOWN,
    VACUOUS,
    YES,
    crashed,
    did,
    exhaustive,
    happened,
    kinds,
    refused,
    seen,
)


def put(value: Any, start_ms: float, end_ms: float | None = None) -> Did:
    return did("enqueue", value, start_ms, start_ms + 0.5 if end_ms is None else end_ms)


def take(value: Any, start_ms: float, end_ms: float | None = None) -> Did:
    return seen("dequeue", value, start_ms, end_ms)


def test_what_goes_in_comes_out_in_any_order() -> None:
    assert total_queue(happened(put(1, 1), put(2, 2), take(2, 5), take(1, 6), take(None, 7))).valid is YES
    recovered = total_queue(happened(crashed("enqueue", 1, 1), put(2, 2), take(2, 5), take(1, 6)))
    assert recovered.valid is YES
    assert recovered.evidence["recovered"] == 1
    assert total_queue(happened(put(1, 1), crashed("enqueue", 2, 1), take(1, 5))).valid is YES


def test_an_acknowledged_element_that_never_comes_out_is_lost() -> None:
    verdict = total_queue(happened(put(1, 1), put(2, 2), take(2, 5), refused("dequeue", None, 7)))
    assert kinds(verdict) == ["lost-element"]
    assert "element 1 of enqueue #0 was acknowledged, but never came out" in verdict.summary
    twice = total_queue(happened(put(1, 1), put(1, 2), take(1, 5), take(None, 6)))
    assert kinds(twice) == ["lost-element"]


def test_a_refused_dequeue_is_a_look_that_found_nothing() -> None:
    assert kinds(total_queue(happened(put(1, 1), refused("dequeue", None, 5)))) == ["lost-element"]
    gave_up = did("dequeue", None, 5, 6, type="info")
    assert total_queue(happened(put(1, 1), gave_up)).valid is VACUOUS


def test_an_element_from_nowhere_or_from_a_refused_enqueue_is_unexpected() -> None:
    assert kinds(total_queue(happened(put(1, 1), take(1, 5), take(9, 6)))) == ["unexpected-element"]
    never = total_queue(happened(put(1, 1), refused("enqueue", 9, 1), take(1, 5), take(9, 6)))
    assert kinds(never) == ["unexpected-element"]


def test_an_element_cannot_come_out_before_it_goes_in() -> None:
    assert kinds(total_queue(happened(take(1, 1), put(1, 5), take(None, 9)))) == ["unexpected-element"]
    assert total_queue(happened(take(1, 1, 6), put(1, 5), take(None, 9))).valid is YES
    early = happened(put(1, 1), take(1, 2), take(1, 3), put(1, 5), take(None, 9))
    assert kinds(total_queue(early)) == ["unexpected-element"]
    assert total_queue(early, at_least_once=True).valid is YES  # delivered again


def test_an_element_that_comes_out_twice_is_a_duplicate_unless_delivery_is_at_least_once() -> None:
    found = happened(put(1, 1), take(1, 5), take(1, 6))
    assert kinds(total_queue(found)) == ["duplicate-element"]
    assert total_queue(found, at_least_once=True).valid is YES
    assert total_queue(happened(put(1, 1), put(1, 2), take(1, 5), take(1, 6))).valid is YES


def test_a_drain_takes_all_that_it_returns() -> None:
    assert total_queue(happened(put(1, 1), put(2, 2), seen("drain", [2, 1], 5))).valid is YES
    assert kinds(total_queue(happened(put(1, 1), put(2, 2), seen("drain", [2], 5)))) == ["lost-element"]
    assert kinds(total_queue(happened(put(1, 1), seen("drain", [1, 1], 5)))) == ["duplicate-element"]
    assert total_queue(happened(put(1, 1), take(1, 2), seen("drain", [], 5))).valid is YES


def test_where_dequeues_crashed_a_loss_may_be_theirs() -> None:
    """Each may have taken one element, and a drain many."""
    gone = (put(1, 1), put(2, 1), take(None, 5))
    assert kinds(total_queue(happened(*gone, crashed("dequeue", None, 3)))) == ["lost-element"] * 2
    two = happened(*gone, crashed("dequeue", None, 3), crashed("dequeue", None, 3))
    assert total_queue(two).valid is UNKNOWN
    assert (
        "2 acknowledged elements never came out, and may be lost, or taken by 2 dequeues"
        in total_queue(two).summary
    )
    taken = total_queue(two, auto_ack=True)
    assert (taken.valid, taken.warnings[0][:39]) == (YES, "2 acknowledged elements never came out,")
    assert total_queue(happened(*gone, crashed("drain", None, 3)), auto_ack=True).valid is UNKNOWN
    nothing_missing = happened(put(1, 1), take(1, 5), crashed("drain", None, 3))
    assert total_queue(nothing_missing).valid is YES


@pytest.mark.parametrize(
    ("last", "lost"),
    [
        (take(2, 7), False),
        (take(None, 7), True),
        (did("dequeue", None, 7, 8, type="fail", error="exhausted"), True),
        (did("dequeue", None, 7, 8, type="fail", error="connection refused"), False),
    ],
)
def test_an_element_is_lost_only_if_the_queue_was_found_empty(last: Did, lost: bool) -> None:
    verdict = total_queue(happened(put(1, 1), put(2, 2), put(3, 3), take(3, 5), last))
    assert verdict.valid is (NO if lost else UNKNOWN)


def test_what_goes_in_after_the_last_look_is_not_missed() -> None:
    verdict = total_queue(happened(put(1, 1), take(1, 2), put(2, 5)))
    assert verdict.valid is UNKNOWN
    assert (
        "1 acknowledged element did not come out, and no later dequeue found the queue empty"
        in verdict.summary
    )
    assert total_queue(happened(put(1, 1))).valid is VACUOUS
    assert total_queue(happened(take(None, 1), crashed("enqueue", 1, 2))).valid is VACUOUS


@exhaustive
@given(
    st.lists(st.tuples(st.integers(0, 2), st.sampled_from(["ok", "fail", "info"])), max_size=5),
    st.lists(st.integers(0, 3), max_size=5),
    st.integers(0, 2),
)
@pytest.mark.slow
def test_total_queue_is_the_arithmetic_of_multisets(
    puts: list[tuple[int, Any]], takes: list[int], crashes: int
) -> None:
    """Where all is enqueued before anything is dequeued."""
    entered = [did("enqueue", value, at, at + 0.5, type=kind) for at, (value, kind) in enumerate(puts)]
    left = [take(value, 100 + at) for at, value in enumerate(takes)]
    lost_sight = [crashed("dequeue", None, 50)] * crashes
    verdict = total_queue(happened(*entered, *lost_sight, *left, take(None, 200)))
    asked = Counter(value for value, kind in puts if kind != "fail")
    sure = Counter(value for value, kind in puts if kind == "ok")
    out = Counter(takes)
    lost = (sure - out).total()
    surplus = (out - asked).total()
    assert verdict.evidence["lost"] == lost
    if surplus or lost > crashes:
        assert verdict.valid is NO
    elif lost:
        assert verdict.valid is UNKNOWN
    else:
        assert verdict.valid is (YES if sure or takes else VACUOUS)


def test_at_least_once_delivery_allows_duplicates_and_excuses_no_loss() -> None:
    begun = (put(1, 1), put(2, 1), crashed("dequeue", None, 2), take(1, 3))
    lossy, whole = (happened(*begun, seen("drain", rest, 5)) for rest in ([], [1, 2]))
    for options in ({"at_least_once": True}, {"delivery": "at-least-once", "auto_ack": True}):
        assert kinds(judge(lossy, "total-queue", **options)) == ["lost-element"]
        assert judge(whole, "total-queue", **options).valid is YES
    excused = judge(lossy, "total-queue", auto_ack=True)
    assert excused.valid is YES
    assert 'delivery = "at-least-once"' in excused.warnings[0]
    with pytest.raises(HistoryError, match="delivery 'twice' is not supported"):
        judge(whole, "total-queue", delivery="twice")


@pytest.mark.parametrize(("crash_ms", "valid"), [(0, YES), (2, YES), (4, UNKNOWN), (9, NO)])
def test_a_crashed_dequeue_excuses_only_what_it_can_have_taken(crash_ms: int, valid: Any) -> None:
    history = happened(put(1, 1), take(None, 3), seen("drain", [], 7), crashed("dequeue", None, crash_ms))
    assert total_queue(history, auto_ack=True).valid is valid


def test_elements_may_be_late_until_the_last_drain() -> None:
    late = (put(1, 1), put(2, 1), seen("drain", [], 3), seen("drain", [2], 7))
    assert total_queue(happened(*late), auto_ack=True).valid is NO
    assert total_queue(happened(*late, seen("drain", [1], 8))).valid is YES
    assert total_queue(happened(*late, crashed("dequeue", None, 4)), auto_ack=True).valid is YES


@pytest.mark.parametrize(
    ("got", "auto_ack", "at_least_once"),
    [([1, 2], YES, YES), ([1], YES, NO), ([], NO, NO), ([1, 2, 2], NO, YES), (None, UNKNOWN, UNKNOWN)],
)
def test_a_broken_drain_took_its_list_and_at_most_one_more(
    got: Any, auto_ack: Any, at_least_once: Any
) -> None:
    history = happened(put(1, 1), put(2, 1), did("drain", None, 3, 4, type="info"), seen("drain", [], 5))
    history = replace(
        history, ops=[replace(op, value=got) if op.type == "info" else op for op in history.ops]
    )
    assert total_queue(history, auto_ack=True).valid is auto_ack
    assert total_queue(history, at_least_once=True).valid is at_least_once
