"""Verdicts from users' own checks."""

import pytest

from crosswind.checkers.history import History, Op
from crosswind.checkers.own.asserts import own_verdicts
from crosswind.checkers.own.operations import completion_value
from crosswind.checkers.verdict import worst


def history(*calls):
    """Make a history of (method, argument, result), whose last call is a final read."""
    ops = []
    for f, value, result in calls:
        for kind, said in (("invoke", value), ("ok", completion_value(value, result))):
            ops.append(Op(len(ops), len(ops), 0, kind, f, said))
    return History(ops, facts={"own_workload": True, "final_reads": {"ops": [len(ops) - 2]}})


def paid(*charged):
    return history(("pay", 70, "receipt"), ("pay", 80, None), ("charges", None, list(charged)))


def by_operation(history):
    (read,) = history.final("charges")
    for pay in history.ok("pay"):
        assert pay.value in read.result


async def by_value(history):
    for order in [op.value for op in history.ok("pay")]:
        if order not in history.final()[0].result:
            pytest.fail(f"order {order} is gone")


def by_model(history):
    history.expect("set-full", add="pay", read="charges")


@pytest.mark.parametrize("check", [by_operation, by_value, by_model])
def test_a_failed_check_names_its_operations(check):
    assert worst(own_verdicts("mine", check, paid(70, 80))) == "yes"
    (verdict,) = own_verdicts("mine", check, paid(70))
    assert {index // 2 for index in verdict.anomalies[0].ops} == {1, 2}
    assert "80" in verdict.summary


@pytest.mark.parametrize(
    ("check", "valid"),
    [
        (lambda history: None, "vacuous"),
        (lambda history: all(history.ok("pya")), "vacuous"),
        (lambda history: history.ok("pay")[9], "unknown"),
        (lambda history: [f"{op} is wrong" for op in history], "unknown"),
        (lambda history: history.expect("no-model"), "unknown"),
        (lambda history: len(history) == 2, "no"),
        (lambda history: [op.result for op in history] == ["receipt", None, [70]], "yes"),
    ],
)
def test_only_a_check_that_could_fail_and_did_not_is_green(check, valid):
    assert worst(own_verdicts("mine", check, paid(70))) == valid


@pytest.mark.parametrize(("read", "valid"), [(2, "yes"), (1, "no"), (3, "no"), (None, "no")])
def test_a_model_judges_keyed_methods(read, valid):
    made = history(
        ("put", ["k", 1], "OK"), ("swap", ["k", 1, 2], True), ("swap", ["k", 1, 3], False), ("get", "k", read)
    )
    verdicts = own_verdicts(
        "mine", lambda h: h.expect("cas-register", write="put", cas="swap", read="get"), made
    )
    assert worst(verdicts) == valid


def test_a_failed_check_is_dated_by_the_last_of_its_operations():
    (verdict,) = own_verdicts("mine", by_operation, paid(70))
    assert verdict.anomalies[0].time_ns == 4
