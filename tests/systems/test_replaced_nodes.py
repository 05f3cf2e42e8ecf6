"""Further scenes for the faults that wipe and replace nodes, lose the replies of peers, and let clocks flicker."""

from dataclasses import replace

import pytest

from crosswind.checkers.verdict import Validity
from tests.systems.stores import described as stores
from tests.systems.stores import replaced
from tests.systems.test_broken_stores import (
    CLOCK,
    FIRST,
    MEMBERS_APART,
    STALE,
    UNEXPECTED,
    WIPE,
    Scene,
    name,
    run,
)

pytestmark = pytest.mark.slow

PEERS = Scene("set", "lose-reply", "peers", {"share": 0.4})
STROBE = replace(CLOCK, target="strobe-one", options=FIRST | {"jump_ms": 60_000, "period_ms": 20})
MEMBERSHIP = Scene("register", "membership", "leader")
LONG = pytest.mark.long


@pytest.mark.parametrize(
    ("scene", "store", "anomaly"),
    [
        (PEERS, stores.SilentPeersMeanFailed, UNEXPECTED),
        pytest.param(MEMBERSHIP, replaced.KeepsOldMembers, {"members-disagree"}, marks=LONG),
        pytest.param(STROBE, stores.DaemonByWallClock, STALE, marks=LONG),
    ],
    ids=name,
)
def test_the_broken_store_fails(scene, store, anomaly, tmp_path):
    result, said = run(scene, store, tmp_path)
    assert result.validity is Validity.NO, said
    assert anomaly & {found.kind for verdict in result.verdicts for found in verdict.anomalies}, said


@LONG
@pytest.mark.parametrize(
    ("scene", "store"),
    [
        (PEERS, stores.Quorum),
        (STROBE, stores.Daemon),
        (MEMBERSHIP, replaced.Roster),
        (replace(MEMBERS_APART, target="minority"), replaced.Roster),
        (WIPE, replaced.RefusesWithoutFiles),
    ],
    ids=name,
)
def test_the_correct_twin_passes(scene, store, tmp_path):
    result, said = run(scene, store, tmp_path)
    assert result.validity is Validity.YES, said
