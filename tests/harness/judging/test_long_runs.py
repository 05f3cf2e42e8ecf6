"""Runs that are judged while they go on: long ones, stopped ones, and those whose harness is killed."""

import json
import os
import subprocess
import sys
import time
from dataclasses import replace
from random import Random

import pytest

from crosswind.checkers.formats.columns import read_columns
from crosswind.checkers.history import Op
from crosswind.checkers.online.stored import StoredOps
from crosswind.checkers.verdict import Validity
from crosswind.harness.cli import main
from crosswind.harness.judging.follower import Follower
from crosswind.harness.judging.judge import judge
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.reports import listed
from crosswind.reports.stored import record
from crosswind.reports.stored.record import RecordError, RunDirectory, load, skim
from crosswind.reports.terminal.text import failure, figures
from crosswind.system.loading import word_of
from tests.checkers.online.keyed_histories import keyed_ops
from tests.systems.stores import described as stores


@pytest.fixture
def all_long(monkeypatch):
    monkeypatch.setattr(record, "LONG_BYTES", 0)
    monkeypatch.setattr(listed, "AT_ENDS", 5)
    monkeypatch.setattr(listed, "AROUND", 4)


def saved(path, ops, workload="register", status="done", **facts):
    directory = RunDirectory(path)
    facts = {"system": "store", "starts": {"node-1": 1}, "exits": [], "has_leaders": False, **facts}
    directory.write_run({"status": status, "plan": {"workload": workload, "system": "store"}, "facts": facts})
    directory.append_history(list(ops))
    return directory


def said(verdicts):
    return [(verdict.checker, verdict.valid, verdict.summary, verdict.anomalies) for verdict in verdicts]


def until(condition):
    while not condition():
        time.sleep(0.1)


@pytest.mark.slow
@pytest.mark.parametrize("workload", ["register", "append"])
def test_a_long_run_is_judged_and_told_alike_without_loading_it(tmp_path, request, monkeypatch, workload):
    directory = saved(tmp_path, keyed_ops(Random(4), 300, lists=workload == "append", wrong=0.01), workload)
    directory.write_results(verdicts := judge(load(tmp_path)))
    expected = said(verdicts), failure(tmp_path), figures(load(tmp_path).history)
    request.getfixturevalue("all_long")
    monkeypatch.delattr(StoredOps, "loaded")
    directory.write_digest()
    assert (said(judge(skim(tmp_path))), failure(tmp_path), figures(skim(tmp_path).history)) == expected
    assert main(["judge", "--explain", str(tmp_path)]) == 1
    assert main(["report", "--no-browser", str(tmp_path)]) == 0
    assert "the first, the last, and those around anomalies" in (tmp_path / "report.html").read_text()


def test_a_digest_does_not_outlive_its_history(tmp_path, all_long):
    saved(tmp_path, keyed_ops(Random(4), 50)).write_digest()
    file = tmp_path / "history.jsonl"
    lines = file.read_text().splitlines(keepends=True)
    file.write_text("".join(reversed(lines)))
    os.utime(file, ns=(0, 0))
    assert skim(tmp_path).history.ops == load(tmp_path).history.ops
    for rest, error in (
        ("", "may have been cut short"),
        ("{\n", ":10: not a line"),
        ('{"in', ":10: not a line"),
    ):
        file.write_text("".join(lines[:9]) + rest)
        with pytest.raises(RecordError, match=error):
            skim(tmp_path)


@pytest.mark.parametrize("read", [load, skim])
@pytest.mark.parametrize(("wrong", "validity"), [(0, Validity.UNKNOWN), (0.1, Validity.NO)])
def test_a_torn_history_is_judged_and_never_passes(tmp_path, all_long, read, wrong, validity):
    saved(tmp_path, keyed_ops(Random(5), 100, wrong=wrong), status="running")
    os.truncate(tmp_path / "history.jsonl", 20_000)
    (tmp_path / "observations.jsonl").write_text('{"time_')
    run = read(tmp_path)
    assert replace(run, verdicts=judge(run)).validity is validity


@pytest.mark.parametrize(
    ("status", "read", "validity"), [("running", [], "unknown"), ("done", [], "no"), ("running", [7], "no")]
)
def test_an_element_is_not_lost_before_the_end(tmp_path, status, read, validity):
    steps = [("invoke", "add", 1), ("ok", "add", 1), ("invoke", "read", None), ("ok", "read", read)]
    saved(tmp_path, [Op(at, at, 0, *step) for at, step in enumerate(steps)], "set", status)
    assert judge(load(tmp_path))[-1].valid == validity


def test_a_stall_that_the_history_does_not_prove_is_undecided(tmp_path):
    saved(tmp_path, keyed_ops(Random(4), 50), stalled="idle waited in vain for a write")
    first = judge(load(tmp_path))[0]
    assert first.valid is Validity.UNKNOWN
    assert "idle waited in vain for a write" in first.summary


def test_a_run_that_was_stopped_for_nothing_does_not_pass(tmp_path):
    saved(tmp_path, keyed_ops(Random(4), 50), stopped_early="at the first violation")
    assert [it.checker for it in judge(load(tmp_path)) if it.valid is not Validity.YES] == ["run"]


@pytest.mark.slow
def test_the_follower_also_finds_a_violation_without_keys(tmp_path):
    steps = [("invoke", "generate", None), ("ok", "generate", 1)] * 2
    saved(tmp_path, [Op(at, at, 0, *step) for at, step in enumerate(steps)], "unique-ids", "running")
    follower = Follower(tmp_path, fail_fast=True)
    try:
        while not follower.poll():
            assert follower._process.poll() is None
            time.sleep(0.1)
    finally:
        follower.close()
    assert not list(tmp_path.glob(".*"))


@pytest.mark.slow
@pytest.mark.parametrize("follower_dies", [False, True])
def test_a_run_stops_at_its_first_violation(tmp_path, all_long, monkeypatch, follower_dies):
    finish = Follower.finish
    finished = []

    def finishing(self):
        if follower_dies:
            self._process.kill()
        finished.append(finish(self))
        return finished[-1]

    monkeypatch.setattr(Follower, "finish", finishing)
    system = word_of(stores.GoesOnAlone)
    result = run_plan(
        Plan("register", ("partition",), 1, system=system, time_limit_s=600, fail_fast=True), tmp_path
    )
    run = load(result.directory)
    assert {verdict.checker: verdict.valid for verdict in result.verdicts if verdict.valid != "yes"} == {
        "linearizability": "no"
    }
    assert run.history.facts["stopped_early"]
    assert finished == [not follower_dies]
    assert said(judge(run)) == said(result.verdicts)
    assert len(read_columns(result.directory / "columns")) == len(run.history.ops)


@pytest.mark.slow
def test_a_killed_harness_leaves_a_run_and_no_follower(tmp_path):
    code = (
        "import sys, pathlib; from crosswind.harness.run import Plan, run_plan;"
        "run_plan(Plan('register', ('kill',), 1, time_limit_s=600, fail_fast=True), pathlib.Path(sys.argv[1]))"
    )
    run = tmp_path / "latest"
    file = tmp_path / "latest" / "history.jsonl"
    with subprocess.Popen([sys.executable, "-c", code, tmp_path]) as harness:
        try:
            until(lambda: list(run.glob(".digest.*")) and '"inject"' in file.read_text())
        finally:
            harness.kill()
    until(lambda: not list(run.glob(".digest.*")))
    verdicts = {it.checker: it.valid for it in judge(load(run))}
    assert (verdicts["run"], verdicts["linearizability"]) == ("unknown", "yes")
    assert Validity.NO not in verdicts.values()
    assert json.loads((run / "schedule.json").read_text())
    assert main(["report", "--no-browser", str(run)]) == 0
    assert "its harness was killed" in (run / "report.html").read_text()
