"""Finds the URL at which a caller can reach each node's HTTP server.

In containers a node has two URLs: http://cp-aws-1:8080 for other containers, and http://127.0.0.1:8081 for the user's
machine. The header Host of a request shows which of the two the caller uses.
"""

from __future__ import annotations

from urllib.parse import urlsplit

from crosswind.system.orchestrator.control_plane.config import Config
from crosswind.system.orchestrator.settings import split_address


def node_urls(config: Config, caller_host: str) -> dict[str, str]:
    """Return {node: URL} for a caller that has reached this node at `caller_host`, which is "host:port".

    A node is missing from the result if its URL is not known.
    """
    # A caller that has used the port of this node's public URL is on the user's machine.
    public_url = config.public_urls.get(config.node_id)
    if public_url is not None and _port(f"http://{caller_host}") == _port(public_url):
        return dict(config.public_urls)

    listen_host, port = split_address(config.http_addr)
    if listen_host not in ("0.0.0.0", "::"):
        return dict(config.public_urls)
    # This node listens on all addresses, so it has a host of its own, such as a container. Assume that each peer has
    # its own host too, and serves HTTP on the same port as this node.
    peer_hosts = {peer: address.rpartition(":")[0] for peer, address in config.peers.items()}
    peer_urls = {peer: f"http://{host}:{port}" for peer, host in peer_hosts.items()}
    return {config.node_id: f"http://{caller_host}", **peer_urls}


def is_page_of_a_node(origin: str, urls: dict[str, str]) -> bool:
    """Return whether the header Origin of a request names a page that one of the nodes has served."""
    return origin.replace("//localhost:", "//127.0.0.1:") in urls.values()


def _port(url: str) -> int | None:
    try:
        return urlsplit(url).port
    except ValueError:  # The header Host may hold anything.
        return None
