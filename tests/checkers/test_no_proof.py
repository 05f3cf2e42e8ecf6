"""A checker without proof does not pass. Each history here has a twin that passes."""

from random import Random

import pytest

from crosswind.checkers.classics.counter_final import counter_final
from crosswind.checkers.classics.set_final import set_final
from crosswind.checkers.history import History
from crosswind.checkers.transactions import judge, transactions
from crosswind.checkers.verdict import Validity
from tests.checkers.build import Did, ops
from tests.checkers.transactions.transaction_histories import history, serial_events


@pytest.mark.parametrize(("added", "valid"), [("ok", Validity.YES), ("info", Validity.VACUOUS)])
def test_a_counter_needs_an_acknowledged_addition(added, valid):
    calls = ops(Did(0, "add", 1, 0, 1, added), Did(1, "read", None, 5, 6, result=1))
    assert counter_final(History(calls, facts={"final_reads": {"ops": [2]}})).valid is valid


@pytest.mark.parametrize(("read", "valid"), [("ok", Validity.YES), ("info", Validity.UNKNOWN)])
def test_an_early_read_of_a_set_does_not_replace_the_final_one(read, valid):
    calls = ops(
        Did(0, "add", 1, 0, 1), Did(1, "read", None, 2, 3, result=[1]), Did(1, "read", None, 5, 6, read, [1])
    )
    assert set_final(History(calls, facts={"final_reads": {"ops": [4]}})).valid is valid


@pytest.mark.parametrize(
    ("method", "broken", "reason"),
    [
        ("run", lambda search: None, "the time ran out"),
        ("order", lambda search, order=judge.OrderSearch.order: order(search)[::-1], "its check failed"),
    ],
)
def test_transactions_need_an_order_that_is_checked(method, broken, reason, monkeypatch):
    serial = history(serial_events(20, 3, Random(3)))
    assert transactions(serial, "list-append").valid is Validity.YES
    monkeypatch.setattr(judge.OrderSearch, method, broken)
    verdict = transactions(serial, "list-append")
    assert verdict.valid is Validity.UNKNOWN
    assert reason in verdict.summary
