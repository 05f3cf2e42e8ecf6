"""Each shape of a load finds its bug in a real process, and all of them together pass the correct store."""

import json
import zlib
from itertools import count

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import SharedDataError
from crosswind.harness.judging.judge import judge
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis import schedule
from crosswind.nemesis.nemesis import Step
from crosswind.reports.stored.record import load
from crosswind.reports.terminal.text import failure, findings_of
from crosswind.system.loading import word_of
from tests.systems import shaped_store as stores

pytestmark = pytest.mark.slow


def run(store, workload, tmp_path, kills_s=(), **fields):
    """Run on one node, and return what was saved."""
    if kills_s:
        options = {"pick": 0.0, "lose_unsynced": False}
        steps = [
            Step(number, at_s + later_s, "kill", action, "all", options)
            for number, at_s in enumerate(kills_s)
            for later_s, action in ((0, "inject"), (0.5, "heal"))
        ]
        schedule.write(steps, tmp_path / "kills.json")
        fields["schedule"] = str(tmp_path / "kills.json")
    plan = Plan(workload, ("none",), 1, system=word_of(store), nodes=1, **{"time_limit_s": 3} | fields)
    return load(run_plan(plan, tmp_path).directory)


def test_the_correct_store_passes_every_shape_at_once(tmp_path):
    workloads = "register+append+counter+unique-ids"
    saved = run(stores.Sound, workloads, tmp_path, [2.5], keys=101, value_bytes=70_000, quiet_s=0.2, rate=400)
    assert saved.validity is Validity.YES, failure(saved.path)
    assert {verdict.workload for verdict in saved.verdicts} == {"", *workloads.split("+")}
    assert [(it.name, it.valid) for it in judge(saved)] == [
        (verdict.name, verdict.valid) for verdict in saved.verdicts
    ]


def test_a_bug_of_one_workload_stops_a_shared_run_and_is_named(tmp_path):
    saved = run(stores.DoubleIncrement, "set+counter", tmp_path, time_limit_s=120, fail_fast=True)
    assert saved.history.facts["stopped_early"]
    assert [verdict.name for verdict in saved.verdicts if verdict.valid is Validity.NO] == [
        "counter/counter-bounds"
    ]
    assert "(workload counter)" in failure(saved.path)
    assert "(workload counter)" in (saved.path / "report.html").read_text()


def test_workloads_in_the_same_data_are_refused_and_not_blamed(tmp_path):
    with pytest.raises(SharedDataError, match="unique-ids and counter cannot share a run"):
        run(stores.IdsFromCounter, "counter+set+unique-ids", tmp_path)
    assert json.loads((tmp_path / "latest/results.json").read_text())["valid"] == "unknown"


def test_a_set_that_lists_foreign_keys_is_refused_but_fails_alone(tmp_path):
    with pytest.raises(SharedDataError, match="register and set cannot share a run: set reads data"):
        run(stores.SetOfKeys, "register+set", tmp_path, keys=1)

    class Invents(stores.Sound):
        class Client(stores.Sound.Client):
            def members(self):
                return [*(super().members() or ()), "r1"]

    assert run(Invents, "set", tmp_path, fail_fast=True).validity is Validity.NO


def test_many_keys_reach_a_rare_slot(tmp_path):
    """The load alone, of three operations, would not."""
    rare = next(number for number in count(10) if zlib.crc32(b"r%d" % number) % 1000 == 7)
    saved = run(stores.RareKey, "register", tmp_path, keys=200, first_key=rare - 10, rate=1, concurrency=1)
    assert saved.validity is Validity.NO
    assert f"r{rare}:" in findings_of(saved)[1][0].headline


def test_a_quiet_time_lets_a_store_become_idle(tmp_path):
    saved = run(stores.Idle, "register", tmp_path, quiet_s=1.2 * stores.IDLE_S)
    assert saved.validity is Validity.NO


def test_large_values_show_a_short_length(tmp_path):
    saved = run(
        stores.ShortLength, "register", tmp_path, value_bytes=70_000, time_limit_s=120, fail_fast=True
    )
    assert "(cut to " in findings_of(saved)[1][0].headline


def test_a_key_that_a_crash_lost_stops_the_run(tmp_path):
    """The load is too slow to come by that key."""
    fields = {"keys": 101, "rate": 0.1, "concurrency": 1, "time_limit_s": 120, "fail_fast": True}
    saved = run(stores.SkipsFirstKey, "register", tmp_path, [0.1, 1], **fields)
    assert saved.history.facts["stopped_early"]
    loss = findings_of(saved)[1][0].loss
    assert list(saved.history.faults())[1].inject_ns < loss.end_ns < saved.history.facts["phases"]["heal"]
