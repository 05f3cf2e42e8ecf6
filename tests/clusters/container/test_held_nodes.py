"""The copy of a Compose file for a run with distances or scenarios."""

import asyncio

import pytest

from crosswind.clusters.container import compose_copy, fixed_subnets, holders, sidecar
from crosswind.clusters.errors import ClusterError


def test_each_replica_gets_a_holder_with_its_names_and_ports():
    user_file = {
        "name": "shop",
        "services": {"db": {"image": "db", "scale": 2, "networks": {"default": None}}},
    }
    members = compose_copy.members(("db-1", "db-2"), user_file)
    copy = compose_copy.make(user_file, members, [80], keep_ports=False, side=sidecar.service("side"))

    assert holders.add_holders(copy, members) == {"db-1": ("db", 1), "db-2": ("db-2", 1)}
    node = copy["services"]["db-2"]
    holder = copy["services"][node["network_mode"].removeprefix("service:")]
    assert node.keys().isdisjoint({"networks", "ports", "scale"})
    assert "db" in holder["networks"]["default"]["aliases"]
    assert [port["target"] for port in holder["ports"]] == [80]


def test_copies_with_a_fixed_subnet_take_turns(tmp_path, monkeypatch):
    monkeypatch.setattr(fixed_subnets, "LOCKS", tmp_path / "locks")
    monkeypatch.setattr(fixed_subnets, "TURN_WITHIN_S", 0.0)
    fixed = {"networks": {"net": {"ipam": {"config": [{"subnet": "10.1.0.0/24"}]}}}}

    async def reserve_both(first, second):
        async with fixed_subnets.reserved(first), fixed_subnets.reserved(second):
            return True

    with pytest.raises(ClusterError, match="another run still has the subnet"):
        asyncio.run(reserve_both(fixed, fixed))
    assert asyncio.run(reserve_both(fixed, {"networks": {"net": {}}}))
