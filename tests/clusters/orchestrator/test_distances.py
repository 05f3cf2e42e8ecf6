"""The distances between the clouds, from the flag to the links of each kind of cluster."""

from __future__ import annotations

import asyncio

import pytest

from compose.gateway.config import from_env
from crosswind.clusters.machine.clock import VirtualClock
from crosswind.clusters.orchestrator.distances import Distances
from crosswind.clusters.orchestrator.simulation.knobs import Knobs
from crosswind.harness import simulation
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan

UNEQUAL = "gcp-aws:20+gcp-azure:150"


def plan(round_trip_ms, **options):
    return Plan("append", ("kill",), 1, round_trip_ms=round_trip_ms, **options)


def test_a_pair_that_is_not_named_keeps_the_default():
    assert plan(UNEQUAL).distances == Distances(20, 50, 150)


def test_the_id_the_command_and_the_stored_plan_keep_the_distances():
    unequal = plan(UNEQUAL)
    assert unequal.id == "append-kill-local-s1-rtt20+50+150"
    assert "--round-trip-ms=aws-gcp:20+aws-azure:50+gcp-azure:150" in unequal.command
    assert Plan.from_json(unequal.to_json()).distances == unequal.distances


@pytest.mark.parametrize(
    ("text", "options", "message"),
    [
        ("far", {}, "expected milliseconds from 0 to 200"),
        ("nan", {}, "expected milliseconds"),
        ("aws-gcp:201", {}, "expected milliseconds"),
        ("aws-aws:5", {}, "'aws-aws' is no pair of clouds"),
        ("aws-gcp:5+gcp-aws:6", {}, "gcp-aws is given twice"),
        ("100", {"cluster": "docker", "attach": True}, "a running cluster keeps its distances"),
    ],
)
def test_bad_distances_are_refused(text, options, message):
    with pytest.raises(PlanError, match=message):
        plan(text, **options)


def test_the_simulators_links_have_half_of_the_round_trip():
    simulated = plan(UNEQUAL, cluster="simulator")
    cluster = simulation.cluster_of(simulated, VirtualClock(), simulation.Tuning(Knobs()), keeps_events=False)
    assert cluster.network.link("cp-azure-1", "client-gcp").base_ns == 75_000_000
    assert cluster.network.link("cp-aws-1", "cp-gcp-1").base_ns == 10_000_000


def test_the_gateway_of_the_containers_gets_all_three(tmp_path):
    in_containers = plan(UNEQUAL, cluster="docker")
    env = in_containers.subject.cluster(in_containers, tmp_path)._env
    config = from_env(env | {"SITES": "cp-aws-1=10.10.0.11"})
    assert config.round_trip_ms == {("aws", "gcp"): 20, ("aws", "azure"): 50, ("gcp", "azure"): 150}


@pytest.mark.slow
def test_local_processes_are_at_least_as_far_apart_as_asked(tmp_path):
    local = plan(UNEQUAL, nodes=1)
    cluster = local.subject.cluster(local, tmp_path)

    async def round_trip_ms():
        await cluster._open()
        try:
            return await cluster._ask("round_trips", links=[("client-gcp", "worker-azure-1")])
        finally:
            await cluster.stop()

    (measured_ms,) = asyncio.run(round_trip_ms())["ms"]
    assert measured_ms >= 150
