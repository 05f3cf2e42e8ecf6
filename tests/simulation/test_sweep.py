"""`crosswind sweep`: counts, saved failures and exit codes."""

from __future__ import annotations

import gc
import json
import os
import re
import time
from collections.abc import Callable
from concurrent.futures import Executor, Future
from pathlib import Path
from random import Random
from typing import Any

import pytest

from crosswind.clusters.orchestrator.simulator import SimCluster
from crosswind.harness.cli import main
from crosswind.harness.commands import pasteable
from crosswind.harness.planning.plan import Plan
from crosswind.harness.search import saved
from crosswind.harness.search.executors import pool, processes
from crosswind.harness.search.probe import Probe, SimulatedViolation, probe
from crosswind.harness.search.sweep import Campaign, Tally, probe_all, sweep
from crosswind.reports.stored.record import RecordError, RunDirectory
from crosswind.workloads.register import Registers

pytestmark = pytest.mark.usefixtures("elsewhere")


@pytest.fixture
def elsewhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Write run directories into a folder of the test's own."""
    monkeypatch.chdir(tmp_path)


def runs(root: Path) -> list[Path]:
    return sorted(path for path in root.glob("reports/runs/*") if path.is_dir() and not path.is_symlink())


def as_json(capsys: pytest.CaptureFixture[str]) -> dict[str, Any]:
    lines = capsys.readouterr().out.splitlines()
    assert len(lines) == 1
    said: dict[str, Any] = json.loads(lines[0])
    return said


def swept(campaign: Campaign, jobs: int = 1) -> Tally:
    with processes(jobs) as (executor, at_a_time):
        return sweep(campaign, executor, at_a_time)


def figures(tally: Tally) -> dict[str, Any]:
    """Return the figures that do not depend on the host."""
    said = tally.to_json()
    return {name: value for name, value in said.items() if name not in ("cpu_s", "wall_s")}


@pytest.mark.slow
def test_a_correct_system(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sweep", "--seeds", "5"]) == 0
    said = capsys.readouterr().out
    assert said.startswith("5 seeds, ")
    assert said.splitlines()[0].endswith("; 0 violations")
    assert runs(tmp_path) == []


@pytest.mark.slow
def test_a_planted_bug_is_reported_with_the_command_that_repeats_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Judging the saved run again gives the same violation."""
    assert main(["sweep", "--seeds", "50", "--mutant", "C01"]) == 1
    said = capsys.readouterr().out
    assert re.search(r"; 1 violation\n(.*\n)*\nseed \d+: invariants: committed-old-term: ", said)
    (run,) = runs(tmp_path)
    assert f"report:  {run.relative_to(tmp_path)}/report.html" in said
    assert (run / "report.html").exists()
    assert main(["judge", str(run)]) == 1
    assert "committed-old-term" in capsys.readouterr().out
    plan = saved.of_run(run).plan
    assert f"  again:   {pasteable(plan.command)}" in said.splitlines()
    assert probe(plan).kinds == {"committed-old-term"}


@pytest.mark.slow
def test_an_interrupted_sweep_tells_what_it_has_found(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def interrupted(*args: Any) -> Tally:
        args[-1](sweep(*args))
        raise KeyboardInterrupt

    monkeypatch.setattr("crosswind.harness.cli.sweep.sweep", interrupted)
    assert main(["sweep", "--mutant=any-log"]) == 130
    said = capsys.readouterr().out
    assert "interrupted after" in said
    assert "--mutant=any-log" in said


@pytest.mark.slow
def test_json_is_one_object(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sweep", "--seeds", "4", "--seed", "3", "--format", "json"]) == 0
    clean = as_json(capsys)
    assert list(clean) == [
        *("seeds", "violations", "vacuous", "never_ok", "simulated_s", "cpu_s", "wall_s", "operations"),
        *("first_failing_seed", "mutant", "runs"),
    ]
    assert (clean["seeds"], clean["violations"], clean["first_failing_seed"]) == (4, {}, None)
    assert clean["simulated_s"] > 4 * 12
    assert clean["cpu_s"] > 0
    assert clean["operations"] > 100
    assert (clean["mutant"], clean["runs"]) == (None, [])
    assert main(["sweep", "--seeds", "4", "--seed", "3", "--mutant", "half-quorum", "--format", "json"]) == 1
    broken = as_json(capsys)
    assert (broken["seeds"], broken["violations"], broken["first_failing_seed"]) == (1, {"invariants": 1}, 3)
    assert broken["mutant"] == "half-quorum"
    assert [tmp_path / path for path in broken["runs"]] == runs(tmp_path)


@pytest.mark.slow
def test_all_counts_every_violation_and_keep_limits_run_directories(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    words = ["sweep", "--seeds", "6", "--mutant", "half-quorum", "--all", "--keep", "2"]
    assert main([*words, "--format", "json"]) == 1
    said = as_json(capsys)
    assert said["seeds"] == 6
    assert said["violations"]["invariants"] == 6
    assert said["first_failing_seed"] == 1
    assert len(said["runs"]) == len(runs(tmp_path)) == 2


@pytest.mark.slow
def test_keep_0_saves_no_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sweep", "--mutant", "half-quorum", "--keep", "0"]) == 1
    said = capsys.readouterr().out
    assert "again:   " in said
    assert "report:" not in said
    assert runs(tmp_path) == []


@pytest.mark.parametrize("mutant", [None, "timeout-is-failure"])
@pytest.mark.slow
def test_two_processes_count_what_one_does(mutant: str | None) -> None:
    campaign = Campaign(first=1, seeds=5, mutant=mutant, count_all=True)
    one = swept(campaign)
    two = swept(campaign, jobs=2)
    assert figures(one) == figures(two)
    assert [p.plan.seed for p in one.found] == sorted(p.plan.seed for p in two.found)
    assert bool(one.found) == (mutant is not None)


@pytest.mark.slow
def test_a_run_that_is_under_way_when_the_time_is_over_does_not_count() -> None:
    assert probe_all(Campaign(count_all=True), range(1, 10), until_s=time.time()) == []


BUGS = """
from crosswind.system.orchestrator.mutants import Mutant, Place

NODE = "crosswind.system.orchestrator.raft.node:RaftNode"


any_majority = Mutant("U1", "any-majority", "", (), Place(NODE, "quorum", 1))
harmless = Mutant("U2", "harmless", "", (), Place("crosswind.clusters.simulator:SimCluster", "check", print))
misplaced = Mutant("U3", "misplaced", "", (), Place(NODE, "no_such_method", print))
"""


@pytest.mark.slow
def test_a_users_own_bug_is_planted_from_its_file(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "bugs.py").write_text(BUGS)
    assert main(["sweep", "--seeds", "10", "--keep", "0", "--mutant", "bugs.py:any_majority"]) == 1
    assert f"--mutant={tmp_path / 'bugs.py'}:any_majority" in capsys.readouterr().out


@pytest.mark.slow
def test_a_planted_bug_that_is_not_found_is_no_success(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "bugs.py").write_text(BUGS)
    assert main(["sweep", "--seeds", "2", "--mutant", "bugs.py:harmless"]) == 2
    assert "harmless was not found" in capsys.readouterr().out


@pytest.mark.slow
def test_client_only_judges_only_what_the_clients_saw(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """Clients cannot see a vote that was not persisted, but they do see a wrong answer."""
    few = ["sweep", "--seeds", "2", "--format", "json"]
    assert main([*few, "--mutant", "vote-in-memory"]) == 1
    assert as_json(capsys)["violations"] == {"invariants": 1}
    assert main([*few, "--mutant", "vote-in-memory", "--client-only"]) == 2
    assert main([*few, "--mutant", "timeout-is-failure", "--client-only"]) == 1
    capsys.readouterr()
    assert main(["judge", str(runs(tmp_path)[-1])]) == 1


@pytest.mark.slow
def test_a_kind_of_operation_that_never_succeeds_is_not_green(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    right = Registers.draw

    def hopeless(self: Registers, rng: Random, *, reads_only: bool = False) -> tuple[str, Any]:
        f, value = right(self, rng, reads_only=reads_only)
        return f, [value[0], [-1, value[1][1]]] if f == "cas" else value

    monkeypatch.setattr(Registers, "draw", hopeless)
    arguments = ["sweep", "--workload", "register", "--seeds", "20"]
    assert main(arguments) == 3
    assert re.search(
        r"none of \d+ cas operations succeeded, so the sweep does not pass", capsys.readouterr().out
    )
    assert main([*arguments, "--format", "json"]) == 3
    assert as_json(capsys)["never_ok"].keys() == {"cas"}


class Leftover:
    """Garbage that waits for a thread when it is collected, as gRPC's is."""

    def __init__(self) -> None:
        self.itself = self
        self.owner = os.getpid()

    def __del__(self) -> None:
        if os.getpid() != self.owner:
            os._exit(1)  # or wait for ever


@pytest.mark.slow
def test_processes_do_not_finalize_what_another_has_left_behind() -> None:
    gc.disable()
    try:
        Leftover()
        with pool(1) as workers:
            assert workers.submit(gc.collect).result(30) >= 0
    finally:
        gc.enable()


@pytest.mark.slow
def test_seeds_take_turns_with_the_workloads_and_some_have_five_voters() -> None:
    campaign = Campaign()
    assert {campaign.plan(seed).nodes for seed in range(100)} == {3, 5}
    assert [campaign.plan(seed).workload for seed in range(4)] == ["append", "register"] * 2
    assert Campaign(workloads=("register",)).plan(4).workload == "register"


@pytest.fixture
def swept_seeds(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Return the list of seeds that are run, in order. Only seed 1 shows a violation."""
    seeds: list[int] = []

    def noted(plan: Plan, *, inside: bool, until_s: float | None) -> Probe:
        seeds.append(plan.seed)
        findings = (SimulatedViolation("invariants", "two-votes", ""),) if plan.seed == 1 else ()
        return Probe(plan, findings, "", 0, 1.0, 0.0, 9, (), {}, {})

    monkeypatch.setattr("crosswind.harness.search.sweep.probe", noted)
    return seeds


@pytest.mark.slow
def test_every_seed_runs_once(swept_seeds: list[int]) -> None:
    tally = swept(Campaign(first=5, seeds=100))
    assert swept_seeds == list(range(5, 105))
    assert (tally.probes, tally.operations) == (100, 900)


@pytest.mark.usefixtures("swept_seeds")
@pytest.mark.slow
def test_the_sweep_ends_when_its_time_is_over() -> None:
    tally = swept(Campaign(first=2, seeds=10**9, limit_s=0.5))
    assert tally.probes > 0
    assert tally.wall_s >= 0.5


class Late(Executor):
    """Runs the first task at once, and the others when go_on is called."""

    def __init__(self) -> None:
        self._is_first = True
        self._waiting: list[Callable[[], None]] = []

    def submit(self, fn: Callable[..., Any], /, *args: Any, **named: Any) -> Future[Any]:
        future: Future[Any] = Future()
        self._waiting.append(lambda: future.set_result(fn(*args, **named)))
        if self._is_first:
            self.go_on()
        self._is_first = False
        return future

    def go_on(self) -> None:
        for run_plan in self._waiting:
            run_plan()
        self._waiting.clear()


@pytest.mark.slow
@pytest.mark.usefixtures("swept_seeds")
def test_tasks_in_flight_when_a_violation_is_found_count_too() -> None:
    late = Late()
    tally = sweep(Campaign(seeds=50), late, 3, lambda _: late.go_on())
    assert (tally.probes, tally.first_failing_seed) == (1 + 2 + 4, 1)


@pytest.mark.slow
def test_faults_without_effect_do_not_pass(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """The cluster's links cannot be cut."""

    async def does_nothing(cluster: SimCluster, links: Any, kind: str) -> dict[str, Any]:
        return cluster.network.bytes(links)

    monkeypatch.setattr(SimCluster, "cut", does_nothing)
    monkeypatch.setattr(SimCluster, "mend", lambda cluster, links: does_nothing(cluster, links, ""))
    assert main(["sweep", "--seeds", "2", "--nemesis", "partition"]) == 3
    assert "2 runs could not have shown a violation (no fault took effect: 2)" in capsys.readouterr().out
    assert main(["sweep", "--seeds", "2", "--nemesis", "partition,kill"]) == 0


@pytest.mark.slow
def test_a_cluster_has_workers_if_a_nemesis_strikes_them() -> None:
    """Other clusters of the swarm seldom have any."""
    tally = swept(Campaign(first=1, seeds=2, nemeses=("swarm", "workers")))
    assert (tally.probes, tally.found) == (2, [])


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("--mutant nope", "--mutant=nope: no such mutant"),
        ("--mutant local-read", "did you mean local-reads?"),
        ("--mutant nowhere.py:bug", "nowhere.py cannot be loaded: FileNotFoundError"),
        (f"--mutant {__file__}:nope", "has no variable nope that holds a Mutant"),
        ("--nemesis nope", "--nemesis=nope: no such nemesis"),
        ("--nemesis partition,partition", "name one nemesis or several different ones"),
        ("--nemesis swarm,none", "'none' cannot be combined with another nemesis"),
        ("--nemesis minio", "minio needs a cluster that has minio"),
        ("--nodes 1", "swarm needs at least 3 nodes"),
        ("--nodes 4", "--nodes=4"),
        ("--workload nope", "--workload=nope: no such workload"),
        ("--workload storage", "storage needs a cluster that has minio"),
        ("--seeds 0", "--seeds=0: expected a whole number of at least 1"),
        ("--seeds x", "argument --seeds: invalid int value: 'x'"),
        ("--seed x", "argument --seed: invalid int value: 'x'"),
        ("--seed 1.5", "argument --seed: invalid int value: '1.5'"),
        ("--seed -1", "--seed=-1: expected a number from 0"),
        ("--seed 9223372036854775807 --seeds 2", "--seed=9223372036854775808: expected a number from 0"),
        ("--rate nan", "--rate=nan: expected a number"),
        ("--concurrency 0", "--concurrency=0: expected a number"),
        ("--jobs 0", "--jobs=0: expected a whole number of at least 1"),
        ("--keep -1", "--keep=-1: expected a whole number of at least 0"),
        ("--time soon", "expected a time such as 30s"),
        ("--format xml", "argument --format: invalid choice: 'xml'"),
    ],
)
@pytest.mark.slow
def test_bad_input_is_one_line(
    words: str, said: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["sweep", *words.split()]) == 64
    out, error = capsys.readouterr()
    assert out == ""
    assert error.startswith("crosswind")
    assert error.count("\n") == 1
    assert said in error
    assert not (tmp_path / "reports").exists()


@pytest.mark.slow
def test_a_workload_that_was_asked_for_must_have_run(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["sweep", "--seeds=1", "--workload=append", "--workload=register"]) == 3
    assert "no run of append could have shown a violation" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("name", ["write_run", "write_history", "write_report"])
def test_a_violation_is_told_although_it_cannot_be_saved(
    name: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def refuse(*_: Any) -> None:
        raise RecordError("no space")

    monkeypatch.setattr(RunDirectory, name, refuse)
    assert main(["sweep", "--mutant=local-reads"]) == 1
    said = capsys.readouterr()
    assert "again:" in said.out
    assert "was not saved: no space" in said.err
