"""Sets a control-plane node's routes: traffic to other clouds goes through the gateway or is dropped.

The node has a leg (a network interface) in each cloud. Through its legs in other clouds it could reach its peers
directly, without the latency between clouds. So those legs may exchange packets only with the gateway.

Run `python -m compose.node.routes` as root to set the routes again after `docker network disconnect` and `connect`.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable

from compose.node.hosts import name_homes
from compose.node.legs import CommandError, Leg, find_legs, flush_routes, run

CHAINS = {"INPUT": "CROSSWIND-LEGS-IN", "OUTPUT": "CROSSWIND-LEGS-OUT"}


def keep_to_the_gateway(home_cloud: str) -> None:
    """Set the routes and rules. Idempotent. Raises CommandError."""
    legs = find_legs()
    home = legs.pop(home_cloud, None)
    run("iptables-restore", "--noflush", stdin=firewall(home, legs.values()))
    for chain, our_chain in CHAINS.items():
        _ensure_jump(chain, our_chain)
    for leg in legs.values():
        flush_routes({"dev": leg.device})
        run("ip", "route", "replace", leg.gateway, "dev", leg.device, "src", leg.address, "scope", "link")
    if home is not None:
        # One default route leads to all other clouds. If each cloud had a route of its own, Docker would refuse to
        # connect the container to that cloud's network again, with the error "conflicts with existing route".
        run("ip", "route", "replace", "default", "via", home.gateway, "dev", home.device, "src", home.address)


def firewall(home: Leg | None, foreign: Iterable[Leg]) -> str:
    """Return a node's rules for iptables-restore.

    The rules allow traffic on loopback and on the interface in the node's own cloud (`home`). An interface in another
    cloud (`foreign`) may exchange packets only with its gateway. All other packets are dropped, also on interfaces that
    are connected later. Nothing is forwarded.
    """
    incoming, outgoing = CHAINS.values()
    open_devices = ["lo"]
    if home:
        open_devices.append(home.device)

    # In our two chains, RETURN lets a packet go on, and the last rule drops all other packets.
    lines = ["*filter", ":FORWARD DROP [0:0]"]
    for chain, device_flag, peer_flag in ((incoming, "-i", "-s"), (outgoing, "-o", "-d")):
        lines.append(f":{chain} - [0:0]")
        for device in open_devices:
            lines.append(f"-A {chain} {device_flag} {device} -j RETURN")
        for leg in foreign:
            lines.append(f"-A {chain} {device_flag} {leg.device} {peer_flag} {leg.gateway} -j RETURN")
        lines.append(f"-A {chain} -j DROP")
    return "\n".join([*lines, "COMMIT", ""])


def _ensure_jump(chain: str, jump_to: str) -> None:
    rules = run("iptables", "-S", chain)
    if f"-j {jump_to}" not in rules:
        run("iptables", "-I", chain, "-j", jump_to)


if __name__ == "__main__":
    try:
        keep_to_the_gateway(os.environ["CLOUD"])
        name_homes()
    except CommandError as error:
        sys.exit(f"routes: {error}")
