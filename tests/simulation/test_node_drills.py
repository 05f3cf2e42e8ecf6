"""Each drill of a node passes the correct code, and finds a bug in its part."""

import inspect
import sys
import textwrap

import pytest

from crosswind.clusters.orchestrator.simulation.drills.run import NODE_DRILLS, drill_violations
from crosswind.harness.search.probe import probe
from crosswind.harness.search.sweep import Campaign
from crosswind.system.orchestrator.control_plane import (
    events,
    http,
    job_requests,
    requests,
    silence,
    snapshot_file,
    transport,
    wal,
)

pytestmark = pytest.mark.slow


def test_the_correct_code_passes():
    assert list(drill_violations(0, NODE_DRILLS)) == []


@pytest.mark.parametrize(
    ("kind", "owner", "name", "correct", "broken"),
    [
        ("node-files", wal.Wal, "sync", "os.fdatasync", "with contextlib.suppress(OSError): os.fdatasync"),
        ("node-files", wal.Wal, "_save", "self._on_failure(error)", "pass"),
        ("node-files", events.EventFile, "flush", "self._fd = _create(self._path)", "self._fd = -1"),
        ("node-files", wal.Wal, "_build_on", "if replayed.torn", "if not replayed.torn"),
        ("node-routes", http.HttpServer, "_redirect", "_peers.get(leader or", "_peers.get(leader and"),
        ("node-routes", silence.ReplicatedRegistry, "_write_report", "offset_s) * 1000", "offset_s) * 1001"),
        ("node-files", snapshot_file, "_header", '"version": 1', '"version": 2'),
        ("node-routes", job_requests.JobRequests, "_redirect_worker", "leader_id ==", "leader_id !="),
        ("node-transfers", transport._Link, "_stream_snapshot", "finally:", "else:"),
        ("node-keys", requests, "_reading", "- len(page)", "- len(page) - 1"),
        ("node-keys", requests, "_command", 'request.HasField("expected")', "request.expected"),
    ],
)
def test_a_drill_finds_a_bug(monkeypatch, kind, owner, name, correct, broken):
    function = getattr(owner, name)
    defined = {}
    source = textwrap.dedent(inspect.getsource(function)).replace(correct, broken)
    exec(f"from __future__ import annotations\n{source}", vars(sys.modules[function.__module__]), defined)
    monkeypatch.setattr(owner, name, defined[name])
    assert dict(drill_violations(0, NODE_DRILLS)).keys() == {kind}


def test_a_sweep_runs_them(monkeypatch):
    monkeypatch.setitem(requests.LIMITS_BYTES, "key", 2000)
    assert probe(Campaign().plan(16)).kinds == {"node-keys"}
