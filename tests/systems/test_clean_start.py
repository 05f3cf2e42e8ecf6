"""Data from before a run is named as leftovers. It is never a violation, never a pass, and excuses nothing."""

import asyncio
import os

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.clusters.machine.open_files import written_outside
from crosswind.harness.clients.clean_start import expect_clean_start
from crosswind.harness.errors import LeftoversError
from crosswind.reports.stored.record import load
from crosswind.system.interface import Fail
from crosswind.workloads import WORKLOADS
from crosswind.workloads.workload import Shape
from tests.clusters.user.test_client_threads import Rig
from tests.systems.shaped_store import DoubleIncrement, Sound
from tests.systems.test_shaped_store import run


def check(workload, first_key=0, **methods):
    """Check for a clean start with a client that has these methods, and return the recorded operations."""
    rig = Rig(WORKLOADS[workload](), **methods)
    rig.load.workload.vary(Shape(first_key))
    asyncio.run(expect_clean_start(rig.load, ["a"], rig.load.caller))
    return rig.calls()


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


def test_fresh_keys_on_a_used_cluster_are_a_clean_start():
    def read(client, key):
        return {"r101": 7}.get(key)

    assert check("register", first_key=5000, read=read) == []
    with pytest.raises(LeftoversError):
        check("register", first_key=100, read=read)


@pytest.mark.parametrize("invented", [0, -1, 10**9, "garbage"])
def test_a_value_that_no_run_writes_is_left_to_the_checkers(invented):
    assert check("register", read=lambda *_: invented) == []


def test_a_client_may_need_a_first_write(monkeypatch):
    monkeypatch.setattr("crosswind.harness.clients.clean_start.PAUSE_S", 0)
    assert check("set", members=lambda _: {}["set"]) == []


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
