"""How many lists or registers are in use at a time is the run's to say."""

from random import Random

import pytest

from crosswind.clusters.orchestrator.simulation.knobs import Knobs
from crosswind.harness.search.probe import probe
from crosswind.harness.search.sweep import Campaign
from crosswind.harness.simulation import Tuning
from crosswind.workloads import WORKLOADS


@pytest.mark.parametrize("name", ["append", "register", "storage"])
@pytest.mark.parametrize("keys", [1, 2, 7])
@pytest.mark.slow
def test_no_more_keys_are_in_use_than_asked_for(name: str, keys: int) -> None:
    workload = WORKLOADS[name](keys)
    rng = Random(7)
    drawn = [workload.draw(rng)[1][0] for _ in range(2000)]
    assert len(set(drawn[:50])) <= keys + 1
    assert len(set(drawn)) > keys, "old ones are retired all the same"
    for at in range(0, 2000, 20):
        assert len(set(drawn[at : at + 20])) <= 2 * keys


@pytest.mark.parametrize("workload", ["append", "register"])
@pytest.mark.slow
def test_a_simulated_run_uses_as_many_as_its_knobs_say(workload: str) -> None:
    plan = Campaign(workloads=(workload,)).plan(3)
    few = probe(plan, tuning=Tuning(Knobs(keys=1), workers=False))
    usual = probe(plan, tuning=Tuning(Knobs(), workers=False))
    assert few.trace_hash != usual.trace_hash
    assert not few.findings
