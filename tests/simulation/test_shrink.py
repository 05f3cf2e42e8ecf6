"""`crosswind shrink` and `crosswind replay`."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from crosswind.harness.cli import main
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.harness.search import saved
from crosswind.harness.search.probe import Probe, SimulatedViolation, probe
from crosswind.harness.search.replay import found_again, replay
from crosswind.harness.search.shrink import CannotShrinkError, Shrunk, shrink
from crosswind.harness.simulation import Tuning, tuning
from crosswind.nemesis.nemesis import Step
from crosswind.reports.stored.record import RecordError

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]


def plan_of(mutant: str | None, seed: int) -> Plan:
    return Plan(
        ("append", "register")[seed % 2],
        ("swarm",),
        seed,
        "simulator",
        rate=8.0,
        concurrency=5,
        mutant=mutant,
    )


@cache
def failing(mutant: str) -> saved.Saved:
    """Return the run of the first seed that shows the bug."""
    for seed in range(1, 20):
        plan = plan_of(mutant, seed)
        one = probe(plan)
        if one.findings:
            trace_hash = f"{one.trace_hash:016x}"
            return saved.Saved(plan, one.schedule, tuning(plan), trace_hash, tuple(sorted(one.kinds)))
    raise AssertionError(f"{mutant} is not found")


@cache
def shrunk(mutant: str) -> Shrunk:
    return shrink(failing(mutant), 20.0)


@pytest.mark.parametrize("mutant", ["figure-eight", "trusting-follower", "half-quorum"])
def test_few_faults_are_left(mutant: str) -> None:
    was = failing(mutant)
    found = shrunk(mutant)
    assert found.before == len(was.schedule) // 2
    assert found.after == len(found.saved.schedule) // 2 <= min(3, found.before)
    assert found.saved.kinds[0] in was.kinds
    assert found.saved.plan.time_limit_s <= was.plan.time_limit_s
    assert found.tries > 1
    assert found.took_s < 20


def test_the_violation_needs_each_fault_that_is_left() -> None:
    left = shrunk("trusting-follower").saved
    numbers = list(dict.fromkeys(step.number for step in left.schedule))
    assert numbers
    for number in numbers:
        rest = tuple(step for step in left.schedule if step.number != number)
        assert left.kinds[0] not in probe(left.plan, schedule=rest, tuning=left.tuning).kinds


def test_what_is_left_is_found_again_from_its_text() -> None:
    left = shrunk("trusting-follower").saved
    text = json.dumps(left.to_json())
    assert saved.of_json(text, "it") == left
    one = found_again(text)
    assert left.kinds[0] in one.kinds
    assert f"{one.trace_hash:016x}" == left.trace_hash


def test_a_regression_test_finds_the_bug_though_its_own_seed_no_longer_shows_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It prefers the violation that the schedule was saved for."""
    was = failing("figure-eight")
    (kind,) = was.kinds
    kinds = {was.plan.seed + 2: "no-progress", was.plan.seed + 5: kind}

    def shows(plan: Plan, *, schedule: Sequence[Step], tuning: Tuning) -> Probe:
        findings = (SimulatedViolation("invariants", kinds[plan.seed], ""),) if plan.seed in kinds else ()
        return Probe(plan, findings, "", 0, 1.0, 0.0, 9, tuple(schedule), {}, {})

    monkeypatch.setattr("crosswind.harness.search.replay.probe", shows)
    text = json.dumps(was.to_json())
    assert found_again(text).plan.seed == was.plan.seed + 5
    assert found_again(text, seeds=4).kinds == {"no-progress"}
    assert not found_again(text, seeds=2).findings


def test_a_run_without_a_violation_cannot_shrink() -> None:
    correct = replace(failing("figure-eight"), plan=plan_of(None, 1))
    with pytest.raises(CannotShrinkError, match="shows no violation"):
        shrink(correct)


def test_a_smaller_run_must_show_the_same_kind_of_violation(monkeypatch: pytest.MonkeyPatch) -> None:
    was = failing("trusting-follower")
    one = probe(was.plan, schedule=was.schedule, tuning=was.tuning)

    def another(plan: Plan, *, schedule: Sequence[Step], tuning: Tuning) -> Probe:
        kind = "two-leaders" if tuple(schedule) == was.schedule else "no-progress"
        return replace(one, findings=(SimulatedViolation("invariants", kind, ""),))

    monkeypatch.setattr("crosswind.harness.search.probe.probe", another)
    found = shrink(was)
    assert found.tries > 1
    assert (found.saved.schedule, found.saved.kinds) == (was.schedule, ("two-leaders",))


def test_no_time_leaves_the_schedule_as_it_was() -> None:
    was = failing("trusting-follower")
    found = shrink(was, 0.0)
    assert (found.saved.schedule, found.after) == (was.schedule, found.before)


# From a run directory, on the command line.


def test_shrink_writes_a_run_and_a_test_that_fails_for_as_long_as_the_bug_is_there(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    plan = failing("figure-eight").plan
    run = run_plan(plan, tmp_path / "reports/runs").directory
    assert main(["shrink", str(run)]) == 0
    said = capsys.readouterr().out
    assert said.startswith("committed-old-term needs ")
    assert "\n  test:   " in said
    small = (tmp_path / "reports/runs/latest").resolve()
    assert small != run.resolve()
    (test,) = small.glob("test_*.py")
    assert test.name == f"test_committed_old_term_seed_{plan.seed}.py"
    assert main(["judge", str(small)]) == 1
    assert main(["replay", str(small)]) == 1, "a replay ends as the run did"
    assert "same trace, verdict no" in capsys.readouterr().out
    (tmp_path / "test_mended.py").write_text(
        test.read_text().replace('"mutant": "figure-eight"', '"mutant": null')
    )
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", str(test), "test_mended.py"],
        cwd=tmp_path,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert ended.returncode == 1, ended.stdout + ended.stderr
    assert "1 failed, 1 passed" in ended.stdout
    assert f"FAILED {test.relative_to(tmp_path)}" in ended.stdout
    assert "by counting" in ended.stdout, "it says what is wrong"


@pytest.fixture(scope="module")
def clean(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A short run of the correct system."""
    plan = Plan("append", ("partition",), 3, "simulator", time_limit_s=3.0, rate=8.0, concurrency=3)
    return run_plan(plan, tmp_path_factory.mktemp("runs")).directory


@pytest.fixture
def run(clean: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a copy of it, which the test may damage."""
    monkeypatch.chdir(tmp_path)
    return Path(shutil.copytree(clean, tmp_path / "run"))


def test_shrinking_a_run_without_a_violation_fails(run: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["shrink", str(run)]) == 1
    assert capsys.readouterr().err == (
        "crosswind: the run shows no violation when it is repeated; there is nothing to shrink\n"
    )
    assert not Path("reports").exists()


def test_an_older_run_that_calls_the_simulator_sim_is_judged_and_replayed(run: Path) -> None:
    meta = json.loads((run / "run.json").read_text())
    meta["plan"]["cluster"] = "sim"
    (run / "run.json").write_text(json.dumps(meta))
    assert main(["judge", str(run)]) == 0
    assert main(["replay", str(run)]) == 0


Spoil = Callable[[dict[str, Any]], Any]


def other(*path: str | int, value: Any = None) -> Spoil:
    """Return a function that replaces the value at this place in run.json; None: removes it."""

    def spoil(meta: dict[str, Any]) -> None:
        at: Any = meta
        for key in path[:-1]:
            at = at[key]
        if value is None:
            del at[path[-1]]
        else:
            at[path[-1]] = value

    return spoil


BAD: dict[str, tuple[Spoil, str]] = {
    "another schema": (other("schema", value=99), "written with schema 99; this version reads schema 1"),
    "no plan": (other("plan"), "there is no plan"),
    "a plan with something new": (other("plan", "colour", value="red"), "saved by another version"),
    "a plan without a seed": (other("plan", "seed"), "saved by another version"),
    "a seed that is no number": (other("plan", "seed", value="x"), ""),
    "nemeses that are none": (other("plan", "nemeses", value=3), ""),
    "a mutant of another version": (other("plan", "mutant", value="gone"), "no such mutant"),
    "nobody knows the tuning": (other("facts", "tuning"), "no tuning or trace_hash"),
    "no trace hash": (other("facts", "trace_hash"), "no tuning or trace_hash"),
    "no schedule": (other("schedule"), "a schedule is a list of steps"),
    "a schedule cut short": (lambda meta: meta["schedule"].pop(), "has no heal"),
    "a step cut short": (other("schedule", 0, "options"), "'options' is missing"),
    "a nemesis of another version": (other("schedule", 0, "nemesis", value="flood"), "flood"),
    "knobs that are none": (other("facts", "tuning", "knobs", value=[1]), "knobs are [1]"),
    "a knob of another version": (other("facts", "tuning", "knobs", "speed", value=3), "knobs are "),
    "a knob that is no number": (
        other("facts", "tuning", "knobs", "max_batch", value="3"),
        "knob max_batch is '3'",
    ),
}


@pytest.mark.parametrize("verb", ["shrink", "replay"])
@pytest.mark.parametrize("what", BAD)
def test_a_record_that_cannot_be_repeated(
    what: str, verb: str, run: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    spoil, said = BAD[what]
    meta = json.loads((run / "run.json").read_text())
    spoil(meta)
    (run / "run.json").write_text(json.dumps(meta))
    assert_refused([verb, str(run)], said, capsys)


def test_a_run_on_real_processes_has_no_trace_to_compare(run: Path) -> None:
    meta = json.loads((run / "run.json").read_text())
    meta["plan"]["cluster"] = "local"
    (run / "run.json").write_text(json.dumps(meta))
    with pytest.raises(RecordError, match="to repeat its faults"):
        replay(run)


@pytest.mark.parametrize("verb", ["shrink", "replay"])
def test_no_record(verb: str, run: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (run / "run.json").write_bytes((run / "run.json").read_bytes()[:-200])
    assert_refused([verb, str(run)], "not JSON, or cut short", capsys)
    (run / "run.json").unlink()
    assert_refused([verb, str(run)], "it has no run.json", capsys)
    assert_refused([verb, str(run / "history.jsonl")], "not a directory", capsys)
    assert_refused([verb, str(run / "nowhere")], "no such directory", capsys)
    assert_refused([verb], "arguments are required: run", capsys)


def assert_refused(argv: list[str], said: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(argv) == 64
    out, error = capsys.readouterr()
    assert out == "", error
    assert error.startswith("crosswind"), error
    assert error.count("\n") == 1, error
    assert said in error
    assert not Path("reports").exists(), "nothing is half-written"


@pytest.mark.parametrize("text", ["", "{", "[]", "{}", '{"format": "crosswind-replay", "version": 2}'])
def test_a_schedule_that_shrink_did_not_write(text: str) -> None:
    with pytest.raises(RecordError, match=r"^this schedule: ") as error:
        found_again(text)
    assert "\n" not in str(error.value)
