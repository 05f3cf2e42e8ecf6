"""Faults by hand are reported as proven only if the cluster has measured their effect."""

import asyncio

import pytest

from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator.sites import cloud
from crosswind.harness.by_hand.faults import PROCESSES, Faults, Request


class Measured:
    """A cluster whose faults work, except on the links in `leaky`."""

    def __init__(self, leaky=()):
        self.leaky = leaky
        self.states = dict.fromkeys(PROCESSES, "running")
        self.cut_links = []

    async def process_states(self):
        return dict(self.states)

    async def cut(self, links, kind):
        self.cut_links += links
        return self._held(links)

    async def mend(self, links):
        self.cut_links = [link for link in self.cut_links if link not in links]
        return self._held(links)

    async def link_evidence(self, links):
        return self._held(links)

    async def delay(self, links, extra_ms, jitter_ms):
        return {
            f"{a}->{b}": {"rtt_before_ms": 50, "rtt_ms": 50 if (a, b) in self.leaky else 50 + 2 * extra_ms}
            for a, b in links
        }

    async def start_nodes(self, nodes):
        self.states |= dict.fromkeys(nodes, "running")

    async def still_harmed(self):
        return [f"{a}->{b} is still cut" for a, b in self.cut_links]

    def _held(self, links):
        return {f"{a}->{b}": {"held_bytes": 0 if (a, b) in self.leaky else 10} for a, b in links}


def carry_out(faults, *arguments):
    return asyncio.run(faults.carry_out(Request(*arguments)))


def test_a_partition_cuts_all_of_a_cloud_and_nothing_else():
    cluster = Measured()
    assert carry_out(Faults(cluster), "partition", ["aws"]).proven
    assert all((cloud(a) == "aws") != (cloud(b) == "aws") for a, b in cluster.cut_links)
    for link in (("cp-aws-1", "cp-gcp-1"), ("worker-aws-2", "cp-azure-1"), ("worker-gcp-1", "minio")):
        assert link in cluster.cut_links
        assert link[::-1] in cluster.cut_links


def test_a_partition_of_two_clouds_spares_the_third():
    cluster = Measured()
    carry_out(Faults(cluster), "partition", ["gcp", "azure"])
    assert {cloud(site) for link in cluster.cut_links for site in link} == {"gcp", "azure"}


@pytest.mark.parametrize("fault", [("partition", ["aws"]), ("latency", ["aws", "gcp"], 200)])
def test_a_fault_that_misses_a_link_between_running_nodes_is_not_proven(fault, monkeypatch):
    monkeypatch.setattr("crosswind.harness.by_hand.faults.PROOF_WITHIN_S", 0.1)
    assert carry_out(Faults(Measured()), *fault).proven

    cluster = Measured(leaky=[("cp-gcp-1", "cp-aws-1")])
    reply = carry_out(Faults(cluster), *fault)
    assert not reply.proven
    assert reply.lines[0].startswith("not proven: ")
    assert "cp-gcp-1->cp-aws-1" in reply.lines[0]


def test_a_partition_waits_for_a_node_that_sends_late():
    class SendsLate(Measured):
        async def link_evidence(self, links):
            evidence = self._held(links)
            self.leaky = ()
            return evidence

    cluster = SendsLate(leaky=[("cp-gcp-1", "cp-aws-1")])
    assert carry_out(Faults(cluster), "partition", ["aws"]).proven


def test_the_links_of_a_node_that_is_down_may_be_quiet():
    cluster = Measured(leaky=[("cp-gcp-1", "cp-aws-1")])
    cluster.states["cp-gcp-1"] = "down"
    assert carry_out(Faults(cluster), "partition", ["aws"]).proven


def test_heal_ends_overlapping_partitions_and_starts_what_a_user_has_stopped():
    cluster = Measured()
    faults = Faults(cluster)
    carry_out(faults, "partition", ["aws"])
    carry_out(faults, "partition", ["gcp"])
    cluster.states["minio"] = "down"

    reply = carry_out(faults, "heal")
    assert reply.proven
    assert reply.lines[-2:] == ["started again: minio", "no fault is left"]
    assert not faults.are_active


def test_heal_reports_a_cut_that_remains():
    cluster = Measured()
    cluster.cut_links = [("cp-aws-1", "cp-gcp-1")]
    reply = carry_out(Faults(cluster), "heal")
    assert not reply.proven
    assert reply.lines == ["cp-aws-1->cp-gcp-1 is still cut"]


def test_a_fault_that_holds_already_is_refused():
    cluster = Measured()
    faults = Faults(cluster)
    carry_out(faults, "partition", ["aws"])
    with pytest.raises(ClusterError, match="already cut"):
        carry_out(faults, "partition", ["gcp", "aws"])
    cluster.states["minio"] = "down"
    with pytest.raises(ClusterError, match="minio is already down"):
        carry_out(faults, "pause", ["minio"])
