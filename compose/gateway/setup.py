"""Configures the kernel so that all traffic that leaves a cloud goes through a TUN device or is dropped.

Network interfaces are identified by their subnet, never by name, since container engines number them in any order.
The setup can be repeated in the same network namespace.

The setup fails closed. Its first step forbids all forwarding, except into and out of the TUN devices. The other
containers route through the address .1 of their cloud. The gateway claims these addresses only in the last step.
"""

from __future__ import annotations

import json
import socket
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from compose.gateway.commands import SetupError, run, succeeds
from compose.gateway.config import CLOUDS, Published, network
from compose.gateway.links import Pair
from compose.gateway.tun import open_tun

DEVICE = "cw"
# One routing table, and one rule at that priority, for each cloud's leg.
FIRST_TABLE = 101
# What a device keeps while this process is not scheduled.
QUEUE_PACKETS = 10_000
_PROC = Path("/proc/sys/net/ipv4")


@dataclass(frozen=True, slots=True)
class Leg:
    """The gateway's interface in one network."""

    name: str
    mtu_bytes: int
    mac: bytes


def device_name(pair: Pair) -> str:
    return f"{DEVICE}-{pair[0]}-{pair[1]}"


def find_legs(subnet: int, needed: Sequence[int]) -> dict[int, Leg]:
    """Return the gateway's network interface in each of the needed networks. Raises SetupError if one is missing.

    needed: the second octet of each network's address
    """
    interfaces = json.loads(run(["ip", "-j", "address", "show"]))
    legs: dict[int, Leg] = {}
    for octet in needed:
        net = network(octet, subnet)
        interface = next((candidate for candidate in interfaces if _is_in(candidate, net)), None)
        if interface is None:
            raise SetupError(f"no interface has an address in {net}; is the container in that network?")
        legs[octet] = Leg(
            interface["ifname"], interface["mtu"], bytes.fromhex(interface["address"].replace(":", ""))
        )
    return legs


def _is_in(interface: Mapping[str, list[Mapping[str, str]]], net: IPv4Network) -> bool:
    addresses = interface["addr_info"]
    return any(address["family"] == "inet" and IPv4Address(address["local"]) in net for address in addresses)


def forbid_forwarding(published: Sequence[Published], edge: Leg | None) -> None:
    """Install firewall rules that drop forwarded packets. Raises SetupError.

    The rules still allow packets to and from TUN devices, and packets for published ports on the interface `edge`.
    """
    run(["iptables-restore", "--noflush"], stdin=firewall(published, edge))
    if edge is None:
        return
    # Masquerade the connections to published ports, so that their replies come back through the gateway.
    # The engine's DNS has its own rules in POSTROUTING, so that chain must not be flushed like the others. To avoid a
    # duplicate, the rule is added (-A) only if a check (-C) does not find it.
    masquerade_rule = [
        "POSTROUTING",
        "!",
        "-o",
        "lo",
        "-m",
        "conntrack",
        "--ctstate",
        "DNAT",
        "-j",
        "MASQUERADE",
    ]
    if not succeeds(["iptables", "-t", "nat", "-C", *masquerade_rule]):
        run(["iptables", "-t", "nat", "-A", *masquerade_rule])


def firewall(published: Sequence[Published], edge: Leg | None) -> str:
    """Return the gateway's rules for iptables-restore.

    Published ports are open only on the interface `edge`. Traffic from a cloud to such a port would bypass the delay.
    """
    lines = ["*filter", ":FORWARD DROP [0:0]", "-F FORWARD"]
    # In iptables, a "+" at the end of a device's name is a wildcard.
    lines += [f"-A FORWARD {direction} {DEVICE}-+ -j ACCEPT" for direction in ("-i", "-o")]
    if edge is None:
        return "\n".join([*lines, "COMMIT", ""])
    lines += ["-A FORWARD -m conntrack --ctstate DNAT -j ACCEPT", "COMMIT", "*nat", "-F PREROUTING"]
    lines += [
        f"-A PREROUTING -i {edge.name} -p tcp --dport {mapping.port}"
        f" -j DNAT --to-destination {mapping.to}:{mapping.to_port}"
        for mapping in published
    ]
    return "\n".join([*lines, "COMMIT", ""])


def allow_routing(devices: Sequence[str]) -> None:
    """Enable IP forwarding, and disable reverse path filtering.

    That filter would drop the packets from a TUN device, since they first arrived on another interface.
    Raises SetupError if the kernel's settings are wrong and read-only.
    """
    _set_sysctl("ip_forward", "1", fatal_values=("0",))
    for device in ("all", *devices):
        _set_sysctl(f"conf/{device}/rp_filter", "0", fatal_values=("1",))


def _set_sysctl(name: str, value: str, fatal_values: Sequence[str]) -> None:
    """Set a kernel parameter. Raises SetupError if it is read-only and has one of the `fatal_values`."""
    path = _PROC / name
    current = path.read_text(encoding="ascii").strip()
    if current == value:
        return
    try:
        path.write_text(value, encoding="ascii")
    except OSError:
        if current in fatal_values:
            sysctl = "net.ipv4." + name.replace("/", ".")
            raise SetupError(
                f"{sysctl} is {current} and read-only here; start the container with {value}"
            ) from None


def open_devices(pairs: Sequence[Pair], mtu_bytes: int) -> dict[Pair, int]:
    """Create a TUN device for each pair of clouds; return their file descriptors. Raises SetupError."""
    try:
        tuns = {pair: open_tun(device_name(pair)) for pair in pairs}
    except OSError as error:
        raise SetupError(
            f"/dev/net/tun: {error.strerror}; the gateway needs this device (on the host: modprobe tun) "
            "and the capability NET_ADMIN"
        ) from None
    for pair in pairs:
        settings = ["mtu", str(mtu_bytes), "txqueuelen", str(QUEUE_PACKETS)]
        run(["ip", "link", "set", "dev", device_name(pair), "up", *settings])
    return tuns


def route_into_devices(legs: Mapping[str, Leg], pairs: Sequence[Pair], subnet: int) -> None:
    """Route the packets between two clouds through the TUN device of that pair of clouds. Raises SetupError.

    Packets that come out of the device leave through the gateway's interface in the destination cloud.

    legs: {cloud: the gateway's network interface in that cloud}
    """
    for table, (cloud, leg) in enumerate(legs.items(), FIRST_TABLE):
        for pair in pairs:
            if cloud in pair:
                (other_cloud,) = set(pair) - {cloud}
                destination = str(network(CLOUDS[other_cloud], subnet))
                run(["ip", "route", "replace", destination, "dev", device_name(pair), "table", str(table)])

        # Packets from this cloud use its table. First remove all rules that an earlier setup has left.
        priority = str(table)
        while succeeds(["ip", "rule", "del", "priority", priority]):
            pass
        run(["ip", "rule", "add", "iif", leg.name, "lookup", str(table), "priority", priority])


def take_addresses(legs: Mapping[str, Leg], subnet: int) -> None:
    """Assign the address .1 to the gateway's interface in each cloud, and announce it with ARP. Raises SetupError.

    The announcement is needed since other containers may still have the MAC address of an earlier gateway.
    """
    for cloud, leg in legs.items():
        address = network(CLOUDS[cloud], subnet)[1]
        run(["ip", "address", "replace", f"{address}/24", "dev", leg.name])
        _announce(leg, address)


def _announce(leg: Leg, address: IPv4Address) -> None:
    """Broadcast a gratuitous ARP request, which tells all neighbours the MAC address that now has `address`."""
    broadcast_mac = b"\xff" * 6
    unknown_mac = b"\0" * 6
    arp_ether_type = bytes.fromhex("0806")
    ethernet = broadcast_mac + leg.mac + arp_ether_type
    # The hardware is Ethernet, the protocol is IPv4, their addresses have 6 and 4 bytes, and this is a request.
    arp_header = bytes.fromhex("0001 0800 06 04 0001")
    request = arp_header + leg.mac + address.packed + unknown_mac + address.packed
    try:
        with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as raw:
            raw.bind((leg.name, 0))
            raw.send(ethernet + request)
    except OSError as error:
        raise SetupError(f"{address} cannot be announced on {leg.name}: {error.strerror}") from None
