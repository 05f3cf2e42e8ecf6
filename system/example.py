"""Describes a system to Crosswind, so that it can be tested under faults:

    pytest --system=example.py --workload=register --nemesis=partition,kill

This example runs as it is: the system is the small replicated store at the end of this file. Put yours in
its place.
"""

import json
import socket
import socketserver
import sys
import threading
import uuid
from pathlib import Path

import crosswind


class Store(crosswind.System):
    # Each node is a host of its own where this machine allows it (`crosswind doctor`), and else behind proxies.
    # With "hosts", a node may bind 0.0.0.0, dial others by node.name, use any port and run as a daemon.
    network = "auto"

    # Names for the ports of a node, and their numbers. Every node gets an IP address of its own.
    ports = {"store": 7000}

    # If your system has leaders, add these two, so that faults hit leaders and last long enough:
    # failover_s = 2.0  # from a leader's failure until the next leader works
    # def leads(self, node): return <whether this node leads, asked at node.address["store"]>

    def start(self, node, nodes):
        """Return the command that starts a node. Behind proxies, it must stay in the foreground.

        node.listen[port] is the address that the node binds, node.address[port] the one that other nodes
        dial (and that the node advertises). It is started in node.directory, which keeps its files when it
        is killed.
        """
        peers = [other.address["store"] for other in nodes if other is not node]
        return [sys.executable, Path(__file__).resolve(), node.listen["store"], *peers]

    def ready(self, node):
        """Return True once the node serves. Errors mean: not yet."""
        return self.Client(node, []).read("ready") is None

    class Client:
        """One connection to one node. Operations wait for their answer and never try again.

        An operation that returns has happened. Raise crosswind.Fail if it certainly did not happen. After an
        OSError or a timeout, nobody knows, and Crosswind takes both into account.

        Its methods decide which workloads there are: read and write (and cas and delete) for `register`, append
        and read_list for `append`.
        """

        def __init__(self, node, nodes):
            address = node.address["store"]
            self.socket = socket.create_connection((address.host, address.port), timeout=2)
            self.file = self.socket.makefile("rwb")

        def read(self, key):
            return ask(self.file, ["read", key])

        def write(self, key, value):
            ask(self.file, ["write", key, value])

        def close(self):
            self.socket.close()


def ask(file, request):
    """Send a request as a line of JSON and return the answer."""
    file.write(json.dumps(request).encode() + b"\n")
    file.flush()
    line = file.readline()
    if not line:
        raise ConnectionError("the node closed the connection")
    return json.loads(line)


# From here on: the system under test. Every node keeps every value with its stamp. A write goes to a
# majority of the nodes, a read asks a majority for the newest value (Attiya, Bar-Noy and Dolev, 1995).
# A stamp is [version, a random id that breaks ties], and an entry is [stamp, value].

PEERS = sys.argv[2:]
MAJORITY = (len(PEERS) + 1) // 2 + 1
LOCK = threading.Lock()


class Connection(socketserver.StreamRequestHandler):
    def setup(self):
        super().setup()
        self.peers = {}

    def handle(self):
        try:
            for line in self.rfile:
                self.wfile.write(json.dumps(self.answer(*json.loads(line))).encode() + b"\n")
        except OSError as error:  # the connection ends without an answer: nobody knows whether it happened
            print(error, file=sys.stderr)

    def answer(self, what, key, value=None):
        """Answer a client's "read" or "write", or another node's "get" or "put" of this node's entry."""
        if what == "get":
            return get(key)
        if what == "put":
            return put(key, value)

        entries = self.ask_majority(["get", key])
        stamp, newest = max(entries, key=lambda entry: entry[0])
        if what == "write":
            version, _ = stamp
            stamp = [version + 1, uuid.uuid4().hex]
            newest = value
        # A read stores its value on a majority too, so that no later read returns an older one.
        self.ask_majority(["put", key, [stamp, newest]])
        return newest

    def ask_majority(self, request):
        """Return the answers of a majority of the nodes, with this node's first."""
        answers = [self.answer(*request)]
        for peer in list(PEERS):
            if len(answers) == MAJORITY:
                return answers
            try:
                if peer not in self.peers:
                    host, port = peer.split(":")
                    self.peers[peer] = socket.create_connection((host, port), timeout=1).makefile("rwb")
                answers.append(ask(self.peers[peer], request))
            except OSError:
                self.peers.pop(peer, None)
                PEERS.sort(key=lambda other: other == peer)  # the next request asks it last
        if len(answers) < MAJORITY:
            raise ConnectionError("no majority answers")
        return answers


def get(key):
    """Return this node's entry for a key."""
    try:
        return json.loads(Path(key).read_text())
    except (FileNotFoundError, ValueError):  # the next write replaces a damaged file
        return [[0, ""], None]


def put(key, value):
    """Store an entry, unless this node has one with a newer stamp."""
    with LOCK:
        if value[0] > get(key)[0]:
            Path(f"{key}.new").write_text(json.dumps(value))
            Path(f"{key}.new").replace(key)  # a node that is killed here has the old value or the new one
    return True


if __name__ == "__main__":
    host, port = sys.argv[1].split(":")
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer((host, int(port)), Connection).serve_forever()
