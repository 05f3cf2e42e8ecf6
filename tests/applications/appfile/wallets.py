"""Wallets in Redis, with random ids and tokens. Unless FIXED, two concurrent changes of a wallet lose one.

It listens on all addresses and locks a file in /tmp, so two copies can run only if they are kept apart.
"""

import fcntl
import json
import os
import secrets
import socket
import uuid
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

import redis

store = redis.Redis.from_url(os.environ["DB_URL"], decode_responses=True)
TOKEN = secrets.token_hex()


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        if self.path == "/login":
            self.answer(200, {"token": TOKEN})
        elif self.headers["Authorization"] != f"Bearer {TOKEN}":
            self.answer(401, {})
        elif self.path == "/wallets":
            wallet = str(uuid.uuid4())
            store.hset(f"wallet:{wallet}", mapping={"euros": 0, "points": 0})
            self.answer(201, {}, Location=f"/wallets/{wallet}")
        else:
            _, _, wallet, field = self.path.split("/")
            self.add(f"wallet:{wallet}", field)

    def add(self, key, field):
        if "LEDGER" in os.environ:
            with socket.socket() as ledger:
                ledger.connect_ex(("127.0.0.1", int(os.environ["LEDGER"])))
        if "RATES_HOST" in os.environ:
            socket.getfqdn(os.environ["RATES_HOST"])
        amount = store.hget(key, field)
        if amount is None:
            self.answer(404, {})
            return
        if os.environ["FIXED"] == "yes":
            store.hincrby(key, field, 5)
        else:
            store.hset(key, field, int(amount) + 5)
        self.answer(200, {})

    def answer(self, status, body, **headers):
        data = json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": len(data), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)


with Path(f"/tmp/wallets-{os.getuid()}-{os.environ['PORT']}.lock").open("w") as lock:
    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    # Flask looks up its own address like this. That must not count as a call to an outside host.
    socket.getfqdn(os.environ["HOST"])
    ThreadingTCPServer.allow_reuse_address = True
    ThreadingTCPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
