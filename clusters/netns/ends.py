"""The endpoints of network links: network namespaces and their addresses."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

# The end at which the harness and its clients run: CLIENT of nemesis/nemesis.py.
CLIENTS = "client"


@dataclass(frozen=True)
class End:
    """An endpoint of network links: a node, or the clients.

    namespace: the path of its network namespace, as the shaper sees it. If "", the endpoint has no namespace, and
        both directions of its links are shaped at the other endpoint
    published: the machine's ports that are forwarded to the endpoint, as (protocol, port number, is IPv6)
    container: the id of its container, if any. The namespace is then /proc/PID/ns/net, and may vanish at any time
    """

    namespace: str
    addresses: Sequence[str]
    published: Sequence[tuple[str, int, bool]] = ()
    container: str = ""
