"""Data from before a run is named as leftovers. It is never a violation, never a pass, and excuses nothing."""

import asyncio
import os
from types import SimpleNamespace

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.clusters.machine.open_files import written_outside
from crosswind.harness.clients.clean_start import expect_clean_start
from crosswind.harness.errors import LeftoversError
from crosswind.reports.stored.record import load
from crosswind.system.interface import Compacted, Fail
from crosswind.workloads import WORKLOADS
from crosswind.workloads.own import OwnWorkload
from crosswind.workloads.workload import Shape
from tests.clusters.user.test_client_threads import Rig
from tests.systems.shaped_store import DoubleIncrement, Sound
from tests.systems.test_shaped_store import run


def check(workload, first_key=0, facts=(), **methods):
    """Check for a clean start with a client that has these methods, and return the recorded operations."""
    rig = Rig(WORKLOADS[workload]() if isinstance(workload, str) else workload, **methods)
    rig.load.facts.update(facts)
    rig.load.workload.vary(Shape(first_key))
    asyncio.run(expect_clean_start(rig.load, ["a"], rig.load.caller))
    return rig.calls()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "method", "empty", "old"),
    [
        ("set", "members", [], ["7"]),
        ("counter", "total", 0, 7),
        ("queue", "dequeue", None, b"7"),
        ("register", "read", None, 7),
        ("append", "read_list", None, [7]),
        ("txn", "txn", [], [7]),
        ("rw-register", "register_txn", None, 7),
        ("phantom", "range_txn", [], [7]),
    ],
)
def test_each_workload_tells_old_data_from_none(workload, method, empty, old):
    def answering(content):
        if method.endswith("txn"):
            return {method: lambda _, reads: [[kind, key, content] for kind, key, _ in reads]}
        return {method: lambda *_: content}

    assert len(check(workload, **answering(empty))) == (1 if workload == "queue" else 0)
    with pytest.raises(LeftoversError, match=rf"{workload} read \[7\]"):
        check(workload, **answering(old))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("workload", "method", "harmless", "old"),
    [
        ("bank", "balances", {0: 0, 1: 13}, {0: -2, 1: 13}),
        ("watch", "poll", [], [(4, 7)]),
        ("log", "poll", [], [(3, 0, 7)]),
        ("jobs", "state", None, "succeeded"),
        ("jobs", "output", None, [100, 101]),
        # No run writes these values, so they are left to the checkers.
        ("watch", "poll", [(4, -7)], [(4, 7)]),
        ("log", "poll", [(3, 0, "garbage")], [(3, 0, 7)]),
        ("jobs", "output", [-1], [100]),
    ],
)
def test_only_old_data_that_would_look_like_a_violation_ends_a_run(workload, method, harmless, old):
    others = dict.fromkeys(("watch", "assign", "begin", "abort", "state", "output"), lambda *_: None)
    assert check(workload, **others | {method: lambda *_: harmless}) == []
    with pytest.raises(LeftoversError):
        check(workload, **others | {method: lambda *_: old})


def test_old_events_are_found_after_a_compaction_and_an_empty_poll():
    polls = [[], [(9, 7)]]

    def watch(client, position):
        if position < 9:
            raise Compacted(9)

    with pytest.raises(LeftoversError):
        check("watch", watch=watch, poll=lambda _: polls.pop(0))


def test_a_users_workload_says_what_must_be_empty():
    def payments(**methods):
        return OwnWorkload("payments", SimpleNamespace(**methods), ["charges"])

    def reads():
        return [("charges", "ann")]

    assert check(payments(first_reads=reads), charges=lambda _, customer: []) == []
    # Its final reads may show what `prepare` has written.
    assert check(payments(final_reads=reads), charges=lambda _, customer: [customer]) == []
    with pytest.raises(LeftoversError, match=r"payments read \['ann'\]"):
        check(payments(first_reads=reads), charges=lambda _, customer: [customer])


@pytest.mark.parametrize(
    ("keys", "old_numbers", "facts"),
    [
        (None, range(140, 143), {}),
        (1000, range(900, 1900), {}),
        (None, range(700, 703), {"outside_files": {"a": ["/data/log"]}}),
    ],
)
def test_old_keys_that_the_run_reaches_only_later_are_found(keys, old_numbers, facts, monkeypatch):
    monkeypatch.setattr("crosswind.harness.clients.clean_start.now_s", lambda: 0)
    old_data = {f"r{number}": 7 for number in old_numbers}
    with pytest.raises(LeftoversError):
        check(WORKLOADS["register"](keys), 100, facts, read=lambda _, key: old_data.get(key))


def test_fresh_keys_on_a_used_cluster_are_a_clean_start():
    def read(client, key):
        return {"r101": 7}.get(key)

    assert check("register", first_key=5000, read=read) == []
    with pytest.raises(LeftoversError, match="r101"):
        check("register", first_key=100, read=read)


@pytest.mark.parametrize("invented", [0, -1, 10**9, "garbage"])
def test_a_value_that_no_run_writes_is_left_to_the_checkers(invented):
    assert check("register", read=lambda *_: invented) == []


def test_a_client_may_need_a_first_write(monkeypatch):
    monkeypatch.setattr("crosswind.harness.clients.clean_start.PAUSE_S", 0)
    assert check("set", members=lambda _: {}["set"]) == []


@pytest.mark.slow
def test_a_node_that_still_loads_its_data_is_asked_again():
    refusals = [Fail("loading")]

    def members(client):
        if refusals:
            raise refusals.pop()
        return [7]

    with pytest.raises(LeftoversError):
        check("set", members=members)


def test_only_lasting_files_that_are_written_elsewhere_are_named(tmp_path):
    (tmp_path / "node").mkdir()
    (tmp_path / "read").touch()
    with (
        (tmp_path / "node/inside").open("w"),
        (tmp_path / "read").open(),
        (tmp_path / "deleted").open("w"),
        (tmp_path / "data").open("a"),
    ):
        (tmp_path / "deleted").unlink()
        files = written_outside(os.getpid(), tmp_path / "node")
    assert [file for file in files if file.startswith(str(tmp_path))] == [str(tmp_path / "data")]


@pytest.mark.slow
def test_a_store_with_its_data_elsewhere_fails_by_its_bug_and_then_has_leftovers(tmp_path):
    class Elsewhere(DoubleIncrement):
        def start(self, node, nodes):
            return ["env", "-C", tmp_path, *super().start(node, nodes)]

    first = run(Elsewhere, "counter", tmp_path / "runs")
    assert first.validity is Validity.NO
    assert any(f"{tmp_path}/log" in warning for verdict in first.verdicts for warning in verdict.warnings)

    with pytest.raises(LeftoversError, match=f"node-1 holds .*{tmp_path}/log"):
        run(Elsewhere, "counter", tmp_path / "runs")
    assert load(tmp_path / "runs/latest").validity is Validity.UNKNOWN


@pytest.mark.slow
def test_an_old_element_in_a_queue_is_no_violation(tmp_path):
    class Used(Sound):
        class Client(Sound.Client):
            enqueue = Sound.Client.add

            def dequeue(self):
                return 7

    with pytest.raises(LeftoversError):
        run(Used, "queue", tmp_path)
    assert load(tmp_path / "latest").validity is Validity.UNKNOWN


@pytest.mark.slow
def test_an_element_that_a_store_invents_before_any_fault_is_a_violation(tmp_path):
    class Invents(Sound):
        class Client(Sound.Client):
            def members(self):
                members = super().members()
                return members and [*members, 10**6]

    saved = run(Invents, "set", tmp_path, fail_fast=True)
    assert saved.validity is Validity.NO
    assert "outside_files" not in saved.history.facts
