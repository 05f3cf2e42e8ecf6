"""The table of broken stores, with each node on a host. There no store gets around a fault.

`.ci/run wheel` runs it as an ordinary user.
"""

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.harness.adapters.fault_matrix import faults
from tests.systems.stores import described, on_hosts
from tests.systems.test_broken_stores import (
    AROUND,
    BROKEN,
    CUT,
    FIRST,
    KILL_ONE,
    LOST,
    ONE_HARM,
    PAUSE_QUEUE,
    STALE,
    UNEXPECTED,
    Scene,
    name,
    run,
)

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("hosts")]

LOSS = Scene("set", "loss", "one", FIRST | {"loss": 0.4})
DUPLICATE = Scene("set", "duplicate", "all", FIRST | {"duplicate": 0.5})
REORDER = Scene("register", "reorder", "all", FIRST | {"reorder": 0.5})
RATE = Scene("set", "rate", "all", FIRST | {"rate_bytes_s": 500})
REFUSED = Scene("register", "partition", "refused", CUT)
NO_ANSWERS = Scene("set", "partition", "one-way-clients", CUT | {"cannot": "speak"})
SPLITS = [Scene("set", "partition", target, CUT, nodes=5) for target in ("halves", "bridge", "ring")]

# (scene, correct store, broken store, its anomaly)
ONLY_ON_HOSTS = [
    (LOSS, on_hosts.Datagrams, on_hosts.TrustsDelivery, LOST),
    (DUPLICATE, on_hosts.Datagrams, on_hosts.AppliesTwice, {"duplicate-element"}),
    (REORDER, on_hosts.Datagrams, on_hosts.TrustsOrder, STALE | {"never-written"}),
    (RATE, on_hosts.Datagrams, on_hosts.LateMeansFailed, UNEXPECTED),
    (REFUSED, described.Quorum, described.GoesOnAlone, STALE),
    (NO_ANSWERS, described.Quorum, on_hosts.SilenceMeansFailed, UNEXPECTED),
    *((scene, on_hosts.Datagrams, on_hosts.TrustsDelivery, LOST) for scene in SPLITS),
    *((*row[:3], STALE) for row in AROUND),
]
# Only proxies can close a connection.
ROWS = [row for row in BROKEN if row[0].nemesis != "close"] + ONLY_ON_HOSTS
# These only combine partitions, kills and changes of members, with the same code on every backend. So they run
# only behind the proxies.
COMBINED = {"churn", "deposed", "bare-majority", "rotate", "membership-partition"}
# Variants of what other rows show on hosts.
VARIANTS = {"slow-ack", "crash-point", "halves", "bridge", "upgrade", "slow-node"}
# Hosts harm processes and disks with the same code as local processes do. Of these, the gate runs only KILL_ALL,
# PAUSE, CLOCK and POWER_OFF here: one for each way in which that code reaches into a host.
SHARED = {"stop", "disk", "bit-rot", "membership", "wipe", "maintenance"}


def is_at_night(scene):
    return scene == KILL_ONE or not (VARIANTS | SHARED).isdisjoint({scene.nemesis, scene.target})


def cases(rows):
    rows = [row for row in rows if row[0].nemesis not in COMBINED and row[0] != PAUSE_QUEUE]
    return [pytest.param(*row, marks=pytest.mark.long if is_at_night(row[0]) else ()) for row in rows]


@pytest.mark.parametrize(("scene", "store"), cases(dict.fromkeys(row[:2] for row in ROWS)), ids=name)
def test_the_correct_twin_passes(scene, store, tmp_path):
    result, said = run(scene, store, tmp_path, network="hosts")
    assert result.validity is Validity.YES, said


@pytest.mark.parametrize(("scene", "store", "anomaly"), cases((row[0], *row[2:]) for row in ROWS), ids=name)
def test_the_broken_store_fails(scene, store, anomaly, tmp_path):
    result, said = run(scene, store, tmp_path, network="hosts")
    assert result.validity is Validity.NO, said
    assert anomaly & {found.kind for verdict in result.verdicts for found in verdict.anomalies}


def test_every_fault_has_a_row():
    assert {scene.nemesis for scene, *_ in ROWS} | ONE_HARM == set(faults("hosts"))
