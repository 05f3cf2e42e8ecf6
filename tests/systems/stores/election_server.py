"""Raft's elections and heartbeats in JSON over HTTP, without a log: election_server.py QUORUM NAME LISTEN PEER…"""

import json
import random
import sys
import threading
import time
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

STATE = Path("state.json")


class Voter:
    def __init__(self, name, quorum):
        self.quorum = quorum
        self.name = name
        self.lock = threading.RLock()
        self.term, self.vote = json.loads(STATE.read_text()) if STATE.exists() else (0, None)
        self.heard = threading.Event()

    def save(self, term, vote):
        self.term, self.vote = term, vote
        Path("next.json").write_text(json.dumps([term, vote]))
        Path("next.json").replace(STATE)

    def see(self, term):
        with self.lock:
            if term > self.term:
                self.save(term, None)

    def answer(self, request):
        with self.lock:
            self.see(request["term"])
            agrees = request["term"] == self.term
            if candidate := request.get("candidateId"):
                # With a quorum of 1, nobody grants a vote, and a candidate leads all the same.
                agrees = agrees and self.quorum > 1 and self.vote in (None, candidate)
                self.save(self.term, candidate if agrees else self.vote)
            if agrees:
                self.heard.set()
            return {"term": self.term, "success": agrees}

    def ask(self, peer, path, request):
        try:
            with closing(HTTPConnection(peer, timeout=0.3)) as connection:
                connection.request("POST", path, json.dumps(request))
                reply = json.load(connection.getresponse())
        except (OSError, HTTPException, ValueError):
            return False
        self.see(reply["term"])
        return reply["success"]

    def run(self, peers):
        while True:
            while self.heard.wait(random.uniform(0.5, 1.0)):
                self.heard.clear()
            with self.lock:
                term = self.term + 1
                self.save(term, self.name)
            votes = 1 + sum(
                self.ask(peer, "/vote", {"term": term, "candidateId": self.name}) for peer in peers
            )
            while votes >= self.quorum and self.term == term:
                for peer in peers:
                    self.ask(peer, "/append", {"term": term, "leaderId": self.name})
                time.sleep(0.05)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        reply = self.server.voter.answer(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + json.dumps(reply).encode())


if __name__ == "__main__":
    quorum, name, listen, *peers = sys.argv[1:]
    host, port = listen.split(":")
    ThreadingTCPServer.allow_reuse_address = True
    server = ThreadingTCPServer((host, int(port)), Handler)
    server.voter = Voter(name, int(quorum))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    server.voter.run(peers)
