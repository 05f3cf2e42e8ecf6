"""The service of race_cost.py. Each request reads and then writes under a row lock, so every race passes.

Its argument is how many seconds a request works before its first query, as if it checked a password.
"""

from __future__ import annotations

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from queue import SimpleQueue
from typing import Any

import psycopg

TABLES = """
CREATE TABLE IF NOT EXISTS profiles AS SELECT 1 AS id, '' AS name, '' AS town;
CREATE TABLE IF NOT EXISTS users (name text PRIMARY KEY)
"""
pool = SimpleQueue[psycopg.Connection[Any]]()


def serve(db: psycopg.Connection[Any], route: str, value: str) -> None:
    [(name, town)] = db.execute("SELECT name, town FROM profiles WHERE id = 1 FOR UPDATE")
    if route == "users":
        if not db.execute("SELECT FROM users WHERE name = %s", [value]).rowcount:
            db.execute("INSERT INTO users VALUES (%s)", [value])
    else:
        profile = {"name": name, "town": town, route: value}
        db.execute("UPDATE profiles SET name = %(name)s, town = %(town)s WHERE id = 1", profile)


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        began_s = time.monotonic()
        _, route, value = self.path.split("/")
        time.sleep(float(sys.argv[1]))
        db = pool.get()
        try:
            with db.transaction():
                serve(db, route, value)
        finally:
            pool.put(db)
        self.send_response(204)
        self.send_header("Took", f"{time.monotonic() - began_s:.4f}")
        self.end_headers()


if __name__ == "__main__":
    with psycopg.connect(os.environ["DB_URL"]) as setup:
        setup.execute(TABLES)
    for _ in range(2):
        pool.put(psycopg.connect(os.environ["DB_URL"], autocommit=True, prepare_threshold=None))
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
