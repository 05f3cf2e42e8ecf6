"""Small stores as users describe theirs. Each correct one is followed by its broken twins:

pytest --system=tests/systems/stores/described.py:Quorum --workload=register --nemesis=partition       # passes
pytest --system=tests/systems/stores/described.py:GoesOnAlone --workload=register --nemesis=partition  # fails
"""

import contextlib
import json
import socket
import sys
import zlib
from pathlib import Path

from crosswind.system.interface import Fail

SERVER = Path(__file__).with_name("server.py")


def pair(address):
    return address.host, address.port


def unix_name(node):
    return f"\0store-{node.listen['store']}"


def ask(node, *request, timeout_s=5):
    with contextlib.closing(Connection(node.listen["store"], timeout_s)) as connection:
        return connection.ask(*request)


class Closed(ConnectionError):
    """The stream has ended cleanly."""


class Connection:
    def __init__(self, address, timeout_s):
        self.socket = socket.create_connection(pair(address), timeout_s)
        self.answers = self.socket.makefile("rb")

    def ask(self, *request):
        self.socket.sendall(json.dumps(request).encode() + b"\n")
        if answer := self.answers.readline():
            return json.loads(answer)
        raise Closed("the node closed the connection")

    def close(self):
        self.answers.close()
        self.socket.close()


class Hopeless:
    """A store that never catches up, so that waiting long for it only slows the test."""

    catch_up_s = 1.0


class Quorum:
    """Three replicas, of which each operation needs two."""

    ports = {"store": 7200}
    writes = reads = 2
    bug = None
    syncs = udp = adopts = False
    forks = 0

    def data_address(self, node):
        """Return where other nodes send data. Heartbeats always use the links."""
        return pair(node.address["store"])

    def start(self, node, nodes):
        others = [other for other in nodes if other.name != node.name]
        settings = {
            name: getattr(self, name)
            for name in ("writes", "reads", "bug", "syncs", "udp", "adopts", "forks")
        } | {
            "name": node.name,
            "listen": pair(node.listen["store"]),
            "unix": unix_name(node),
            "links": {other.name: pair(other.address["store"]) for other in others},
            "data": [self.data_address(other) for other in others],
        }
        return [sys.executable, "-IS", SERVER, json.dumps(settings)]

    class Client(Connection):
        def __init__(self, node, nodes):
            super().__init__(node.address["store"], timeout_s=1.2)

        def read(self, key):
            return self.ask("read", zlib.crc32(key.encode()))

        def write(self, key, value):
            self.ask("write", zlib.crc32(key.encode()), value)

        def add(self, element):
            # A negative key begins with the byte 0xff: if a bit flips there, it is no element's key.
            self.ask("write", -element, 0)

        def members(self):
            return [-key for key in self.ask("keys")]

        def enqueue(self, element):
            self.ask("enqueue", element)

        def dequeue(self):
            return self.ask("dequeue")


class GoesOnAlone(Quorum):
    bug = "goes-on-alone"


class SilentPeersMeanFailed(Quorum):
    """A node tells its client that a write has failed if the replies of its peers are lost."""

    bug = "silent-peers-mean-failed"

    class Client(Quorum.Client):
        def add(self, element):
            if self.ask("write", -element, 0) == "failed":
                raise Fail("no peer has it")


class StuckAfterRestart(Hopeless, Quorum):
    bug = "stuck-after-restart"


class DialsListenAddress(GoesOnAlone):
    def data_address(self, node):
        return pair(node.listen["store"])


class DialsUnixSocket(GoesOnAlone):
    def data_address(self, node):
        return "unix", unix_name(node)


class SendsUdp(GoesOnAlone):
    udp = True

    def data_address(self, node):
        return "udp", *pair(node.listen["store"])


class IdleUdp(Quorum):
    udp = True
    harmless = ("udp:7200",)


class IdleUdpGoesOnAlone(GoesOnAlone):
    udp = True


class Daemon(Quorum):
    """Each server has forked twice, and so has lost its parent."""

    forks = 2


class DaemonGoesOnAlone(Daemon):
    bug = "goes-on-alone"


class DaemonWithoutLog(Hopeless, Daemon):
    bug = "no-log"


class DaemonByWallClock(Daemon):
    bug = "wall-clock"


class Led(Quorum):
    """The first node that hears another one leads."""

    failover_s = 0.6

    def leads(self, node):
        return ask(node, "leads")


class LedGoesOnAlone(Led):
    bug = "goes-on-alone"


class LedWithoutLog(Hopeless, Led):
    bug = "no-log"


class Adopts(Led):
    """A node that starts last takes over what the majority has, as a follower does."""

    adopts = True


class DropsDamagedEnd(Hopeless, Adopts):
    """Takes damage for a write that a crash has torn, and serves what is before it."""

    bug = "drops-damaged-end"


class Shards(Quorum):
    """An element is only at the node that took it, and a read asks all three."""

    writes = 1
    reads = 3
    syncs = True

    def members(self, node):
        return ask(node, "members")

    def remove(self, node, other):
        with contextlib.suppress(ConnectionError):  # it has left already
            ask(node, "leave")

    def add(self, node, other):
        """Do nothing: a node joins by answering."""


class TruncatesAtExit(Hopeless, Shards):
    bug = "truncates-at-exit"


class IgnoresDiskErrors(Hopeless, Shards):
    bug = "ignores-disk-errors"


class NoChecksum(Shards):
    bug = "no-checksum"


class NoHandover(Hopeless, Shards):
    bug = "no-handover"


class Gossip(Quorum):
    """Each node answers alone, and copies the elements of the others."""

    writes = reads = 1


class NeverReconnects(Hopeless, Gossip):
    bug = "never-reconnects"


class StaleReads(Gossip):
    """Its nodes copy the registers of the others only now and then, and its class says so."""

    stale_reads = True


class StaleReadsWithoutLog(Hopeless, StaleReads):
    bug = "no-log"


class Setsid(Quorum):
    """One node, whose server is a child with a session of its own."""

    writes = reads = forks = 1
    syncs = True


class SetsidWithoutSync(Hopeless, Setsid):
    syncs = False


class SetsidTimeoutMeansFailed(Setsid):
    class Client(Quorum.Client):
        def add(self, element):
            try:
                super().add(element)
            except TimeoutError:
                raise Fail("timed out") from None


class ResetMeansFailed(Setsid):
    bug = "answers-late"  # so that resets fall between a write and its reply, however quick the machine is
    failed = (ConnectionError,)


class EndOfStreamMeansFailed(Setsid):
    """Its client assumes that a node closes only idle connections. A reset leaves the outcome open, as it should."""

    failed = (Closed,)


class Retries(Setsid):
    """Its client sends an element once more, under the same key, if the connection breaks."""

    class Client(Quorum.Client):
        retry_key = 0

        def __init__(self, node, nodes):
            super().__init__(node, nodes)
            self.address = node.address["store"]

        def add(self, element):
            try:
                super().add(2 * element)
            except ConnectionError:
                self.close()
                Connection.__init__(self, self.address, timeout_s=1.2)
                super().add(2 * element + self.retry_key)

        def members(self):
            return [key // 2 for key in super().members()]


class RetriesUnderNewKey(Retries):
    class Client(Retries.Client):
        retry_key = 1


class WritesAside(Setsid):
    """Its client writes on connections of their own, and waits for each answer."""

    syncs = False

    class Client(Quorum.Client):
        def __init__(self, node, nodes):
            super().__init__(node, nodes)
            self.address = node.address["store"]

        def write(self, key, value):
            with contextlib.closing(Connection(self.address, timeout_s=1.2)) as aside:
                self.send(aside, "write", zlib.crc32(key.encode()), value)

        def send(self, connection, *request):
            connection.ask(*request)


class TrustsHeadStart(WritesAside):
    """Its client assumes that no later request overtakes a write that was sent 50 ms ago."""

    class Client(WritesAside.Client):
        def send(self, connection, *request):
            connection.socket.settimeout(0.05)
            with contextlib.suppress(TimeoutError):
                connection.ask(*request)


class Queue(Quorum):
    """One node, which delivers an element again if its consumer disconnects."""

    delivery = "at-least-once"

    def settled(self, nodes):
        return ask(nodes[0], "settled")


class NoRedelivery(Hopeless, Queue):
    bug = "no-redelivery"
