"""Each scenario shows its bug in a store of real processes, and passes the same store without that bug."""

import shutil
from pathlib import Path

import pytest

import crosswind
from benchmarks.black_box import store as black_box
from benchmarks.etcd_raft_store.build import build as build_on_etcd_raft
from benchmarks.etcd_raft_store.mistakes import MISTAKES
from benchmarks.raft_store.__main__ import build as build_hashicorp
from benchmarks.raft_store.recorded import RecordedStore
from benchmarks.raft_store.store import TRAILING_LOGS
from benchmarks.scenarios.bugs import BUGS, SLOW_SENDERS, Edit, build
from benchmarks.scenarios.liveness_bugs import LIVENESS_BUGS
from crosswind.checkers.verdict import Validity
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.nemesis.raft.scenarios import SCENARIOS
from crosswind.system.loading import word_of
from tests.required import lacking
from tests.systems.stores.described import Quorum

pytestmark = pytest.mark.slow

# {scenario: a bug of the orchestrator that it shows}, for what the tutorial's store does not have: snapshots, a cache
# of entries, and reads that bypass the log.
MUTANTS = {
    "late-snapshot": "old-snapshot",
    "late-ack": "old-answers",
    "new-leader-read": "early-read",
    "repaired-leads": "stale-cache",
}
# {scenario: a mistake in the store on etcd-io/raft that it shows}
AROUND_LIBRARY = {"torn-entry": "torn-record-is-fatal", "unknown-outcome": "unknown-outcome-refused"}
# A scenario that misses a step begins again, but a busy machine can spoil all its attempts.
SEEDS = (1, 2, 3)


def validities(system, scenario, workload="register", **options):
    """Play a scenario with one seed after another, and yield each run's verdict."""
    settings = {"system": str(system), "time_limit_s": 3, "rate": 30, **options}
    for seed in SEEDS:
        yield run_plan(Plan(workload, (f"raft-{scenario}",), seed, **settings), Path("runs")).validity


def test_each_scenario_has_a_bug():
    with_bug = {bug.scenario for bug in BUGS} | set(MUTANTS) | set(AROUND_LIBRARY)
    assert with_bug == {scenario.name for scenario in SCENARIOS}


def test_a_class_without_raft_is_told_what_to_add():
    with pytest.raises(PlanError, match=r"add `raft = crosswind.Raft\(\)`"):
        Plan("set", ("raft",), 1, system=word_of(Quorum))


class WithWorkers(crosswind.System):
    roles = {
        "voter": crosswind.Program("true", port=7000, count=3),
        "worker": crosswind.Program("true", count=2),
    }
    failover_s = 1
    raft = crosswind.Raft()
    Client = Quorum.Client


class WithVotingWorker(WithWorkers):
    raft = crosswind.Raft(voters=("voter-1", "voter-2", "voter-3", "worker-1"))


def test_workers_keep_no_scenario_from_being_planned_unless_they_vote():
    assert Plan("set", ("raft-late-vote",), 1, system=word_of(WithWorkers)).nodes == 5
    with pytest.raises(PlanError, match="exactly 3 voters"):
        Plan("set", ("raft-late-vote",), 1, system=word_of(WithVotingWorker))


@pytest.mark.usefixtures("go")
@pytest.mark.parametrize(
    "bug",
    [
        pytest.param(bug, marks=pytest.mark.gate if bug.scenario == "voter-restarts" else pytest.mark.long)
        for bug in BUGS
    ],
    ids=lambda bug: bug.scenario,
)
def test_the_bug_is_found_and_its_twin_passes(bug, tmp_path):
    assert first_verdict(build(tmp_path / "twin", bug.twin), bug.scenario) is Validity.YES
    assert Validity.NO in validities(build(tmp_path / "broken", [*bug.twin, *bug.edits]), bug.scenario)


@pytest.mark.long
@pytest.mark.usefixtures("go")
@pytest.mark.parametrize("scenario", AROUND_LIBRARY)
def test_the_mistake_around_a_library_is_found_and_its_twin_passes(scenario, tmp_path):
    (mistake,) = [mistake for mistake in MISTAKES if mistake.name == AROUND_LIBRARY[scenario]]
    assert first_verdict(build_on_etcd_raft(tmp_path / "twin", []), scenario) is Validity.YES
    assert Validity.NO in validities(build_on_etcd_raft(tmp_path / "broken", mistake.edits), scenario)


def first_verdict(system, scenario):
    """Return the verdict of the first run that is not vacuous."""
    return next(
        (validity for validity in validities(system, scenario) if validity is not Validity.VACUOUS), None
    )


@pytest.mark.long
@pytest.mark.usefixtures("go")
@pytest.mark.parametrize("sender", SLOW_SENDERS)
def test_a_slow_sender_does_not_hide_an_early_acknowledgement(sender, tmp_path):
    bug = next(bug for bug in BUGS if bug.scenario == "follower-loses-power")
    broken = build(tmp_path / "broken", [*SLOW_SENDERS[sender], *bug.edits])
    assert first_verdict(broken, bug.scenario) is Validity.NO
    assert first_verdict(build(tmp_path / "twin", SLOW_SENDERS[sender]), bug.scenario) is Validity.YES


@pytest.mark.long
@pytest.mark.usefixtures("go")
def test_figure_eight_is_found_although_a_leader_begins_with_an_empty_entry(tmp_path):
    bug = next(bug for bug in BUGS if bug.scenario == "figure-eight")
    assert first_verdict(build(tmp_path / "twin", []), bug.scenario) is Validity.YES
    assert first_verdict(build(tmp_path / "broken", bug.edits), bug.scenario) is Validity.NO


@pytest.mark.long
@pytest.mark.usefixtures("go")
def test_figure_eight_counts_on_hashicorps_library_and_shows_its_known_bug(monkeypatch):
    build_hashicorp()
    assert Validity.NO in validities(word_of(RecordedStore), "figure-eight")
    monkeypatch.setenv(TRAILING_LOGS, "1000")
    assert first_verdict(word_of(RecordedStore), "figure-eight") is Validity.YES


@pytest.mark.long
@pytest.mark.usefixtures("go")
def test_a_winner_that_refuses_for_its_empty_entry_does_not_count(tmp_path):
    assert next(validities(build(tmp_path / "store", []), "winner-restarts")) is Validity.VACUOUS


@pytest.mark.long
@pytest.mark.usefixtures("go")
@pytest.mark.parametrize("scenario", ["late-vote", "older-log", "leads-again", "voter-hears-leader"])
def test_a_leader_that_ignores_requests_for_votes_is_deposed(scenario, tmp_path):
    ignores_votes = next(bug.twin for bug in LIVENESS_BUGS if bug.name == "stranded-term")
    assert first_verdict(build(tmp_path / "store", ignores_votes), scenario) is Validity.YES


@pytest.mark.long
@pytest.mark.usefixtures("go")
def test_a_leader_with_pre_vote_and_without_check_quorum_is_deposed(tmp_path):
    edit = Edit("node.go", "CheckQuorum:     true", "CheckQuorum:     false")
    assert first_verdict(build_on_etcd_raft(tmp_path / "store", [edit]), "voter-hears-leader") is Validity.YES


@pytest.mark.long
@pytest.mark.parametrize("scenario", ["voter-restarts", "repaired-leads"])
def test_a_scenario_counts_on_etcd(scenario, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    if not shutil.which("etcd"):
        lacking("etcd", "etcd", "etcd is not installed")
    assert first_verdict("etcd", scenario) is Validity.YES


@pytest.mark.long
@pytest.mark.usefixtures("go", "hosts")
def test_on_hosts(tmp_path):
    bug = next(bug for bug in BUGS if bug.scenario == "late-append")
    assert Validity.NO in validities(
        str(build(tmp_path / "broken", bug.edits)), bug.scenario, network="hosts"
    )


@pytest.mark.long
@pytest.mark.parametrize("scenario", MUTANTS)
def test_the_orchestrators_bug_is_found(scenario, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert Validity.NO in validities(
        "orchestrator", scenario, workload="append", mutant=MUTANTS[scenario], snapshot_entries=40
    )


@pytest.mark.long
@pytest.mark.parametrize(("mutant", "expected"), [("figure-eight", Validity.NO), (None, Validity.YES)])
def test_figure_eight_holds_back_what_a_leader_sends_behind_the_old_entry(
    mutant, expected, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(black_box.MUTANT, mutant or "")
    verdicts = validities(black_box.__file__, "figure-eight")
    assert next((validity for validity in verdicts if validity is not Validity.VACUOUS), None) is expected


@pytest.mark.long
@pytest.mark.usefixtures("go")
def test_hashicorps_library_passes_them_all_if_it_keeps_its_log(monkeypatch):
    monkeypatch.setenv(TRAILING_LOGS, "1000")
    build_hashicorp()
    result = crosswind.run(RecordedStore, nemesis="raft", seed=1, network="proxies")
    assert {step.target for step in result.schedule} == {scenario.name for scenario in SCENARIOS}
