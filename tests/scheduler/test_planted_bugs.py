"""The workload `jobs` finds each planted bug from what clients saw, and passes the correct scheduler."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.clusters.orchestrator.simulation import knobs
from crosswind.harness import simulation
from crosswind.harness.cli import main
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.harness.search.probe import probe
from crosswind.harness.search.sweep import Campaign
from crosswind.system.orchestrator.mutants import JOB_MUTANTS
from tests.object_stores import only_store

CORRECT = Campaign(workloads=("jobs",))


def first_violation(mutant, seeds):
    campaign = Campaign(workloads=("jobs",), mutant=mutant)
    for seed in range(1, seeds + 1):
        for finding in probe(campaign.plan(seed), inside=False).findings:
            if finding.by == "jobs" and finding.kind != "undecided":
                return finding
    return None


@pytest.mark.slow
@pytest.mark.parametrize("mutant", ["no-fencing", "early-success", "snapshot-without-attempts"])
def test_the_simulator_finds_a_bug_of_each_layer(mutant):
    assert first_violation(mutant, 60)


@pytest.mark.long
@pytest.mark.parametrize("mutant", JOB_MUTANTS)
def test_the_simulator_finds_each_bug(mutant):
    assert first_violation(mutant, 100)


@pytest.mark.slow
def test_a_seed_with_jobs_takes_the_same_steps_each_time():
    first, second = (probe(CORRECT.plan(2)) for _ in range(2))
    assert first.findings == ()
    assert not first.vacuous
    assert first.trace_hash == second.trace_hash


@pytest.mark.slow
def test_a_run_that_was_stored_before_jobs_varied_repeats():
    plan = CORRECT.plan(3)
    stored = simulation.tuning(plan).knobs.to_json()
    del stored["varies_jobs"]
    del stored["commits_heartbeats"]
    assert probe(plan, tuning=knobs.Tuning(knobs.from_json(stored))).trace_hash == 9791636611079211782


@pytest.mark.slow
def test_retries_do_not_swamp_a_slow_log():
    """This seed's cluster commits about 13 entries a second, so requests time out and are sent again."""
    assert probe(CORRECT.plan(9)).findings == ()


@pytest.mark.long
@pytest.mark.parametrize("nemeses", [("swarm",), ("workers",), ("cloud",)], ids=",".join)
def test_the_correct_scheduler_passes(nemeses):
    campaign = Campaign(workloads=("jobs",), nemeses=nemeses)
    probes = [probe(campaign.plan(seed)) for seed in range(1, 11)]
    assert [run.findings for run in probes] == [()] * 10
    assert not all(run.vacuous for run in probes)


@pytest.mark.long
@pytest.mark.parametrize("mutant", [name for name, mutant in JOB_MUTANTS.items() if mutant.nemeses])
def test_real_processes_find_the_bug(mutant, tmp_path):
    for seed in range(1, 11):
        with only_store("minio"):
            result = run_plan(Plan("jobs", JOB_MUTANTS[mutant].nemeses, seed, mutant=mutant), tmp_path)
        if any(verdict.checker == "jobs" and verdict.valid is Validity.NO for verdict in result.verdicts):
            return
    pytest.fail(f"{mutant} was not found in 10 seeds")


def test_the_command_and_the_manual_list_the_bugs(capsys):
    assert main(["mutants", "--list", "--of", "scheduler"]) == 0
    assert [line.split()[0] for line in capsys.readouterr().out.splitlines()] == list(JOB_MUTANTS)
    page = (Path(__file__).parents[2] / "docs/orchestrator/simulator.md").read_text()
    rows = re.findall(r"^\| (J\d\d) \| `(.*?)` \| (.*?) \|", page, re.MULTILINE)
    assert rows == [(mutant.id, mutant.name, mutant.summary) for mutant in JOB_MUTANTS.values()]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [169, 375])
def test_a_cluster_with_a_very_slow_log_recovers(seed):
    """These clusters commit about 11 entries a second. Assignments time out, and followers catch up slowly."""
    assert probe(CORRECT.plan(seed)).findings == ()
