"""The nftables rules in one network namespace, which send the packets of selected links to queues."""

from __future__ import annotations

import socket
import struct
from collections.abc import Collection, Mapping, Sequence
from functools import cache
from ipaddress import ip_address
from typing import Any, NamedTuple

from pyroute2.netlink import NETLINK_NETFILTER, NLM_F_APPEND, NLM_F_CREATE, NLM_F_EXCL
from pyroute2.netlink.nfnetlink import NFNL_SUBSYS_NFTABLES, nfgen_msg
from pyroute2.netlink.nfnetlink import nftsocket as nft
from pyroute2.nftables.expressions import genex, verdict

from crosswind.clusters.netns.ends import End
from crosswind.clusters.netns.shaper.namespace import Namespace
from crosswind.clusters.netns.shaper.netlink import encode, request

TABLE = "crosswind"
# A packet that leaves its queue with this mark is refused.
REFUSED_MARK = 0x63770000
HOOKS = {"input": 1, "output": 3}
PRIORITY = -150  # before address translation and filters
PROTOCOLS = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP, "sctp": 132}
# From linux/netfilter/nf_tables.h and its neighbours.
NFPROTO_INET = 1
NF_ACCEPT = 1
TABLE_OWNER = 2
BATCH_BEGIN = 16
BATCH_END = 17
NETWORK_HEADER = 1
TRANSPORT_HEADER = 2
REJECT_RESET = 1
REJECT_ICMP = 2
PORT_UNREACHABLE = 1
LOOPBACK = struct.pack("I", 1)
# The offsets of the source in the headers of IPv4, IPv6 and the transport protocols. The destination follows it.
_IPV4_SOURCE_OFFSET = 12
_IPV6_SOURCE_OFFSET = 8
_SOURCE_PORT_OFFSET = 0

Expressions = list[Any]


class Rule(NamedTuple):
    """A rule that sends the packets of one peer to a queue.

    peer:  the address, or the published port, at the other end
    queue: the queue's number; None lets the packets pass
    """

    chain: str
    peer: str | tuple[str, int, bool]
    queue: int | None


class Spared(NamedTuple):
    """A rule that exempts TCP packets from faults if they have this source port and this destination port."""

    source: int
    destination: int


def rules_for(
    incoming: Mapping[int, End], outgoing: Mapping[int, End], containers: Collection[str]
) -> list[Rule]:
    """Return the nftables rules for one network namespace.

    A packet that is sent to a published port arrives with the machine's address as its source. So its link can be
    identified only at the sender.

    incoming, outgoing: {queue number: the other end of the queue's link}
    containers: the addresses of all containers. Their own ports may have the same numbers as published ports
    """
    links = [("input", queue, end) for queue, end in incoming.items()]
    links += [("output", queue, end) for queue, end in outgoing.items()]

    # The first rule that matches decides, so the order of these four groups matters.
    # 1. Packets from peers that have a namespace are recognised by their address.
    rules = []
    for queue, end in incoming.items():
        if end.namespace:
            rules += [Rule("input", address, queue) for address in end.addresses]

    # 2. Other packets of containers pass, so that the next group cannot match them by their port.
    if any(end.published for _, _, end in links):
        for address in sorted(containers):
            rules += [Rule(chain, address, None) for chain in HOOKS]

    # 3. Packets to and from published ports.
    for chain, queue, end in links:
        rules += [Rule(chain, (protocol, port, ipv6), queue) for protocol, port, ipv6 in end.published]

    # 4. Packets to and from peers without a namespace, whose links are shaped here in both directions.
    for chain, queue, end in links:
        if not end.namespace:
            rules += [Rule(chain, address, queue) for address in end.addresses]
    return rules


class Table:
    """An nftables table that the kernel removes when our socket closes.

    No other process can change the table. The methods raise OSError.
    """

    def __init__(self, namespace: Namespace) -> None:
        self._channel = namespace.raw_socket(socket.AF_NETLINK, NETLINK_NETFILTER)
        self._channel.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2**22)
        commit(self._channel, _create_table())
        # Kernels have the native nft_queue, or iptables' NFQUEUE, or both. A test rule shows which of them works.
        test_rule = Rule("input", "0.0.0.0", 0)
        self._native = True
        try:
            commit(self._channel, _encode_rule(test_rule, self._native) + _remove_link_rules())
        except FileNotFoundError:
            self._native = False
            commit(self._channel, _encode_rule(test_rule, self._native) + _remove_link_rules())
        self._rules: Sequence[Rule] = []

    def replace(self, rules: Sequence[Rule], spared: Collection[Spared] = ()) -> None:
        """Replace all rules in one step."""
        if rules != self._rules:
            encoded = [*map(_encode_exemption, spared), *(_encode_rule(rule, self._native) for rule in rules)]
            commit(self._channel, _remove_link_rules() + b"".join(encoded))
            self._rules = rules

    def close(self) -> None:
        self._channel.close()


def commit(channel: socket.socket, changes: bytes) -> None:
    """Make all changes, or none. Raises OSError."""
    begin = encode(nfgen_msg(), BATCH_BEGIN, res_id=NFNL_SUBSYS_NFTABLES)
    end = encode(nfgen_msg(), BATCH_END, res_id=NFNL_SUBSYS_NFTABLES)
    request(channel, begin + changes + end)


@cache
def _create_table() -> bytes:
    """Return the netlink messages that create the table and its chains.

    Each hook gets two chains. The first sends packets to the queues. The second, "refuse-…", rejects those that come
    back with REFUSED_MARK. It must be a separate chain, because a packet that leaves a queue skips the rest of its own.
    """
    messages = change(nft.nft_table_msg, nft.NFT_MSG_NEWTABLE, NLM_F_EXCL, name=TABLE, flags=TABLE_OWNER)
    marked = meta("MARK", struct.pack("I", REFUSED_MARK))
    reset = [*meta("L4PROTO", bytes([socket.IPPROTO_TCP])), genex("reject", {"type": REJECT_RESET})]
    unreachable = [genex("reject", {"type": REJECT_ICMP, "icmp_code": PORT_UNREACHABLE})]
    for chain, hook_number in HOOKS.items():
        for name, priority in ((chain, PRIORITY), (f"refuse-{chain}", PRIORITY + 1)):
            hook = {"attrs": [("NFTA_HOOK_HOOKNUM", hook_number), ("NFTA_HOOK_PRIORITY", priority)]}
            messages += change(
                nft.nft_chain_msg, nft.NFT_MSG_NEWCHAIN, 0, table=TABLE, name=name, hook=hook, type="filter"
            )
        # A marked TCP packet is answered with a reset, and any other marked packet with "port unreachable".
        messages += _append(f"refuse-{chain}", marked + reset)
        messages += _append(f"refuse-{chain}", marked + unreachable)
    return messages


@cache
def _remove_link_rules() -> bytes:
    """Return the netlink messages that remove the rules of all links.

    A rule that accepts loopback traffic always remains, because duplicated packets arrive over loopback.
    """
    return b"".join(
        change(nft.nft_rule_msg, nft.NFT_MSG_DELRULE, 0, table=TABLE, chain=chain)
        + _append(chain, meta(device, LOOPBACK) + verdict(NF_ACCEPT))
        for chain, device in (("input", "IIF"), ("output", "OIF"))
    )


@cache
def _encode_exemption(ports: Spared) -> bytes:
    match = meta("L4PROTO", bytes([socket.IPPROTO_TCP]))
    match += field(TRANSPORT_HEADER, _SOURCE_PORT_OFFSET, struct.pack("!HH", ports.source, ports.destination))
    return b"".join(_append(chain, match + verdict(NF_ACCEPT)) for chain in HOOKS)


@cache
def _encode_rule(rule: Rule, native: bool) -> bytes:
    """Return the netlink message that appends a rule. `native` says whether the kernel has nft_queue."""
    # The peer is the source of an incoming packet, and the destination of an outgoing one.
    if isinstance(rule.peer, str):
        ipv6 = ":" in rule.peer
        match = []
        header = NETWORK_HEADER
        offset = _IPV6_SOURCE_OFFSET if ipv6 else _IPV4_SOURCE_OFFSET
        value = ip_address(rule.peer).packed
    else:
        protocol, port, ipv6 = rule.peer
        match = meta("L4PROTO", bytes([PROTOCOLS[protocol]]))
        header = TRANSPORT_HEADER
        offset = _SOURCE_PORT_OFFSET
        value = struct.pack("!H", port)
    if rule.chain == "output":
        offset += len(value)  # In each of these headers, the destination directly follows the source.
    match += field(header, offset, value)

    if rule.queue is None:
        action = verdict(NF_ACCEPT)
    elif native:
        action = [genex("queue", {"num": rule.queue})]
    else:
        target_info = struct.pack("HH4x", rule.queue, 1)  # the first queue, and the number of queues
        action = [genex("target", {"name": "NFQUEUE", "rev": 1, "info": target_info})]
    family = meta("NFPROTO", bytes([socket.AF_INET6 if ipv6 else socket.AF_INET]))
    return _append(rule.chain, family + match + action)


def change(of: Any, kind: int, how: int, **values: Any) -> bytes:
    """Encode one nftables message. `of` is its class in pyroute2, `kind` its type, and `how` its netlink flags."""
    attributes = [(of.name2nla(name), value) for name, value in values.items()]
    return encode(of(), NFNL_SUBSYS_NFTABLES << 8 | kind, how, nfgen_family=NFPROTO_INET, attrs=attributes)


def _append(chain: str, expressions: Expressions) -> bytes:
    flags = NLM_F_CREATE | NLM_F_APPEND
    return change(
        nft.nft_rule_msg, nft.NFT_MSG_NEWRULE, flags, table=TABLE, chain=chain, expressions=expressions
    )


def meta(key: str, value: bytes) -> Expressions:
    """Return the expressions that match packets whose metadata, such as their protocol, has this value."""
    return [genex("meta", {"dreg": 1, "key": nft.Meta[f"NFT_META_{key}"]}), _equals(value)]


def field(header: int, offset: int, value: bytes) -> Expressions:
    """Return the expressions that match packets with these bytes at this offset of a header."""
    return [
        genex("payload", {"dreg": 1, "base": header, "offset": offset, "len": len(value)}),
        _equals(value),
    ]


def _equals(value: bytes) -> Any:
    return genex(
        "cmp", {"sreg": 1, "op": nft.Cmp.NFT_CMP_EQ, "data": {"attrs": [("NFTA_DATA_VALUE", value)]}}
    )
