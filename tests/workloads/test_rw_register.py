"""Transactions on registers, on stores of three isolation levels."""

import asyncio

import pytest

from crosswind import Fail
from crosswind.checkers.judging import judge
from crosswind.workloads.answers import ShapeError
from crosswind.workloads.rw_register import RegisterTransactions
from tests.workloads.rig import run

pytestmark = pytest.mark.slow


def store(validated):
    """Return a client that works on a snapshot, and commits unless a key of these micro-operations has changed."""
    data = {}

    class Client:
        def __init__(self, node, nodes):
            pass

        async def register_txn(self, operations):
            before = dict(data)
            written = {}
            await asyncio.sleep(0.02)
            for operation in operations:
                f, key, value = operation
                if f == "w":
                    written[key] = value
                else:
                    operation[2] = written.get(key, before.get(key))
            if any(data.get(key) != before.get(key) for f, key, _ in operations if f in validated):
                raise Fail("conflict")
            data.update(written)
            return operations

    return Client


@pytest.mark.parametrize(
    ("validated", "consistency", "valid"),
    [
        ("rw", "strict-serializable", "yes"),
        ("w", "serializable", "no"),
        ("w", "snapshot-isolation", "yes"),
        ("", "snapshot-isolation", "no"),
    ],
)
def test_a_store_has_only_the_isolation_that_it_validates(validated, consistency, valid):
    history = run(RegisterTransactions(), store(validated), seconds=6)
    verdict = judge(history, RegisterTransactions.model, consistency=consistency)
    assert verdict.valid == valid, verdict.summary


def test_a_row_in_place_of_a_value_is_named():
    class Rows(store("rw")):
        async def register_txn(self, operations):
            return [[f, key, (value,)] for f, key, value in operations]

    with pytest.raises(ShapeError, match=r"Client\.register_txn returned .*expected one value"):
        run(RegisterTransactions(), Rows)
