"""Lets the kernel add the base latency, if the kernel has netem.

Packets then wait in the queue in front of each TUN device, and this process adds only the delays requested at run time.
"""

from __future__ import annotations

from collections.abc import Mapping

from compose.gateway.commands import SetupError, run

# More packets than can be in flight between two clouds: netem drops beyond its limit, uncounted.
LIMIT_PACKETS = 100_000


def choose(backend: str, one_way_ns: Mapping[str, int]) -> str:
    """Choose the backend for the base latency, and return its name: "netem" or "tun". If it is "netem", set it up.

    Raises SetupError if "netem" is wanted and the kernel lacks it.

    backend:    the requested backend: "netem", "tun" or "auto"
    one_way_ns: {device: its delay}
    """
    if backend == "tun":
        return "tun"
    try:
        for device, delay_ns in one_way_ns.items():
            run(command(device, delay_ns))
    except SetupError:
        # The kernel lacks netem. With "auto", the gateway's own process adds the latency instead.
        if backend == "netem":
            raise
        return "tun"
    return "netem"


def command(device: str, one_way_ns: int) -> list[str]:
    netem = ["netem", "delay", f"{one_way_ns // 1000}us", "limit", str(LIMIT_PACKETS)]
    return ["tc", "qdisc", "replace", "dev", device, "root", *netem]
