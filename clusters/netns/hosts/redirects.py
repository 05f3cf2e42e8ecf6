"""The nftables rules that redirect a host's incoming connections to a relay. Neither client nor server can notice."""

from __future__ import annotations

import socket
import struct
from collections.abc import Collection, Mapping
from ipaddress import ip_address
from itertools import product
from typing import Any

from pyroute2.netlink import NETLINK_NETFILTER, NLM_F_APPEND, NLM_F_CREATE
from pyroute2.netlink.nfnetlink import nftsocket as nft
from pyroute2.nftables.expressions import genex, verdict

from crosswind.clusters.netns.shaper import rules

TABLE = "crosswind-relays"
# {chain: (hook, priority)}: prerouting and postrouting, where addresses are usually translated
CHAINS = {"ports": (0, -100), "callers": (4, 100)}
# The offsets of fields in the headers of IPv4, IPv6, and TCP or UDP.
_SOURCE_ADDRESS = 12
_DESTINATION_ADDRESS = 16
_IPV6_DESTINATION_ADDRESS = 24
_DESTINATION_PORT = 2
_DNS_PORT = 53
_CLOSED_PORT = 65_535
# The (hook, priority) of the chain for outgoing packets.
_OUTPUT = (3, -100)
EVERY_PORT = 0
# From linux/netfilter_ipv4.h.
_SO_ORIGINAL_DST = 80
# family, port, address, padding
_SOCKADDR_IN = struct.Struct("!2xH4s8x")


def original_destination(caller: socket.socket) -> tuple[str, int]:
    """Return the address that the caller of a redirected connection has dialled. Raises OSError."""
    port, host = _SOCKADDR_IN.unpack(caller.getsockopt(socket.SOL_IP, _SO_ORIGINAL_DST, _SOCKADDR_IN.size))
    return socket.inet_ntoa(host), port


def stand_in(caller: str) -> str:
    """Return the loopback source address that a relay uses when it connects on behalf of this caller."""
    return f"127.{caller.partition('.')[2]}"


def redirect(ports: Mapping[int, int], callers: Collection[str], *, only_callers: bool = False) -> None:
    """Add the redirect rules to this thread's network namespace. Raises OSError.

    ports:   {server port or EVERY_PORT: relay port}. Connections are refused while the server is not listening
    callers: the IP addresses of the callers. The relay connects from a substitute address (`stand_in`). The rules
        translate that address back, so that the server sees the caller's address
    only_callers: whether connections from other addresses go straight to the server
    """
    changes = rules.change(nft.nft_table_msg, nft.NFT_MSG_NEWTABLE, 0, name=TABLE)
    for chain, (hook_number, priority) in CHAINS.items():
        changes += _chain(chain, hook_number, priority)
    sources = [_from_address(caller) for caller in callers] if only_callers else [[]]
    for source, (port, relay_port) in product(sources, ports.items()):
        to_port = source + _to_port(port)
        is_listening = genex("socket", {"key": 0, "dreg": 1})  # This matches only if the packet has a socket.
        changes += _append_for_ipv4_tcp("ports", *to_port, is_listening, *_redirect_to(relay_port))
        # If the server is not listening, the connection goes to a closed port, and is refused. Without this rule, a
        # server that starts while the first packet is delayed would get that connection directly, without its relay.
        changes += _append_for_ipv4_tcp("ports", *to_port, *_redirect_to(_CLOSED_PORT))
    for caller in callers:
        changes += _append_for_ipv4_tcp(
            "callers",
            *_from_address(stand_in(caller)),
            _load_value(socket.inet_aton(caller)),
            # Type 0 translates the source address, to the value that was just loaded into register 1.
            genex("nat", {"type": 0, "family": socket.AF_INET, "reg_addr_min": 1}),
        )
    _commit(changes)


def enclose(allowed: Collection[tuple[str, int | None]]) -> None:
    """Refuse TCP and UDP that leave this thread's network namespace, except for DNS.

    The packets are led to a closed port, because connection tracking would not report those that a filter rejects.
    Call `redirect` first, because it creates the table for these rules.

    allowed: the addresses that stay open, each with its port, or with None for all ports
    """
    # Packets over the loopback interface and DNS queries always pass.
    exemptions = [rules.meta("OIF", rules.LOOPBACK), _to_port(_DNS_PORT)]
    for address, port in allowed:
        is_ipv6 = ":" in address
        family = socket.AF_INET6 if is_ipv6 else socket.AF_INET
        offset = _IPV6_DESTINATION_ADDRESS if is_ipv6 else _DESTINATION_ADDRESS
        to_host = rules.field(rules.NETWORK_HEADER, offset, ip_address(address).packed)
        exemptions.append(rules.meta("NFPROTO", bytes([family])) + to_host + _to_port(port))

    changes = _chain("exits", *_OUTPUT)
    for exemption in exemptions:
        changes += _append("exits", *exemption, *verdict(rules.NF_ACCEPT))
    for protocol in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
        changes += _append("exits", *rules.meta("L4PROTO", bytes([protocol])), *_redirect_to(_CLOSED_PORT))
    _commit(changes)


def _redirect_to(port: int) -> rules.Expressions:
    """Return the expressions that redirect a packet to a local port."""
    return [_load_value(port.to_bytes(2)), genex("redir", {"reg_proto_min": 1})]


def _from_address(address: str) -> rules.Expressions:
    return rules.field(rules.NETWORK_HEADER, _SOURCE_ADDRESS, socket.inet_aton(address))


def _to_port(port: int | None) -> rules.Expressions:
    return rules.field(rules.TRANSPORT_HEADER, _DESTINATION_PORT, port.to_bytes(2)) if port else []


def _chain(name: str, hook_number: int, priority: int) -> bytes:
    hook = {"attrs": [("NFTA_HOOK_HOOKNUM", hook_number), ("NFTA_HOOK_PRIORITY", priority)]}
    return rules.change(
        nft.nft_chain_msg, nft.NFT_MSG_NEWCHAIN, 0, table=TABLE, name=name, hook=hook, type="nat"
    )


def _commit(changes: bytes) -> None:
    with socket.socket(
        socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER
    ) as channel:
        rules.commit(channel, changes)


def _append_for_ipv4_tcp(chain: str, *expressions: Any) -> bytes:
    tcp = rules.meta("NFPROTO", bytes([socket.AF_INET])) + rules.meta("L4PROTO", bytes([socket.IPPROTO_TCP]))
    return _append(chain, *tcp, *expressions)


def _append(chain: str, *expressions: Any) -> bytes:
    flags = NLM_F_CREATE | NLM_F_APPEND
    return rules.change(
        nft.nft_rule_msg, nft.NFT_MSG_NEWRULE, flags, table=TABLE, chain=chain, expressions=list(expressions)
    )


def _load_value(data: bytes) -> Any:
    """Return the expression that loads a value into register 1, from which the next expression reads it."""
    return genex("immediate", {"dreg": 1, "data": {"attrs": [("NFTA_DATA_VALUE", data)]}})
