"""The table of broken stores, with each node on a host. There no store gets around a fault."""

import pytest

from crosswind.checkers.verdict import Validity
from tests.systems.test_broken_stores import AROUND, BROKEN, STALE, name, run

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("hosts")]

# (scene, correct store, broken store, its anomaly)
ONLY_ON_HOSTS = [
    *((*row[:3], STALE) for row in AROUND),
]
ROWS = BROKEN + ONLY_ON_HOSTS


@pytest.mark.parametrize(("scene", "store"), list(dict.fromkeys(row[:2] for row in ROWS)), ids=name)
def test_the_correct_twin_passes(scene, store, tmp_path):
    result, said = run(scene, store, tmp_path, network="hosts")
    assert result.validity is Validity.YES, said


@pytest.mark.parametrize(("scene", "store", "anomaly"), [(row[0], *row[2:]) for row in ROWS], ids=name)
def test_the_broken_store_fails(scene, store, anomaly, tmp_path):
    result, said = run(scene, store, tmp_path, network="hosts")
    assert result.validity is Validity.NO, said
    assert anomaly & {found.kind for verdict in result.verdicts for found in verdict.anomalies}
