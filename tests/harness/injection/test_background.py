"""Maintenance in the background, and faults on a store without replicas."""

from itertools import pairwise
from statistics import median

import pytest

import crosswind
from benchmarks.sharded_store.store import BUG, ShardedStore
from crosswind.reports.stored.record import load
from crosswind.reports.terminal.text import failure

pytestmark = pytest.mark.slow


class Refusing(ShardedStore):
    maintenance = ("checkpoint",)

    def checkpoint(self, node):
        return False


class Mistaken(ShardedStore):
    def checkpoint(self, node):
        raise KeyError("typo")


@pytest.fixture(autouse=True)
def elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(("system", "validity"), [(Refusing, "vacuous"), (Mistaken, "unknown")])
def test_actions_that_do_not_work_are_no_pass(system, validity):
    with pytest.raises(AssertionError, match=rf"(?s)^{validity.upper()}.*the\s+action\s+checkpoint"):
        crosswind.run(system, "txn", "none", time_limit_s=3, background_maintenance=True)


@pytest.mark.long
def test_actions_in_the_background_meet_open_transactions(monkeypatch):
    monkeypatch.setenv(BUG, "early-recovery")
    options = {"time_limit_s": 60, "rate": 300, "fail_fast": True, "background_maintenance": True}
    with pytest.raises(AssertionError, match=r"^FAIL"):
        crosswind.run(ShardedStore, "txn+bank", "latency", **options)


@pytest.mark.long
def test_a_restart_under_a_wrong_clock_visits_each_shard():
    result = crosswind.run(ShardedStore, "txn+bank", "kill-during-clock@same", background_maintenance=True)
    assert result.validity == "yes", failure(result.directory)
    facts = load(result.directory).history.facts
    assert {pair["node"] for pair in facts["back_to_back"]["pairs"]} == set(facts["nodes"])
    assert all(it["succeeded"] > 3 for it in facts["background"].values())


@pytest.mark.long
def test_transactions_commit_between_faults():
    options = {"rate": "auto", "concurrency": 24, "back_to_back": True, "time_limit_s": 15}
    result = crosswind.run(ShardedStore, "set+bank", "pause", **options)
    assert result.validity == "yes", failure(result.directory)
    history = load(result.directory).history
    commits_ns = [op.time_ns for op in history.ops if (op.type, op.f) == ("ok", "bank/transfer")]
    gaps = pairwise(history.faults())
    assert median(sum(one.healed_ns < it < two.inject_ns for it in commits_ns) for one, two in gaps) >= 5


@pytest.mark.long
def test_coordinators_checkpoint_and_restart_while_a_shard_is_in_doubt(monkeypatch):
    monkeypatch.setenv(BUG, "forgets-decisions")
    options = {"keys": 32, "rate": "auto", "concurrency": 24, "background_maintenance": True}
    with pytest.raises(AssertionError, match=r"^FAIL"):
        crosswind.run(
            ShardedStore, "txn", "kill-during-kill@others", time_limit_s=90, fail_fast=True, **options
        )
