"""What earlier releases stored opens whole, with the same verdicts."""

import asyncio
import json
import os
import shutil
import tarfile
from pathlib import Path

import pytest

from crosswind.checkers.online.stored import read_digest
from crosswind.harness.cli import main
from crosswind.harness.judging.judge import judge
from crosswind.nemesis import schedule
from crosswind.reports.exploration.result import Point
from crosswind.reports.page.html import write_report
from crosswind.reports.stored import record
from crosswind.reports.stored.record import load
from tests.control_plane.nodes import Nodes
from tests.control_plane.test_one_node import ELEMENTS, read_all

RELEASES = ("e97c215", "6d11ad9")
# {run: the exit code of its verdict}
RUNS = {
    "e97c215/runs/passed": 0,
    "e97c215/runs/simulated": 1,
    "e97c215/runs/vacuous": 3,
    "6d11ad9/runs/passed": 0,
    "6d11ad9/runs/redis": 1,
    "6d11ad9/runs/simulated": 1,
    "0d0e308/runs/redis": 0,
}
# {a checker of e97c215: the one that does its job now}
REPLACED = {"list-append": "linearizability"}


@pytest.fixture
def stored(tmp_path, monkeypatch):
    for release in (*RELEASES, "0d0e308"):
        with tarfile.open(Path(__file__).with_name(f"{release}.tar.xz")) as archive:
            archive.extraction_filter = getattr(tarfile, "data_filter", None)
            archive.extractall(tmp_path / release)
    monkeypatch.chdir(tmp_path)
    return tmp_path


@pytest.mark.parametrize("name", RUNS)
def test_a_run_opens_whole_with_the_same_verdicts(stored, name):
    path = stored / name
    run = load(path)
    lines = [json.loads(line) for line in (path / "history.jsonl").read_text().splitlines()]
    assert sorted((op.index, op.f) for op in run.history.ops) == [(op["index"], op["f"]) for op in lines]
    now = {verdict.checker: verdict for verdict in judge(run)}
    assert run.verdicts
    for was in run.verdicts:
        verdict = now[REPLACED.get(was.checker, was.checker)]
        assert verdict.valid is was.valid, verdict.summary
        assert {found.kind for found in verdict.anomalies} == {found.kind for found in was.anomalies}
    assert main(["judge", name]) == RUNS[name]
    page = write_report(path).read_text()
    assert all(was.checker in page for was in run.verdicts)


@pytest.mark.parametrize("name", ["passed", "redis", "simulated"])
def test_a_schedule_keeps_its_steps(stored, name):
    path = stored / "6d11ad9/runs" / name
    was = load(path).meta["schedule"]
    assert was and schedule.to_json(schedule.read(path / "schedule.json")) == was


def test_a_digest_gives_the_verdict_of_its_history(stored, monkeypatch):
    path = stored / "0d0e308/runs/redis"
    assert read_digest(path / "history.jsonl", path / "digest")
    monkeypatch.setattr(record, "LONG_BYTES", 0)
    assert {it.checker: it.valid for it in judge(record.skim(path))}.items() >= {
        (it.checker, it.valid) for it in load(path).verdicts
    }


@pytest.mark.systems
@pytest.mark.parametrize(("name", "test"), [("visit", "counts_once"), ("file", "replaced_whole")])
def test_the_line_of_a_trial_repeats_it_into_a_file_with_the_same_fields(
    stored, pytester, monkeypatch, name, test
):
    if not shutil.which("redis-server") or os.geteuid():
        pytest.skip("needs Redis and root")
    was = json.loads((stored / f"0d0e308/explorations/{name}.json").read_text())
    failed = [trial for trial in was["trials"] if trial["outcome"] == "FAIL"][-1]
    monkeypatch.setenv("CROSSWIND_TRIAL", str(Point(**failed["point"])))
    monkeypatch.chdir(pytester.path)
    pytester.runpytest_subprocess(stored / "0d0e308/test_visit.py", "-k", test).assert_outcomes(failed=1)
    [file] = pytester.path.glob("reports/explorations/*/exploration.json")
    now = json.loads(file.read_text())
    [again] = now["trials"]
    assert was.keys() <= now.keys() and failed.keys() <= again.keys()
    assert again["outcome"] == "FAIL" and Point(**failed["point"]) == Point(**again["point"])


def test_a_simulated_run_takes_the_same_steps(stored, capsys):
    main(["replay", "6d11ad9/runs/simulated"])
    assert "same trace, verdict no" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_a_node_starts_on_old_data(stored, release):
    with Nodes(stored / release / "data", 1) as nodes:
        assert list(asyncio.run(read_all(nodes))) == ELEMENTS


@pytest.mark.slow
@pytest.mark.parametrize("release", RELEASES)
def test_a_generated_test_fails_until_the_bug_is_gone(stored, release, pytester):
    text = (stored / release / "test_generated.py").read_text()
    fixed = text.replace('"mutant": "local-reads"', '"mutant": null').replace("(SCHEDULE)", "(SCHEDULE, 2)")
    pytester.makepyfile(test_bug=text, test_fixed=fixed)
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(failed=1, passed=1, warnings=0)
    result.stdout.fnmatch_lines(["E*AssertionError*answers a read*", "FAILED test_bug.py*"])
