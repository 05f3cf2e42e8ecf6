"""Reads the network addresses of containers. The argument `facts` is one container's `docker inspect` output."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address

from crosswind.clusters.facts import Facts
from crosswind.clusters.netns.ends import End


def end_of(facts: Facts) -> End:
    """Return a running container's network namespace, addresses and published ports. A restart may change them."""
    published = {
        (port.partition("/")[2], int(binding["HostPort"]), ":" in binding["HostIp"])
        for port, bindings in (facts["NetworkSettings"]["Ports"] or {}).items()
        for binding in bindings or ()
        if not ip_address(binding["HostIp"] or "0.0.0.0").is_loopback  # no container reaches such a port
    }
    return End(f"/proc/{facts['State']['Pid']}/ns/net", addresses_of([facts]), sorted(published), facts["Id"])


def machine_of(containers: Iterable[Facts]) -> End:
    """Return this machine as a link endpoint, with the gateway addresses of the containers' networks.

    The endpoint has no namespace, so faults never change this machine's network.
    """
    return End("", _in_networks(containers, "Gateway", "IPv6Gateway"))


def addresses_of(containers: Iterable[Facts]) -> list[str]:
    return _in_networks(containers, "IPAddress", "GlobalIPv6Address")


def _in_networks(containers: Iterable[Facts], *keys: str) -> list[str]:
    networks = [
        each for facts in containers for each in (facts["NetworkSettings"]["Networks"] or {}).values()
    ]
    return sorted({network[key] for network in networks for key in keys if network.get(key)})
