"""The ends of links: network namespaces and their addresses."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

# The end at which the harness and its clients run: CLIENT of nemesis/nemesis.py.
CLIENTS = "client"


@dataclass(frozen=True)
class End:
    """A node's place in the network, or the clients'.

    namespace: the path of its network namespace, as the shaper sees it; "": it has none of its own, so both
        directions of its links are shaped at the other end
    published: ports of the machine that lead to it, as (protocol, number, whether for IPv6)
    container: the id of its container. Then the namespace is /proc/PID/ns/net, and may vanish at any time
    """

    namespace: str
    addresses: Sequence[str]
    published: Sequence[tuple[str, int, bool]] = ()
    container: str = ""
