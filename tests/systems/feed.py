"""A log of events in memory, with subscriptions and compaction, and its broken twin."""

import json
import socketserver
import sys
from pathlib import Path
from threading import Lock

import crosswind
from tests.systems.stores.described import Connection, ask


class Session(socketserver.StreamRequestHandler):
    log = []
    oldest = 0
    lock = Lock()

    def handle(self):
        for line in self.rfile:
            method, *arguments = json.loads(line)
            with self.lock:
                answer = getattr(self, method)(*arguments)
            self.wfile.write(json.dumps(answer).encode() + b"\n")

    def publish(self, element):
        self.log.append([len(self.log), element])
        return len(self.log) - 1

    def compact(self):
        Session.oldest = len(self.log)

    def watch(self, position):
        self.position = position
        self.oldest_then = self.oldest

    def poll(self):
        if "stalls" in sys.argv and self.oldest != self.oldest_then:
            return []
        if self.position < self.oldest:
            return self.oldest
        events = self.log[self.position :]
        self.position = len(self.log)
        return events


class Feed:
    ports = {"store": 7300}
    maintenance = ("compact",)
    catch_up_s = 2.0
    bug = ""

    def start(self, node, nodes):
        command = [sys.executable, "-P", __file__, node.listen["store"], self.bug]
        return crosswind.Start(command, env={"PYTHONPATH": Path(__file__).parents[2]})

    def compact(self, node):
        ask(node, "compact")

    class Client(Connection):
        def __init__(self, node, nodes):
            super().__init__(node.address["store"], timeout_s=2)

        def publish(self, element):
            return self.ask("publish", element)

        def watch(self, position):
            self.ask("watch", position)

        def poll(self):
            answer = self.ask("poll")
            if isinstance(answer, int):
                raise crosswind.Compacted(answer)
            return answer


class ForgetsWatchers(Feed):
    bug = "stalls"


if __name__ == "__main__":
    host, port = sys.argv[1].split(":")
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer.request_queue_size = 64
    socketserver.ThreadingTCPServer((host, int(port)), Session).serve_forever()
