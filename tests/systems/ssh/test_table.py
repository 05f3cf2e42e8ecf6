"""The table of broken stores, with each node on a machine. The correct twins have an agent on Python 3.9."""

from types import SimpleNamespace

import pytest

from crosswind.checkers.verdict import Validity
from tests.systems import feed
from tests.systems.stores import described, on_hosts, operated, snapshots
from tests.systems.test_broken_stores import name, run
from tests.systems.test_broken_stores_on_hosts import NO_ANSWERS, REFUSED, ROWS

pytestmark = pytest.mark.slow

# The gate runs the first row of one fault for each kind of request that an agent serves: rules and queues for
# packets, connections, signals, clocks, disks and their crash points.
IN_GATE = {"partition", "latency", "reset", "kill", "pause", "clock", "power-off", "crash-point"}
# The long tests add one row for each further thing that an agent or its shaper does.
AT_NIGHT = {
    "stop",
    "slow-node",
    "disk",
    "bit-rot",
    "wipe",
    "membership",
    "upgrade",
    "lose-reply",
    "delay-request",
    "duplicate",
}
FIRST_ROWS = {row[0].nemesis: row for row in reversed(ROWS)}


def cases(pick):
    at_night = [FIRST_ROWS[fault] for fault in sorted(AT_NIGHT)]
    at_night += [row for row in ROWS if row[0] in (REFUSED, NO_ANSWERS)]
    return [pick(FIRST_ROWS[fault]) for fault in sorted(IN_GATE)] + [
        pytest.param(*pick(row), marks=pytest.mark.long) for row in at_night
    ]


@pytest.mark.usefixtures("oldest_python")
@pytest.mark.parametrize(("scene", "store"), cases(lambda row: row[:2]), ids=name)
def test_the_correct_twin_passes(scene, store, bed, tmp_path, monkeypatch):
    for module in (described, feed, on_hosts, operated, snapshots):  # their servers need a newer Python
        monkeypatch.setattr(module, "sys", SimpleNamespace(executable="python3"), raising=False)
    result, said = run(scene, store, tmp_path, ssh=bed.names(scene.nodes))
    assert result.validity is Validity.YES, said


@pytest.mark.parametrize(("scene", "store", "anomaly"), cases(lambda row: (row[0], *row[2:])), ids=name)
def test_the_broken_store_fails(scene, store, anomaly, bed, tmp_path):
    result, said = run(scene, store, tmp_path, ssh=bed.names(scene.nodes))
    assert (result.validity, result.crash) == (Validity.NO, None), said
    assert anomaly & {found.kind for verdict in result.verdicts for found in verdict.anomalies}
