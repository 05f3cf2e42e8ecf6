from __future__ import annotations

import pytest

from crosswind.nemesis import NEMESES
from crosswind.nemesis.schedule import draw
from tests.nemesis.fake import NODES, WORKERS, FakeCluster, step, wait

POWER_OFF = NEMESES["power-off"]
NOTHING = {"lost_bytes": 0, "lost_files": 0, "lost_entries": 0}


@pytest.mark.parametrize(("torn", "seed"), [(False, None), (True, 500), ("zeros", "zeros")])
def test_it_says_what_was_lost(torn: bool, seed: int | None) -> None:
    cluster = FakeCluster()
    asked = step("power-off", "majority", pick=0.5, torn=torn)
    wait(POWER_OFF.inject(cluster, asked))
    healed = wait(POWER_OFF.heal(cluster, asked))
    assert healed.took_effect
    assert "lost 2,400 unsynced bytes of 4 files and 2 unsynced changes of directories" in healed.summary
    assert cluster.calls == [("cut-power", NODES[1:], seed), ("start", NODES[1:])]


def test_a_system_that_syncs_loses_nothing_and_the_power_was_off_nevertheless() -> None:
    cluster = FakeCluster()
    asked = step("power-off", "all", pick=0.5, torn=False)
    cluster.loses = NOTHING
    begun = wait(POWER_OFF.inject(cluster, asked))
    assert begun.took_effect
    assert "everything was synced, so nothing was lost" in begun.summary


def test_every_run_turns_all_nodes_off_at_once() -> None:
    """Only then, what a majority has acknowledged can be lost for certain."""
    for seed in range(100):
        assert "all" in {each.target for each in draw(["power-off"], seed, NODES, WORKERS, 12)}
