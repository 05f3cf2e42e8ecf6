"""Scenarios in the simulator: they reach their situations, prove that, and leave nothing behind."""

import asyncio
import re

import pytest

import crosswind
from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning import scenarios as planning
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.harness.search.probe import probe
from crosswind.harness.search.replay import replay
from crosswind.nemesis import NEMESES
from crosswind.nemesis.raft import fault
from crosswind.nemesis.raft.fault import ALL_SCENARIOS
from crosswind.nemesis.raft.scenario import NotReached
from crosswind.nemesis.raft.scenarios import SCENARIOS
from crosswind.reports.terminal.text import failure
from crosswind.system.loading import word_of


def plan(nemesis, **options):
    settings = {"time_limit_s": 3, "rate": 20, "concurrency": 3, "snapshot_entries": 25, **options}
    return Plan("append", (word_of(nemesis),), 1, "simulator", **settings)


def coverage_of(result):
    return next(verdict for verdict in result.verdicts if verdict.checker == "coverage")


@pytest.mark.slow
@pytest.mark.parametrize("name", [scenario.name for scenario in SCENARIOS])
def test_the_correct_code_reaches_the_situation_and_passes(name):
    found = probe(plan(f"raft-{name}"))
    assert not found.findings
    assert not found.vacuous


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "mutant", "anomaly"),
    [
        ("voter-restarts", "vote-in-memory", "vote-not-durable"),
        ("shorter-log", "any-log", "vote-for-less"),
        ("figure-eight", "figure-eight", "committed-old-term"),
        ("deposed-read", "local-reads", "read-unconfirmed"),
        ("late-ack", "old-answers", "read-unconfirmed"),
    ],
)
def test_a_scenario_shows_its_bug(name, mutant, anomaly):
    findings = probe(plan(f"raft-{name}", mutant=mutant)).findings
    assert [finding.kind for finding in findings[:1]] == [anomaly]


@pytest.mark.slow
def test_a_scenario_that_is_not_tested_does_not_pass_alone(tmp_path):
    result = run_plan(plan("raft-late-snapshot", snapshot_entries=50_000), tmp_path)
    assert result.validity is Validity.VACUOUS
    assert "is not tested: a follower that had missed 120 writes" in coverage_of(result).summary


@pytest.mark.slow
def test_raft_plays_all_and_names_those_that_do_not_count(tmp_path):
    result = run_plan(Plan("append", ("raft",), 1, "simulator", rate=8, concurrency=3), tmp_path)
    assert result.validity is Validity.YES
    assert {step.target for step in result.schedule} == {scenario.name for scenario in SCENARIOS}
    assert any(
        "late-snapshot does not count: is not tested" in warning for warning in coverage_of(result).warnings
    )


@pytest.mark.slow
def test_a_short_run_names_the_scenarios_that_it_left_out_and_repeats_exactly(tmp_path):
    result = run_plan(plan("raft", time_limit_s=5), tmp_path)
    (warning,) = [warning for warning in coverage_of(result).warnings if "not played" in warning]
    played = {step.target for step in result.schedule}
    named = re.match("the scenarios (.*) do not count", warning)[1].split(", ")
    assert set(named) == {scenario.name for scenario in SCENARIOS} - played
    assert replay(result.directory, tmp_path / "again").counts == result.counts


@pytest.mark.slow
def test_a_failure_in_a_mix_names_a_scenario_that_fails_alone(tmp_path):
    result = run_plan(plan("raft-quick", time_limit_s=11, mutant="any-log"), tmp_path)
    (nemesis,) = re.findall(r"scenario alone: --nemesis=(\S+)", failure(result.directory))
    assert probe(plan(nemesis, mutant="any-log")).findings


@crosswind.raft_scenario()
async def leader_is_cut_off(raft):
    raft.isolate(raft.leader)
    await raft.elect(*raft.followers)


@crosswind.raft_scenario()
async def only_watches(raft):
    await raft.expect("the leader sends a heartbeat", "append")


@crosswind.raft_scenario()
async def only_cuts(raft):
    raft.isolate(raft.leader)
    await raft.wait(3)


@crosswind.raft_scenario()
async def waits_in_vain(raft):
    await raft.expect("a snapshot is sent", "snapshot")


@crosswind.raft_scenario(crash="kill")
async def breaks_halfway(raft):
    raft.hold()
    await raft.crash(raft.followers[0])
    await raft.pause(raft.followers[1])
    raise KeyError("a bug in the scenario")


@crosswind.raft_scenario()
async def crashes_unannounced(raft):
    await raft.crash(raft.leader)


def test_a_user_can_write_one():
    found = probe(plan(leader_is_cut_off))
    assert not found.findings
    assert not found.vacuous


@pytest.mark.slow
@pytest.mark.parametrize(
    ("scenario", "reason"),
    [
        (only_watches, "it keeps a message back, or stops a node"),
        (only_cuts, "a message proves one of its steps"),
        (waits_in_vain, "a snapshot is sent (test_scenarios.py:"),
        (breaks_halfway, "a bug in the scenario"),
        (crashes_unannounced, 'needs @raft_scenario(crash="kill")'),
    ],
)
def test_a_scenario_without_proof_never_passes_and_leaves_the_cluster_whole(scenario, reason, tmp_path):
    result = run_plan(plan(scenario), tmp_path)
    assert result.validity is Validity.VACUOUS
    assert reason in coverage_of(result).summary
    assert next(verdict for verdict in result.verdicts if verdict.checker == "recovery").valid is Validity.YES


def test_a_step_that_is_missed_for_the_first_time_earns_an_attempt_however_late():
    miss = NotReached("a step")
    assert fault._may_retry(miss, ["another step"], has_time=False)
    assert not fault._may_retry(miss, ["a step"], has_time=False)
    assert fault._may_retry(miss, ["a step"], has_time=True)


@pytest.mark.parametrize(
    ("not_promised", "problem", "has_disks"),
    [((), None, True), ((), "there is no FUSE", False), (("power-off",), None, False)],
)
def test_a_scenario_gets_the_disks_that_it_prefers_only_if_they_are_allowed(
    not_promised, problem, has_disks, monkeypatch
):
    monkeypatch.setattr(planning, "_problem_with_disks", lambda: problem)
    nemesis = planning.with_disks_if_allowed(NEMESES["raft-voter-restarts"], not_promised, is_simulated=False)
    assert ("disk" in nemesis.needs) == has_disks
    assert "disk" not in NEMESES["raft-voter-restarts"].needs


def test_a_scenario_must_be_async():
    with pytest.raises(TypeError, match="is no `async def`"):
        crosswind.raft_scenario()(asyncio.run)


def test_five_nodes_are_refused():
    with pytest.raises(PlanError, match="exactly 3 voters, and the cluster has 5; use --nodes=3"):
        plan("raft", nodes=5)


@pytest.mark.parametrize(
    ("not_promised", "problem", "needs"),
    [
        ((), None, {"kill", "disk"}),
        ((), "there is no FUSE", {"kill"}),
        (("power-off",), None, {"kill"}),
        (("kill",), None, set()),
    ],
)
def test_crashes_that_are_not_possible_are_left_out_with_a_reason(not_promised, problem, needs, monkeypatch):
    monkeypatch.setattr(planning, "_problem_with_disks", lambda: problem)
    nemesis = planning.playable_scenarios(ALL_SCENARIOS, not_promised, 1.0, is_simulated=False)
    assert nemesis.needs & {"kill", "disk"} == needs
    assert ("follower-loses-power" in nemesis.left_out) == ("disk" not in needs)
