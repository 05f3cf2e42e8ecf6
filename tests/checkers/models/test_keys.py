"""Stores of keys: deletes, answers of another type, and the cost of many keys."""

from itertools import permutations
from random import Random

import pytest

from benchmarks.checkers.many_keys import ROUNDS, history_of
from crosswind.checkers.history import HistoryError
from crosswind.checkers.judging import JUDGES, judge
from crosswind.checkers.linear.objects import objects
from crosswind.checkers.models.register import REGISTER
from tests.checkers.client_ops import NO, VACUOUS, YES, did, happened, seen


def explains(order):
    held = None
    for at, op in enumerate(order):
        if any(later.end_ms is not None and later.end_ms < op.start_ms for later in order[at:]):
            return False
        if op.f != "get":
            held = (held or "") + op.value[1] if op.f == "append" else op.value[1]
        elif op.result[1] != held:
            return False
    return True


@pytest.mark.parametrize(("model", "change"), [("kv", "append"), ("kv", "put"), ("register", "put")])
def test_deletes_are_judged_as_by_trying_every_order(model, change):
    rng = Random(1)
    verdicts = set()
    for _ in range(100):
        ops = []
        for f, value in [("put", "a"), (change, "b"), ("delete", None), ("get", None), ("get", None)]:
            start = rng.random() * 5
            end = None if f != "get" and rng.random() < 0.2 else start + rng.random() * 2
            answer = rng.choice([None, "a", "b", "ab"]) if f == "get" else value or rng.choice([None, 1])
            ops.append(did(f, ["k", value], start, end, result=["k", answer]))
        valid = judge(happened(*ops, nil_reads="unrecorded"), model).valid
        assert valid is (YES if any(map(explains, permutations(ops))) else NO), ops
        verdicts.add(valid)
    assert verdicts == {YES, NO}


def test_a_delete_has_its_own_name_no_argument_and_observes_nothing():
    begun = (did("write", 1, 1, 2), did("delete", None, 3, 4))
    assert (
        "but delete #2 (process 1) completed"
        in judge(happened(*begun, seen("read", 1, 5)), "register").summary
    )
    assert judge(happened(*begun), "register").valid is VACUOUS
    with pytest.raises(HistoryError, match="delete of k; expected nil"):
        judge(happened(did("delete", "k", 1, 2)), "register")


@pytest.mark.parametrize(
    ("model", "f", "written", "answer", "hint"),
    [
        ("register", "write", 7, "7", 'the text "7", but the number 7 was written'),
        ("register", "write", "0", 0, 'the number 0, but the text "0" was written'),
        ("append", "append", 7, [7.0], "the decimal number 7.0, but the number 7 was written"),
        ("set-full", "add", 7, ["b'7'"], "the number 7 was written"),
        ("register", "write", 7, "8", None),
    ],
)
def test_an_answer_of_another_type_fails_with_a_hint(model, f, written, answer, hint):
    verdict = judge(happened(did(f, written, 1, 2), seen("read", answer, 3)), model)
    assert verdict.valid is NO
    assert hint in verdict.warnings[0] if hint else not verdict.warnings


def test_the_ranks_of_a_key_do_not_grow_with_other_keys():
    for operations in objects(REGISTER, list(history_of("register", 9).calls())).values():
        assert [rank for op in operations for rank in (op.invoked, op.returned)] == list(range(4 * ROUNDS))


@pytest.mark.parametrize("model", JUDGES)
def test_the_benchmark_of_many_keys_has_a_valid_history_for_every_model(model):
    assert judge(history_of(model, 3), model).valid is YES
