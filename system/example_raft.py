"""Tells Crosswind how to run your Raft store. Adapt the lines below each EDIT."""

from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path

import crosswind

# EDIT: your server's program.
PROGRAM = Path(__file__).parent / "your-server"


class Store(crosswind.System):
    requires = {str(PROGRAM): "build your server, and set PROGRAM in example_raft.py"}

    # EDIT: for your own messages over gRPC, write Raft("raft.proto"). JSON over HTTP or TCP, Go's net/rpc,
    # etcd-io/raft, raft-rs and hashicorp/raft need no argument. Turn TLS off between the nodes.
    raft = crosswind.Raft()

    # EDIT: the ports of one node. If clients and peers use the same port, name only that one.
    ports = {"client": 8000, "raft": 8001}

    # EDIT: the seconds from a leader's death until another node leads, about twice the longest election timeout.
    failover_s = 1

    # EDIT: True if followers answer reads from their own data by design. Lost writes still fail.
    stale_reads = False

    def start(self, node, nodes):
        """Return the command of one node. It runs in `node.directory`, and must keep its data there."""
        # A node must bind exactly its `listen`, and call the others at their `address`, where faults can reach the
        # traffic. Both are "ip:port". If your server binds 0.0.0.0, or advertises the address that it binds, add
        # `network = "hosts"` to this class.
        peers = [other.address["raft"] for other in nodes if other.name != node.name]
        # EDIT: your server's arguments. The names are node-1, node-2, and so on.
        # For variables or a configuration file, return crosswind.Start(command, env={…}, files={name: text}).
        return [PROGRAM, node.name, node.listen["client"], node.listen["raft"], *peers]

    class Client:
        """A connection to one node. It must not repeat a write, since that could take effect twice."""

        def __init__(self, node, nodes):
            address = node.address["client"]
            self.connection = HTTPConnection(address.host, address.port, timeout=2)

        # EDIT: your store's requests. A read of a missing key returns None.
        def read(self, key):
            return self._request("GET", f"/{key}") or None

        def write(self, key, value):
            self._request("PUT", f"/{key}?value={value}")

        def close(self):
            self.connection.close()

        def _request(self, method, path, body=None):
            self.connection.request(method, path, body)
            response = self.connection.getresponse()
            text = response.read().decode()
            # EDIT: how a follower refuses a request. Raise Fail only if the request can never take effect.
            if response.status == HTTPStatus.MISDIRECTED_REQUEST:
                raise crosswind.Fail("not the leader")
            if method == "GET" and response.status == HTTPStatus.NOT_FOUND:
                return None
            if response.status not in (HTTPStatus.OK, HTTPStatus.CREATED, HTTPStatus.NO_CONTENT):
                # After an OSError, such as this one, the checkers allow that the request took effect or did not.
                raise ConnectionError(f"{response.status} {text.strip()}")
            return text
