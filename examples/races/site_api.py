"""The cached price of test_cache.py and the sign-up of test_job.py as a service, for cache.toml and job.toml."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg
import redis
from celery import Celery

IS_FIXED = os.environ.get("FIXED") == "True"
cache = redis.from_url(os.environ["REDIS_URL"])
jobs = Celery(broker=os.environ["REDIS_URL"])


def price(db: psycopg.Connection, item: str) -> object:
    if cached := cache.get(item):
        return int(str(cached, "ascii"))
    with db.transaction():
        query = "SELECT cents FROM prices WHERE item = %s" + (" FOR SHARE" if IS_FIXED else "")
        [[cents]] = db.execute(query, [item]).fetchall()
        cache.set(item, cents)
    return cents


def raise_price(db: psycopg.Connection, item: str) -> object:
    db.execute("UPDATE prices SET cents = 200 WHERE item = %s", [item])
    cache.delete(item)
    return "changed"


def sign_up(db: psycopg.Connection, name: str) -> object:
    with db.transaction():
        is_new = db.execute("INSERT INTO users VALUES (%s) ON CONFLICT DO NOTHING", [name]).rowcount
        if is_new and not IS_FIXED:
            jobs.send_task("mails.welcome", [name])
    if is_new and IS_FIXED:
        jobs.send_task("mails.welcome", [name])
    return "welcome" if is_new else "taken"


class Handler(BaseHTTPRequestHandler):
    def answer(self) -> None:
        handler = {"GET": price, "PUT": raise_price, "POST": sign_up}[self.command]
        with psycopg.connect(os.environ["DB_URL"], autocommit=True) as db:
            text = str(handler(db, self.path.rpartition("/")[2]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(text.encode())

    do_GET = do_PUT = do_POST = answer  # noqa: N815


if __name__ == "__main__":
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
