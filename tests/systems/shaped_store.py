"""A store on one node that logs every write, and variants with bugs that only some shapes of a load can show."""

import json
import socket
import socketserver
import sys
import threading
import time
import zlib
from pathlib import Path

IDLE_S = 1.0


class Sound:
    bug = "none"
    network = "proxies"
    ports = {"store": 7000}
    timeout_s = 10

    def start(self, node, nodes):
        return [sys.executable, "-S", Path(__file__).resolve(), self.bug, node.listen["store"]]

    def ready(self, node):
        """Ask the store, so that polling its status keeps it from being idle."""
        client = self.Client(node, [node])
        try:
            return client.read("ready") is None
        finally:
            client.close()

    class Client:
        max_value_bytes = 100_000

        def __init__(self, node, nodes):
            with socket.create_connection((node.host, node.port), timeout=10) as connection:
                self.file = connection.makefile("rwb")

        def ask(self, *request):
            self.file.write(json.dumps(request).encode() + b"\n")
            self.file.flush()
            line = self.file.readline()
            if not line:
                raise ConnectionError("closed")
            return json.loads(line)

        def close(self):
            self.file.close()

        def read(self, key):
            return self.ask("read", key, None)

        def write(self, key, value):
            self.ask("write", key, value)

        def append(self, key, element):
            self.ask("append", key, element)

        def read_list(self, key):
            return self.read(key)

        def add(self, element):
            self.append("set", element)

        def members(self):
            return self.read("set")

        def increment(self, amount):
            self.ask("increment", "counter", amount)

        def total(self):
            return self.read("counter") or 0

        def new_id(self):
            return self.ask("increment", "id", 1)


class RareKey(Sound):
    """Drops the writes to one hash slot in a thousand."""

    bug = "slot"


class Idle(Sound):
    """Forgets its registers when no request comes for a second."""

    bug = "idle"


class ShortLength(Sound):
    """Keeps the length of a value in 16 bits."""

    bug = "length"


class DoubleIncrement(Sound):
    """Counts each increment of 5 twice."""

    bug = "double"


class SkipsFirstKey(Sound):
    """From its third start on, skips the first register in its log."""

    bug = "skip"


class IdsFromCounter(Sound):
    """Is correct, but its client uses one key for two workloads."""

    class Client(Sound.Client):
        def new_id(self):
            return self.ask("increment", "counter", 1)


class SetOfKeys(Sound):
    """Is correct, but its client takes each key that it has written for an element of the set."""

    class Client(Sound.Client):
        def write(self, key, value):
            super().write(key, value)
            self.add(key)

        def members(self):
            return set(super().members() or ())


class Store:
    def __init__(self, bug):
        self.bug = bug
        self.data = {}
        self.lock = threading.Lock()
        self.asked_s = time.monotonic()
        self.log = Path("log").open("a+", buffering=1)  # noqa: SIM115
        self.log.seek(0)
        records = []
        for line in self.log.read().splitlines():
            try:
                records.append(json.loads(line))
            except ValueError:  # a kill has cut it off
                continue
        self.log.write('\n["increment", "starts", 1]\n')
        for record in records:
            self.apply(*record)
        if bug == "skip" and self.data.get("starts", 0) >= 2:
            del self.data[next(key for f, key, _ in records if f == "write")]

    def apply(self, f, key, value):
        if f == "write":
            self.data[key] = value[: len(value) % 2**16] if self.bug == "length" else value
        elif f == "append":
            self.data[key] = [*self.data.get(key, ()), value]
        else:
            self.data[key] = self.data.get(key, 0) + value * (1 + (self.bug == "double" and value == 5))
        return self.data[key] if f == "increment" else None

    def answer(self, f, key, value):
        with self.lock:
            if self.bug == "idle" and time.monotonic() > self.asked_s + IDLE_S:
                self.data.clear()
            self.asked_s = time.monotonic()
            if f == "read":
                return self.data.get(key)
            if self.bug == "slot" and zlib.crc32(key.encode()) % 1000 == 7:
                return None
            self.log.write(json.dumps([f, key, value]) + "\n")
            return self.apply(f, key, value)


def serve(bug, listen):
    store = Store(bug)

    class Connection(socketserver.StreamRequestHandler):
        def handle(self):
            for line in self.rfile:
                self.wfile.write(json.dumps(store.answer(*json.loads(line))).encode() + b"\n")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = True
        request_queue_size = 128

    host, port = listen.split(":")
    Server((host, int(port)), Connection).serve_forever()


if __name__ == "__main__":
    serve(*sys.argv[1:])
