"""Tells whether a service has started: its port accepts, or a URL answers."""

from __future__ import annotations

import socket

from crosswind.applications.appfile.file import ReadyUrl
from crosswind.applications.appfile.replay import Request
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import process_tree
from crosswind.system.interface import Node

# The first request may load the whole application.
_TIMEOUT_S = 30.0


def status_at(url: ReadyUrl, node: Node) -> int:
    """Request a service's `ready` URL, and return the status. Raises BROKEN."""
    headers = [("Host", f"{node.host}:{url.port}"), ("Connection", "close")]
    with (
        socket.create_connection((node.host, url.port), _TIMEOUT_S) as connection,
        Request(node.role, "GET", url.target, headers, b"").send(connection) as response,
    ):
        return response.status


def listens(node: Node, port: int) -> bool:
    """Tell whether a service listens on a port.

    Raises ClusterError at once if it listens only on an address that no proxy can reach.
    """
    from crosswind.clusters.proxies.socket_watch import bypasses, owners, sockets  # only for Linux

    listeners = sockets.tcp(sockets.LISTENING, local_port=port)
    # `local` is (host, port).
    if any(listener.local[0] == node.host for listener in listeners):
        return True
    # A listener on all addresses may be the same service of another cluster. So from here on, only the sockets of
    # this node's processes count.
    root_pids = [node.pid] if node.pid and listeners else []
    node_by_pid = dict.fromkeys(process_tree.family(root_pids), node.name)
    own_inodes = owners.Owners(lambda: node_by_pid).find([listener.inode for listener in listeners])
    hosts = {listener.local[0] for listener in listeners if listener.inode in own_inodes}
    if hosts and hosts.isdisjoint(bypasses.WILDCARDS):
        raise ClusterError(
            f"roles.{node.role}.run: the service listens only on {min(hosts)}:{port},"
            " where Crosswind cannot put a proxy in front of it; make it listen on $HOST:$PORT,"
            " as with --host $HOST --port $PORT"
        )
    return bool(hosts)
