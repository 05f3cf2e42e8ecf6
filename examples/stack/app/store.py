"""A shop: `python3 store.py migrate`, `api` or `worker`. It has three bugs, unless FIXED is True.

1. The API repeats an INSERT after an error, so an order can get two rows.
2. The worker takes a job off the queue before it has done it, so an order can stay without an invoice.
3. The API checks a coupon and then uses it, so two requests can both get its credit.
"""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import psycopg
import redis

FIXED = os.environ.get("FIXED") == "True"
queue: Any = redis.from_url(os.environ["REDIS_URL"], decode_responses=True, socket_timeout=2)


def sql(statement: str, *values: str) -> int:
    """Run one statement, and return the number of its rows."""
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        return db.execute(statement, values or None).rowcount


def migrate() -> None:
    sql(f"CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, item text {'UNIQUE' if FIXED else ''})")
    sql("CREATE TABLE IF NOT EXISTS invoices (item text PRIMARY KEY)")
    sql("CREATE TABLE IF NOT EXISTS coupons (code text PRIMARY KEY, used boolean)")
    sql("CREATE TABLE IF NOT EXISTS credits (id serial PRIMARY KEY, code text)")
    sql("INSERT INTO coupons VALUES ('welcome', false) ON CONFLICT DO NOTHING")


def order(item: str) -> int:
    insert = "INSERT INTO orders (item) VALUES (%s) ON CONFLICT DO NOTHING"
    try:
        sql(insert, item)
    except psycopg.OperationalError:
        sql(insert, item)
    queue.lpush("jobs", item)
    return 200


def redeem(code: str) -> int:
    if not FIXED and not sql("SELECT 1 FROM coupons WHERE code = %s AND NOT used", code):
        return 409
    use = f"UPDATE coupons SET used = true WHERE code = %s {'AND NOT used' if FIXED else ''} RETURNING code"
    credit = f"WITH coupon AS ({use}) INSERT INTO credits (code) SELECT code FROM coupon"
    return 200 if sql(credit, code) else 409


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        _, kind, name = self.path.split("/")
        try:
            status = {"orders": order, "coupons": redeem}[kind](name)
        except (psycopg.OperationalError, redis.RedisError):
            status = 503
        self.send_response(status)
        self.send_header("Content-Length", "0")
        self.end_headers()


def api() -> None:
    ThreadingHTTPServer(("", 8000), Handler).serve_forever()


def invoice(item: str) -> None:
    sql("INSERT INTO invoices VALUES (%s) ON CONFLICT DO NOTHING", item)


def worker() -> None:
    while True:
        try:
            if FIXED:
                # Moving a job to the place where it is leaves it in the queue until it is done.
                if item := queue.blmove("jobs", "jobs", 1, "RIGHT", "RIGHT"):
                    invoice(item)
                    queue.lrem("jobs", 0, item)
            elif job := queue.brpop("jobs", 1):
                _queue_name, item = job
                invoice(item)
        except (psycopg.OperationalError, redis.RedisError):
            time.sleep(0.1)


if __name__ == "__main__":
    {"migrate": migrate, "api": api, "worker": worker}[sys.argv[1]]()
