"""Each drill passes the correct code, and finds a bug in its part."""

from __future__ import annotations

from random import Random

import pytest

from crosswind.clusters.orchestrator.simulation.drills.expect import DrillError
from crosswind.clusters.orchestrator.simulation.drills.run import DRILLS, drill_violations
from crosswind.harness.search.probe import probe
from crosswind.harness.search.sweep import Campaign
from crosswind.system.orchestrator.jobs import client, dispatcher, limits
from crosswind.system.orchestrator.pb import jobs_pb2 as pb
from crosswind.system.orchestrator.worker import executor

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seeds", [2, pytest.param(100, marks=pytest.mark.long)])
def test_the_correct_code_passes(seeds):
    for seed in range(seeds):
        assert list(drill_violations(seed)) == [], seed


@pytest.mark.parametrize(
    ("kind", "owner", "name", "bug", "message"),
    [
        ("job-scheduler", dispatcher.Dispatcher, "renew", lambda *_: None, "for lost"),
        ("job-scheduler", dispatcher.Dispatcher, "expired", lambda *_: [], "still runs"),
        ("job-scheduler", dispatcher.Dispatcher, "stragglers", lambda *_: [], "does not offer"),
        ("job-scheduler", dispatcher, "FIRST_RETRY_MS", 0, "must not get it now"),
        ("job-limits", limits, "MAX_REDUCERS", 63, "64 reducers"),
        ("job-worker", executor, "LOST_STATES", (*executor.LOST_STATES, pb.ATTEMPT_UNKNOWN), "removes"),
        ("job-client", client, "Unresolved", client.Refused, "a timeout"),
    ],
)
def test_a_drill_finds_a_bug(kind, owner, name, bug, message, monkeypatch):
    def drill_some_seeds():
        for seed in range(5):
            DRILLS[kind](Random(seed))

    monkeypatch.setattr(owner, name, bug)
    with pytest.raises(DrillError, match=message):
        drill_some_seeds()


def test_a_sweep_reports_what_only_a_drill_reaches(monkeypatch):
    monkeypatch.setattr(limits, "MAX_ATTEMPTS", 19)
    assert probe(Campaign(workloads=("jobs",)).plan(4)).kinds == {"job-scheduler"}
