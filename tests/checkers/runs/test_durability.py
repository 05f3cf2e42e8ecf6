"""At the end of a run, transactions still commit, and what they have committed is there."""

from random import Random

import pytest

import crosswind
from crosswind.checkers.runs.durability import Commits, hides_losses
from crosswind.harness.clients.load import _draw_one
from crosswind.workloads import TRANSACTIONAL, WORKLOADS
from tests.systems.service import Service


@pytest.mark.parametrize(
    ("micros", "where", "kept", "lost"),
    [
        ([["append", "k", 2]], "k", [1, 2], [1]),
        ([["w", "k", 2]], "k", 1, None),
        ([["r", "k", 1], ["w", "k", 2], ["r", "k", 2]], "k", 2, 1),
        ([["insert", 9, None]], [0, 9], [9], []),
        ([["delete", 3, None]], [0, 9], [], [3]),
        ([["move", 3, 4]], [0, 9], [4], []),
    ],
)
def test_a_final_read_must_show_each_commit(micros, where, kept, lost):
    commits = Commits()
    commits.note(7, micros, 0, 8)
    assert commits.missed_by([["r", where, kept]]) is None
    assert commits.missed_by([["r", where, lost]])["writer"] == 7


@pytest.mark.parametrize(
    ("model", "process", "invoked", "is_lost"),
    [
        ("serializable", 0, 5, False),
        ("strong-session-serializable", 0, 5, True),
        ("strong-session-serializable", 1, 5, False),
        ("serializable,strong-read-committed", 1, 5, True),
        ("serializable,strong-read-committed", 1, 3, False),
    ],
)
def test_a_blind_write_replaces_what_the_model_orders_before_it(model, process, invoked, is_lost):
    commits = Commits(model)
    commits.note(1, [["w", "k", 1]], 0, 4)
    commits.note(invoked, [["w", "k", 2]], process, 6)
    assert bool(commits.missed_by([["r", "k", 1]])) == is_lost
    assert commits.missed_by([["r", "k", 2]]) is None


@pytest.mark.parametrize("rows", [[3], [4]])
def test_a_move_in_doubt_may_have_happened_or_not(rows):
    commits = Commits()
    commits.note(7, [["insert", 3, None]], 0, 8)
    commits.doubt([["move", 3, 4]])
    assert commits.missed_by([["r", [0, 9], rows]]) is None


def test_only_models_that_allow_stale_reads_wait_for_commits():
    assert all(map(hides_losses, ("serializable", "strong-read-committed")))
    assert not any(map(hides_losses, (None, "causal,strong-snapshot-isolation")))


@pytest.mark.parametrize("name", sorted(TRANSACTIONAL))
def test_the_write_that_proves_a_recovery_does_not_only_read(name):
    workload = WORKLOADS[name]()
    rng = Random(1)
    for _ in range(50):
        assert {it[0] for it in _draw_one(workload, workload.write, rng)[1]} != {"r"}


class Late(Service):
    consistency = "serializable"

    class Client(Service.Client):
        stale_reads = 2

        def range_txn(self, operations):
            if len(operations) == 1 and self.stale_reads:
                self.stale_reads -= 1
                return operations
            return super().range_txn(operations)


class Losing(Late):
    catch_up_s = 1

    class Client(Late.Client):
        stale_reads = float("inf")


@pytest.mark.slow
def test_a_commit_may_be_late_but_not_lost(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert crosswind.run(Late, "phantom", "none", nodes=1, time_limit_s=3).validity == "yes"
    with pytest.raises(AssertionError, match=r"(?s)^FAIL.*still\s+lacks\s+row"):
        crosswind.run(Losing, "phantom+txn", "none", nodes=1, time_limit_s=3)
