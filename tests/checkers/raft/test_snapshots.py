"""How the checkers of event logs treat snapshots."""

import pytest

from crosswind.checkers.raft.monotone import monotone
from crosswind.checkers.raft.recovery import recovery
from tests.checkers.build import MS, applied, at, boot, committed, history, logs, role


def snapshot(index, *, restored):
    return {"event": "snapshot", "index": index, "term": 1, "digest": "d", "restored": restored}


@pytest.mark.parametrize(("recovered", "valid"), [([5], "yes"), ([7], "yes"), ([3], "no"), ([], "no")])
def test_a_durable_snapshot_survives_a_restart(recovered, valid):
    before = [boot(1), snapshot(5, restored=False)]
    after = [boot(1, last_index=9, last_term=1), *(snapshot(index, restored=True) for index in recovered)]
    assert monotone(history(events=logs(a=[before, after]))).valid == valid


@pytest.mark.parametrize(("index", "at_ms", "valid"), [(2, 300, "yes"), (2, 900, "no"), (1, 300, "no")])
def test_a_snapshot_brings_a_follower_only_its_own_commands_and_not_sooner(index, at_ms, valid):
    leader = [boot(), role("leader", 1), at(100, committed(2, 1, "leader")), applied(2, 1, "x")]
    follower = [boot(), at(at_ms, snapshot(index, restored=True))]
    facts = {"phases": {"start": 0, "load": 0, "end": 3000 * MS}}
    assert recovery(history(events=logs(a=[leader], b=[follower]), facts=facts)).valid == valid
