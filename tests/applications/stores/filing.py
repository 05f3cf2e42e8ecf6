"""A service whose state is in files and in SQLite. FIXED=yes mends its bugs."""

import contextlib
import os
import sqlite3
import tempfile
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

FIXED = os.environ.get("FIXED") == "yes"
DATA = Path(os.environ.get("DATA", ".data"))


def connect():
    return contextlib.closing(sqlite3.connect("shop.bin", 30, isolation_level=None))


def sell():
    with connect() as db:
        db.execute("BEGIN IMMEDIATE" if FIXED else "SELECT 1")
        [(left,)] = db.execute("SELECT n FROM stock")
        time.sleep(0.02)
        db.execute("UPDATE stock SET n = ?", [left - 1])
        db.execute("INSERT INTO sales (item) VALUES ('lamp')")
        db.commit()


def upload():
    import redis

    host, _, port = os.environ["CACHE"].partition(":")
    cache = redis.Redis(host, int(port), retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0))
    for attempt in range(3):
        if not (FIXED and attempt):
            with tempfile.NamedTemporaryFile(dir=DATA, suffix=".png", delete=False) as photo:
                photo.write(b"\x89PNG\0")
        with contextlib.suppress(redis.RedisError):
            cache.set("has-photo", 1)
            return


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        {"/sell": sell, "/upload": upload}[self.path]()
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, text, *values):
        print(time.time(), text % values, file=trail, flush=True)


def beat():
    while True:
        Path("pulse").write_text(str(time.time()))
        time.sleep(0.5)


if __name__ == "__main__":
    DATA.mkdir(exist_ok=True)
    Path("running").write_text(str(time.monotonic_ns()))
    threading.Thread(target=beat, daemon=True).start()
    with Path("trail").open("a") as trail, connect() as held:
        held.execute("SELECT * FROM stock").fetchall()
        ThreadingHTTPServer((os.environ.get("HOST", ""), 18044), Handler).serve_forever()
