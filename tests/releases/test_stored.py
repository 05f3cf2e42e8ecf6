"""What earlier releases stored opens whole, with the same verdicts."""

import asyncio
import json
import os
import runpy
import shutil
import tarfile
from dataclasses import asdict
from pathlib import Path

import msgspec
import pytest

import crosswind
from crosswind.applications.results.result import Point
from crosswind.checkers.online.stored import read_digest
from crosswind.harness.by_hand import in_processes
from crosswind.harness.cli import main
from crosswind.harness.judging.judge import judge
from crosswind.harness.planning.faults import load_user_faults
from crosswind.harness.search import saved
from crosswind.nemesis import schedule
from crosswind.reports.account import Entry
from crosswind.reports.hunt import journal
from crosswind.reports.page.html import write_report
from crosswind.reports.stored import record
from crosswind.reports.stored.record import load
from tests.control_plane.nodes import Nodes
from tests.control_plane.test_one_node import ELEMENTS, read_all
from tests.object_stores import only_store
from tests.scheduler.test_nodes import submit_one

pytestmark = pytest.mark.slow

RELEASES = ("e97c215", "6d11ad9")
HUNT = "reports/hunts/20261226T084637Z-mydb-Forgets-s1"
HUNT_OF_94CEC149 = "reports/hunts/20261228T072835Z-mydb-Forgets-s1"
HUNT_OF_714A9A1C = "reports/hunts/20261230T223655Z-mydb-Forgets-s1"
HUNT_OF_48EF390E = "reports/hunts/20261231T223535Z-lines-Forgets-s1"
# {run: the exit code of its verdict}
RUNS = {
    "e97c215/runs/passed": 0,
    "e97c215/runs/simulated": 1,
    "e97c215/runs/vacuous": 3,
    "6d11ad9/runs/passed": 0,
    "6d11ad9/runs/redis": 1,
    "6d11ad9/runs/simulated": 1,
    "0d0e308/runs/redis": 0,
    "48d5406/runs/shared": 0,
    f"48d5406/{HUNT}/run-2": 1,
    f"48d5406/{HUNT}/run-4": 1,
    "94cec149/runs/simulated": 0,
    f"94cec149/{HUNT_OF_94CEC149}/run-2": 1,
    "714a9a1c/runs/simulated": 0,
    f"714a9a1c/{HUNT_OF_714A9A1C}/run-2": 1,
    "48ef390e/runs/simulated": 0,
    "48ef390e/runs/scenario": 0,
    f"48ef390e/{HUNT_OF_48EF390E}/run-2": 1,
}
# The jobs in the cluster of 714a9a1c.
SUCCEEDED_JOB = "job-ef2b1385"
FAILED_JOB = "job-091646fd"
UNFINISHED_JOB = "job-c1602e03"
# {a checker of e97c215: the one that does its job now}
REPLACED = {"list-append": "linearizability"}


@pytest.fixture
def stored(tmp_path, monkeypatch, request):
    """Unpack the release that the test's name has, or else all."""
    releases = (*RELEASES, "0d0e308", "48d5406", "94cec149", "714a9a1c", "48ef390e")
    for release in [it for it in releases if it in request.node.name] or releases:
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


@pytest.mark.parametrize(
    "name",
    [name for name in RUNS if name.startswith(("6d11ad9", "48d5406", "94cec149", "714a9a1c", "48ef390e"))],
)
def test_a_schedule_keeps_its_steps(stored, monkeypatch, name):
    path = stored / name
    was = load(path).meta["schedule"]
    assert was
    monkeypatch.chdir(stored / name.partition("/")[0])
    user_faults = load_user_faults(load(path).meta["plan"]["nemeses"])
    assert schedule.to_json(schedule.read(path / "schedule.json", user_faults)) == was


def test_a_digest_gives_the_verdict_of_its_history(stored, monkeypatch):
    path = stored / "0d0e308/runs/redis"
    assert read_digest(path / "history.jsonl", path / "digest")
    monkeypatch.setattr(record, "LONG_BYTES", 0)
    assert {it.checker: it.valid for it in judge(record.skim(path))}.items() >= {
        (verdict.checker, verdict.valid) for verdict in load(path).verdicts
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
    assert was.keys() <= now.keys()
    assert failed.keys() <= again.keys()
    assert again["outcome"] == "FAIL"
    assert Point(**failed["point"]) == Point(**again["point"])


def test_a_hunt_opens_whole_and_keeps_its_findings(stored, monkeypatch, capsys):
    monkeypatch.chdir(stored / "48d5406")
    options, outcomes = journal.read(Path(HUNT))
    lines = Path(HUNT, "hunt.jsonl").read_text().splitlines()
    for now, was in zip([options, *outcomes], lines, strict=True):
        assert is_within(json.loads(was), json.loads(msgspec.json.encode(now))), was
    if not shutil.which("redis-server"):
        pytest.skip("needs Redis")
    assert main(["hunt", f"--resume={HUNT}", "--time-limit=10s"]) == 1
    said = capsys.readouterr().out
    assert "2 findings in 4 runs" in said
    assert "\nlost-write/kill+pause\n" in said
    assert "\nnot-linearizable/kill+pause\n" in said


@pytest.mark.parametrize(
    "name", [f"94cec149/{HUNT_OF_94CEC149}", f"714a9a1c/{HUNT_OF_714A9A1C}", f"48ef390e/{HUNT_OF_48EF390E}"]
)
def test_a_hunt_opens_whole(stored, name):
    directory = stored / name
    options, outcomes = journal.read(directory)
    lines = (directory / "hunt.jsonl").read_text().splitlines()
    for now, was in zip([options, *outcomes], lines, strict=True):
        assert is_within(json.loads(was), json.loads(msgspec.json.encode(now))), was


@pytest.mark.parametrize("release", ["94cec149", "714a9a1c", "48ef390e"])
def test_a_simulated_run_that_passed_takes_the_same_steps(stored, capsys, release):
    main(["replay", f"{release}/runs/simulated"])
    assert "same trace, verdict yes" in capsys.readouterr().out


def test_a_class_with_decode_and_a_scenario_of_48ef390e_still_pass(stored, pytester, monkeypatch):
    monkeypatch.chdir(stored / "48ef390e")
    command = load(Path("runs/scenario")).meta["command"]
    result = pytester.runpytest_subprocess(*command[command.index("--") :].split())
    result.assert_outcomes(passed=1)
    result.stdout.fnmatch_lines(["*single-leader*"])


def test_a_violation_that_48ef390e_named_otherwise_is_still_looked_for(stored):
    was = saved.of_run(stored / "48ef390e/runs/simulated").to_json() | {"kinds": ["lost-commit"]}
    assert saved.of_json(json.dumps(was), "a generated test").kinds == ("leader-incomplete",)


def is_within(was, now):
    """Tell whether a value is the same as it was, except for further fields."""
    if isinstance(was, dict):
        return isinstance(now, dict) and all(name in now and is_within(was[name], now[name]) for name in was)
    if isinstance(was, list):
        return isinstance(now, list) and len(was) == len(now) and all(map(is_within, was, now))
    return was == now


@pytest.mark.systems
@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("visit", "lose-reply client -> db: INCRBY -> ok #2"),
        ("race", "race A:1 B:2 A:1"),
        ("file", "power-off program -> disk: after the scenario"),
    ],
)
def test_a_line_of_48d5406_repeats_the_same_failure(stored, pytester, monkeypatch, name, line):
    if not shutil.which("redis-server") or os.geteuid():
        pytest.skip("needs Redis and root")
    was = json.loads((stored / f"48d5406/explorations/{name}.json").read_text())
    monkeypatch.setenv("CROSSWIND_TRIAL", line)
    monkeypatch.chdir(stored / "48d5406")
    pytester.runpytest_subprocess(was["command"].removeprefix("pytest ")).assert_outcomes(failed=1)
    [file] = Path().glob("reports/explorations/*/exploration.json")
    now = json.loads(file.read_text())
    failed = was["trials"][-1]
    again = now["trials"][-1]
    assert was.keys() <= now.keys()
    assert failed.keys() <= again.keys()
    assert line.endswith(again["order"] or str(Point(**again["point"])))
    for field in ("outcome", "error", "notes", "order", "steps"):
        assert is_within(failed[field], again[field]), field
    assert all(asdict(Entry(**entry)).items() >= entry.items() for entry in was["account"])


@pytest.mark.systems
def test_a_pinned_order_keeps_its_meaning(stored):
    if not shutil.which("redis-server"):
        pytest.skip("needs Redis")
    visits = runpy.run_path(stored / "48d5406/test_visit.py")
    passed, failed = json.loads((stored / "48d5406/explorations/race.json").read_text())["trials"]
    with crosswind.start(visits["Store"]) as app:
        with app.in_order(passed["order"]):
            visits["two_visits"](app, crosswind.new_key())
        with pytest.raises(AssertionError), app.in_order(failed["order"]):
            visits["two_visits"](app, crosswind.new_key())


def test_a_simulated_run_takes_the_same_steps(stored, capsys):
    main(["replay", "6d11ad9/runs/simulated"])
    assert "same trace, verdict no" in capsys.readouterr().out


@pytest.mark.parametrize("release", RELEASES)
def test_a_node_starts_on_old_data(stored, release):
    with Nodes(stored / release / "data", 1) as nodes:
        assert list(asyncio.run(read_all(nodes))) == ELEMENTS
        assert asyncio.run(submit_one(nodes)).index > len(ELEMENTS)


def test_a_cluster_of_714a9a1c_keeps_its_jobs_and_finishes_the_last(stored):
    directory = stored / "714a9a1c/cluster"
    # With the default timeouts, a busy machine may never keep a leader.
    env = {"RAFT_ELECTION_TIMEOUT_MS": "1500-3000"}
    counts = [("halfway", 1), ("one", 1), ("three", 1), ("two", 3)]

    def check():
        with crosswind.ClusterClient(directory, timeout_s=120) as client:
            assert client.get("colour").value == "blue"
            assert client.jobs.wait(UNFINISHED_JOB, timeout_s=300).state == "succeeded"
            assert sorted(client.jobs.output(UNFINISHED_JOB)) == counts
            assert sorted(client.jobs.output(SUCCEEDED_JOB)) == counts
            assert "map raised ValueError: no good" in client.jobs.get(FAILED_JOB).failure
            assert {job.id for job in client.jobs.list()} == {SUCCEEDED_JOB, FAILED_JOB, UNFINISHED_JOB}

    async def start_and_check():
        async with in_processes.running(directory, cross_cloud_ms=0, env=env):
            await asyncio.to_thread(check)

    with only_store("minio"):
        asyncio.run(start_and_check())


@pytest.mark.parametrize("release", RELEASES)
def test_a_generated_test_fails_until_the_bug_is_gone(stored, release, pytester):
    text = (stored / release / "test_generated.py").read_text()
    fixed = text.replace('"mutant": "local-reads"', '"mutant": null').replace("(SCHEDULE)", "(SCHEDULE, 2)")
    pytester.makepyfile(test_bug=text, test_fixed=fixed)
    result = pytester.runpytest_subprocess()
    result.assert_outcomes(failed=1, passed=1, warnings=0)
    result.stdout.fnmatch_lines(["E*AssertionError*answers a read*", "FAILED test_bug.py*"])
