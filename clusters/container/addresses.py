"""Reads the network addresses of containers. The argument `facts` is one container's `docker inspect` output."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address

from crosswind.clusters.facts import Facts
from crosswind.clusters.netns.ends import End


def end_of(facts: Facts) -> End:
    """Return a running container's network namespace, addresses and published ports. A restart may change them."""
    published = set()
    for port, bindings in (facts["NetworkSettings"]["Ports"] or {}).items():
        _, _, protocol = port.partition("/")  # as in "5432/tcp"
        for binding in bindings or ():
            if ip_address(binding["HostIp"] or "0.0.0.0").is_loopback:
                continue  # No container reaches such a port.
            is_ipv6 = ":" in binding["HostIp"]
            published.add((protocol, int(binding["HostPort"]), is_ipv6))
    return End(f"/proc/{facts['State']['Pid']}/ns/net", addresses_of([facts]), sorted(published), facts["Id"])


def machine_of(containers: Iterable[Facts]) -> End:
    """Return this machine as a link endpoint, with the gateway addresses of the containers' networks.

    The endpoint has no namespace, so faults never change this machine's network.
    """
    return End("", _in_networks(containers, "Gateway", "IPv6Gateway"))


def addresses_of(containers: Iterable[Facts]) -> list[str]:
    return _in_networks(containers, "IPAddress", "GlobalIPv6Address")


def _in_networks(containers: Iterable[Facts], *keys: str) -> list[str]:
    addresses = set()
    for container in containers:
        for network in (container["NetworkSettings"]["Networks"] or {}).values():
            addresses |= {network[key] for key in keys if network.get(key)}
    return sorted(addresses)
