"""Small programs on Redis and PostgreSQL. Each has one ordinary bug, unless `fixed` is set."""

from __future__ import annotations

import contextlib
import os
import socket
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import psycopg
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

TIMEOUT_S = 0.3
POLL_S = 0.05
ERRORS = (psycopg.Error, redis.RedisError)


class Service:
    def __init__(self, sql_address: str, redis_address: str, *, fixed: bool) -> None:
        self.fixed = fixed
        self._url = f"postgresql://postgres@{sql_address}?sslmode=disable&connect_timeout=2"
        self._db: psycopg.Connection[Any] | None = None
        host = redis_address.partition(":")[0]
        self.redis: Any = redis.Redis(
            host, socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0), decode_responses=True
        )

    def sql(self, statement: str, *values: str) -> list[str]:
        """Run a statement within the time limit, and return its first column."""
        if self._db is None or self._db.closed:
            self._db = psycopg.connect(self._url, autocommit=True, prepare_threshold=None)
        with socket.socket(fileno=os.dup(self._db.fileno())) as db_socket:
            timeout = threading.Timer(TIMEOUT_S, db_socket.shutdown, [socket.SHUT_RDWR])
            timeout.start()
            try:
                rows = self._db.execute(statement, values)
                return [row[0] for row in rows] if rows.description else []
            finally:
                timeout.cancel()

    def counter(self, key: str) -> None:
        """Count a vote. The bug: a retry counts it again."""
        if self.redis.exists(f"closed:{key}"):
            return
        if self.fixed:
            self.redis.hset(key, "ann", 1)
        else:
            self.redis.hincrby(key, "ann")

    def lock(self, key: str) -> None:
        """Write a report under a lock. The bug: the lock never expires."""
        if not self.redis.set(f"lock:{key}", 1, nx=True, px=500 if self.fixed else None):
            raise redis.RedisError("locked")
        self.redis.set(key, "done")
        self.redis.delete(f"lock:{key}")

    def transfer(self, key: str) -> None:
        """Book both sides of a transfer. The bug: a retry that finds the debit skips the credit."""
        if self.fixed or not self.sql("SELECT id FROM debits WHERE id = %s", key):
            self.sql("INSERT INTO debits VALUES (%s) ON CONFLICT DO NOTHING", key)
            self.sql("INSERT INTO credits VALUES (%s) ON CONFLICT DO NOTHING", key)

    def cache(self, key: str) -> None:
        """Change a row and drop its cached copy. The bug: a retry that changes nothing leaves the copy."""
        changed_ids = self.sql("UPDATE items SET done = true WHERE id = %s AND NOT done RETURNING id", key)
        if changed_ids or self.fixed:
            self.redis.delete(key)

    def queue(self) -> None:
        """Poll for a job. The bug: it leaves the queue before it is done."""
        key = self.redis.lindex("jobs", 0) if self.fixed else self.redis.lpop("jobs")
        if key:
            self.redis.set(key, "done")
            if self.fixed:
                self.redis.lrem("jobs", 1, key)

    def outbox(self) -> None:
        """Poll for events. The bug: each is marked before it is published."""
        for key in self.sql("SELECT id FROM items WHERE NOT done"):
            if self.fixed:
                self.redis.set(key, "done")
            self.sql("UPDATE items SET done = true WHERE id = %s", key)
            if not self.fixed:
                self.redis.set(key, "done")


def main(name: str, fixed: str, sql_address: str, redis_address: str, host: str = "") -> None:
    """Serve one method over HTTP or, without a host, call it as a polling worker."""
    work = getattr(Service(sql_address, redis_address, fixed=fixed == "True"), name)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            try:
                work(self.path.removeprefix("/pay/"))
                self.send_response(200)
            except ERRORS:
                self.send_response(503)
            self.end_headers()

    if host:
        HTTPServer((host, 8000), Handler).serve_forever()
    print("polling")
    while True:
        with contextlib.suppress(*ERRORS):
            work()
        time.sleep(POLL_S)


if __name__ == "__main__":
    main(*sys.argv[1:])
