"""The tests of liveness in the simulator: they reach their situations, and a stuck node fails them."""

import math

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.clusters.orchestrator.simulation.node import SimNode
from crosswind.harness.planning.plan import Plan
from crosswind.harness.plugin.matrix import LIVENESS_SETTINGS
from crosswind.harness.run import run_plan
from crosswind.nemesis.raft.liveness.situations import TESTS

pytestmark = pytest.mark.slow


def run(name, runs, seed=1, **options):
    return run_plan(
        Plan("register", (f"raft-{name}",), seed, "simulator", **{**LIVENESS_SETTINGS, **options}), runs
    )


@pytest.mark.parametrize("nodes", [3, pytest.param(5, marks=pytest.mark.long)])
@pytest.mark.parametrize("name", [test.name for test in TESTS])
def test_the_correct_code_reaches_the_situation_and_passes(name, nodes, tmp_path):
    verdicts = run(name, tmp_path, nodes=nodes).verdicts
    assert [verdict.summary for verdict in verdicts if verdict.valid is not Validity.YES] == []


@pytest.mark.parametrize(
    ("name", "mutant", "seed", "anomaly"),
    [
        # Only some seeds of this test show the bug.
        ("longer-log-loses", "strict-vote", 5, "no-progress"),
        ("partial-cuts", "leads-alone", 1, "no-progress"),
    ],
)
def test_a_bug_shows_without_the_watchdog(name, mutant, seed, anomaly, tmp_path):
    verdicts = run(name, tmp_path, seed, mutant=mutant).verdicts
    outside = [verdict for verdict in verdicts if verdict.checker in ("availability", "recovery")]
    assert anomaly in {found.kind for verdict in outside for found in verdict.anomalies}


@pytest.mark.parametrize(("cap_s", "kinds"), [(math.inf, {"follower-behind"}), (5.0, set())])
def test_a_backoff_that_is_never_reset_fails_unless_it_has_a_low_cap(cap_s, kinds, tmp_path, monkeypatch):
    crash = SimNode.crash
    receive = SimNode.receive
    reconnects_s = {}

    def crash_and_back_off(node, **how):
        reconnects_s[node.name] = node.loop.time() + min(0.05 * 2**node.boot, cap_s)
        return crash(node, **how)

    def receive_if_connected(node, *message):
        if node.loop.time() >= reconnects_s.get(node.name, 0):
            receive(node, *message)

    monkeypatch.setattr(SimNode, "crash", crash_and_back_off)
    monkeypatch.setattr(SimNode, "receive", receive_if_connected)
    verdicts = run("short-absences", tmp_path).verdicts
    outside = [verdict for verdict in verdicts if verdict.checker in ("availability", "recovery")]
    assert {found.kind for verdict in outside for found in verdict.anomalies} == kinds


def test_a_system_that_sends_no_snapshot_does_not_pass_that_test(tmp_path):
    assert run("needs-snapshot", tmp_path, snapshot_entries=50_000).validity is Validity.VACUOUS
