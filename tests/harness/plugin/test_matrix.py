"""What `pytest -m nemesis` runs, and what it says."""

import json
import shlex
from collections import Counter
from pathlib import Path

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.simulation.drills.run import DRILLS, NODE_DRILLS
from crosswind.harness.planning.plan import Plan
from crosswind.harness.plugin import matrix
from crosswind.harness.plugin.options import selection
from crosswind.harness.run import run_plan
from crosswind.harness.search.probe import probe
from crosswind.harness.search.replay import replay
from crosswind.harness.search.short_sweep import ShortSweep, validity_of
from crosswind.harness.search.sweep import Campaign, Tally
from crosswind.system.orchestrator.control_plane import codec, requests


@pytest.fixture
def select(pytester, monkeypatch):
    monkeypatch.setattr("crosswind.clusters.disks.of_nodes.check", lambda: None)
    monkeypatch.setattr(matrix.object_store, "is_usable", lambda: True)
    return lambda *flags: selection(pytester.parseconfig("-m", "nemesis", *flags), 7)


def test_it_sweeps_raft_and_jobs_and_each_run_has_a_seed_of_its_own(select):
    tests = select()
    assert [sweep.id for sweep in tests.sweeps] == [
        f"{name}-sweep-simulator-s7" for name in ("raft", "jobs", "liveness")
    ]
    assert {plan.rate for plan in tests.sweeps[0].plans} == {2, 8, 80}
    assert len({plan.seed for plan in tests.plans}) == len(
        [matrix.SCENARIOS_RUN, matrix.LIVENESS_RUN, *matrix.RUNS]
    )
    assert {plan.workload for plan in tests.plans} == {"append", "register", "jobs"}
    assert all(f"--snapshot-entries={plan.snapshot_entries}" in plan.command for plan in tests.plans)
    assert tests.left_out == []


@pytest.mark.slow
def test_it_plays_scenarios_or_says_why_not(select):
    assert ("raft-quick",) in [plan.nemeses for plan in select().plans]
    assert "the scenarios: they need exactly 3 nodes" in select("--nodes=5").left_out


def test_flags_override_its_settings(select):
    tests = select("--time-limit=40", "--rate=9", "--nodes=5", "--snapshot-entries=7")
    plans = [*tests.plans, *tests.sweeps[0].plans]
    assert {(plan.time_limit_s, plan.rate, plan.nodes, plan.snapshot_entries) for plan in plans} == {
        (40, 9, 5, 7)
    }


@pytest.mark.slow
@pytest.mark.parametrize("flag", ["--cluster=local", "--system=store.py", "--workload=append", "--nodes=1"])
def test_other_choices_get_nothing_of_the_simulator(select, pytester, flag):
    pytester.makepyfile(
        store="class Store:\n ports = {'db': 1}\n def start(self, node, nodes): ...\n"
        " class Client:\n  def txn(self, steps): ..."
    )
    tests = select(flag)
    assert tests.sweeps == []
    assert {plan.cluster for plan in tests.plans} == {"local"}


def test_it_says_what_the_machine_does_not_allow(select, monkeypatch):
    def refuse():
        raise ClusterError("there is no FUSE")

    monkeypatch.setattr("crosswind.clusters.disks.of_nodes.check", refuse)
    monkeypatch.setattr(matrix.object_store, "is_usable", lambda: False)
    tests = select()
    assert not any(plan.needs_disks or plan.has_jobs for plan in tests.plans)
    assert "power-off: there is no FUSE" in tests.left_out
    assert any("jobs run only in the simulator" in reason for reason in tests.left_out)


@pytest.mark.parametrize(("vacuous", "validity"), [(1, Validity.YES), (5, Validity.VACUOUS)])
def test_a_sweep_of_many_empty_runs_does_not_pass(vacuous, validity):
    assert validity_of(Tally(probes=10, vacuous=Counter(idle=vacuous))) is validity


@pytest.mark.slow
def test_a_failed_sweep_gives_a_shrunk_run_that_repeats(pytester):
    done = pytester.runpytest_subprocess("-m", "nemesis", "-x", "--seed=1", "--mutant=index-only")
    done.assert_outcomes(failed=1)
    done.stdout.fnmatch_lines(
        ["crosswind::raft-sweep-*: FAIL  *", "* needs * of * faults *", "*inject*", "report: *"]
    )
    directory = Path(done.outlines[done.outlines.index("reproduce (the same every time):") + 1].split()[-1])
    assert json.loads((directory / "run.json").read_text())["command"].endswith(f"replay {directory}")
    assert replay(directory, pytester.path / "again").validity is Validity.NO
    pytester.runpytest_subprocess("--lf").assert_outcomes(failed=1)


def test_the_drills_are_those_of_all_seeds_of_the_sweeps(select, monkeypatch):
    for table in (DRILLS, NODE_DRILLS):
        for kind in table:
            monkeypatch.setitem(table, kind, lambda rng: None)
    [drills] = select().drills
    assert drills.run() == (dict.fromkeys(DRILLS, 8) | dict.fromkeys(NODE_DRILLS, 3), None)


@pytest.mark.slow
def test_a_drill_that_never_ends_fails(select, monkeypatch):
    def spin(rng):
        while True:
            rng.random()

    monkeypatch.setattr("crosswind.harness.simulation.ENDLESS_S", 0.1)
    monkeypatch.setitem(NODE_DRILLS, "node-files", spin)
    _, failure = select().drills[0].run()
    assert "stuck in a loop" in failure.message


@pytest.mark.slow
def test_a_sweep_is_not_credited_with_what_a_drill_finds(monkeypatch):
    monkeypatch.setitem(requests.LIMITS_BYTES, "key", 2000)
    assert ShortSweep("raft", (Campaign().plan(16),)).run().found == []


@pytest.mark.slow
def test_a_failed_drill_has_its_own_row_and_a_command_that_repeats_it(pytester):
    pytester.makeconftest(f"import {requests.__name__} as requests\nrequests.LIMITS_BYTES['key'] = 2000")
    done = pytester.runpytest_subprocess("-m", "nemesis", "-k", "drills and sweep", "--seed=1")
    done.stdout.fnmatch_lines(["crosswind::drills-*: FAIL  node-keys: *", "drills-* (components)  FAIL *"])
    command = done.stdout.str().partition("check your fix: ")[2].splitlines()[0]
    pytester.runpytest_subprocess(*shlex.split(command)[1:]).assert_outcomes(failed=1)
    pytester.runpytest_subprocess("--lf").assert_outcomes(failed=1)


@pytest.mark.slow
def test_situations_are_counted_only_where_they_occur(tmp_path):
    quiet = run_plan(Plan("append", ("none",), 1, "simulator", 3, 20), tmp_path).situations
    cut = run_plan(
        Plan("append", ("partition",), 1, "simulator", rate=20, snapshot_entries=5), tmp_path
    ).situations
    assert {name for name in quiet if quiet[name]} <= {
        "a repeated command",  # Clients send some commands again on purpose.
        "an overtaken command",
        "an election with two candidates",
    }
    assert cut["an installed snapshot"] > 0
    assert cut["an election between unequal logs"] > 0
    assert cut["a restart from a snapshot"] == 0
    assert f"an installed snapshot ({cut['an installed snapshot']})" in (tmp_path / "index.html").read_text()


@pytest.mark.slow
def test_the_simulator_finds_a_codec_that_drops_a_piece_of_a_snapshot(monkeypatch):
    plan = Plan("append", ("swarm",), 1, "simulator", rate=8, snapshot_entries=4)
    assert probe(plan).findings == ()
    pieces_of = codec.snapshot_to_wire
    monkeypatch.setattr(codec, "snapshot_to_wire", lambda *arguments: list(pieces_of(*arguments))[:1])
    assert "the snapshot has" in probe(plan).findings[0].message


@pytest.mark.long
@pytest.mark.parametrize(
    ("mutant", "validity"), [(None, Validity.YES), ("answer-before-durable", Validity.NO)]
)
def test_a_power_loss_during_a_sync_loses_a_tail(tmp_path, mutant, validity):
    try:
        matrix.HasDisks.check_disks()
    except ClusterError as error:
        pytest.skip(str(error))
    result = run_plan(Plan("append", ("power-off",), 1, time_limit_s=20, mutant=mutant), tmp_path)
    assert result.situations["a lost unsynced tail"] > 0
    assert result.validity is validity
