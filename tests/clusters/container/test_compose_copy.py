"""What is changed in a user's Compose file, and which files are refused. No Docker is needed."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import Any

import pytest

from crosswind.clusters.container.compose_copy import check_data, make, members, put_on_disks
from crosswind.clusters.errors import ClusterError

Facts = dict[str, Any]


def users(**service: Any) -> Facts:
    """A file with one database and two web servers, as `docker compose config` prints it."""
    networks = {"default": None, "back": {"aliases": ["store"]}}
    port = {"target": 5432, "published": "5432", "protocol": "tcp", "mode": "ingress"}
    return {
        "name": "shop",
        "services": {
            "db": {"image": "db", "restart": "always", "ports": [port], "networks": networks, **service},
            "web": {"build": {"context": "/src"}, "scale": 2, "networks": {"default": None}},
        },
        "networks": {"default": {"name": "shop_default"}, "back": {"name": "all", "external": True}},
        "volumes": {
            "data": {"name": "shop_data"},
            "keys": {"name": "keys", "external": True},
            "disk": {"name": "disk", "driver_opts": {"type": "none", "o": "bind", "device": "/disk"}},
        },
    }


def copy_of(file: Facts, *, keep_ports: bool = False) -> Facts:
    return make(file, {"db": ("db", 1)}, [5432], keep_ports=keep_ports, side={"image": "side"})


def test_a_copy_shares_nothing_with_the_original() -> None:
    made = copy_of(users(container_name="shop-db"))
    db = made["services"]["db"]
    assert "name" not in made
    assert "container_name" not in db
    assert db["restart"] == "no"
    assert [port.get("published") for port in db["ports"]] == [None]
    assert all("name" not in network and "external" not in network for network in made["networks"].values())
    assert "name" not in made["volumes"]["data"]


def test_containers_are_still_found_by_the_names_that_they_had() -> None:
    db = copy_of(users(container_name="shop-db"))["services"]["db"]
    assert db["networks"] == {
        "default": {"aliases": ["shop-db", "db.shop_default", "shop-db.shop_default"]},
        "back": {"aliases": ["store", "shop-db", "db.all", "store.all", "shop-db.all"]},
    }


def test_published_ports_are_kept_on_demand() -> None:
    ports = copy_of(users(), keep_ports=True)["services"]["db"]["ports"]
    assert [port.get("published") for port in ports] == ["5432", None]


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        (("db", "web-2"), {"db": ("db", 1), "web-2": ("web", 2)}),
        (("db", "web"), "nodes has 'web', but the Compose file has only db, web-1, web-2"),
        (("web-3",), "nodes has 'web-3'"),
        ("db", "nodes is 'db'; expected a tuple"),
        (None, "nodes is None; expected a tuple"),
    ],
)
def test_nodes_are_containers_of_the_file(nodes: object, expected: object) -> None:
    if isinstance(expected, str):
        with pytest.raises(ClusterError, match=expected):
            members(nodes, users())
    else:
        assert members(nodes, users()) == expected


def test_a_node_in_the_hosts_network_is_refused() -> None:
    with pytest.raises(ClusterError, match="db has `network_mode: host`, so it cannot be cut off"):
        members(("db",), users(network_mode="host"))


@pytest.mark.parametrize(
    ("mount", "refused"),
    [
        ({"type": "volume", "source": "data"}, None),
        ({"type": "volume"}, None),
        ({"type": "bind", "source": "/conf"}, "db may write to /conf"),
        ({"type": "bind", "source": "/conf", "read_only": True}, None),
        ({"type": "volume", "source": "keys"}, "db may write to the volume keys"),
        ({"type": "volume", "source": "keys", "read_only": True}, None),
        ({"type": "volume", "source": "disk"}, "db may write to the volume disk"),
    ],
)
def test_data_that_outlive_a_run_are_only_read(mount: Facts, refused: str | None) -> None:
    file = users(volumes=[{"target": "/data", **mount}])
    if refused is None:
        check_data(file)
    else:
        with pytest.raises(ClusterError, match=refused):
            check_data(file)


def test_an_external_volume_is_the_same_in_the_copy() -> None:
    assert copy_of(users())["volumes"]["keys"] == {"name": "keys", "external": True}


def test_volumes_of_a_node_alone_are_on_its_disk(tmp_path: Path) -> None:
    data = {"type": "volume", "source": "data", "target": "/data"}
    made = copy_of(
        users(volumes=[data, {"type": "volume", "source": "keys", "target": "/k", "read_only": True}])
    )
    put_on_disks(made, {"db": ("db", 1)}, {"db": tmp_path})
    assert made["volumes"]["data"]["driver_opts"]["device"] == str(tmp_path / "data")
    assert [path.name for path in tmp_path.iterdir()] == ["data"]
    made["services"]["web"]["volumes"] = [data]
    for node in ("db", "web"):
        with pytest.raises(ClusterError, match=f"^{node} has no volume of its own"):
            put_on_disks(made, {node: (node, 1)}, {node: tmp_path})


@pytest.mark.parametrize(
    ("setting", "refused", "accepted"),
    [
        ("volumes_from", ["container:real"], ["container:real:ro", "web"]),
        ("devices", ["/dev/sdz:/dev/a"], ["/dev/sdz:/dev/a:r", "/dev/fuse"]),
        ("devices", [{"source": "/dev/sdz"}], [{"source": "/dev/sdz", "permissions": "r"}]),
        ("privileged", True, False),
        ("network_mode", "host", "service:web"),
        ("pid", "container:real", "container:shop-web-1"),
        ("networks", {"lan": None}, {"back": None}),
        ("volumes", [{"type": "volume", "source": "far"}], [{"type": "volume", "source": "data"}]),
    ],
)
def test_other_ways_out_of_the_test_are_refused(setting, refused, accepted):
    file = users(**{setting: accepted})
    file["networks"]["lan"] = {"driver": "ipvlan"}
    file["volumes"]["far"] = {"driver": "sshfs"}
    check_data(file)
    file["services"]["db"][setting] = refused
    with pytest.raises(ClusterError, match=r"^db "):
        check_data(file)


def test_a_socket_is_refused_even_read_only(tmp_path, monkeypatch):
    file = users(volumes=[{"type": "bind", "source": str(tmp_path), "target": "/run", "read_only": True}])
    check_data(file)
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("db")
    with pytest.raises(ClusterError, match="may use the socket"):
        check_data(file)


def test_the_copy_joins_its_own_containers_and_moves_no_tag():
    file = users(container_name="main", build={"context": "/db", "tags": ["db:2"]})
    joins = {"network_mode": "container:main", "volumes_from": ["container:main:ro"]}
    file["services"] |= {
        "init": {"image": "db:latest", **joins},
        "cache": {"image": "c", "pull_policy": "always"},
    }
    db, web, init, cache, _ = copy_of(file)["services"].values()
    assert (init["network_mode"], init["volumes_from"]) == ("service:db", ["db:ro"])
    assert init["image"] == db["image"] != web["image"]
    assert all(built["image"].startswith("crosswind-built:") for built in (db, web))
    assert "tags" not in db["build"]
    assert "pull_policy" not in cache
