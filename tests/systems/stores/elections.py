"""Systems that run election_server.py. They have no `leads`."""

import socket
import sys
from pathlib import Path

import crosswind


class Base:
    ports = {"http": 8000}
    failover_s = 1.5
    raft = crosswind.Raft()

    class Client:
        """The servers keep no data, so the clients share theirs."""

        values = {}

        def __init__(self, node, nodes):
            self.address = (node.host, node.port)

        def read(self, key):
            socket.create_connection(self.address, 1).close()
            return self.values.get(key)

        def write(self, key, value):
            socket.create_connection(self.address, 1).close()
            self.values[key] = value


class Elections(Base):
    quorum = 2

    def start(self, node, nodes):
        peers = [other.address["http"] for other in nodes if other.name != node.name]
        server = Path(__file__).with_name("election_server.py")
        return [sys.executable, "-I", server, self.quorum, node.name, node.listen["http"], *peers]


class SelfElected(Elections):
    quorum = 1


class Unclear(Elections):
    raft = crosswind.Raft(fields={"success": None})


class Composed(Base):
    compose = "elections.yml"
    nodes = ("a", "b", "c")
