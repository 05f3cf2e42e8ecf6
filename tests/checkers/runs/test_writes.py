"""Which operations count as writes."""

import pytest

from crosswind.checkers.formats.jsonl import write_ops
from crosswind.checkers.history import History, Op
from crosswind.checkers.online.scan import Scan
from crosswind.checkers.online.stored import StoredOps
from crosswind.checkers.runs.writes import WRITE_OPERATIONS, WriteAttempt, write_attempts
from crosswind.workloads import WORKLOADS


def one_by_one(*operations, **facts):
    ops = []
    for f, value in operations:
        for kind in ("invoke", "ok"):
            ops.append(Op(len(ops), len(ops), 0, kind, f, value))
    return History(ops, facts=facts)


def indices(history):
    return [attempt.op for attempt in write_attempts(history)]


@pytest.mark.parametrize("name", WORKLOADS)
def test_the_write_of_each_workload_is_known(name):
    assert WORKLOADS[name].write in WRITE_OPERATIONS


def test_a_transaction_that_only_reads_is_no_write():
    assert indices(one_by_one(("txn", [["r", 1, None]]), ("txn", [["r", 1, None], ["w", 1, 2]]))) == [2]


def test_several_workloads():
    operations = [("set/add", 1), ("set/read", None), ("txn/txn", [["r", 1, None]])]
    assert indices(one_by_one(*operations, workloads={"set": {}, "txn": {}})) == [0]


def test_a_users_final_reads_and_local_operations_are_no_writes():
    operations = [("balance", None), ("pay", 1), ("rewind", None), ("balance", None)]
    history = one_by_one(*operations, own_workload=True, local=["rewind"], phases={"final": 6, "end": 9})
    assert indices(history) == [2]


def test_a_long_run_is_not_loaded(tmp_path):
    ops = [
        Op(0, 10, 0, "invoke", "add", 1),
        Op(1, 11, 1, "invoke", "add", 2),
        Op(2, 12, 1, "ok", "add", 2, "a"),
    ]
    file = tmp_path / "history.jsonl"
    write_ops(file, ops)
    stored = StoredOps(file, tmp_path, Scan(file, tmp_path, keyed=False).finish())

    attempts = write_attempts(History(stored))

    assert list(attempts) == [WriteAttempt(0, 10, None, False, None), WriteAttempt(1, 11, 12, True, "a")]
    assert attempts[-1].op == 1
    assert "loaded" not in vars(stored)
