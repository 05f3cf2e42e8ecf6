"""A log with partitions, a consumer group and transactions, and bugs that can be switched on:

pytest --system=tests/systems/stores/broker.py --workload=log --nemesis=kill --nodes=1             # passes
pytest --system=tests/systems/stores/broker.py:Forgetful --workload=log --nemesis=kill --nodes=1   # fails
"""

import json
import socket
import socketserver
import sys
import uuid
from collections import Counter, defaultdict
from pathlib import Path
from threading import Lock

KEYS = range(4)
REFUSED = "refused"


class Broker:
    """The state of the one node. The first argument of each request is its connection."""

    def __init__(self, *bugs):
        self.bugs = bugs
        self.chances = Counter()
        self.logs = {key: [] for key in KEYS}  # of {"value", "state"}
        self.open = {}  # {connection: the records of its transaction}
        self.positions = defaultdict(dict)
        self.members = []
        self.committed = dict.fromkeys(KEYS, 0)
        # members that have polled; before a rebalance
        self.uncommitted = set()
        self.fenced = set()

    def breaks(self, bug, every=1):
        self.chances[bug] += 1
        return bug in self.bugs and self.chances[bug] % every == 0

    def send(self, who, key, value):
        offset = len(self.logs[key])
        for _ in range(1 + self.breaks("stores-twice", 5)):
            record = {"value": value, "state": "open" if who in self.open else "committed"}
            self.logs[key].append({"state": "gone"} if self.breaks("drops", 5) else record)
            self.open.get(who, []).append(record)
        return None if "no-offsets" in self.bugs else offset

    def assign(self, who, offsets):
        self.positions[who] = {int(key): offset for key, offset in offsets.items()}

    def subscribe(self, who):
        self.members.append(who)
        if self.breaks("joins-at-the-end"):
            self.committed = {key: len(log) for key, log in self.logs.items()}
        self.rebalance()

    def rebalance(self):
        self.fenced |= self.uncommitted
        for at, member in enumerate(self.members):
            self.positions[member] = {key: self.committed[key] for key in KEYS[at :: len(self.members)]}

    def poll(self, who):
        found = []
        positions = self.positions[who]
        visible = {"committed", *(state for state in ("aborted", "open") if f"shows-{state}" in self.bugs)}
        for key, position in positions.items():
            for offset, record in enumerate(self.logs[key][position:], position):
                if record["state"] in visible:
                    found.append((key, offset, record["value"]))
                elif record["state"] == "open":
                    break
                positions[key] = offset + 1
        if found and who in self.members:
            self.uncommitted.add(who)
            if self.breaks("commits-at-poll"):
                self.committed |= positions
        return found[::-1] if self.breaks("reverses") else found

    def begin(self, who):
        self.open[who] = []

    def commit(self, who):
        if who in self.fenced and not self.breaks("no-fencing"):
            return REFUSED
        if who in self.uncommitted and not self.breaks("forgets-offsets"):
            self.committed |= self.positions[who]
        return self.end(who, "committed")

    def abort(self, who):
        self.end(who, "aborted")

    def end(self, who, state):
        self.uncommitted.discard(who)
        for record in self.open.pop(who, ()):
            record["state"] = state

    def leave(self, who):
        self.abort(who)
        if who in self.members:
            self.members.remove(who)
            self.rebalance()


class Plain:
    """A client that sends, and polls what it is assigned. A subclass has `ask`."""

    def send(self, key, value):
        return self.ask("send", key, value)

    def assign(self, offsets):
        self.ask("assign", offsets)

    def poll(self):
        return self.ask("poll")


class InGroup(Plain):
    def subscribe(self, group, keys):
        self.ask("subscribe")

    def commit(self):
        from crosswind import Fail

        if self.ask("commit") == REFUSED:
            raise Fail("the group has rebalanced")


class Transactional(InGroup):
    def begin(self):
        self.ask("begin")

    def abort(self):
        self.ask("abort")


class Durable:
    """It writes each request to a journal before it answers."""

    ports = {"tcp": 7200}
    delivery = "exactly-once"
    journal = "journal"

    def start(self, node, nodes):
        return [sys.executable, "-S", __file__, node.listen["tcp"], self.journal]

    class Client(Transactional):
        def __init__(self, node, nodes):
            self.socket = socket.create_connection((node.host, node.port))
            self.file = self.socket.makefile("rwb")

        def ask(self, *request):
            self.file.write(json.dumps(request).encode() + b"\n")
            self.file.flush()
            line = self.file.readline()
            if not line:
                raise ConnectionError("the broker closed the connection")
            return json.loads(line)

        def close(self):
            self.file.close()
            self.socket.close()


class Forgetful(Durable):
    journal = "/dev/null"


def serve(address, journal):
    broker = Broker()
    lock = Lock()

    def apply(method, *arguments):
        with lock:
            file.write(json.dumps([method, *arguments]).encode() + b"\n")
            return getattr(broker, method)(*arguments)

    class Connection(socketserver.StreamRequestHandler):
        def handle(self):
            who = uuid.uuid4().hex
            try:
                for method, *arguments in map(json.loads, self.rfile):
                    self.wfile.write(json.dumps(apply(method, who, *arguments)).encode() + b"\n")
            finally:
                apply("leave", who)

    with journal.open("ab", buffering=0) as file:
        for method, *arguments in map(json.loads, journal.read_bytes().splitlines()):
            getattr(broker, method)(*arguments)
        for who in sorted({*broker.open, *broker.members}):
            apply("leave", who)
        host, port = address.split(":")
        socketserver.ThreadingTCPServer.allow_reuse_address = True
        socketserver.ThreadingTCPServer.request_queue_size = 128
        socketserver.ThreadingTCPServer((host, int(port)), Connection).serve_forever()


if __name__ == "__main__":
    serve(sys.argv[1], Path(sys.argv[2]))
