"""The nftables rules that redirect a host's incoming connections to a relay. Neither client nor server can notice."""

from __future__ import annotations

import socket
from collections.abc import Collection, Mapping
from ipaddress import ip_address
from typing import Any

from pyroute2.netlink import NETLINK_NETFILTER, NLM_F_APPEND, NLM_F_CREATE
from pyroute2.netlink.nfnetlink import nftsocket as nft
from pyroute2.nftables.expressions import genex, verdict

from crosswind.clusters.netns.shaper import rules

TABLE = "crosswind-relays"
# {chain: (hook, priority)}: prerouting and postrouting, where addresses are usually translated
CHAINS = {"ports": (0, -100), "callers": (4, 100)}
# offsets in their headers
_SOURCE_ADDRESS = 12
_DESTINATION_PORT = 2
_DNS_PORT = 53
_CLOSED_PORT = 65_535
_OUTPUT = (3, -100)
EVERY_PORT = 0


def stand_in(caller: str) -> str:
    """Return the loopback source address that a relay uses when it connects on behalf of this caller."""
    return f"127.{caller.partition('.')[2]}"


def redirect(ports: Mapping[int, int], callers: Collection[str]) -> None:
    """Add the redirect rules to this thread's network namespace. Raises OSError.

    ports:   {server port or EVERY_PORT: relay port}. Connections are refused while the server is not listening
    callers: the IP addresses of the callers. The relay connects from a substitute address (`stand_in`). The rules
        translate that address back, so that the server sees the caller's address
    """
    changes = rules.change(nft.nft_table_msg, nft.NFT_MSG_NEWTABLE, 0, name=TABLE)
    for chain, (number, priority) in CHAINS.items():
        changes += _chain(chain, number, priority)
    for port, relay in ports.items():
        to_port = _to_port(port)
        changes += _rule(
            "ports",
            *to_port,
            genex("socket", {"key": 0, "dreg": 1}),  # matches only if there is one
            _value(relay.to_bytes(2)),
            genex("redir", {"reg_proto_min": 1}),
        )
        # A server that starts while the first packet is delayed would else take that connection past its relay.
        changes += _rule(
            "ports", *to_port, _value(_CLOSED_PORT.to_bytes(2)), genex("redir", {"reg_proto_min": 1})
        )
    for caller in callers:
        changes += _rule(
            "callers",
            *rules.field(rules.NETWORK_HEADER, _SOURCE_ADDRESS, socket.inet_aton(stand_in(caller))),
            _value(socket.inet_aton(caller)),
            genex("nat", {"type": 0, "family": socket.AF_INET, "reg_addr_min": 1}),
        )
    _commit(changes)


def enclose(allowed: Collection[tuple[str, int | None]]) -> None:
    """Refuse TCP and UDP that leave this thread's network namespace, but for DNS. Call `redirect` first.

    The calls are led to a closed port, because connection tracking would not report those that a filter rejects.
    allowed: the addresses that stay open, each with its port, or with None for all ports
    """
    matches = [rules.meta("OIF", rules.LOOPBACK), _to_port(_DNS_PORT)]
    for address, port in allowed:
        family, offset = (socket.AF_INET6, 24) if ":" in address else (socket.AF_INET, 16)
        to_host = rules.field(rules.NETWORK_HEADER, offset, ip_address(address).packed)
        matches.append(rules.meta("NFPROTO", bytes([family])) + to_host + _to_port(port))
    changes = _chain("exits", *_OUTPUT)
    changes += b"".join(_append("exits", *it, *verdict(rules.NF_ACCEPT)) for it in matches)
    for protocol in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
        closed = _value(_CLOSED_PORT.to_bytes(2)), genex("redir", {"reg_proto_min": 1})
        changes += _append("exits", *rules.meta("L4PROTO", bytes([protocol])), *closed)
    _commit(changes)


def _to_port(port: int | None) -> rules.Expressions:
    return rules.field(rules.TRANSPORT_HEADER, _DESTINATION_PORT, port.to_bytes(2)) if port else []


def _chain(name: str, number: int, priority: int) -> bytes:
    hook = {"attrs": [("NFTA_HOOK_HOOKNUM", number), ("NFTA_HOOK_PRIORITY", priority)]}
    return rules.change(
        nft.nft_chain_msg, nft.NFT_MSG_NEWCHAIN, 0, table=TABLE, name=name, hook=hook, type="nat"
    )


def _commit(changes: bytes) -> None:
    with socket.socket(
        socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, NETLINK_NETFILTER
    ) as channel:
        rules.commit(channel, changes)


def _rule(chain: str, *expressions: Any) -> bytes:
    tcp = rules.meta("NFPROTO", bytes([socket.AF_INET])) + rules.meta("L4PROTO", bytes([socket.IPPROTO_TCP]))
    return _append(chain, *tcp, *expressions)


def _append(chain: str, *expressions: Any) -> bytes:
    how = NLM_F_CREATE | NLM_F_APPEND
    return rules.change(
        nft.nft_rule_msg, nft.NFT_MSG_NEWRULE, how, table=TABLE, chain=chain, expressions=list(expressions)
    )


def _value(data: bytes) -> Any:
    return genex("immediate", {"dreg": 1, "data": {"attrs": [("NFTA_DATA_VALUE", data)]}})
