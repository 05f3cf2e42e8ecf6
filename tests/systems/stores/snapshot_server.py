"""A set on one node, with a log and a snapshot. It survives any crash, unless it is started with a bug.

It takes a snapshot when it starts, when it ends, and after so many elements. Most bugs show only if it crashes
between two particular disk calls.
"""

import json
import os
import signal
import socketserver
import sys
import threading
from pathlib import Path

LOG, SNAPSHOT, NEW = map(Path, ("log", "snapshot", "snapshot.new"))


def sync(path):
    file = os.open(path, os.O_RDONLY)
    os.fsync(file)
    os.close(file)


class Store:
    def __init__(self, bug, every):
        self.bug = bug
        self.every = every
        self.lock = threading.Lock()
        if bug == "refuses-leftovers" and NEW.exists():
            sys.exit("snapshot.new exists")
        self.log = os.open(LOG, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        lines = [
            line for path in (SNAPSHOT, LOG) if path.exists() for line in path.read_text().split("\n")[:-1]
        ]
        self.elements = {int(line) for line in lines if line.startswith("-") and "\0" not in line}
        self.snapshot("start")

    def snapshot(self, when):
        NEW.write_text("".join(f"{element}\n" for element in self.elements))
        sync(NEW)
        if self.bug == f"trims-first-at-{when}":
            os.ftruncate(self.log, 0)
        NEW.rename(SNAPSHOT)
        sync(".")
        os.ftruncate(self.log, 0)
        os.fsync(self.log)

    def write(self, element, answer):
        try:
            os.write(self.log, b"%d\n" % element)
        except OSError:
            if self.bug != "ignores-errors":
                raise
        if self.bug != "answers-first":
            os.fsync(self.log)
        self.elements.add(element)
        answer(None)
        if self.bug == "answers-first":
            os.fsync(self.log)
        if len(self.elements) % self.every == 0:
            self.snapshot("load")

    def end(self, *_):
        with self.lock:
            self.snapshot("shutdown")
            os._exit(0)


class Handler(socketserver.StreamRequestHandler):
    def answer(self, value):
        self.wfile.write(json.dumps(value).encode() + b"\n")

    def handle(self):
        for method, *arguments in map(json.loads, self.rfile):
            with STORE.lock:
                try:
                    if method == "write":
                        STORE.write(arguments[0], self.answer)
                    else:
                        self.answer(list(STORE.elements))
                except ConnectionError:
                    return
                except OSError:
                    os._exit(1)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = 128


if __name__ == "__main__":
    HOST, PORT, BUG, EVERY = sys.argv[1:]
    STORE = Store(BUG, int(EVERY))
    signal.signal(signal.SIGTERM, STORE.end)
    Server((HOST, int(PORT)), Handler).serve_forever(0.05)
